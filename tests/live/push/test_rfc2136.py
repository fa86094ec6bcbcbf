"""RFC 2136 push targets with real name servers."""

import asyncio
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from node.config.tsig import TsigSecret
from node.push import delivery
from node.push.delivery import DeliveryOptions, PushReplacement, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.errors import PushError
from node.push.rfc2136 import Rfc2136
from node.zone.name import Name, from_text
from node.zone.rrset import CNAME, RRset
from tests.support.nodes import ask
from tests.support.ports import free_port
from tests.support.push.memory_target import (
    AAAA,
    TXT,
    WWW,
    ZONE,
    A,
    MemoryClient,
    MemoryServer,
    rrset,
)
from tests.support.push.rfc2136_client import client, desired, no_guard, push
from tests.support.push.servers import KEY_NAME, SECRET, WRONG_SECRET, Knot, Named, NameServer, PowerDns
from tests.support.wait import wait_until

pytestmark = pytest.mark.live


@contextmanager
def running(kind: type[NameServer], folder: Path, **rules: Any) -> Iterator[NameServer]:
    """Run a server; ``types`` and ``transfers`` limit what it allows."""
    server = type(kind.__name__, (kind,), rules)(folder / "server")
    server.start()
    try:
        yield server
    finally:
        server.stop()


def put(server: NameServer, given: RRset, before: RRset | None = None) -> None:
    """Update as another writer."""
    change = PushReplacement(given.name, given.type, before, given)
    asyncio.run(client(server).replace(ZONE, [change]))


@pytest.mark.safety
def test_repeated_push_sends_nothing(server: NameServer) -> None:
    assert len(push(client(server), desired("192.0.2.1", "192.0.2.2"))) == 1
    assert server.ask("www.example.org") == ["192.0.2.1", "192.0.2.2"]
    assert server.ttl("www.example.org") == 5
    assert push(client(server), desired("192.0.2.1", "192.0.2.2")) == ()
    push(client(server), desired("192.0.2.2", known=("192.0.2.1",), ttl=7))
    assert server.ask("www.example.org") == ["192.0.2.2"]
    assert server.ttl("www.example.org") == 7
    push(client(server), desired(known=("192.0.2.1", "192.0.2.2")))
    assert server.ask("www.example.org") == []


@pytest.mark.safety
def test_foreign_record_is_kept_unless_the_name_is_ours(server: NameServer) -> None:
    put(server, rrset("www", "A", "198.51.100.7"))
    push(client(server), desired("192.0.2.1"))
    assert server.ask("www.example.org") == ["192.0.2.1", "198.51.100.7"]
    push(client(server), desired(known=("192.0.2.1",)))
    assert server.ask("www.example.org") == ["198.51.100.7"]
    push(client(server), desired("192.0.2.1"), own="name")
    assert server.ask("www.example.org") == ["192.0.2.1"]


def test_many_changes_are_sent_in_several_messages(server: NameServer) -> None:
    rrsets = [desired(f"192.0.2.{number}", name=f"host{number}") for number in range(120)]
    assert len(push(client(server), *rrsets)) == 120
    assert server.ask("host119.example.org") == ["192.0.2.119"]


def test_large_update_is_sent_by_tcp(server: NameServer) -> None:
    texts = [f"192.0.2.{number}" for number in range(95)]
    push(client(server), desired(*texts))
    assert push(client(server), desired(*texts)) == ()


@pytest.mark.safety
def test_concurrent_change_is_read_again(server: NameServer) -> None:
    """RFC 2136 section 2.4.2"""
    put(server, rrset("www", "A", "198.51.100.7"))
    native = client(server)
    stale = PushReplacement(WWW, A, rrset("www", "A", "198.51.100.9"), rrset("www", "A", "192.0.2.1"))
    with pytest.raises(PushError) as caught:
        asyncio.run(native.replace(ZONE, [stale]))
    assert caught.value.kind == "conflict"
    intruders = iter(["198.51.100.8"])

    class Interrupted(Rfc2136):
        async def replace(self, zone: Any, replacements: Any) -> None:
            for text in intruders:
                before = rrset("www", "A", "198.51.100.7")
                after = rrset("www", "A", "198.51.100.7", text)
                await native.replace(ZONE, [PushReplacement(WWW, A, before, after)])
            await super().replace(zone, replacements)

    push(Interrupted(server.address, KEY_NAME, TsigSecret("hmac-sha256", SECRET)), desired("192.0.2.1"))
    assert server.ask("www.example.org") == ["192.0.2.1", "198.51.100.7", "198.51.100.8"]


def test_wildcard_answer_is_not_taken_for_a_record(server: NameServer) -> None:
    """RFC 4592"""
    push(client(server), desired("192.0.2.1", name="a.wild"))
    assert server.ask("a.wild.example.org") == ["192.0.2.1"]
    push(client(server), desired(name="a.wild", known=("192.0.2.1", "192.0.2.200")))
    assert server.ask("a.wild.example.org") == ["192.0.2.200"]
    push(client(server), desired(name="b.wild", known=("192.0.2.200",)))
    push(client(server), desired("192.0.2.1", name="c.alias"))
    assert server.ask("c.alias.example.org") == ["192.0.2.1"]
    # The same address and TTL as the wildcard's must still become a record of its own.
    same = desired("192.0.2.200", name="d.e.wild", ttl=server.ttl("d.e.wild.example.org"))
    assert len(push(client(server), same)) == 1
    assert push(client(server), same) == ()
    # The CNAME that we once had at a name is gone, although a wildcard shows another one.
    former = rrset("d.alias", "CNAME", "former.test.")
    removed = DesiredRRset(former.name, CNAME, 0, (), former.rdatas)
    assert len(push(client(server), desired("192.0.2.1", name="d.alias"), removed)) == 1


def test_name_returns_below_a_wildcard_that_points_at_it(server: NameServer) -> None:
    """While www is empty, a query for it meets a CNAME loop."""
    push(client(server), desired("192.0.2.1"))
    put(server, rrset("*", "CNAME", "www.example.org."))
    assert len(push(client(server), desired(known=("192.0.2.1",)))) == 1
    assert push(client(server), desired(known=("192.0.2.1",))) == ()
    assert len(push(client(server), desired("192.0.2.2"))) == 1
    assert server.ask("www.example.org") == ["192.0.2.2"]
    # The loop may also be one of real records.
    put(server, rrset("loop", "CNAME", "loop.example.org."))
    push(client(server), desired("192.0.2.3", name="loop"), own="name")
    assert server.ask("loop.example.org") == ["192.0.2.3"]


@pytest.mark.parametrize("transfers", [True, False])
@pytest.mark.parametrize("kind", [Named, Knot])
def test_name_below_a_dname(kind: type[NameServer], transfers: bool, tmp_path: Path) -> None:
    with running(kind, tmp_path, transfers=transfers) as server:
        dname = rrset("old", "DNAME", "wild.example.org.")
        put(server, dname)
        rrsets = (desired("192.0.2.1", name="a"), desired("192.0.2.1", name="www.old"))
        delivered = asyncio.run(deliver(client(server), ZonePlan(ZONE, rrsets), DeliveryOptions(1), no_guard))
        assert {key: error.code for key, error in delivered.failed.items()} == {(rrsets[1].name, A): "dname"}
        removed = DesiredRRset(dname.name, dname.type, 0, (), dname.rdatas)
        assert len(push(client(server), removed, *rrsets)) == 2
        assert ["192.0.2.1"] == server.ask("a.example.org") == server.ask("www.old.example.org")


def test_wildcard_answers_are_detected_in_one_message(
    server: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(delivery, "REFUSED_MAX", 2)
    rrsets = [desired("192.0.2.1", name=f"{number}.wild") for number in range(9)]
    assert len(push(client(server), *rrsets)) == 9


def test_contended_name_does_not_block_others() -> None:
    busy = from_text("busy", ZONE)
    server = MemoryServer()

    class Contended(MemoryClient):
        async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
            if busy in {each.name for each in replacements}:
                raise PushError("conflict", "conflict", "somebody was faster")
            await super().replace(zone, replacements)

    rrsets = tuple(desired("192.0.2.1", name=name) for name in ("a", "busy", "c"))
    delivered = asyncio.run(
        deliver(Contended(server, "ns1"), ZonePlan(ZONE, rrsets), DeliveryOptions(1), no_guard)
    )
    assert {key: error.code for key, error in delivered.failed.items()} == {(busy, A): "contended"}
    assert {name for name, _ in server.rrsets} == {from_text("a", ZONE), from_text("c", ZONE)}


@pytest.mark.safety
def test_foreign_cname_is_kept_unless_the_name_is_ours(server: NameServer) -> None:
    put(server, rrset("www", "CNAME", "elsewhere.test."))
    with pytest.raises(PushError, match="CNAME") as caught:
        push(client(server), desired("192.0.2.1"))
    assert caught.value.kind == "permanent"
    push(client(server), desired("192.0.2.1"), own="name")
    assert server.ask("www.example.org") == ["192.0.2.1"]


def test_foreign_cname_does_not_block_other_names(server: NameServer) -> None:
    """Servers ignore records beside a CNAME without an error (RFC 2136 section 3.4.2.2)."""
    put(server, rrset("www", "CNAME", "elsewhere.test."))
    rrsets = [desired("192.0.2.1", name=name) for name in ("a", "www", "z")]
    delivered = asyncio.run(
        deliver(client(server), ZonePlan(ZONE, tuple(rrsets)), DeliveryOptions(1), no_guard)
    )
    assert list(delivered.failed) == [(WWW, A)]
    assert ["192.0.2.1"] == server.ask("a.example.org") == server.ask("z.example.org")
    assert server.ask("www.example.org") == ["elsewhere.test."]


def test_own_cname_is_replaced_by_addresses_and_back(server: NameServer) -> None:
    alias = rrset("www", "CNAME", "elsewhere.test.")
    push(client(server), DesiredRRset(WWW, CNAME, 5, alias.rdatas, alias.rdatas))
    push(client(server), desired("192.0.2.1"), DesiredRRset(WWW, CNAME, 5, (), alias.rdatas))
    assert server.ask("www.example.org") == ["192.0.2.1"]
    push(client(server), desired(known=("192.0.2.1",)), DesiredRRset(WWW, CNAME, 5, alias.rdatas, alias.rdatas))
    assert server.ask("www.example.org") == ["elsewhere.test."]


@pytest.mark.parametrize("transfers", [True, False])
@pytest.mark.parametrize("kind", [Named, Knot, PowerDns])
def test_glue_is_compared(kind: type[NameServer], transfers: bool, tmp_path: Path) -> None:
    with running(kind, tmp_path, transfers=transfers) as server:
        sub = rrset("sub", "NS", "ns1.sub.example.org.", "ns2.sub.example.org.")
        delegation = DesiredRRset(sub.name, sub.type, 5, sub.rdatas, sub.rdatas)
        glue = [desired("192.0.2.1", name="ns1.sub"), desired("192.0.2.2", name="ns2.sub")]
        assert len(push(client(server), delegation, *glue, desired("192.0.2.3"))) == 4
        assert push(client(server), delegation, *glue, desired("192.0.2.3")) == ()
        changed = desired("192.0.2.9", name="ns1.sub", known=("192.0.2.1",))
        assert len(push(client(server), delegation, changed)) == 1
        assert push(client(server), delegation, changed) == ()


@pytest.mark.parametrize("transfers", [True, False])
def test_name_below_a_foreign_delegation_does_not_block_others(transfers: bool, tmp_path: Path) -> None:
    with running(Named, tmp_path, transfers=transfers) as server:
        put(server, rrset("sub", "NS", "ns.elsewhere.test."))
        rrsets = tuple(desired("192.0.2.1", name=name) for name in ("a", "www.sub", "z"))
        delivered = asyncio.run(deliver(client(server), ZonePlan(ZONE, rrsets), DeliveryOptions(1), no_guard))
        assert [(name, error.code) for (name, _), error in delivered.failed.items()] == [
            (from_text("www.sub", ZONE), "delegated")
        ]
        assert ["192.0.2.1"] == server.ask("a.example.org") == server.ask("z.example.org")


def test_child_zone_on_the_same_server(tmp_path: Path) -> None:
    class WithChild(Named):
        def write(self) -> None:
            super().write()
            child = "$TTL 60\n@ SOA ns1 h 1 3600 600 86400 5\n@ NS ns1\nns1 A 192.0.2.77\n"
            (self.folder / "child").write_text(child)
            with (self.folder / "named.conf").open("a") as file:
                file.write(f'zone "sub.example.org" {{ type primary; file "{self.folder}/child"; }};\n')

    with running(WithChild, tmp_path) as server:
        wait_until(lambda: ask(server.host, server.port, "sub.example.org", "SOA"), "BIND has the child zone")
        sub = rrset("sub", "NS", "ns1.sub.example.org.")
        rrsets = (
            DesiredRRset(sub.name, sub.type, 5, sub.rdatas, sub.rdatas),
            desired("192.0.2.1", name="ns1.sub"),
        )
        assert len(push(client(server), *rrsets)) == 2
        assert push(client(server), *rrsets) == ()


@pytest.mark.parametrize("kind", [Named, Knot])
def test_refused_type_does_not_block_others(kind: type[NameServer], tmp_path: Path) -> None:
    with running(kind, tmp_path, types=("A", "AAAA")) as server:
        texts = [rrset(f"host{number}", "TXT", '"text"') for number in range(0, 60, 20)]
        rrsets = [desired("192.0.2.1", name=f"host{number}") for number in range(60)]
        rrsets += [DesiredRRset(each.name, each.type, 5, each.rdatas, each.rdatas) for each in texts]
        plan = ZonePlan(ZONE, tuple(sorted(rrsets, key=lambda each: each.key)))
        delivered = asyncio.run(deliver(client(server), plan, DeliveryOptions(1), no_guard))
        assert {(each.name, TXT) for each in texts} == delivered.failed.keys()
        assert len(delivered.replaced) == 60
        assert all("is the key allowed to change" in str(error) for error in delivered.failed.values())


def test_too_large_rrset_does_not_block_others(knot: NameServer) -> None:
    large = [
        rrset(f"text{number}", "TXT", *(f'"{each:03}{"x" * 240}"' for each in range(100)))
        for number in range(4)
    ]
    huge = rrset("huge", "TXT", *(f'"{each:03}{"x" * 240}"' for each in range(300)))
    rrsets = [DesiredRRset(each.name, each.type, 5, each.rdatas, each.rdatas) for each in (*large, huge)]
    delivered = asyncio.run(deliver(client(knot), ZonePlan(ZONE, tuple(rrsets)), DeliveryOptions(1), no_guard))
    assert list(delivered.failed) == [(huge.name, TXT)]
    assert len(delivered.replaced) == 4


@pytest.mark.safety
def test_rrset_is_never_empty_during_a_replacement(server: NameServer) -> None:
    push(client(server), desired("192.0.2.1", "192.0.2.2"))
    answers: set[tuple[str, ...]] = set()
    stop = threading.Event()

    def keep_asking() -> None:
        while not stop.is_set():
            answers.add(tuple(server.ask("www.example.org")))

    asking = threading.Thread(target=keep_asking)
    asking.start()
    try:
        for number in range(20):
            known = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
            push(client(server), desired(known[number % 3], known=known))
    finally:
        stop.set()
        asking.join()
    assert len(answers) > 2
    assert () not in answers


@pytest.mark.safety
@pytest.mark.parametrize(
    ("secret", "name", "code"),
    [(WRONG_SECRET, KEY_NAME, "bad-signature"), (SECRET, "nobody", "bad-key")],
)
def test_wrong_tsig_key_is_a_permanent_error(server: NameServer, secret: str, name: str, code: str) -> None:
    """RFC 8945 section 5.2"""
    with pytest.raises(PushError) as caught:
        push(client(server, secret, name), desired("192.0.2.1"))
    assert caught.value.kind == "permanent"
    assert caught.value.code in (code, "refused", "not-auth")
    assert secret not in str(caught.value)


@pytest.mark.safety
def test_missing_tsig_key(server: NameServer) -> None:
    with pytest.raises(PushError) as caught:
        push(Rfc2136(server.address), desired("192.0.2.1"))
    assert caught.value.kind == "permanent"
    assert caught.value.code in ("refused", "not-auth")


def test_unknown_zone(server: NameServer) -> None:
    with pytest.raises(PushError) as caught:
        asyncio.run(client(server).serial(from_text("example.net")))
    assert caught.value.kind == "permanent"


@pytest.mark.safety
def test_sentinel_stops_an_older_push(server: NameServer) -> None:
    push(client(server), desired("192.0.2.1"), plan=7, fence=True)
    assert server.ask("_quorumdns.example.org", "TXT") == ['"plan=7"']
    with pytest.raises(PushError) as caught:
        push(client(server), desired("192.0.2.9"), plan=6, fence=True)
    assert caught.value.kind == "stale"
    newer = client(server)
    overtaken = iter([8])

    class Paused(Rfc2136):
        async def replace(self, zone: Any, replacements: Any) -> None:
            for plan in overtaken:  # the same contents again: only the sentinel tells
                await deliver(
                    newer, ZonePlan(ZONE, (desired("192.0.2.1"),)), DeliveryOptions(plan, fence=True), no_guard
                )
            await super().replace(zone, replacements)

    late = Paused(server.address, KEY_NAME, TsigSecret("hmac-sha256", SECRET))
    with pytest.raises(PushError) as caught:
        push(late, desired("192.0.2.9", known=("192.0.2.1",)), plan=7, fence=True)
    assert caught.value.kind == "stale"
    assert server.ask("www.example.org") == ["192.0.2.1"]
    assert server.ask("_quorumdns.example.org", "TXT") == ['"plan=8"']


def test_record_types_and_name_case(server: NameServer) -> None:
    """RFC 4034 section 6.2"""
    given = [
        rrset("mail", "MX", "10 Mail.Elsewhere.TEST."),
        rrset("text", "TXT", '"Some Text"', '"other"'),
        rrset("six", "AAAA", "2001:db8::1"),
        rrset("_s._tcp", "SRV", "1 2 3 Host.Elsewhere.Test."),
    ]
    rrsets = [DesiredRRset(each.name, each.type, each.ttl, each.rdatas, each.rdatas) for each in given]
    assert len(push(client(server), *rrsets)) == 4
    assert push(client(server), *rrsets) == ()
    assert {AAAA, TXT} <= {each.type for each in given}


def test_closed_port_fails_at_once() -> None:
    with pytest.raises(PushError) as caught:
        push(Rfc2136(f"127.0.0.1:{free_port()}"), desired("192.0.2.1"))
    assert caught.value.kind == "retryable"
    assert caught.value.code == "closed"
