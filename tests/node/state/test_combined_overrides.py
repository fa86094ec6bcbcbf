"""A drain and a "force down" each end alone, and so do a running maintenance and a planned one."""

import pytest
from msgspec.structs import replace

from node.health.service import Endpoint, IpAddress, Maintenance, Override
from node.health.terms import OverrideKind
from node.state.apply.overrides import due_publishers, next_due_ms
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.model.command import BatchCommand, Command, PutEndpoint
from node.state.model.command_types import ApplySchedule, ClearOverrides, SetMaintenance, SetOverrides
from tests.support.state.services import ADDRESSES, ONE, THREE, TWO, ServiceCluster
from tests.support.state.strategies import WWW, endpoint_keys

KEYS = endpoint_keys(ONE)
DRAIN = SetOverrides(KEYS, "drain")
DOWN = SetOverrides(KEYS, "down")
UP = SetOverrides(KEYS, "up")
UNDRAIN = ClearOverrides(KEYS, ("drain",))
AUTO = ClearOverrides(KEYS, ("up", "down"))
RELEASE = ClearOverrides(KEYS)
START = SetMaintenance(WWW, True, 0, 2_000_000)
PLAN = SetMaintenance(WWW, True, 5_000_000, 6_000_000)
OFF = SetMaintenance(WWW, False)
YEAR_MS = 365 * 86_400_000


def cluster_after(*commands: Command, format_: int = 5) -> ServiceCluster:
    cluster = ServiceCluster()
    cluster.state = replace(cluster.state, format=format_)
    for address in ADDRESSES:
        cluster.cast(address, True)
    for command in commands:
        cluster.do(command)
    return cluster


def overrides_of(cluster: ServiceCluster, address: str = ONE) -> tuple[Override, ...]:
    override = dict(cluster.state.services[WWW].overrides).get(address)
    return override.parts if override else ()


def kinds_of(cluster: ServiceCluster, address: str = ONE) -> list[OverrideKind]:
    return [part.kind for part in overrides_of(cluster, address)]


def maintenances_of(cluster: ServiceCluster) -> tuple[Maintenance, ...]:
    maintenance = cluster.state.services[WWW].maintenance
    return maintenance.parts if maintenance else ()


def windows_of(cluster: ServiceCluster) -> list[tuple[bool, int]]:
    """Return for each maintenance whether it runs, and its end."""
    return [(part.active, part.until_ms) for part in maintenances_of(cluster)]


def undo(cluster: ServiceCluster, index: int) -> None:
    entry = find_entry(cluster.state.audit, index)
    assert entry is not None
    if steps := plan_undo(cluster.state, entry, lambda: None).steps:
        cluster.do(BatchCommand(tuple(steps)))


def cluster_after_undo(commands: tuple[Command, ...], position: int) -> ServiceCluster:
    cluster = cluster_after(*commands)
    undo(cluster, cluster.state.index - len(commands) + 1 + position)
    return cluster


@pytest.mark.parametrize(
    ("commands", "kinds"),
    [
        ((DOWN, DRAIN), ["drain", "down"]),
        ((DRAIN, DOWN), ["drain", "down"]),
        ((DRAIN, DOWN, DRAIN, DOWN), ["drain", "down"]),
        ((DOWN, DRAIN, UNDRAIN), ["down"]),
        ((DOWN, DRAIN, AUTO), ["drain"]),
        ((DOWN, DRAIN, RELEASE), []),
        ((DOWN, DRAIN, UP), ["up"]),
        ((UP, DRAIN), ["drain"]),
        ((DOWN, replace(DRAIN, automated=True)), ["drain", "down"]),
        ((DOWN, replace(DRAIN, automated=True), replace(UP, automated=True)), ["drain", "down"]),
    ],
)
def test_overrides_combine(commands: tuple[Command, ...], kinds: list[OverrideKind]) -> None:
    assert kinds_of(cluster_after(*commands)) == kinds


def test_drain_replaces_a_force_in_format_4() -> None:
    assert kinds_of(cluster_after(DOWN, DRAIN, format_=4)) == ["drain"]


def test_force_keeps_its_author_and_time_through_a_drain() -> None:
    assert overrides_of(cluster_after(DOWN, DRAIN, UNDRAIN)) == overrides_of(cluster_after(DOWN))


@pytest.mark.parametrize(("timed", "lasting"), [(DRAIN, DOWN), (DOWN, DRAIN)])
def test_timer_ends_only_its_own_override(timed: SetOverrides, lasting: SetOverrides) -> None:
    cluster = cluster_after(replace(timed, until_ms=2_000_000), lasting)
    assert next_due_ms(cluster.state.services[WWW]) == 2_000_000
    cluster.do(ApplySchedule(2_000_000))
    assert kinds_of(cluster) == [lasting.kind]
    assert cluster.published == (TWO, THREE)


def test_end_of_a_drain_beside_a_force_waits_for_fresh_probes() -> None:
    """The verdict from the reboot would otherwise page the operator."""
    cluster = cluster_after(DOWN, DRAIN)
    cluster.cast(ONE, False)
    cluster.kinds.clear()
    cluster.do(UNDRAIN)
    assert cluster.kinds == ["endpoint.override_cleared"]


def test_force_beside_a_drain_starts_again_after_a_wrong_clock() -> None:
    cluster = cluster_after(DRAIN)
    cluster.now_ms = YEAR_MS
    cluster.do(replace(DOWN, until_ms=YEAR_MS + 600_000))
    assert due_publishers(cluster.state, 2_000_000) == [WWW]
    cluster.do(ApplySchedule(2_000_000))
    assert [part.until_ms for part in overrides_of(cluster)] == [0, 2_600_000]


def test_endpoint_that_joins_a_drained_site_gets_only_the_drain() -> None:
    cluster = cluster_after(
        PutEndpoint(WWW, Endpoint(IpAddress(ONE), site="fra")), DOWN, replace(DRAIN, sites=("fra",))
    )
    cluster.do(PutEndpoint(WWW, Endpoint(IpAddress(TWO), site="fra")))
    assert kinds_of(cluster, TWO) == ["drain"]


def test_forced_endpoint_that_joins_a_drained_site_is_drained_too() -> None:
    cluster = cluster_after(PutEndpoint(WWW, Endpoint(IpAddress(TWO), site="fra")), DOWN)
    cluster.do(SetOverrides(endpoint_keys(TWO), "drain", sites=("fra",)))
    cluster.do(PutEndpoint(WWW, Endpoint(IpAddress(ONE), site="fra")))
    assert kinds_of(cluster) == ["drain", "down"]


@pytest.mark.parametrize(
    ("commands", "position", "kinds"),
    [
        ((DOWN, DRAIN), 1, ["down"]),
        ((DOWN, DRAIN), 0, ["drain"]),
        ((DRAIN, DOWN), 0, ["down"]),
        ((DRAIN, DOWN), 1, ["drain"]),
        ((DOWN, DRAIN, UNDRAIN), 2, ["drain", "down"]),
        ((DOWN, DRAIN, RELEASE), 2, ["drain", "down"]),
        ((DOWN, DRAIN, UP), 2, ["drain", "down"]),
        ((DRAIN, UNDRAIN, DOWN), 1, ["drain", "down"]),
        ((DOWN, DRAIN, UNDRAIN, UP), 2, ["up"]),
        ((UP, DRAIN, DOWN), 1, ["drain", "down"]),
        ((UP, DOWN, DRAIN), 1, ["drain", "down"]),
    ],
)
def test_undo_changes_only_its_own_override(
    commands: tuple[Command, ...], position: int, kinds: list[OverrideKind]
) -> None:
    assert kinds_of(cluster_after_undo(commands, position)) == kinds


@pytest.mark.parametrize(("first", "second"), [(DRAIN, DOWN), (DOWN, DRAIN)])
def test_undo_of_a_replacement_from_format_4(first: SetOverrides, second: SetOverrides) -> None:
    cluster = cluster_after(first, second, format_=4)
    cluster.state = replace(cluster.state, format=5)
    undo(cluster, cluster.state.index)
    assert kinds_of(cluster) == [first.kind]


def test_undo_of_a_failover_keeps_a_drain() -> None:
    back = SetOverrides(endpoint_keys(ONE, THREE), "down", cleared=endpoint_keys(TWO))
    cluster = cluster_after_undo((SetOverrides(endpoint_keys(TWO), "down"), DRAIN, back), 2)
    assert [kinds_of(cluster, address) for address in ADDRESSES] == [["drain"], ["down"], []]
    assert cluster.published == (THREE,)


# --- maintenance ------------------------------------------------------------------------------------

RUNNING = (True, 2_000_000)
PLANNED = (False, 6_000_000)


@pytest.mark.parametrize(
    ("commands", "windows"),
    [
        ((START, PLAN), [RUNNING, PLANNED]),
        ((PLAN, START), [RUNNING, PLANNED]),
        ((PLAN, START, replace(START, until_ms=3_000_000)), [(True, 3_000_000), PLANNED]),
        ((START, PLAN, replace(PLAN, until_ms=7_000_000)), [RUNNING, (False, 7_000_000)]),
        ((PLAN, START, OFF), [PLANNED]),
        ((PLAN, START, OFF, OFF), []),
        ((PLAN, START, ApplySchedule(2_000_000)), [PLANNED]),
        ((PLAN, START, ApplySchedule(6_000_000)), []),
        ((PLAN, replace(START, until_ms=5_500_000), ApplySchedule(5_000_000)), [(True, 6_000_000)]),
        ((PLAN, replace(START, until_ms=9_000_000), ApplySchedule(5_000_000)), [(True, 9_000_000)]),
        ((PLAN, replace(START, until_ms=9_000_000), ApplySchedule(6_000_000)), [(True, 9_000_000)]),
        ((PLAN, replace(START, until_ms=0), ApplySchedule(5_000_000)), [(True, 0)]),
    ],
)
def test_maintenances_combine(commands: tuple[Command, ...], windows: list[tuple[bool, int]]) -> None:
    assert windows_of(cluster_after(*commands)) == windows


def test_plan_replaces_a_running_maintenance_in_format_4() -> None:
    assert windows_of(cluster_after(START, PLAN, format_=4)) == [PLANNED]


def test_answer_stays_frozen_between_two_maintenances_in_a_row() -> None:
    cluster = cluster_after(replace(START, until_ms=PLAN.from_ms))
    cluster.cast(ONE, False)
    cluster.do(PLAN)
    cluster.do(ApplySchedule(PLAN.from_ms))
    assert cluster.published == ADDRESSES


def test_plan_is_due_during_a_running_maintenance() -> None:
    cluster = cluster_after(replace(START, until_ms=9_000_000), PLAN)
    assert next_due_ms(cluster.state.services[WWW]) == PLAN.from_ms


def test_plan_outlasts_the_repair_of_a_wrong_clock() -> None:
    cluster = cluster_after(SetMaintenance(WWW, True, 2 * YEAR_MS, 3 * YEAR_MS))
    cluster.now_ms = YEAR_MS
    cluster.do(replace(START, until_ms=YEAR_MS + 600_000))
    cluster.do(ApplySchedule(2_000_000))
    assert windows_of(cluster) == [(True, 2_600_000), (False, 3 * YEAR_MS)]


@pytest.mark.parametrize(
    ("commands", "position", "windows"),
    [
        ((START, PLAN), 1, [RUNNING]),
        ((START, PLAN), 0, [PLANNED]),
        ((PLAN, START), 0, [RUNNING]),
        ((PLAN, START), 1, [PLANNED]),
        ((PLAN, START, OFF), 2, [RUNNING, PLANNED]),
        ((PLAN, OFF, START), 1, [RUNNING, PLANNED]),
    ],
)
def test_undo_changes_only_its_own_maintenance(
    commands: tuple[Command, ...], position: int, windows: list[tuple[bool, int]]
) -> None:
    assert windows_of(cluster_after_undo(commands, position)) == windows


def test_undo_that_restores_an_expired_plan_keeps_the_running_maintenance() -> None:
    cluster = cluster_after(PLAN, OFF)
    index = cluster.state.index
    cluster.now_ms = 7_000_000
    cluster.do(replace(START, until_ms=9_000_000))
    undo(cluster, index)
    cluster.do(ApplySchedule(7_000_000))
    assert windows_of(cluster) == [(True, 9_000_000)]
