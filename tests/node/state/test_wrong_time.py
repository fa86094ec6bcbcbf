"""The State recovers after entries with a wrong time."""

import pytest

from node.health.flap_damping import Failback, FlapLimit, changes_within
from node.state.apply.overrides import due_publishers
from node.state.apply.push_targets import TARGET
from node.state.apply.signing_time import DOUBT_S
from node.state.apply.tokens import TOKEN, has_future_tokens
from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import (
    AddUserToken,
    ApplySchedule,
    KeepSignatures,
    NoteDs,
    PutRRset,
    PutUser,
    ReportPush,
    RollKey,
    SetMaintenance,
    SetOverrides,
    SignZone,
    Target,
)
from node.state.state import Refused, State
from node.state.texts.problems import describe_delivery
from node.zone.dnssec.signer import VALIDITY_S
from node.zone.name import from_text
from node.zone.rrset import CDS, DS, RRSIG
from tests.support.state.machine import SETTINGS, ZONE, rrset, seeded
from tests.support.state.services import ADDRESSES, ONE, ServiceCluster
from tests.support.state.signing import (
    DAY_S,
    KEY,
    KEYRING,
    NEW_KEY,
    TIME_S,
    SigningCluster,
    findings,
    many,
    signed,
)
from tests.support.state.strategies import WWW, endpoint_keys
from tests.support.state.users import HASH, names, run, token

HOUR_S = 3_600
YEAR_S = 365 * DAY_S
NOW_MS = 1000 * TIME_S
AHEAD_MS = 1000 * (TIME_S + YEAR_S)
MINUTE_MS = 60_000


def set_back(cluster: SigningCluster, now_s: int) -> None:
    """Do what the leader does when the signing time is in the future."""
    cluster.do(KeepSignatures(ZONE, now_s, cluster.state.signing[ZONE].index))
    cluster.keep(now_s)


@pytest.mark.parametrize("nsec3", [False, True])
@pytest.mark.parametrize("name_count", [1, 150])
@pytest.mark.parametrize("ahead_s", [3 * HOUR_S, 69 * YEAR_S])
def test_signatures_from_the_future_are_replaced(nsec3: bool, name_count: int, ahead_s: int) -> None:
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, many(name_count)))
    cluster.do(SignZone(ZONE, KEY, TIME_S + ahead_s, nsec3))
    cluster.keep(TIME_S + ahead_s)
    assert findings(cluster.zone)
    set_back(cluster, TIME_S)
    assert findings(cluster.zone) == []
    assert cluster.state.signing[ZONE].next_s <= TIME_S + DAY_S, "the DS does not wait for the wrong time"


def test_a_pass_from_before_the_correction_is_void() -> None:
    cluster = signed()
    index = cluster.state.signing[ZONE].index
    cluster.do(KeepSignatures(ZONE, TIME_S - DAY_S, index))
    assert isinstance(cluster.do(KeepSignatures(ZONE, TIME_S - DAY_S, index, complete=True)).result, Refused)


def test_a_clock_that_falls_behind_does_not_make_the_zone_bogus() -> None:
    cluster = signed()
    set_back(cluster, TIME_S - YEAR_S)
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("new", "A", "192.0.2.8")),)))
    assert [] == findings(cluster.zone, TIME_S) == findings(cluster.zone, TIME_S - YEAR_S)


def test_signatures_for_both_times_are_replaced_after_a_week() -> None:
    cluster = signed()
    cluster.keep(TIME_S + DAY_S)
    cluster.keep(TIME_S + YEAR_S)
    set_back(cluster, TIME_S)
    for _ in range(2):
        cluster.keep(TIME_S + DOUBT_S)
    signatures = (rrset for rrset in cluster.zone.iter_rrsets() if rrset.type == RRSIG)
    ends_s = [int.from_bytes(rdata[8:12], "big") for rrset in signatures for rdata in rrset.rdatas]
    assert max(ends_s) <= TIME_S + DOUBT_S + VALIDITY_S


def test_the_ds_stays_when_the_time_goes_back() -> None:
    cluster = signed()
    org = from_text("org")
    cluster.do(PutZone(org, SETTINGS))
    cluster.do(SignZone(org, KEYRING.new_key(org), TIME_S))
    cluster.keep(TIME_S + DAY_S)
    cluster.keep(TIME_S + YEAR_S)
    set_back(cluster, TIME_S)
    assert cluster.zone.get(ZONE, CDS) is not None
    assert cluster.state.zones[org].get(ZONE, DS) is not None


@pytest.mark.parametrize("error_s", [YEAR_S, -YEAR_S])
def test_a_roll_over_waits_as_long_as_it_should(error_s: int) -> None:
    cluster = signed()
    now_s = TIME_S + DAY_S
    cluster.keep(now_s)
    set_back(cluster, now_s + error_s)
    cluster.do(RollKey(ZONE, NEW_KEY, now_s + error_s))
    wait_s = cluster.state.signing[ZONE].next_s - (now_s + error_s)
    set_back(cluster, now_s)
    cluster.keep(now_s + wait_s - 1)
    assert cluster.step == "publish"
    cluster.keep(now_s + wait_s)
    assert cluster.step == "replace-ds"


def test_the_wait_for_the_old_ds_begins_again() -> None:
    cluster = signed()
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S))
    now_s = TIME_S + 2 * DAY_S
    cluster.keep(now_s)
    cluster.do(NoteDs(ZONE, now_s + YEAR_S, (NEW_KEY.tag,), HOUR_S))
    cluster.keep(now_s + YEAR_S)
    set_back(cluster, now_s)
    cluster.do(NoteDs(ZONE, now_s, (NEW_KEY.tag,), HOUR_S))
    assert cluster.step == "replace-ds"
    assert cluster.state.signing[ZONE].next_s == now_s + HOUR_S


def test_a_ds_that_was_asked_for_in_the_future_does_not_delay_a_roll_over() -> None:
    cluster = SigningCluster()
    cluster.do(SignZone(ZONE, KEY, TIME_S + YEAR_S))
    cluster.keep(TIME_S + YEAR_S + DAY_S)
    assert cluster.zone.get(ZONE, CDS) is not None
    set_back(cluster, TIME_S)
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S))
    assert cluster.zone.get(ZONE, CDS) is not None
    cluster.keep(TIME_S + 2 * HOUR_S)
    assert cluster.step == "replace-ds"


def test_a_ds_that_was_seen_in_the_future_does_not_stop_the_wait_for_the_new_key() -> None:
    cluster = signed()
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S + YEAR_S))
    cluster.do(NoteDs(ZONE, TIME_S + YEAR_S, (KEY.tag,), HOUR_S))
    now_s = TIME_S + DAY_S
    set_back(cluster, now_s)
    assert cluster.step == "publish"
    cluster.keep(now_s + 2 * HOUR_S)
    assert cluster.step == "replace-ds"


def run_schedule(cluster: ServiceCluster, now_ms: int) -> None:
    cluster.now_ms = now_ms
    cluster.do(ApplySchedule(now_ms))
    assert due_publishers(cluster.state, now_ms) == [], "the leader would propose it without end"


def test_a_drain_lasts_as_long_as_was_asked_for() -> None:
    cluster = ServiceCluster()
    cluster.now_ms = AHEAD_MS
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain", AHEAD_MS + 10 * MINUTE_MS))
    run_schedule(cluster, NOW_MS)
    run_schedule(cluster, NOW_MS + 10 * MINUTE_MS - 1)
    assert ONE not in cluster.published
    run_schedule(cluster, NOW_MS + 10 * MINUTE_MS)
    assert cluster.published == ADDRESSES


def test_maintenance_lasts_as_long_as_was_asked_for() -> None:
    cluster = ServiceCluster()
    cluster.now_ms = AHEAD_MS
    cluster.do(SetMaintenance(WWW, True, until_ms=AHEAD_MS + 10 * MINUTE_MS))
    run_schedule(cluster, NOW_MS)
    assert cluster.state.services[WWW].maintenance is not None
    run_schedule(cluster, NOW_MS + 10 * MINUTE_MS)
    assert cluster.state.services[WWW].maintenance is None


def test_maintenance_that_started_early_no_longer_freezes_the_service() -> None:
    cluster = ServiceCluster()
    cluster.do(SetMaintenance(WWW, True, from_ms=NOW_MS + 60 * MINUTE_MS))
    run_schedule(cluster, AHEAD_MS)
    cluster.cast(ONE, False)
    assert ONE in cluster.published
    run_schedule(cluster, NOW_MS)
    assert ONE not in cluster.published
    (end,) = (event for event in cluster.state.events.values() if event.kind == "maintenance.ended")
    assert end.data["down"] == ONE  # the maintenance has kept this failure from the receivers
    run_schedule(cluster, NOW_MS + 60 * MINUTE_MS)
    assert cluster.kinds[-1] == "maintenance.started"


def test_a_hold_lasts_as_long_as_configured() -> None:
    cluster = ServiceCluster(failback=Failback("after", 10 * MINUTE_MS))
    cluster.cast(ONE, False)
    cluster.cast(ONE, True)
    run_schedule(cluster, AHEAD_MS)
    run_schedule(cluster, NOW_MS)
    assert ONE not in cluster.published
    run_schedule(cluster, NOW_MS + 10 * MINUTE_MS)
    assert ONE in cluster.published


def test_changes_in_the_future_are_not_flapping() -> None:
    assert changes_within(FlapLimit(), (AHEAD_MS, AHEAD_MS + 1), NOW_MS) == (NOW_MS,)


def test_tokens_and_sessions_last_as_long_as_was_asked_for() -> None:
    state = run(
        State(),
        PutUser("alice", ("admin",), HASH),
        AddUserToken("alice", token("session", expires_ms=AHEAD_MS + MINUTE_MS)),
        TOKEN.put(token("ci", "read", expires_ms=AHEAD_MS + MINUTE_MS), force=True),
        at_ms=AHEAD_MS,
    )
    assert has_future_tokens(state, NOW_MS)
    state = run(state, ApplySchedule(NOW_MS))
    tokens = (state.tokens["ci"], *state.users["alice"].tokens)
    assert [known.spec.expires_ms for known in tokens] == [NOW_MS + MINUTE_MS] * 2
    assert not has_future_tokens(state, NOW_MS)


@pytest.mark.parametrize(
    ("created_ms", "expires_ms"), [(AHEAD_MS, 0), (NOW_MS - MINUTE_MS, NOW_MS + MINUTE_MS)]
)
def test_other_tokens_keep_their_expiry(created_ms: int, expires_ms: int) -> None:
    spec = token("ci", "read", expires_ms=expires_ms)
    state = run(State(), PutUser("alice", ("admin",), HASH))
    state = run(state, AddUserToken("alice", spec), TOKEN.put(spec), at_ms=created_ms)
    state = run(state, ApplySchedule(NOW_MS))
    assert [known.spec for known in (state.tokens["ci"], *state.users["alice"].tokens)] == [spec] * 2


def test_a_token_that_was_created_expired_still_expires() -> None:
    """An expiry of 0 would mean never."""
    spec = token("ci", "read", expires_ms=AHEAD_MS - NOW_MS)
    state = run(State(), TOKEN.put(spec, force=True), at_ms=AHEAD_MS)
    assert 0 < run(state, ApplySchedule(NOW_MS)).tokens["ci"].spec.expires_ms <= NOW_MS


def test_a_login_in_the_future_deletes_no_token() -> None:
    lasting = token("ci", "read", expires_ms=NOW_MS + MINUTE_MS)
    state = run(State(), PutUser("alice", ("read",), HASH), AddUserToken("alice", lasting), at_ms=NOW_MS)
    state = run(state, AddUserToken("alice", token("session", expires_ms=AHEAD_MS + 1)), at_ms=AHEAD_MS)
    assert names(state) == ["ci", "session"]


def test_a_push_in_the_future_does_not_hide_a_failure() -> None:
    cluster = seeded()
    cluster.do(TARGET.put(Target("bind", "rfc2136")))
    index = cluster.state.index
    cluster.do(ReportPush("bind", "ns1", index - 1, True), AHEAD_MS)
    cluster.do(ReportPush("bind", "ns2", index, False, "refused"), NOW_MS)
    assert describe_delivery(cluster.state.deliveries["bind"], index) == ("failing", "refused")
