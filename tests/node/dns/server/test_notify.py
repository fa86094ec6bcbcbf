"""NOTIFY (RFC 1996): receivers, retries and reminders."""

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable

import dns.flags
import dns.message
import dns.opcode
import dns.tsig
import pytest
from immutables import Map

from node.cluster.delegation_checks import DelegationChecks
from node.dns.server.name_servers import find_name_servers
from node.dns.server.notify import NotifySender, NotifySettings, configured_targets
from node.dns.server.secondary_monitor import SecondaryMonitor
from node.dns.sockets import ListenAddress
from node.dns.tsig import SharedKey
from node.state.model.command_types import Row
from node.state.state import State
from node.util.egress import EgressPolicy
from node.zone.catalog import Catalog
from node.zone.name import Name, from_text
from node.zone.zone import Zone
from raft.consensus.clocks import wall_clock_ms
from tests.support.dns.log import KEYS
from tests.support.dns.secondary import Secondary
from tests.support.dns.server import until
from tests.support.dns.tsig import dnspython_key
from tests.support.dns.zones import zones
from tests.support.ports import free_port

ZONES = zones(
    {
        "example.": "@ NS ns2\n@ NS ns.other.\n@ NS ns.elsewhere.\nns2 A 203.0.113.2\nns2 AAAA 2001:db8::2\n",
        "other.": "ns A 203.0.113.3\n",
    }
)
EXAMPLE = from_text("example.")
NODES = frozenset({"192.0.2.1", "203.0.113.2", "2001:db8::2", "203.0.113.3"})
"""With these as the addresses of nodes, no message leaves loopback."""


def test_targets_are_name_servers_and_also_notify() -> None:
    """RFC 1996 section 2.3: all NS with known addresses, except the SOA's MNAME and this server."""
    settings = NotifySettings(also=("203.0.113.53:5353",), own_addresses=frozenset({"203.0.113.3"}))
    state = State(zones=Map(ZONES))
    assert list(configured_targets(state, EXAMPLE, settings)) == [ListenAddress("203.0.113.53", 5353)]
    servers = [ListenAddress("203.0.113.2", 53), ListenAddress("2001:db8::2", 53)]
    assert find_name_servers(state, EXAMPLE, settings.own_addresses, EgressPolicy(), ()) == (servers, "")
    configured = [ListenAddress("203.0.113.2", 53), ListenAddress("203.0.113.3", 53)]
    assert find_name_servers(state, EXAMPLE, (), EgressPolicy(), configured).targets == servers[1:]


def run_notifier(
    test: Callable[[NotifySender, Secondary], Awaitable[None]],
    *,
    unanswered: int = 0,
    is_leader: bool = True,
    zone_map: dict[Name, Zone] | None = None,
    key: SharedKey | None = None,
    **settings: object,
) -> None:
    """Run a test with a notifier and a secondary on loopback."""

    async def run() -> None:
        secondary = Secondary(unanswered)
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: secondary, local_addr=("127.0.0.1", 0)
        )
        port = transport.get_extra_info("sockname")[1]
        if key is not None:
            settings["keys"] = {ListenAddress("127.0.0.1", port): key}
        chosen = NotifySettings(
            also=(f"127.0.0.1:{port}",),
            own_addresses=NODES,
            **{
                "answer_s": 0.05 if unanswered else 5.0,
                "retry_first_s": 0.01,
                "retry_max_s": 0.02,
                "reminder_s": 60.0,
                "interval_s": 0.01,
                **settings,
            },  # type: ignore[arg-type]
        )
        notifier = NotifySender(
            chosen,
            lambda: State(zones=Map(ZONES if zone_map is None else zone_map)),
            lambda: is_leader,
            EgressPolicy(),
        )
        try:
            async with asyncio.timeout(30):
                await test(notifier, secondary)
        finally:
            await notifier.stop()
            transport.close()

    asyncio.run(run())


def is_done(notifier: NotifySender, *zones: Name) -> Callable[[], bool]:
    """Return a condition: all secondaries acknowledged these zones, and nothing is queued."""
    return lambda: all(
        not each.now and each.reminders == set(zones or [EXAMPLE]) for each in notifier._secondaries.values()
    )


def test_notify_contains_soa() -> None:
    """RFC 1996 section 3: opcode NOTIFY, AA, the SOA in question and answer."""

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.zones_changed([EXAMPLE])
        await until(is_done(notifier))
        (message,) = secondary.received
        assert message.opcode() == dns.opcode.NOTIFY
        assert message.flags & dns.flags.AA == dns.flags.AA
        assert str(message.question[0].name) == "example."
        assert message.answer[0][0].serial == ZONES[EXAMPLE].serial

    run_notifier(test)


@pytest.mark.parametrize(
    ("listen", "sender"),
    [
        (["127.0.0.2"], "127.0.0.2"),
        (["::1", "127.0.0.3", "127.0.0.2"], "127.0.0.3"),
        (["127.0.0.2", "127.0.0.1"], "127.0.0.1"),
        (["127.0.0.2", "0.0.0.0"], "127.0.0.1"),
        (["203.0.113.9"], "127.0.0.1"),  # not an address of this machine
    ],
)
def test_notify_comes_from_dns_address(listen: list[str], sender: str) -> None:
    """RFC 1996 section 3.10: secondaries ignore NOTIFY from other addresses than those of their primaries."""

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.zones_changed([EXAMPLE])
        await until(is_done(notifier))
        assert secondary.senders == [sender]

    run_notifier(test, listen=tuple(ListenAddress(host, 53) for host in listen))


def test_secondary_gets_all_zones_after_outage() -> None:
    """During the outage it gets one zone at a time. After its first response it gets the others."""
    many = zones({f"z{number}.": "@ TXT x\n" for number in range(40)})

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.notify_all_zones()
        await until(lambda: len({message.question[0].name for message in secondary.received}) >= 20)
        ((target, away),) = notifier._secondaries.items()
        secondary.unanswered = len(secondary.received)
        # A busy machine does not answer a whole batch within the short timeout of the outage.
        notifier.settings = dataclasses.replace(notifier.settings, answer_s=5.0)
        await until(is_done(notifier, *many))
        assert away is notifier._secondaries[target]

    run_notifier(test, unanswered=10_000, zone_map=many)


def test_retry_interval_is_limited() -> None:
    """With the defaults, a secondary gets its notification at most 12 s after it is back."""
    usual = NotifySettings()
    assert usual.retry_max_s + usual.answer_s == 12
    pauses: list[float] = []

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        async def pause(_secondary: object, pause_s: float) -> None:
            pauses.append(pause_s)
            await asyncio.sleep(0)

        notifier._pause = pause  # type: ignore[method-assign]
        notifier.zones_changed([EXAMPLE])
        await until(lambda: len(pauses) >= 7)

    run_notifier(test, unanswered=10_000, answer_s=0.01, retry_first_s=1.0, retry_max_s=10.0)
    assert pauses[:7] == [1, 2, 4, 8, 10, 10, 10]


def test_retries_for_a_silent_secondary_end() -> None:
    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.zones_changed([EXAMPLE])
        await until(lambda: not notifier._secondaries and len(secondary.received) >= 4)
        assert len(secondary.received) == 4

    run_notifier(test, unanswered=10_000, silences_max=3)


def test_unacknowledged_zone_does_not_delay_others() -> None:
    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        secondary.ignored = "other."
        notifier.notify_all_zones()
        await until(lambda: secondary.names().count("other.") >= 3)
        for count in range(2, 5):
            notifier.zones_changed([EXAMPLE])
            await until(lambda count=count: secondary.names().count("example.") >= count)

    run_notifier(test, answer_s=0.05)


def test_deleted_zone_is_not_notified() -> None:
    zone_map = dict(ZONES)

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.zones_changed([EXAMPLE])
        await until(lambda: len(secondary.received) >= 2)
        del zone_map[EXAMPLE]
        await until(lambda: not notifier._secondaries)

    run_notifier(test, unanswered=10_000, zone_map=zone_map, reminder_s=0.01)


def test_changes_within_the_interval_share_one_notify() -> None:
    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        for _ in range(5):
            notifier.zones_changed([EXAMPLE])
            await until(is_done(notifier))
        assert len(secondary.received) == 1
        for _ in range(2):
            notifier._end_interval(EXAMPLE)
            await until(is_done(notifier))
            assert len(secondary.received) == 2

    run_notifier(test, interval_s=60)


def test_catalog_is_notified_before_its_members() -> None:
    other = from_text("other.")

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        catalog = Row(Catalog(other, ("*",), secondaries=notifier.settings.also), 1)
        notifier.settings = NotifySettings(own_addresses=NODES)
        notifier.state = lambda: State(zones=Map(ZONES), catalogs=Map({other: catalog}))
        notifier.zones_changed([EXAMPLE, other])
        await until(is_done(notifier, *ZONES))
        assert secondary.names() == ["other.", "example."]

    run_notifier(test)


def test_new_leader_notifies_all_zones() -> None:
    """The old leader may have died before it sent them. Followers send nothing."""

    async def as_follower(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.notify_all_zones()
        await asyncio.sleep(0)
        assert notifier._secondaries == {}

    async def as_leader(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.notify_all_zones()
        await until(lambda: len(secondary.received) >= len(ZONES))
        await until(is_done(notifier, *ZONES))
        assert set(secondary.names()) == {"example.", "other."}

    run_notifier(as_follower, is_leader=False)
    run_notifier(as_leader)


def test_new_leader_spreads_its_messages() -> None:
    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.notify_all_zones()
        await until(lambda: any(each.reminders for each in notifier._secondaries.values()))
        assert len(secondary.received) == 1

    run_notifier(test, takeover_per_s=0.01)


def test_notify_is_signed() -> None:
    """RFC 8945 section 5.4: only a response with a valid signature acknowledges it."""

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.zones_changed([EXAMPLE])
        await until(lambda: len(secondary.packets) > 2)
        key = secondary.key = dnspython_key(KEYS[from_text("xfr")])
        await until(is_done(notifier))
        assert dns.message.from_wire(secondary.packets[0], keyring=key).had_tsig

    run_notifier(test, key=KEYS[from_text("xfr")], answer_s=0.1)


def test_reminder_is_sent_once() -> None:
    """A secondary may have ignored the notification because its transfer failed."""

    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        notifier.zones_changed([EXAMPLE])
        await until(lambda: not notifier._secondaries)
        assert len(secondary.received) == 2

    run_notifier(test, reminder_s=0.05)


def test_unreachable_secondary_does_not_delay_others() -> None:
    many = zones({f"z{number}.": "@ TXT x\n" for number in range(40)})

    async def run() -> None:
        loop = asyncio.get_running_loop()
        transports = [
            (await loop.create_datagram_endpoint(lambda each=each: each, local_addr=("127.0.0.1", 0)))[0]
            for each in (unanswered, reachable)
        ]
        also = tuple(f"127.0.0.1:{each.get_extra_info('sockname')[1]}" for each in transports)
        settings = NotifySettings(also, own_addresses=NODES, answer_s=60, batch_max=8)
        notifier = NotifySender(settings, lambda: State(zones=Map(many)), lambda: True, EgressPolicy())
        notifier.notify_all_zones()
        async with asyncio.timeout(30):
            await until(lambda: len(reachable.received) == 40)
        assert len(unanswered.received) <= 8
        await notifier.stop()
        for each in transports:
            each.close()

    unanswered = Secondary(10_000)
    reachable = Secondary()
    asyncio.run(run())


def test_monitor_warns_of_a_secondary_that_is_silent_twice() -> None:
    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        answering = notifier.settings
        silent = f"127.0.0.1:{free_port()}"
        monitor = SecondaryMonitor(
            notifier.state, lambda: notifier.settings, wall_clock_ms, EgressPolicy(), DelegationChecks()
        )
        both = NotifySettings(also=(*answering.also, silent), own_addresses=NODES)
        for notifier.settings, expected in ((both, []), (both, [f"{silent} does not answer"]), (answering, [])):
            await monitor.check_some()
            assert monitor.warnings == expected

    run_notifier(test)


def test_monitor_tells_an_unsigned_response_from_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(notifier: NotifySender, _secondary: Secondary) -> None:
        (target,) = configured_targets(notifier.state(), EXAMPLE, notifier.settings)
        settings = dataclasses.replace(notifier.settings, keys={target: next(iter(KEYS.values()))})
        monitor = SecondaryMonitor(
            notifier.state, lambda: settings, wall_clock_ms, EgressPolicy(), DelegationChecks()
        )
        async with asyncio.timeout(30):  # on a busy machine, a response can come too late
            while (lag := (await monitor.survey([EXAMPLE]))[EXAMPLE][0]).state == "unreachable":
                pass
        assert lag.state == "unsigned"
        assert lag.serial is None
        assert "without a valid TSIG signature" in lag.warning

    monkeypatch.setattr("node.dns.server.secondary_monitor.ANSWER_S", 0.02)
    run_notifier(test)


def test_new_secondary_gets_all_zones() -> None:
    async def test(notifier: NotifySender, secondary: Secondary) -> None:
        with_secondary = notifier.settings
        notifier.settings = dataclasses.replace(with_secondary, also=())
        notifier.reload(with_secondary)
        await until(lambda: len({message.question[0].name for message in secondary.received}) == len(ZONES))

    run_notifier(test)


def test_reload_with_the_same_secondaries_announces_nothing() -> None:
    async def test(notifier: NotifySender, _secondary: Secondary) -> None:
        notifier.reload(dataclasses.replace(notifier.settings, answer_s=1.0))
        assert notifier._notifying_all is None

    run_notifier(test)
