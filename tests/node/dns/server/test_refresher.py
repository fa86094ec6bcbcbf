"""Secondary zones: one State follows another through real transfers on loopback."""

import time

import dns.message
import dns.opcode
import dns.rrset
import pytest
from msgspec.structs import replace

from node.dns.explain import explain
from node.dns.query_types import QueryClient
from node.dns.respond import respond
from node.dns.server.transfer_client import IncomingTransfer, TransferFailed
from node.state import snapshot
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.secondary_zones import SECONDARY_ZONE, followed_members
from node.state.changes.plan import DesiredState, decode, encode, make_plan
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    CommitImport,
    DeleteZone,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import DeleteRRset, LeaseRequest, PutRRset, SignZone
from node.state.model.secondary_types import (
    FinishRefresh,
    PromoteZone,
    RequestRefresh,
)
from node.zone.catalog import Catalog
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import NSEC3PARAM, SOA, TXT, RRset
from node.zone.zone import Replacement, with_changes
from tests.support.dns.refresher import (
    KEY,
    Pair,
    _pair,  # noqa: F401 - a fixture
    put,
    view_of,
)
from tests.support.dns.tsig import dnspython_key
from tests.support.state.commands import ONE, SHOP, TWO, accept, refusal, restored, undo_last
from tests.support.state.examples import _ZONE_KEY
from tests.support.state.machine import SETTINGS, ZONE, rrset, service


def test_differences_are_one_entry_and_large_ones_are_staged(pair: Pair) -> None:
    alias = put("n2", "elsewhere.", "CNAME")
    accept(
        pair.primary,
        ChangeZone(SHOP, (put("n1", "b"),)),
        ChangeZone(SHOP, (DeleteRRset(alias.rrset.name, TXT), alias)),
    )
    index = pair.ours.state.index
    pair.refresh()
    assert pair.is_equal() is True
    assert pair.types == ["IXFR"]
    assert pair.ours.state.index == index + 1
    assert pair.ours.state.zones[SHOP].history[-1].serial_from == 1
    assert pair.ours.state.zones[SHOP].serial == 3
    accept(pair.primary, ChangeZone(SHOP, tuple(put(f"m{each}") for each in range(1_100))))
    pair.refresh()
    assert pair.is_equal() is True
    assert pair.ours.state.index == index + 5
    assert len(pair.ours.state.imports) == 0


def test_differences_raise_a_ttl(pair: Pair) -> None:
    longer = rrset("n1.shop.example.", "TXT", "a", ttl=86_400)
    assert pair.ours.state.zones[SHOP].get(longer.name, TXT).ttl < 86_400
    accept(pair.primary, ChangeZone(SHOP, (PutRRset(longer),)))
    pair.refresh()
    assert pair.types == ["IXFR"]
    assert pair.ours.state.zones[SHOP].get(longer.name, TXT).ttl == 86_400


def test_differences_that_do_not_fit_cause_axfr_and_older_serials_need_force(pair: Pair) -> None:
    other = PutZone(SHOP, SETTINGS, tuple(put(f"x{each}").rrset for each in range(20)))
    pair.replace_primary(other, ChangeZone(SHOP, (put("x1", "b"),)))
    pair.refresh()
    assert pair.is_equal() is True
    assert pair.types == ["IXFR", "AXFR"]
    pair.replace_primary(other)
    assert "serial 1 is older" in pair.refresh().problem
    accept(pair.ours, RequestRefresh((SHOP,), force=True))
    assert pair.refresh().problem == ""
    assert pair.is_equal() is True


def test_expensive_nsec3_parameters_are_a_problem(pair: Pair) -> None:
    """The secondary keeps its version. Our own primaries refuse such a record, so it is put past the log."""
    state = pair.primary.state
    parameters = RRset(SHOP, NSEC3PARAM, 0, (b"\1\0\1\xf4\0",))
    zone = with_changes(state.zones[SHOP], [Replacement(SHOP, NSEC3PARAM, parameters)], state.index)
    pair.primary.state = replace(state, zones=state.zones.set(SHOP, zone))
    assert "at most 50 iterations, not 500" in pair.refresh().problem
    assert pair.ours.state.zones[SHOP].get(SHOP, NSEC3PARAM) is None


def test_timers(pair: Pair) -> None:
    assert pair.refresh().due_ms == 1000 * (1 + SETTINGS.refresh_s)
    assert [pair.refresh(is_up=False).due_ms // 1000 - 1 for _ in range(6)] == [2, 8, 32, 128, 512, 600]
    last = pair.refresh(now_s=SETTINGS.expire_s, is_up=False)
    assert last.status == "loaded"
    assert last.due_ms == 1000 * (1 + SETTINGS.expire_s)
    assert pair.refresh(now_s=1 + SETTINGS.expire_s, is_up=False).status == "expired"
    transfer = dns.message.make_query("shop.example", "AXFR").to_wire()
    assert (
        2
        == respond(transfer, QueryClient("127.0.0.1", "tcp"), view_of(pair.ours)).rcode
        == explain(pair.ours.state, SHOP, SOA).rcode
    )
    assert pair.refresh(now_s=2 + SETTINGS.expire_s).status == "loaded"


def test_what_happens_during_a_transfer_counts(pair: Pair) -> None:
    result = FinishRefresh(SHOP, pair.ours.state.index, 1, 1)
    accept(pair.ours, RequestRefresh((SHOP,)), result)
    assert pair.ours.state.secondary_zones[SHOP].requested
    for command in (SECONDARY_ZONE.put(replace(pair.source, tsig="")), PromoteZone(SHOP)):
        accept(pair.ours, command)
        assert "changed during" in refusal(pair.ours, result)


def test_only_transfers_write_until_the_zone_is_promoted(pair: Pair) -> None:
    write = ChangeZone(SHOP, (put("new"),))
    for_class = ChangeClassRRset((SHOP, put("new").rrset.name, TXT, "office"), write.changes)
    accept(pair.ours, CLASS.put(ClientClass("office")))
    for command in (
        write,
        for_class,
        replace(write, serial=9),
        ChangeZone(SHOP, (), leases=(LeaseRequest(LeaseKey(SHOP, put("n1").rrset.name, TXT), 5),)),
        PutZone(SHOP, replace(SETTINGS, retry_s=1)),
        BatchCommand((StageImport("id", SHOP, 0, write.changes), CommitImport(SHOP, "id", 1))),
        PutService(replace(service("192.0.2.1", fqdn=SHOP), zone=SHOP)),
        SignZone(SHOP, _ZONE_KEY, 1_700_000_000),
    ):
        assert "is a secondary zone" in refusal(pair.ours, command)
    accept(pair.ours, PromoteZone(SHOP), write)
    assert "own zone" in refusal(pair.ours, SECONDARY_ZONE.put(pair.source))
    accept(pair.ours, for_class)
    assert "client classes" in refusal(pair.ours, SECONDARY_ZONE.put(pair.source, force=True))
    assert "the service" in refusal(pair.ours, SECONDARY_ZONE.put(replace(pair.source, name=ZONE), force=True))


def test_plan_backup_and_undo(pair: Pair) -> None:
    state = pair.ours.state
    for copy in (restored(state), snapshot.load(snapshot.dump(state))):
        assert state.zones[SHOP].digest == copy.zones[SHOP].digest
        assert pair.source == copy.secondary_zones[SHOP].spec
    desired = decode(encode(DesiredState(objects=(SECONDARY_ZONE.put(pair.source),)))).desired
    accept(pair.ours, DeleteZone(SHOP))
    assert (SECONDARY_ZONE.put(pair.source, 0),) == make_plan(pair.ours.state, desired).steps
    undo_last(pair.ours)
    assert make_plan(pair.ours.state, desired).steps == ()
    assert "never transferred" in refusal(pair.ours, PromoteZone(SHOP))


@pytest.mark.parametrize(
    ("zone", "address", "is_signed", "serial", "expected"),
    [
        ("shop.example.", "127.0.0.1", False, 2, (0, SHOP)),
        ("shop.example.", "127.0.0.1", False, 1, (0, None)),
        ("shop.example.", "192.0.2.1", True, 2, (0, SHOP)),
        ("shop.example.", "192.0.2.1", False, 2, (5, None)),
        ("example.org.", "127.0.0.1", True, 2, (9, None)),
    ],
)
def test_notify(pair: Pair, zone: str, address: str, is_signed: bool, serial: int, expected: object) -> None:
    message = dns.message.make_query(zone, "SOA")
    message.set_opcode(dns.opcode.NOTIFY)
    message.answer.append(dns.rrset.from_text(zone, 0, "IN", "SOA", f". . {serial} 0 0 0 0"))
    if is_signed:
        message.use_tsig(dnspython_key(KEY))
    sent = respond(message.to_wire(), QueryClient(address, "udp"), view_of(pair.ours), now_s=int(time.time()))
    assert (sent.rcode, sent.notified) == expected


@pytest.mark.parametrize(("number", "is_stripped"), [(0, True), (-1, True), (-1, False)])
def test_forged_messages_are_refused(pair: Pair, number: int, is_stripped: bool) -> None:
    accept(pair.primary, ChangeZone(SHOP, tuple(put(f"m{each}", "x" * 250) for each in range(100))))
    transfer = IncomingTransfer(pair.ours.state.zones[SHOP], KEY, is_whole=True)
    stream = respond(
        transfer.query.to_wire(), QueryClient("127.0.0.1", "tcp"), view_of(pair.primary), now_s=int(time.time())
    )
    packets = list(stream.messages)
    real = packets[number]
    packets[number] = (
        real[:11] + b"\0" + real[12 : real.rindex(KEY.name)] if is_stripped else real.replace(b"xxxx", b"yyyy")
    )
    with pytest.raises(TransferFailed, match="TSIG"):
        list(map(transfer.read, packets))


def test_catalog_adds_and_deletes_only_its_own_members() -> None:
    pair = Pair()
    many = [from_text(f"z{each}.test") for each in range(120)]
    accept(
        pair.primary,
        *(PutZone(each, SETTINGS) for each in (*many, from_text("mail", ZONE))),
        CATALOG.put(Catalog(ONE, ("*",))),
    )
    assert (
        pair.follow(ONE).problem
        == "left out: mail.example.org (it is inside example.org), example.org (it already exists)"
    )
    assert followed_members(pair.ours.state, ONE) == sorted([*many, SHOP])
    assert "comes from the catalog" in refusal(pair.ours, DeleteZone(SHOP))
    accept(pair.primary, CATALOG.put(Catalog(ONE, ("shop.*",)), force=True))
    assert "deletes 120 of 121" in pair.refresh(ONE).problem
    accept(pair.ours, RequestRefresh((ONE,), force=True))
    pair.refresh(ONE)
    pair.refresh()
    accept(pair.ours, PromoteZone(ONE))
    assert set(pair.ours.state.zones) == {ZONE, SHOP}
    assert len(pair.ours.state.secondary_zones) == 0
    assert pair.is_equal() is True


def test_member_starts_again_and_moves(pair: Pair) -> None:
    accept(pair.primary, CATALOG.put(Catalog(ONE, ("shop.*",))))
    pair.follow(ONE)
    accept(pair.primary, DeleteZone(SHOP), PutZone(SHOP, SETTINGS))
    pair.refresh(ONE)
    assert pair.refresh().catalog == ONE
    assert pair.is_equal() is True
    accept(
        pair.primary,
        BatchCommand((CATALOG.put(Catalog(ONE, ("none",))), CATALOG.put(Catalog(TWO, ("shop.*",))))),
    )
    assert "is in the catalog one.invalid" in pair.follow(TWO).problem
    assert [pair.refresh(each).problem for each in (ONE, TWO, ONE)] == ["", "", ""]
    assert followed_members(pair.ours.state, TWO) == [SHOP]


def test_zone_without_version_is_no_catalog() -> None:
    assert 'needs the one record version.shop.example TXT "2"' in Pair().follow(SHOP).problem


def test_a_zone_that_expired_by_a_wrong_clock_is_served_again() -> None:
    pair = Pair()
    accept(pair.ours, SECONDARY_ZONE.put(pair.source))
    pair.refresh()
    assert pair.refresh(now_s=10**8, is_up=False).status == "expired"
    assert pair.refresh(now_s=2, is_up=False).status == "loaded"


def test_a_refresh_in_the_future_does_not_postpone_the_expiry() -> None:
    pair = Pair()
    accept(pair.ours, SECONDARY_ZONE.put(pair.source))
    pair.refresh(now_s=10**9)
    assert pair.refresh(now_s=2, is_up=False).status == "loaded"
    assert pair.refresh(now_s=10**8, is_up=False).status == "expired"
