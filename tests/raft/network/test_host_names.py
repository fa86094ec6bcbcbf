"""Nodes with host names: changing addresses, and resolvers that fail or hang."""

import asyncio
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from structlog.testing import capture_logs

from raft.errors import RaftError
from raft.identity import is_loopback, parse_address, peer_node
from raft.network import resolver
from raft.network.resolver import ADDRESSES_FILE, PeerResolver, Resolution
from raft.proposal import Committed
from tests.raft.nodes import NAMES, ThreeNodes
from tests.raft.transports import TransportNode, closing, until
from tests.support.wait import wait_until

BOTH_LOOPS = pytest.mark.usefixtures("both_event_loops")
NOWHERE = "127.0.0.1:1"


class Names:
    """A resolver with these addresses; it hangs while ``answers`` is clear."""

    def __init__(self) -> None:
        self.addresses: dict[str, list[str]] = {}
        self.answers = threading.Event()
        self.answers.set()
        self.asked: list[str] = []

    def __call__(self, host: str) -> list[str]:
        self.asked.append(host)
        self.answers.wait()
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.addresses[host]


@pytest.fixture(name="names")
def _names() -> Iterator[Names]:
    names = Names()
    yield names
    names.answers.set()


def accepting_only(bind: str, **more: Any) -> TransportNode:
    """Return node b. It cannot dial a, so every connection depends on a's lookups."""
    b = TransportNode("b", bind=bind, **more)
    b.transport.addNode(peer_node("a", NOWHERE))
    return b


@pytest.mark.parametrize("host", ["ns1", "NS1.example.net", "ns1.example.net.", "dns_ns1_1", "1a.2b"])
def test_host_name_is_an_address(host: str) -> None:
    assert parse_address(f"{host}:7300") == (host.lower(), 7300)
    assert not is_loopback(f"{host}:7300")


@pytest.mark.parametrize(
    "address",
    [
        "ns1",
        ":7300",
        "ns1:65536",
        "192.0.2.256:1",
        "10.1:1",
        "a..b:1",
        "a b:1",
        "[ns1]:1",
        "ü:1",
        "a" * 64 + ":1",
    ],
)
def test_malformed_address_is_refused(address: str) -> None:
    with pytest.raises(RaftError, match="write a host name or an IP address"):
        parse_address(address)


@BOTH_LOOPS
def test_node_is_found_at_its_new_address(names: Names) -> None:
    async def run() -> None:
        a = TransportNode("a", settings={"lookup": names})
        b = accepting_only("127.0.0.2:0")
        port = b.port
        to_b = peer_node("b", f"b.test:{port}")
        names.addresses["b.test"] = ["127.0.0.2"]
        async with closing(a):
            async with closing(b):
                a.transport.addNode(to_b)
                await until(lambda: a.transport.is_connected(to_b))
            await until(lambda: not a.transport.is_connected(to_b))
            moved = accepting_only(f"127.0.0.3:{port}")
            names.addresses["b.test"] = ["127.0.0.3"]
            async with closing(moved):
                await until(lambda: a.transport.send(to_b, {"text": "found"}))
                await until(lambda: moved.texts() == ["found"])

    asyncio.run(run())


@BOTH_LOOPS
def test_all_addresses_are_tried(names: Names) -> None:
    """Nothing listens at the first address, and another node at the second."""

    async def run() -> None:
        a = TransportNode("a", settings={"lookup": names})
        b = accepting_only("127.0.0.4:0")
        other = TransportNode("c", bind=f"127.0.0.3:{b.port}")
        names.addresses["b.test"] = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
        async with closing(a, b, other):
            a.transport.addNode(peer_node("b", f"b.test:{b.port}"))
            await until(lambda: a.events)
            assert a.events == [("connected", "b")]
            assert any("is not the node that" in reason for _, reason in a.refusals)

    asyncio.run(run())


@BOTH_LOOPS
@pytest.mark.parametrize("failure", ["error", "hang"])
def test_last_address_is_used_while_the_resolver_fails(
    names: Names, monkeypatch: pytest.MonkeyPatch, failure: str
) -> None:
    async def run() -> None:
        a = TransportNode("a", settings={"lookup": names})
        b = accepting_only("127.0.0.2:0")
        to_b = peer_node("b", f"b.test:{b.port}")
        names.addresses["b.test"] = ["127.0.0.2"]
        async with closing(a, b):
            a.transport.addNode(to_b)
            await until(lambda: a.transport.is_connected(to_b))
            monkeypatch.setattr("raft.network.resolver.LOOKUP_WAIT_S", 0.1)
            (names.addresses if failure == "error" else names.answers).clear()
            assert a.transport.send(to_b, {"text": "still"})
            await until(lambda: b.texts() == ["still"])
            b.transport.addNode(peer_node("a", NOWHERE))  # closes the connection
            await until(lambda: a.events.count(("connected", "b")) == 2)
            address, reason = a.refusals[-1]
            assert to_b.address == address
            assert "cannot be resolved" in reason

    asyncio.run(run())


def test_localhost_needs_neither_resolver_nor_secret(names: Names) -> None:
    async def run() -> None:
        a = TransportNode("a", security=None, settings={"lookup": names})
        b = accepting_only("127.0.0.1:0", security=None)
        async with closing(a, b):
            a.transport.addNode(peer_node("b", f"localhost:{b.port}"))
            await until(lambda: a.events)
            assert names.asked == []
            with pytest.raises(RaftError, match="neither a shared secret nor a certificate"):
                a.transport.addNode(peer_node("c", "c.test:7300"))

    asyncio.run(run())


def test_hanging_lookups_are_limited_and_a_late_answer_counts(
    names: Names, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raft.network.resolver.LOOKUP_WAIT_S", 0.01)
    monkeypatch.setattr("raft.network.resolver.LOOKUPS_MAX", 2)
    names.addresses["a.test"] = ["192.0.2.1"]
    names.answers.clear()

    async def run() -> None:
        resolver = PeerResolver(asyncio.get_running_loop(), names, {}, None)
        for host in ("a.test", "a.test", "b.test", "a.test"):
            assert await resolver.resolve(host) == Resolution((), "no answer in 0.01 seconds")
        assert "2 other lookups" in (await resolver.resolve("c.test")).error
        names.answers.set()
        await until(lambda: not resolver._running)
        assert sorted(names.asked) == ["a.test", "b.test"]
        assert resolver.known_addresses("a.test") == ("192.0.2.1",)

    asyncio.run(run())


def test_lookup_is_repeated_after_its_thread_has_died(monkeypatch: pytest.MonkeyPatch) -> None:
    """A thread without memory ends before its first call."""

    async def run() -> None:
        peers = resolver.PeerResolver(asyncio.get_running_loop(), lambda _host: ["192.0.2.1"], {}, None)
        with monkeypatch.context() as patch:
            patch.setattr(resolver, "_thread", SimpleNamespace(start_new_thread=lambda *_: 0))
            patch.setattr(resolver, "LOOKUP_WAIT_S", 0.001)
            assert (await peers.resolve("ns2.test")).addresses == ()
        monkeypatch.setattr(resolver, "LOOKUP_WAIT_S", 30)
        assert (await peers.resolve("ns2.test")).addresses == ("192.0.2.1",)

    asyncio.run(run())


HANGING_RESOLVER = """
import asyncio, threading
from raft.identity import peer_node
from tests.raft.transports import TransportNode, closing, until

async def run():
    a = TransportNode("a", settings={"lookup": lambda host: threading.Event().wait()})
    async with closing(a):
        for number in range(40):
            a.transport.addNode(peer_node(f"n{number}", f"n{number}.test:7300"))
        await until(lambda: len(a.refusals) == 40)
        await asyncio.to_thread(print, "the executor is free")

asyncio.run(run())
"""


def test_hanging_resolver_blocks_neither_the_executor_nor_the_exit() -> None:
    command = [sys.executable, "-c", HANGING_RESOLVER]
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=60, check=True, cwd=Path(__file__).parents[3]
    )
    assert result.stdout == "the executor is free\n"
    assert result.stderr == ""


@pytest.mark.parametrize("content", [b"", b"[1]", b'{"a.test": ["\xff"]}'])
def test_damaged_file_of_addresses_is_logged_and_replaced(names: Names, tmp_path: Path, content: bytes) -> None:
    (tmp_path / ADDRESSES_FILE).write_bytes(content)
    names.addresses["a.test"] = ["192.0.2.1"]

    async def run() -> None:
        loop = asyncio.get_running_loop()
        with capture_logs() as logs:
            resolver = PeerResolver(loop, names, {}, tmp_path)
        assert [line["event"] for line in logs] == ["peer_addresses.unreadable"]
        while (await resolver.resolve("a.test")).error:
            pass
        await resolver.close()
        assert PeerResolver(loop, names, {}, tmp_path).known_addresses("a.test") == ("192.0.2.1",)

    asyncio.run(run())


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path, names: Names) -> Iterator[ThreeNodes]:
    """Three nodes that know each other as ``ns1.test`` and so on; not started."""
    cluster = ThreeNodes(tmp_path)
    for name, settings in cluster.settings.items():
        members = {
            node: address.replace("127.0.0.1", f"{node}.test") for node, address in settings.members.items()
        }
        cluster.settings[name] = replace(settings, members=members, lookup=names)
    yield cluster
    cluster.stop()


def test_cluster_restarts_without_a_resolver(cluster: ThreeNodes, names: Names, tmp_path: Path) -> None:
    names.addresses = {f"{name}.test": ["127.0.0.1"] for name in NAMES}
    cluster.start()
    assert isinstance(cluster.propose(cluster.leader(), "before"), Committed)
    wait_until(lambda: all((tmp_path / name / ADDRESSES_FILE).exists() for name in NAMES), "saved addresses")
    cluster.stop()
    names.addresses.clear()
    cluster.start()
    assert isinstance(cluster.propose(cluster.leader(), "after"), Committed)


def test_first_start_without_a_resolver_uses_hints(cluster: ThreeNodes) -> None:
    hints = {f"{name}.test": ["127.0.0.1"] for name in NAMES}
    cluster.settings = {
        name: replace(settings, address_hints=hints) for name, settings in cluster.settings.items()
    }
    cluster.start()
    assert isinstance(cluster.propose(cluster.leader(), "first"), Committed)


def test_status_blames_the_resolver_only_while_it_fails(cluster: ThreeNodes, names: Names) -> None:
    def reason() -> str:
        return dict(cluster.nodes["ns1"].status().refusals).get("ns2", "")

    cluster.start("ns1")
    wait_until(lambda: "Name or service not known" in reason(), "the resolver's error")
    names.addresses["ns2.test"] = ["127.0.0.1"]
    wait_until(lambda: "accepts no connection" in reason(), "another reason")
    cluster.start("ns2")
    wait_until(lambda: not reason(), "a connection")


def test_wrong_answer_does_not_hide_the_addresses_in_the_zones(names: Names) -> None:
    """Some resolvers answer with an address of their own when the name servers of a name are down."""

    async def run() -> None:
        a = TransportNode("a", settings={"lookup": names, "address_hints": {"b.test": ["127.0.0.2"]}})
        b = accepting_only("127.0.0.2:0")
        names.addresses["b.test"] = ["127.0.0.9"]
        async with closing(a, b):
            a.transport.addNode(peer_node("b", f"b.test:{b.port}"))
            await until(lambda: a.events)
            assert a.events == [("connected", "b")]

    asyncio.run(run())


def test_addresses_are_saved_once_the_disk_works_again(names: Names, tmp_path: Path) -> None:
    data_dir = tmp_path / "missing"
    names.addresses["b.test"] = ["192.0.2.2"]

    async def run() -> None:
        resolver = PeerResolver(asyncio.get_running_loop(), names, {}, data_dir)
        for _ in range(3):
            await resolver.resolve("b.test")
            assert resolver._saving is not None
            await resolver._saving
        data_dir.mkdir()
        await resolver.resolve("b.test")
        await resolver.close()

    with capture_logs() as logs:
        asyncio.run(run())
    assert [line["event"] for line in logs] == ["peer_addresses.not_saved"]
    assert "192.0.2.2" in (data_dir / ADDRESSES_FILE).read_text()


def test_damaged_address_in_the_file_does_not_end_dialling(names: Names, tmp_path: Path) -> None:
    (tmp_path / ADDRESSES_FILE).write_text('{"b.test": ["::1%a..b", "127.0.0.2"]}')

    async def run() -> None:
        a = TransportNode("a", settings={"lookup": names, "data_dir": tmp_path})
        b = accepting_only("127.0.0.2:0")
        async with closing(a, b):
            a.transport.addNode(peer_node("b", f"b.test:{b.port}"))
            await until(lambda: a.events)
            assert a.events == [("connected", "b")]

    asyncio.run(run())


def test_only_ip_addresses_are_taken_from_the_file(names: Names, tmp_path: Path) -> None:
    """Dialling a name would look it up again, and a scope can be any text."""
    (tmp_path / ADDRESSES_FILE).write_text('{"a.test": ["b.test", "fe80::1%x", "192.0.2.1"]}')

    async def run() -> None:
        resolver = PeerResolver(asyncio.get_running_loop(), names, {}, tmp_path)
        assert resolver.known_addresses("a.test") == ("192.0.2.1",)

    asyncio.run(run())
