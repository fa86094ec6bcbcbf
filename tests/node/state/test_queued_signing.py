"""A batch that cannot sign all its zones leaves them to the leader."""

import pytest
from msgspec.structs import replace

from node.compat.powerdns.zone_settings import zone_row
from node.monitoring.signing_problems import expired_signatures_reason, find_signing_problems
from node.state.apply.signing import SIGNED_ZONES_MAX, find_queued_zones
from node.state.model.command import BatchCommand, ChangeZone, Command, CommitImport, PutZone, StageImport, Step
from node.state.model.command_types import NoteDs, PutRRset, RollKey, SignZone, UnsignZone
from node.state.state import Accepted, Refused, Result
from node.zone.dnssec.keys import ALGORITHMS
from node.zone.name import Name, from_text
from node.zone.rrset import CDS, DNSKEY, DS, NS, RRSIG, make_rrset
from tests.support.state.machine import SETTINGS, ZONE, rrset
from tests.support.state.signing import DAY_S, KEY, KEYRING, TIME_S, SigningCluster, findings, many, signed

SUB = from_text("sub.example.org")


def signing_steps(*zones: Name) -> list[Step]:
    return [
        step
        for zone in zones
        for step in (PutZone(zone, SETTINGS), SignZone(zone, KEYRING.new_key(zone), TIME_S))
    ]


def sign_many(cluster: SigningCluster, *last: Step, count: int = SIGNED_ZONES_MAX + 1) -> Result:
    zones = (from_text(f"z{number}.test") for number in range(count))
    return cluster.do(BatchCommand((*signing_steps(*zones), *last))).result


def queued(*, names: int = 1, nsec3: bool = False) -> SigningCluster:
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, many(names)))
    assert isinstance(sign_many(cluster, SignZone(ZONE, KEY, TIME_S, nsec3)), Accepted)
    assert cluster.state.signing[ZONE].is_queued
    return cluster


def test_zones_that_fit_are_signed_at_once() -> None:
    cluster = SigningCluster()
    sign_many(cluster, count=SIGNED_ZONES_MAX)
    assert [signing.step for signing in cluster.state.signing.values()] == SIGNED_ZONES_MAX * ["signed"]


def test_few_zones_are_queued_if_other_steps_need_the_names() -> None:
    cluster = signed()
    assert isinstance(sign_many(cluster, ChangeZone(ZONE, many(450)), count=30), Accepted)
    assert len(find_queued_zones(cluster.state, cluster.state.zones)) == 30
    assert findings(cluster.zone) == []


def test_other_steps_keep_their_limit() -> None:
    assert isinstance(sign_many(signed(), ChangeZone(ZONE, many(600)), count=1), Refused)


def test_format_5_refuses() -> None:
    cluster = SigningCluster()
    cluster.state = replace(cluster.state, format=5)
    assert isinstance(sign_many(cluster), Refused)


def test_queued_zone_stays_wholly_unsigned_when_it_changes() -> None:
    cluster = queued()
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("new", "A", "192.0.2.7")),)))
    assert not {RRSIG, DNSKEY, CDS} & {each.type for each in cluster.zone.iter_rrsets()}


@pytest.mark.parametrize("nsec3", [False, True])
@pytest.mark.parametrize(("names", "passes"), [(1, 1), (150, 2)])
def test_leader_signs_a_queued_zone(names: int, passes: int, nsec3: bool) -> None:
    cluster = queued(names=names, nsec3=nsec3)
    for _ in range(passes):
        cluster.keep(TIME_S)
    assert cluster.step == "signed"
    assert cluster.zone.get(ZONE, DNSKEY) is not None
    assert findings(cluster.zone) == []


def test_wait_for_the_ds_begins_with_the_signatures() -> None:
    cluster = signed()
    sign_many(cluster, *signing_steps(SUB))
    assert cluster.zone.get(SUB, NS) is not None
    cluster.keep(TIME_S + DAY_S, SUB)
    assert cluster.zone.get(SUB, DS) is None
    assert cluster.state.zones[SUB].get(SUB, CDS) is None
    cluster.keep(TIME_S + 2 * DAY_S, SUB)
    assert cluster.zone.get(SUB, DS) is not None


def test_queued_parent_gets_its_delegations() -> None:
    cluster = SigningCluster()
    sign_many(cluster, PutZone(SUB, SETTINGS), SignZone(ZONE, KEY, TIME_S))
    cluster.keep(TIME_S)
    assert cluster.zone.get(SUB, NS) is not None
    assert findings(cluster.zone) == []


def test_queued_parent_delegates_a_zone_from_the_middle_of_the_batch() -> None:
    cluster = SigningCluster()
    child = from_text("sub.late.test")
    late = from_text("late.test")
    sign_many(cluster, *signing_steps(child, late))
    assert cluster.state.zones[late].get(child, NS) is not None


def test_zone_with_a_ds_does_not_wait() -> None:
    cluster = signed()
    delegation = (rrset("sub", "NS", "ns.example.net."), rrset("sub", "DS", f"1 13 2 {'0A' * 32}"))
    cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, delegation))))
    sign_many(cluster, *signing_steps(SUB))
    assert cluster.state.signing[SUB].step == "signed"


STRANGER = PutRRset(make_rrset(ZONE, DNSKEY, 60, [KEYRING.new_key(ZONE).dnskey]))


def test_key_from_the_unsigned_zone_is_not_signed() -> None:
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, (STRANGER,)))
    sign_many(cluster, SignZone(ZONE, KEY, TIME_S))
    cluster.keep(TIME_S)
    keys = cluster.zone.get(ZONE, DNSKEY)
    assert keys is not None
    assert keys.rdatas == (KEY.dnskey,)


def test_earlier_import_cannot_bring_a_key() -> None:
    cluster = SigningCluster()
    assert isinstance(cluster.do(StageImport("a", ZONE, part=0, changes=(STRANGER,))).result, Accepted)
    sign_many(cluster, SignZone(ZONE, KEY, TIME_S))
    assert isinstance(cluster.do(CommitImport(ZONE, "a", 1)).result, Refused)


@pytest.mark.parametrize(
    "command",
    [
        ChangeZone(ZONE, (STRANGER,), serial=7, if_serial=2),
        StageImport("a", ZONE, part=0, changes=(STRANGER,), if_serial=2),
        ChangeZone(ZONE, (PutRRset(replace(STRANGER.rrset, disabled=True)),)),
    ],
)
def test_queued_zone_takes_no_keys(command: Command) -> None:
    """Any writer may import keys into an unsigned zone, and the serial does not show that it was queued since."""
    cluster = queued()
    assert cluster.zone.serial == 2
    result = cluster.do(command).result
    assert isinstance(result, Refused)
    assert "waits to be signed" in result.detail


@pytest.mark.parametrize("force", [False, True])
def test_queued_zone_is_unsigned_at_once(force: bool) -> None:
    cluster = queued()
    cluster.do(UnsignZone(ZONE, TIME_S, force))
    assert ZONE not in cluster.state.signing
    assert not cluster.zone.is_signed


def test_queued_zone_with_a_confirmed_ds_waits_for_its_removal() -> None:
    cluster = queued()
    cluster.do(NoteDs(ZONE, TIME_S, (KEY.tag,), DAY_S))
    cluster.do(UnsignZone(ZONE, TIME_S))
    assert cluster.step == "withdraw-ds"
    assert findings(cluster.zone) == []


def test_queued_zone_is_not_called_signed() -> None:
    result = queued().do(SignZone(ZONE, KEY, TIME_S)).result
    assert isinstance(result, Refused)
    assert "already waits to be signed" in result.detail


def test_queued_zone_has_no_signatures_with_a_wrong_time() -> None:
    state = queued().state
    assert [row.code for row in find_signing_problems(state, TIME_S - DAY_S)] == ["signing_queued"]
    assert not expired_signatures_reason(state, TIME_S + 30 * DAY_S)


def test_powerdns_shows_the_settings_of_a_queued_zone() -> None:
    """A request changes only what differs from this row, so ``dnssec: false`` would have no effect."""
    cluster = queued(nsec3=True)
    row = zone_row(cluster.state, cluster.zone)
    assert row["dnssec"]
    assert row["nsec3param"] == "1 0 0 -"


def test_index_of_the_apex_rises_if_the_leader_removes_a_foreign_key() -> None:
    """A conditional write would otherwise bring back a key whose algorithm has no signatures."""
    cluster = signed()
    cluster.do(ChangeZone(ZONE, (STRANGER,)))
    key = KEYRING.new_key(ZONE, ALGORITHMS["ed25519"])
    cluster.do(RollKey(ZONE, key, TIME_S))
    index = cluster.zone.nodes[ZONE].index
    for days in range(1, 4):
        cluster.keep(TIME_S + days * DAY_S)
    assert cluster.step == "replace-ds"
    assert cluster.zone.nodes[ZONE].index == index
    cluster.do(NoteDs(ZONE, TIME_S + 3 * DAY_S, (key.tag,), 60))
    cluster.keep(TIME_S + 4 * DAY_S)
    assert cluster.step == "withdraw-key"
    assert cluster.zone.nodes[ZONE].index > index
