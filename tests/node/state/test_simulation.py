"""Simulation of past votes with other settings."""

from collections.abc import Callable
from functools import partial

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.health.flap_damping import Failback, FlapLimit
from node.health.verdict import Rule
from node.state.changes.simulation import REPLAYED_MAX, Simulation, simulate
from node.state.model.command import ClearVotes, PutService
from node.state.model.command_types import (
    ApplySchedule,
    ClearOverrides,
    EndHolds,
    EndpointKey,
    SetMaintenance,
    SetOverrides,
)
from tests.node.state.strategies import NODES, WWW
from tests.support.state.services import ADDRESSES, ONE, THREE, TWO, ServiceCluster

BEGIN_MS = 1_000_000


def simulate_with(cluster: ServiceCluster, **changes: object) -> Simulation:
    service_state = cluster.state.services[WWW]
    other = msgspec.structs.replace(service_state.service, **changes)
    return simulate(cluster.state, service_state, other, BEGIN_MS, cluster.now_ms)


def compared(result: Simulation) -> list[tuple[str, str]]:
    labels = {(True, True): "same", (True, False): "gone", (False, True): "new"}
    return [(each.address, labels[each.present is not None, each.other is not None]) for each in result.rows]


def vote(cluster: ServiceCluster, seconds: float, address: str, verdict: str, *nodes: str) -> None:
    cluster.now_ms += round(seconds * 1000)
    cluster.cast(address, verdict == "up", *nodes)


@pytest.fixture(name="cluster")
def _cluster() -> ServiceCluster:
    """Three endpoints that three nodes have called up."""
    cluster = ServiceCluster(recheck_ms=500, fall=3, rise=2)
    for address in ADDRESSES:
        vote(cluster, 0, address, "up", *NODES)
    return cluster


def test_same_settings_give_same_absences(cluster: ServiceCluster) -> None:
    vote(cluster, 10, ONE, "down", "n1", "n2")
    vote(cluster, 30, ONE, "up", "n1")
    vote(cluster, 10, TWO, "down", *NODES)
    result = simulate_with(cluster)
    assert [(ONE, "same"), (TWO, "same")] == compared(result)
    (first, second) = [each.present for each in result.rows]
    assert first is not None
    assert second is not None
    assert (BEGIN_MS + 10_000, BEGIN_MS + 40_000, "down") == (first.out_ms, first.back_ms, first.reason)
    assert (BEGIN_MS + 50_000, 0) == (second.out_ms, second.back_ms)
    assert (15, ()) == (result.votes, result.notes)


def test_other_rule(cluster: ServiceCluster) -> None:
    vote(cluster, 10, ONE, "down", "n1")
    vote(cluster, 10, ONE, "up", "n1")
    vote(cluster, 10, TWO, "down", "n1", "n2")
    vote(cluster, 10, TWO, "up", "n1", "n2")
    assert [(TWO, "same")] == compared(simulate_with(cluster))
    assert [(ONE, "new"), (TWO, "same")] == compared(simulate_with(cluster, rule=Rule("any")))
    assert [(TWO, "gone")] == compared(simulate_with(cluster, rule=Rule("all")))


def test_higher_fall_skips_short_outages(cluster: ServiceCluster) -> None:
    vote(cluster, 10, ONE, "down", *NODES)
    vote(cluster, 2, ONE, "up", *NODES)
    vote(cluster, 10, TWO, "down", *NODES)
    vote(cluster, 60, TWO, "up", *NODES)
    result = simulate_with(cluster, fall=10)
    assert [(ONE, "gone"), (TWO, "same")] == compared(result)
    present, other = result.rows[1].present, result.rows[1].other
    assert present is not None
    assert other is not None
    assert (3_500, 0) == (other.out_ms - present.out_ms, other.back_ms - present.back_ms)


def test_lower_fall_withdraws_earlier(cluster: ServiceCluster) -> None:
    """Shorter outages are unknown, which a note says."""
    vote(cluster, 10, ONE, "down", *NODES)
    vote(cluster, 60, ONE, "up", *NODES)
    result = simulate_with(cluster, fall=1)
    present, other = result.rows[0].present, result.rows[0].other
    assert present is not None
    assert other is not None
    assert -1_000 == other.out_ms - present.out_ms
    assert "fewer than 3 bad probes" in result.notes[0]


def test_fail_open_failback_and_flap_limit(cluster: ServiceCluster) -> None:
    vote(cluster, 10, ONE, "down", *NODES)
    vote(cluster, 10, TWO, "down", *NODES)
    vote(cluster, 10, ONE, "up", *NODES)
    vote(cluster, 10, TWO, "up", *NODES)
    vote(cluster, 300, THREE, "down", "n1")
    result = simulate_with(cluster, fail_open_percent=50)
    assert [(ONE, "same"), (TWO, "same")] == compared(result)
    assert result.rows[0].other is not None
    assert result.rows[1].other is not None
    assert BEGIN_MS + 20_000 == result.rows[0].other.back_ms
    assert BEGIN_MS + 30_000 == result.rows[1].other.out_ms
    result = simulate_with(cluster, failback=Failback("after", 60_000))
    assert result.rows[0].other is not None
    assert BEGIN_MS + 90_000 == result.rows[0].other.back_ms
    assert [(ONE, "same"), (TWO, "same")] == compared(
        simulate_with(cluster, flap_limit=FlapLimit(2, 60_000, 60_000))
    )


def test_overrides_and_cleared_votes(cluster: ServiceCluster) -> None:
    cluster.now_ms += 10_000
    cluster.do(SetOverrides((EndpointKey(WWW, ONE),), "drain"))
    cluster.now_ms += 10_000
    cluster.do(ClearOverrides((EndpointKey(WWW, ONE),)))
    cluster.do(SetMaintenance(WWW, True))
    vote(cluster, 10, TWO, "down", *NODES)
    vote(cluster, 10, TWO, "up", *NODES)
    cluster.do(SetMaintenance(WWW, False))
    cluster.do(ClearVotes("n1"))
    vote(cluster, 10, THREE, "down", "n2")
    result = simulate_with(cluster, rule=Rule("any"))
    assert [(ONE, "same"), (THREE, "new")] == compared(result)


def test_failback_modes(cluster: ServiceCluster) -> None:
    current = msgspec.structs.replace(cluster.state.services[WWW].service, failback=Failback("manual"))
    cluster.do(PutService(current))
    vote(cluster, 10, ONE, "down", *NODES)
    vote(cluster, 10, ONE, "up", *NODES)
    cluster.now_ms += 100_000
    cluster.do(EndHolds((EndpointKey(WWW, ONE),)))
    vote(cluster, 10, TWO, "down", *NODES)
    vote(cluster, 10, TWO, "up", *NODES)
    for failback, one_ms, two_ms in (
        (Failback("manual"), 120_000, 0),
        (Failback(), 20_000, 140_000),
        (Failback("after", 30_000), 50_000, 0),
    ):
        result = simulate_with(cluster, failback=failback)
        assert [(ONE, "same"), (TWO, "same")] == compared(result)
        backs = [
            each.other.back_ms - BEGIN_MS if each.other and each.other.back_ms else 0 for each in result.rows
        ]
        assert [one_ms, two_ms] == backs
        presents = [each.present.back_ms for each in result.rows if each.present]
        assert [BEGIN_MS + 120_000, 0] == presents
    cluster.now_ms += 30_000
    later = simulate_with(cluster, failback=Failback("after", 30_000)).rows[1].other
    assert later is not None
    assert BEGIN_MS + 170_000 == later.back_ms


def test_length_of_simulation_is_limited(cluster: ServiceCluster) -> None:
    vote(cluster, 10, ONE, "down", *NODES)
    vote(cluster, 10, ONE, "up", *NODES)
    service_state = cluster.state.services[WWW]
    assert 0 == len(
        simulate(cluster.state, service_state, service_state.service, cluster.now_ms, cluster.now_ms).rows
    )
    for _ in range(REPLAYED_MAX // 8):
        vote(cluster, 1, TWO, "down", *NODES)
        vote(cluster, 1, TWO, "up", *NODES)
    assert simulate_with(cluster).begins_ms > BEGIN_MS


SETTINGS = st.fixed_dictionaries(
    {},
    optional={
        "rule": st.sampled_from([Rule("any"), Rule("all"), Rule("count", 2)]),
        "fail_open_percent": st.sampled_from([0, 50, 100]),
        "failback": st.sampled_from([Failback("after", 5_000), Failback("manual")]),
        "flap_limit": st.just(FlapLimit(2, 60_000, 5_000)),
        "min_up": st.integers(0, 3),
    },
)
VOTES = st.lists(
    st.tuples(
        st.sampled_from(ADDRESSES), st.sampled_from(["up", "down"]), st.sampled_from(NODES), st.integers(0, 9)
    ),
    max_size=25,
)


@given(VOTES, SETTINGS)
def test_simulation_agrees_with_cluster(
    votes: list[tuple[str, str, str, int]], changes: dict[str, object]
) -> None:
    current, changed = ServiceCluster(), ServiceCluster(**changes)
    withdrawn: list[tuple[str, int]] = []
    for address, verdict, node, seconds in votes:
        for _ in range(seconds):
            current.now_ms += 1_000
            changed.now_ms += 1_000
            withdrawn += withdrawn_by(changed, lambda: changed.do(ApplySchedule(changed.now_ms)))
        current.cast(address, verdict == "up", node)
        withdrawn += withdrawn_by(changed, partial(changed.cast, address, verdict == "up", node))
        changed.do(ApplySchedule(changed.now_ms))
    state = current.state
    result = simulate_with(current, **changes)
    assert state is current.state
    assert sorted(withdrawn) == sorted(
        (each.other.address, each.other.out_ms) for each in result.rows if each.other is not None
    )


def withdrawn_by(cluster: ServiceCluster, act: Callable[[], None]) -> list[tuple[str, int]]:
    """Call ``act`` and return the addresses that it withdrew, with the time."""
    before = cluster.published
    act()
    return [(each, cluster.now_ms) for each in before if each not in cluster.published]
