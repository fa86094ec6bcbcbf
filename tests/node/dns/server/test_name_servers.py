"""NOTIFY to addresses from NS records, which any client that writes records chooses."""

import asyncio
import socket
from collections import Counter
from collections.abc import Awaitable, Callable
from ipaddress import ip_network
from unittest.mock import Mock

import pytest
from immutables import Map
from msgspec.structs import replace

from node.cluster.delegation_checks import DelegationChecks
from node.dns.message import notify_message
from node.dns.server import name_servers
from node.dns.server.name_servers import MESSAGES_PER_S, TARGETS_MAX, TARGETS_MIN
from node.dns.server.notify import NotifySender, NotifySettings
from node.dns.server.requester import Requester
from node.dns.server.secondary_monitor import SecondaryMonitor
from node.dns.sockets import ListenAddress
from node.state.state import State
from node.state.zone_queries import is_loaded
from node.util.egress import EgressPolicy
from node.util.faults import faults
from node.zone.name import from_text
from tests.support.dns.secondary import Secondary
from tests.support.dns.server import until
from tests.support.dns.zones import zones
from tests.support.probe.faulty_servers import descriptors
from tests.support.probe.virtual_time import run_virtually

GOOD = from_text("good.")
WIDE = from_text("wide0.")
NODE = "192.0.2.1"
"""The address of the SOA's primary in all these zones."""
SECONDARY = "203.0.113.9"
Sent = list[tuple[float, str]]


def wide_zone(prefix: str, servers: int, addresses: int) -> str:
    lines = [f"@ NS n{server}" for server in range(servers)]
    for server in range(servers):
        lines += [f"n{server} A {prefix}.{server}.{number + 1}" for number in range(addresses)]
    return "\n".join(lines) + "\n"


def crowded_state(wide_zones: int) -> State:
    texts = {f"wide{number}.": wide_zone(f"11.{100 + number}", 2, 30) for number in range(wide_zones)}
    return State(zones=Map(zones(texts | {"good.": f"@ NS n\nn A {SECONDARY}\n"})))


def notes() -> list[str]:
    return [fault.text for fault in faults.present() if fault.code == "notify_limited"]


@pytest.mark.parametrize(("writable", "count"), [("other.", 1), ("good.", 0), ("n.good.", 0)])
def test_private_name_server_is_only_for_zones_of_administrators(writable: str, count: int) -> None:
    state = State(zones=Map(zones({"good.": "@ NS n\nn A 10.0.0.1\n"})))
    egress = EgressPolicy()
    egress.is_writable = lambda name: name == from_text(writable)
    found = name_servers.find_name_servers(state, GOOD, (), egress, ())
    assert len(found.targets) == count
    assert ("private" in found.left_out) == (not count)


def test_private_glue_of_another_zone_gets_no_notify() -> None:
    texts = {"good.": "@ NS n\n", ".": "n.good. A 10.0.0.1\n"}
    egress = EgressPolicy()
    egress.is_writable = lambda _name: False  # it tells only of the closest zone of a name
    found = name_servers.find_name_servers(State(zones=Map(zones(texts))), GOOD, (), egress, ())
    assert found.targets == []
    assert "private" in found.left_out


def test_primary_of_a_secondary_zone_gets_no_notify() -> None:
    def find_primary(state: State) -> list[ListenAddress]:
        return name_servers.find_name_servers(state, GOOD, (), EgressPolicy(), (), only_primary=True).targets

    state = crowded_state(0)
    assert find_primary(state) == [ListenAddress(NODE, 53)]
    secondary = replace(state, secondary_zones=Map({GOOD: Mock(status="loaded")}))
    assert is_loaded(secondary, GOOD)
    assert find_primary(secondary) == []


def simulate(
    monkeypatch: pytest.MonkeyPatch, state: State, script: Callable[[NotifySender, Sent], Awaitable[None]]
) -> Sent:
    """Run a notifier in virtual time; only ``SECONDARY`` responds. Return the time and address of each message."""
    sent: Sent = []

    def ask(_self: Requester, server: ListenAddress, packet: bytes, _key: None, timeout_s: float) -> object:
        loop = asyncio.get_running_loop()
        sent.append((loop.time(), server.host))
        response = loop.create_future()
        if server.host == SECONDARY:
            response.set_result(packet)
        else:
            loop.call_later(timeout_s, response.set_result, None)
        return response

    async def main() -> None:
        notifier = NotifySender(
            NotifySettings(own_addresses=frozenset({NODE})), lambda: state, lambda: True, EgressPolicy()
        )
        try:
            await script(notifier, sent)
        finally:
            await notifier.stop()

    monkeypatch.setattr(Requester, "ask", ask)
    run_virtually(main)
    return sent


def test_targets_and_retries_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    async def script(notifier: NotifySender, _sent: Sent) -> None:
        notifier.zones_changed([WIDE, GOOD])
        await asyncio.sleep(86_400)
        assert [text.partition(":")[0] for text in notes()] == ["some name servers of wide0 get no NOTIFY"]
        assert not notifier._name_servers._unfinished

    counts = Counter(host for _, host in simulate(monkeypatch, crowded_state(1), script))
    assert counts.pop(SECONDARY) == 2  # with the reminder
    assert list(counts.values()) == [6] * TARGETS_MAX
    assert not notes()


def test_busy_zones_neither_exceed_the_rate_nor_starve_another(monkeypatch: pytest.MonkeyPatch) -> None:
    state = crowded_state(40)

    async def script(notifier: NotifySender, sent: Sent) -> None:
        for _ in range(5):
            notifier.zones_changed(name for name in state.zones if name != GOOD)
            await asyncio.sleep(1.01)
        before = len(sent)
        notifier.zones_changed([GOOD])
        await asyncio.sleep(1)
        assert SECONDARY in [host for _, host in sent[before : before + 50]]

    sent = simulate(monkeypatch, state, script)
    assert max(Counter(int(at_s) for at_s, _ in sent).values()) <= MESSAGES_PER_S + 10
    assert len({host for _, host in sent}) == 40 * TARGETS_MAX + 1


def test_a_full_node_still_notifies_some_servers_of_each_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    async def script(notifier: NotifySender, _sent: Sent) -> None:
        notifier.zones_changed([WIDE, from_text("wide1."), GOOD])
        await asyncio.sleep(1)

    monkeypatch.setattr(name_servers, "NODE_TARGETS_MAX", TARGETS_MAX)
    sent = simulate(monkeypatch, crowded_state(2), script)
    assert len(sent) == TARGETS_MAX + TARGETS_MIN + 1


def test_forbidden_addresses_get_no_notify_and_no_query(monkeypatch: pytest.MonkeyPatch) -> None:
    text = f"@ NS n\nn A 127.0.0.1\nn A 169.254.169.254\nn A {SECONDARY}\nn AAAA ::ffff:127.0.0.1\n"
    state = State(zones=Map(zones({"good.": text})))

    async def script(notifier: NotifySender, _sent: Sent) -> None:
        notifier.zones_changed([GOOD])
        await asyncio.sleep(1)
        assert "127.0.0.1 is a loopback address" in notes()[0]
        await SecondaryMonitor(
            lambda: state, NotifySettings, lambda: 0, EgressPolicy(), DelegationChecks()
        ).survey([GOOD])

    assert [host for _, host in simulate(monkeypatch, state, script)] == [SECONDARY] * 2


def test_all_name_servers_share_one_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    state = State(zones=Map(zones({"wide0.": wide_zone("127.77", 25, 200)})))

    async def run() -> None:
        loop = asyncio.get_running_loop()
        transport, secondary = await loop.create_datagram_endpoint(Secondary, local_addr=("127.77.0.32", 0))
        monkeypatch.setattr(name_servers, "PORT", transport.get_extra_info("sockname")[1])
        settings = NotifySettings(answer_s=60, reminder_s=0.01)
        notifier = NotifySender(
            settings, lambda: state, lambda: True, EgressPolicy([ip_network("127.77.0.0/16")])
        )
        before = descriptors()
        notifier.zones_changed([WIDE])
        await until(lambda: len(secondary.received) == 2)  # the reminder shows that the response arrived
        assert descriptors() <= before + 1
        await notifier.stop()
        transport.close()

    asyncio.run(run())


def test_node_that_listens_on_all_addresses_is_not_reported_as_left_out() -> None:
    state = State(zones=Map(zones({"good.": "@ NS n\nn A 127.0.0.53\n"})))
    egress = EgressPolicy()
    egress.set_listeners([("0.0.0.0", name_servers.PORT)])
    assert name_servers.find_name_servers(state, GOOD, (), egress, ()) == ([], "")


def test_full_send_buffer_does_not_block_other_servers() -> None:
    class FullSocket(socket.socket):
        def sendto(self, *_: object) -> int:
            raise BlockingIOError

    async def run() -> None:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(Secondary, local_addr=("127.0.0.1", 0))
        requester = Requester()
        full = FullSocket(type=socket.SOCK_DGRAM)
        requester._sockets[socket.AF_INET, ""] = full
        server = ListenAddress(*transport.get_extra_info("sockname"))
        assert await requester.ask(server, notify_message(0, GOOD, None), None, 60)
        assert full.fileno() == -1
        requester.close()
        transport.close()

    asyncio.run(run())
