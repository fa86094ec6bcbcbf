"""Work that grows with the State is charged or split, and all nodes count it alike."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state.apply import leases
from node.state.apply.overrides import due_publishers
from node.state.apply.push_targets import TARGET
from node.state.apply.secondary_zones import SECONDARY_ZONE, followed_members, split_members
from node.state.machine import apply_entry
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    DeleteZone,
    ExpireLeases,
    LeasePeriod,
    PutService,
)
from node.state.model.command_types import (
    ApplySchedule,
    EndHolds,
    EndpointKey,
    LeaseRequest,
    Put,
    PutRRset,
    SetOverrides,
    Target,
)
from node.state.model.secondary_types import FollowCatalog, SecondaryZone
from node.state.state import Accepted, Applied, Delivery, Refused, RemovedRecord, State
from node.zone import budget
from node.zone.budget import LIMITED_STEPS_MAX
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import A, RRset
from scripts.bench.support.entry_shapes import KEYRING, NOW_S, SHAPES, ZONE, limited_entry, prepare
from tests.support.state.budget import apply_counting_calls


def apply_limited(state: State, command: Command) -> Applied:
    return apply_entry(state, state.index + 1, limited_entry(command), KEYRING)


def put_addresses(names: list[Name]) -> ChangeZone:
    return ChangeZone(ZONE, tuple(PutRRset(RRset(name, A, 60, (bytes(4),))) for name in names))


def put_target(name: str) -> Put:
    return TARGET.put(Target(name, "rfc2136", f"192.0.2.{len(name)}:53", records="all"))


def large_service(number: int) -> Service:
    endpoints = tuple(Endpoint(f"10.0.0.{host}") for host in range(1, 251))
    return Service(fqdn=from_text(f"s{number}", ZONE), zone=ZONE, check=Check("http", 80), endpoints=endpoints)


def endpoint_keys(service: Service) -> tuple[EndpointKey, ...]:
    return tuple(EndpointKey(service.fqdn, endpoint.address) for endpoint in service.endpoints)


def test_a_refusal_does_not_depend_on_the_order_of_targets(monkeypatch: pytest.MonkeyPatch) -> None:
    state = prepare([put_target("a"), put_target("bb"), put_addresses([from_text("www", ZONE)])])
    removed = tuple(RemovedRecord(1, ZONE, ZONE, A, number.to_bytes(4, "big")) for number in range(9_000))
    deliveries = {"a": Delivery(removed_records=removed), "bb": Delivery(removed_records=removed[:5_000])}
    state = replace(state, deliveries=state.deliveries.update(deliveries))
    monkeypatch.setattr(budget, "LIMITED_STEPS_MAX", 80)
    results = []
    for names in (("a", "bb"), ("bb", "a")):
        targets: Any = {name: state.targets[name] for name in names}  # a Map has the order of its node's hashes
        results.append(apply_limited(replace(state, targets=targets), DeleteZone(ZONE)).result)
    assert isinstance(results[0], Refused)
    assert results[0] == results[1]


def test_many_overrides_end_in_several_entries() -> None:
    services = [large_service(number) for number in range(30)]
    end_ms = 1000 * NOW_S + 1
    overrides = (SetOverrides(endpoint_keys(service), "up", until_ms=end_ms) for service in services)
    state = prepare([*map(PutService, services), *overrides])
    steps = []
    while due_publishers(state, end_ms):
        applied = apply_limited(state, ApplySchedule(end_ms))
        assert applied.state.services is not state.services
        state = applied.state
        steps.append(applied.steps)
    assert len(steps) > 1
    assert max(steps) <= LIMITED_STEPS_MAX


def test_looking_up_endpoints_is_charged() -> None:
    service = large_service(0)
    batch = BatchCommand((EndHolds(endpoint_keys(service)),) * 200)
    result = apply_limited(prepare([PutService(service)]), batch).result
    assert isinstance(result, Refused)
    assert "too much work" in result.detail


def test_search_for_removed_records_counts_empty_names(monkeypatch: pytest.MonkeyPatch) -> None:
    state = prepare([put_target("a"), *SHAPES["deep-names"](100)])
    applied = apply_limited(state, DeleteZone(ZONE))
    assert applied.steps > len(state.zones[ZONE].nodes) // 2
    assert len(applied.state.deliveries["a"].removed_records) == 100
    monkeypatch.setattr("node.state.removed_records._ALWAYS_SEARCHED_NAMES_MAX", 1_000)
    monkeypatch.setattr(budget, "LIMITED_STEPS_MAX", 5_000)
    applied = apply_counting_calls(state, limited_entry(DeleteZone(ZONE)), KEYRING)
    assert ZONE not in applied.state.zones
    assert applied.state.deliveries["a"].forgotten


def test_expiry_reads_only_the_names_that_it_removes(monkeypatch: pytest.MonkeyPatch) -> None:
    key = LeaseKey(ZONE, from_text("d", ZONE))
    outside = from_text("longer-than-the-others\\001d", ZONE)  # its bytes end like those of the directory
    names = [from_text(f"host{number}", key.name) for number in range(3_000)]
    state = prepare([put_addresses([outside, *names]), ChangeZone(ZONE, (), leases=(LeaseRequest(key, 60),))])
    monkeypatch.setattr(leases, "EXPIRED_RRSETS_MAX", 10)
    applied = apply_limited(state, ExpireLeases((LeasePeriod(key, state.index),)))
    assert applied.steps < len(names)
    zone = applied.state.zones[ZONE]
    assert [name for name in (outside, *names) if zone.get(name, A) is None] == names[1_000:1_010]


def test_members_of_a_catalog_come_in_smaller_parts_beside_many_services() -> None:
    catalog = from_text("catalog.invalid")
    source = SecondaryZone(catalog, ("192.0.2.1:53",), is_catalog=True)
    state = prepare([PutService(large_service(0)), SECONDARY_ZONE.put(source)])
    members = [(from_text(f"zone{number}.example"), b"%d" % number) for number in range(100)]
    assert len(list(split_members(state, members))) == 1
    [model] = state.services.values()
    state = replace(
        state, services=state.services.update({from_text(f"s{n}", ZONE): model for n in range(5_000)})
    )
    since = state.index
    serial = state.zones[catalog].serial
    for part in split_members(state, members):
        names, labels = zip(*part, strict=True)
        applied = apply_limited(state, FollowCatalog(catalog, since, serial, names, labels))
        assert isinstance(applied.result, Accepted)
        assert applied.steps <= LIMITED_STEPS_MAX
        state = applied.state
    assert len(followed_members(state, catalog)) == 100
