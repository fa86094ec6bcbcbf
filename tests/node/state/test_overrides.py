"""Operator overrides: drain, forced verdicts and maintenance."""

import msgspec
import pytest

from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback
from node.health.service import Endpoint
from node.state.apply import overrides
from node.state.apply.overrides import next_due_ms
from node.state.model.command import PutService
from node.state.model.command_types import (
    ApplySchedule,
    ClearOverrides,
    EndHolds,
    EndpointKey,
    SetMaintenance,
    SetOverrides,
)
from node.zone.name import from_text
from tests.support.state.services import ADDRESSES, ONE, THREE, TWO, ServiceCluster
from tests.support.state.strategies import WWW, ZONE, endpoint_keys


def test_drain() -> None:
    cluster = ServiceCluster()
    cluster.cast(ONE, True)
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain"))
    assert cluster.published == (TWO, THREE)
    ((_, override),) = cluster.state.services[WWW].overrides
    assert override.author == "alice"
    assert override.reason == "work"
    assert override.kind == "drain"
    assert "endpoint.drained" in cluster.kinds
    cluster.do(ClearOverrides(endpoint_keys(ONE)))
    assert cluster.published == ADDRESSES
    assert "endpoint.override_cleared" in cluster.kinds


def test_forced_verdict_overrides_votes() -> None:
    cluster = ServiceCluster()
    for address in ADDRESSES:
        cluster.cast(address, address != ONE)
    cluster.do(SetOverrides(endpoint_keys(ONE), "up"))
    cluster.do(SetOverrides(endpoint_keys(TWO), "down"))
    assert cluster.published == (ONE, THREE)
    cluster.cast(ONE, True)
    cluster.do(ClearOverrides(endpoint_keys(ONE, TWO)))
    assert cluster.published == (ONE, THREE)
    cluster.cast(TWO, True)
    assert cluster.published == ADDRESSES


def test_drained_endpoints_do_not_count_for_fail_open() -> None:
    cluster = ServiceCluster(fail_open=FailOpen(50))
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain"))
    cluster.cast(TWO, False)
    assert cluster.published == (THREE,)
    assert not cluster.state.services[WWW].fail_open
    cluster.cast(THREE, False)
    assert cluster.published == (TWO, THREE)
    assert cluster.state.services[WWW].fail_open


def test_last_endpoint_cannot_be_drained() -> None:
    """Except with ``allow_empty``."""
    cluster = ServiceCluster()
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain"))
    cluster.do(SetOverrides(endpoint_keys(TWO), "drain"))
    before = cluster.state.services
    refused = cluster.do_refused(SetOverrides(endpoint_keys(THREE), "down"))
    assert "would leave www.example.org without a healthy endpoint" in refused.detail
    assert "--allow-empty" in refused.hint
    assert cluster.state.services == before
    cluster.do(SetOverrides(endpoint_keys(THREE), "drain"), allow_empty=True)
    assert cluster.published == ()


def test_override_of_unknown_endpoint_changes_nothing() -> None:
    cluster = ServiceCluster()
    assert cluster.do_refused(SetOverrides(endpoint_keys(ONE, "192.0.2.9"), "drain")).code == "not-found"
    assert cluster.published == ADDRESSES
    assert cluster.do_refused(SetOverrides((EndpointKey(ZONE, ONE),), "drain")).code == "not-found"
    assert cluster.do_refused(SetOverrides((), "drain")).code == "invalid"


def test_automated_override_does_not_replace_manual_one() -> None:
    cluster = ServiceCluster()
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain"))
    cluster.do(SetOverrides(endpoint_keys(ONE), "up", automated=True))
    assert dict(cluster.state.services[WWW].overrides)[ONE].kind == "drain"
    cluster.do(SetOverrides(endpoint_keys(TWO), "down", automated=True))
    cluster.do(SetOverrides(endpoint_keys(TWO), "up"))
    assert dict(cluster.state.services[WWW].overrides)[TWO].kind == "up"


def test_override_expires() -> None:
    cluster = ServiceCluster()
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain", until_ms=2_000_000))
    assert next_due_ms(cluster.state.services[WWW]) == 2_000_000
    cluster.do(ApplySchedule(1_999_999))
    assert cluster.published == (TWO, THREE)
    cluster.do(ApplySchedule(2_000_000))
    assert cluster.published == ADDRESSES
    assert next_due_ms(cluster.state.services[WWW]) is None


def test_many_services_follow_the_schedule_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """No heartbeats are sent while an entry is applied. The leader proposes the next one while a service is due."""
    monkeypatch.setattr(overrides, "SCHEDULED_MAX", 1)
    cluster = ServiceCluster()
    other = from_text("x", ZONE)
    cluster.do(PutService(msgspec.structs.replace(cluster.state.services[WWW].service, fqdn=other)))
    for fqdn in (WWW, other):
        cluster.do(SetOverrides((EndpointKey(fqdn, ONE),), "drain", until_ms=2_000_000))
    for left in (1, 0):
        cluster.do(ApplySchedule(2_000_000))
        assert len(overrides.due_publishers(cluster.state, 2_000_000)) == left


def test_maintenance_keeps_published_addresses() -> None:
    """Votes count again when it ends."""
    cluster = ServiceCluster()
    cluster.do(SetMaintenance(WWW, on=True))
    for address in ADDRESSES:
        cluster.cast(address, False)
    assert cluster.published == ADDRESSES
    assert "service.down" not in cluster.kinds
    cluster.cast(TWO, True)
    cluster.do(SetMaintenance(WWW, on=False))
    assert cluster.published == (TWO,)
    assert [kind for kind in cluster.kinds if kind.startswith("maintenance")] == [
        "maintenance.started",
        "maintenance.ended",
    ]


def test_drain_during_maintenance_publishes_what_has_recovered() -> None:
    cluster = ServiceCluster()
    for address in ADDRESSES:
        cluster.cast(address, address == ONE)
    cluster.do(SetMaintenance(WWW, on=True))
    cluster.cast(TWO, True)
    assert cluster.published == (ONE,)
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain"))
    assert cluster.published == (TWO,)


def test_failback_acts_during_maintenance() -> None:
    cluster = ServiceCluster(failback=Failback("manual"))
    cluster.cast(ONE, True)
    cluster.cast(ONE, False)
    cluster.do(SetMaintenance(WWW, on=True))
    cluster.cast(ONE, True)
    assert cluster.published == (TWO, THREE)
    cluster.do(EndHolds(endpoint_keys(ONE)))
    assert cluster.published == ADDRESSES


def test_scheduled_maintenance() -> None:
    cluster = ServiceCluster()
    cluster.do(SetMaintenance(WWW, on=True, from_ms=2_000_000, until_ms=3_000_000))
    cluster.cast(ONE, False)
    assert cluster.published == (TWO, THREE)
    cluster.do(ApplySchedule(2_000_000))
    cluster.cast(TWO, False)
    assert cluster.published == (TWO, THREE)
    cluster.do(ApplySchedule(3_000_000))
    assert cluster.published == (THREE,)
    refused = cluster.do_refused(SetMaintenance(WWW, on=True, from_ms=5, until_ms=5))
    assert "end before it begins" in refused.detail


def test_cancelling_a_scheduled_maintenance_repeats_no_failure() -> None:
    cluster = ServiceCluster()
    cluster.do(SetMaintenance(WWW, on=True, from_ms=2_000_000))
    for address in ADDRESSES:
        cluster.cast(address, False)
    cluster.do(SetMaintenance(WWW, on=False))
    assert cluster.kinds[-1] == "maintenance.ended"


def test_drain_ends_before_a_maintenance_freezes_the_ttl() -> None:
    """In the other order, the dead address would keep the long TTL for the whole maintenance."""
    cluster = ServiceCluster(ttl=300, ttl_min=5, fail_open=FailOpen(50))
    for address in ADDRESSES:
        cluster.cast(address, False)
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain", until_ms=2_000_000))
    cluster.do(SetOverrides(endpoint_keys(TWO, THREE), "drain"), allow_empty=True)
    cluster.do(SetMaintenance(WWW, on=True, from_ms=2_000_000))
    cluster.do(ApplySchedule(2_000_000))
    assert cluster.published == (ONE,)
    assert cluster.state.services[WWW].ttl == 5


def test_changed_service_keeps_overrides() -> None:
    cluster = ServiceCluster()
    cluster.do(SetOverrides(endpoint_keys(ONE, TWO), "drain"))
    service = cluster.state.services[WWW].service

    cluster.do(PutService(msgspec.structs.replace(service, endpoints=service.endpoints[1:], ttl=9)))
    assert [address for address, _ in cluster.state.services[WWW].overrides] == [TWO]
    assert cluster.published == (THREE,)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"when_down": "nodata"}, ()),
        ({"when_down": "all"}, ADDRESSES),
        ({"when_down": "fallback", "fallback": ("198.51.100.1",)}, ("198.51.100.1",)),
        ({"when_down": "last_good"}, (THREE,)),
        ({"fail_open": FailOpen(1, "endpoints")}, ADDRESSES),
    ],
)
def test_when_down(fields: dict[str, object], expected: tuple[str, ...]) -> None:
    cluster = ServiceCluster(**fields)
    for address in ADDRESSES:
        cluster.cast(address, False)
    assert cluster.published == expected


def test_max_answers() -> None:
    endpoints = (Endpoint(ONE, priority=2), Endpoint(TWO, weight=5), Endpoint(THREE, weight=9))
    cluster = ServiceCluster(endpoints=endpoints, max_answers=1)
    assert cluster.published == (THREE,)
    cluster.cast(THREE, False)
    assert cluster.published == (TWO,)


def test_override_changes_published_index() -> None:
    """Push targets get the change at once."""
    cluster = ServiceCluster()
    before = cluster.state.services[WWW].published_index
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain"))
    assert before < cluster.state.services[WWW].published_index == cluster.state.index
    cluster.cast(TWO, True)
    assert cluster.state.services[WWW].published_index < cluster.state.index


def test_override_and_clear_in_one_command() -> None:
    """A failover never leaves the service without records."""
    cluster = ServiceCluster()
    cluster.cast(TWO, True)
    cluster.do(SetOverrides(endpoint_keys(TWO), "drain"))
    cluster.do(SetOverrides(endpoint_keys(ONE, THREE), "down", cleared=endpoint_keys(TWO)))
    assert cluster.published == (TWO,)
    refused = cluster.do_refused(SetOverrides(endpoint_keys(TWO), "down", cleared=()))
    assert "without a healthy endpoint" in refused.detail


def test_former_fallback_addresses_are_retired() -> None:
    cluster = ServiceCluster(when_down="fallback", fallback=("198.51.100.9",))
    cluster.do(
        PutService(
            msgspec.structs.replace(cluster.state.services[WWW].service, when_down="nodata", fallback=())
        )
    )
    assert cluster.state.services[WWW].retired == ("198.51.100.9",)
