"""The pusher with real name servers."""

import asyncio
import contextlib
import socket
import statistics
from functools import partial
from pathlib import Path
from typing import Any

import dns.exception
import dns.message
import dns.opcode
import msgspec
import pytest

from node.config.tsig import TsigSecret
from node.push.delivery import PushReplacement
from node.push.providers.powerdns import PowerDns as PowerDnsApi
from node.push.pusher import Pusher
from node.push.settings import PusherSettings
from node.state.apply.push_targets import TARGET
from node.state.model.command import ChangeZone, Command
from node.state.model.command_types import DeleteRRset, Put, PutRRset
from raft.proposal import Committed, Outcome
from tests.support.push.memory_target import (
    TXT,
    ZONE,
    Log,
    rrset,
    state_and_reason,
    state_of,
    target,
    until,
    with_target,
)
from tests.support.push.servers import (
    KEY_NAME,
    SECRET,
    WRONG_SECRET,
    ZONE_TEXT,
    KnotSecondary,
    NameServer,
    PowerDns,
)
from tests.support.wait import wait_until

pytestmark = pytest.mark.live


def pusher_of(log: Log, secret: str = SECRET, **settings: Any) -> Pusher:
    async def propose(command: Command) -> Outcome:
        return Committed(log.state.index + 1, log.do(command).result)

    async def is_current() -> bool:
        return True

    keys = {KEY_NAME: TsigSecret("hmac-sha256", secret)}
    return Pusher(
        "ns1", lambda: log.state, propose, is_current, PusherSettings(tsig=keys, **settings), reachable=tuple
    )


def answer(server: NameServer) -> list[str] | None:
    try:
        return server.ask("www.example.org", timeout_s=0.2)
    except dns.exception.DNSException, OSError:
        return None


def test_change_reaches_the_server(server: NameServer) -> None:
    async def main() -> list[float]:
        log = with_target("192.0.2.1", "192.0.2.2", server=server.address, tsig=KEY_NAME)
        pusher = pusher_of(log)
        log.listeners.append(pusher.state_changed)
        await pusher.start()
        await until(lambda: log.delivered() > 0, "first push", 30)
        took = []
        for number in range(20):
            log.vote("192.0.2.1", up=number % 2 == 1)
            expected = 1 + number % 2
            took.append(await until(lambda n=expected: len(answer(server) or ()) == n, "seen", 30, 0.001))
        await pusher.stop()
        return took

    took = asyncio.run(main())
    print(f"from commit to visible: median {statistics.median(took) * 1000:.0f} ms")
    assert len(took) == 20


@pytest.mark.safety
def test_restarted_server_gets_missed_changes(server: NameServer) -> None:
    async def main() -> None:
        log = with_target("192.0.2.1", "192.0.2.2", server=server.address, tsig=KEY_NAME)
        pusher = pusher_of(log, retry_max_s=0.5)
        log.listeners.append(pusher.state_changed)
        await pusher.start()
        await until(lambda: log.delivered() > 0, "first push", 30)
        await asyncio.to_thread(server.stop)
        log.vote("192.0.2.1", up=False)
        await until(lambda: state_of(pusher) == "failing", "failing", 30)
        assert "is the server running" in state_and_reason(pusher)[1]
        await asyncio.to_thread(server.start)
        await until(lambda: answer(server) == ["192.0.2.2"], "converged", 30)
        await until(lambda: state_of(pusher) == "synced", "synced", 30)
        await pusher.stop()

    asyncio.run(main())


@pytest.mark.safety
def test_server_restored_from_a_backup_is_repaired(server: NameServer) -> None:
    async def main() -> None:
        log = with_target("192.0.2.1", "192.0.2.2", server=server.address, tsig=KEY_NAME)
        pusher = pusher_of(log, retry_max_s=0.5, serial_every_s=0.2)
        log.listeners.append(pusher.state_changed)
        await pusher.start()
        await until(lambda: answer(server) == ["192.0.2.1", "192.0.2.2"], "first push", 30)
        await asyncio.to_thread(server.stop)
        server.zone_text += "www A 192.0.2.1\nwww A 198.51.100.7\n"
        server.reset()
        log.vote("192.0.2.1", up=False)
        await asyncio.to_thread(server.start)
        await until(lambda: answer(server) == ["192.0.2.2", "198.51.100.7"], "repaired", 30)
        await pusher.stop()

    asyncio.run(main())


@pytest.mark.safety
def test_wrong_tsig_secret_is_reported(knot: NameServer) -> None:
    async def main() -> None:
        log = with_target("192.0.2.1", server=knot.address, tsig=KEY_NAME)
        wrong = pusher_of(log, WRONG_SECRET)
        await wrong.start()
        await until(lambda: state_of(wrong) == "failing", "failing", 30)
        assert "BADSIG" in state_and_reason(wrong)[1]
        await wrong.stop()
        missing = Pusher("ns1", lambda: log.state, wrong._propose, wrong._is_current, PusherSettings())
        await missing.start()
        await until(lambda: "no TSIG key" in state_and_reason(missing)[1], "no key", 30)
        await missing.stop()
        right = pusher_of(log)
        await right.start()
        await until(lambda: answer(knot) == ["192.0.2.1"], "converged", 30)
        await right.stop()

    asyncio.run(main())


def test_push_of_a_whole_zone(server: NameServer) -> None:
    """The SOA and NS records of the zone itself stay."""

    async def main() -> None:
        log = Log(
            TARGET.put(target(records="all", server=server.address, tsig=KEY_NAME)), zones=True, nodes=["ns1"]
        )
        pusher = pusher_of(log)
        log.listeners.append(pusher.state_changed)
        given = rrset("text", "TXT", '"one"', '"two"')
        log.do(ChangeZone(ZONE, (PutRRset(given),)))
        await pusher.start()
        await until(lambda: server.ask("text.example.org", "TXT") == ['"one"', '"two"'], "pushed", 30)
        log.do(ChangeZone(ZONE, (DeleteRRset(given.name, TXT),)))
        await until(lambda: server.ask("text.example.org", "TXT") == [], "deleted", 30)
        assert server.ask("example.org", "NS") == ["ns.elsewhere.test."]
        await pusher.stop()

    asyncio.run(main())


def test_push_of_apex_ns(server: NameServer) -> None:
    """Ours join those of the server, and replace them once we own the name."""

    def put_target(**settings: Any) -> Put:
        return TARGET.put(target(records="all", server=server.address, tsig=KEY_NAME, **settings))

    async def until_servers_are(*names: str) -> None:
        await until(lambda: server.ask("example.org", "NS") == sorted(names), f"NS are {names}", 30)

    async def main() -> None:
        log = Log(put_target(), zones=True, nodes=["ns1"])
        log.do(ChangeZone(ZONE, (PutRRset(rrset("@", "NS", "a.example.net.")),)))
        pusher = pusher_of(log)
        log.listeners.append(pusher.state_changed)
        await pusher.start()
        await until(lambda: log.delivered() > 0, "first push", 30)
        log.do(put_target(apex_ns=True))
        await until_servers_are("a.example.net.", "ns.elsewhere.test.")
        log.do(ChangeZone(ZONE, (PutRRset(rrset("@", "NS", "b.example.net.")),)))
        await until_servers_are("b.example.net.", "ns.elsewhere.test.")
        log.do(put_target(apex_ns=True, ownership="name"))
        await until_servers_are("b.example.net.")
        longer = msgspec.structs.replace(rrset("@", "NS", "b.example.net."), ttl=4321)
        log.do(ChangeZone(ZONE, (PutRRset(longer),)))
        await until(lambda: server.ttl("example.org", "NS") == 4321, "the new TTL", 30)
        await until(lambda: state_of(pusher) == "synced", "synced", 30)
        await pusher.stop()

    asyncio.run(main())


@pytest.mark.parametrize("soa_edit_api", ["", "OFF", "INCREASE"])
def test_powerdns_api_raises_the_serial_and_notifies(tmp_path: Path, soa_edit_api: str) -> None:
    server = PowerDns(tmp_path)
    with socket.socket(type=socket.SOCK_DGRAM) as secondary:
        secondary.bind(("127.0.0.2", 0))
        secondary.settimeout(20)
        server.tool("set-kind", "example.org", "primary")
        server.tool("set-meta", "example.org", "ALSO-NOTIFY", f"127.0.0.2:{secondary.getsockname()[1]}")
        server.tool("set-meta", "example.org", "SOA-EDIT-API", *soa_edit_api.split())
        with (tmp_path / "pdns.conf").open("a") as file:
            file.write("primary=yes\nonly-notify=\nxfr-cycle-interval=3600\n")
        server.start()
        try:
            # PowerDNS also notifies at its start. Before that it notes the serial, which locks its database.
            notify, primary = secondary.recvfrom(512)
            secondary.sendto(dns.message.make_response(dns.message.from_wire(notify)).to_wire(), primary)
            client = PowerDnsApi(f"http://127.0.0.1:{server.api_port}", server.api_key)
            added = rrset("www", "A", "192.0.2.1")
            with contextlib.closing(client):
                asyncio.run(client.replace(ZONE, [PushReplacement(added.name, added.type, None, added)]))
                assert asyncio.run(client.serial(ZONE)) == 2
                assert asyncio.run(client.negative_ttl(ZONE)) == 5
            assert dns.message.from_wire(secondary.recv(512)).opcode() == dns.opcode.NOTIFY
        finally:
            server.stop()


@pytest.mark.safety
@pytest.mark.parametrize(
    ("soa_edit", "soa_edit_api"),
    [("INCEPTION-INCREMENT", ""), ("INCEPTION-EPOCH", "INCREASE"), ("INCEPTION-INCREMENT", "DEFAULT")],
)
def test_secondary_of_a_signed_powerdns_zone_gets_each_change(
    tmp_path: Path, soa_edit: str, soa_edit_api: str
) -> None:
    # With a short refresh and retry, only the serial decides whether the secondary transfers, also if a NOTIFY is lost.
    primary = PowerDns(tmp_path / "primary", ZONE_TEXT.replace(" 3600 600 ", " 2 2 "))
    secondary = KnotSecondary(tmp_path / "secondary", primary)
    primary.tool("set-kind", "example.org", "primary")
    primary.tool("secure-zone", "example.org")
    primary.tool("set-meta", "example.org", "SOA-EDIT", soa_edit)
    primary.tool("set-meta", "example.org", "SOA-EDIT-API", *soa_edit_api.split())
    primary.tool("set-meta", "example.org", "ALSO-NOTIFY", secondary.address)
    with (primary.folder / "pdns.conf").open("a") as file:
        # A cached SOA record would delay the transfer.
        file.write("primary=yes\nonly-notify=\ncache-ttl=0\nquery-cache-ttl=0\n")

    def has_address(address: str) -> bool:
        with contextlib.suppress(dns.exception.Timeout):
            return secondary.ask("www.example.org.", timeout_s=2) == [address]
        return False

    with contextlib.ExitStack() as stack:
        for server in (primary, secondary):
            stack.callback(server.stop)
            server.start()
        client = PowerDnsApi(f"http://127.0.0.1:{primary.api_port}", primary.api_key)
        stack.callback(client.close)

        before = None
        for address in ("192.0.2.1", "192.0.2.2"):
            after = rrset("www", "A", address)
            asyncio.run(client.replace(ZONE, [PushReplacement(after.name, after.type, before, after)]))
            wait_until(partial(has_address, address), f"the secondary has {address}", 60)
            before = after
