"""No entry takes more than a fixed amount of work, and large legitimate changes still succeed."""

from collections.abc import Iterator
from itertools import product

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.state import snapshot
from node.state.apply.signing import signing_work
from node.state.changes.staging import split_steps
from node.state.machine import apply_entry
from node.state.model.command import BatchCommand, ChangeZone, Command, Entry, ExpireLeases, PutZone
from node.state.model.command_types import AddRdatas, Change, DeleteRRset, PutRRset, RemoveRdatas
from node.state.state import Accepted, Applied, Refused, State
from node.zone.budget import ADMIN_STEPS_MAX, LIMITED_STEPS_MAX
from node.zone.name import from_text
from node.zone.rrset import ANY, MX, NSEC3, TXT, A, RRset
from scripts.bench.support.entry_shapes import KEYRING, NOW_S, SETTINGS, SHAPES, ZONE, limited_entry, prepare
from tests.support import tenant_requests
from tests.support.api import fake_cluster as api
from tests.support.state.budget import apply_counting_calls
from tests.support.tenant_requests import HttpRequest, Records, TenantCluster, TenantRequest, Transfer, Update

HOST = from_text("host", ZONE)


def apply_limited(state: State, command: Command) -> Applied:
    return apply_entry(state, state.index + 1, limited_entry(command), KEYRING)


def entries_of_clients(cluster: api.FakeCluster) -> list[Entry]:
    return [entry for entry in cluster.entries if entry.actor != "ns1"]


def mail_servers(count: int, first: int = 0) -> tuple[str, ...]:
    return tuple(f"{number} mail.example." for number in range(first, first + count))


FULL_RRSET = HttpRequest(
    "PUT", "/v1/zones/tenant.test/rrsets/www.tenant.test/MX", {"rdatas": mail_servers(999)}
)
ONE_MORE = {"dnsName": "www.tenant.test", "recordType": "MX", "targets": mail_servers(1, 999)}
ADDITIONS = HttpRequest("POST", "/external-dns/records", {"create": [ONE_MORE] * 100})
UPDATE = Update("tenant.test", "add", (Records("www.tenant.test", "MX", mail_servers(1, 999)),) * 100)
MANY_SERVERS = Records("copy.corp.test", "NS", tuple(f"ns{number}.example." for number in range(200)))


@given(st.lists(tenant_requests.requests(size=200), min_size=2, max_size=4))
@example([FULL_RRSET, ADDITIONS, UPDATE])
@example([Transfer("copy.corp.test", (MANY_SERVERS,))] * 2)
def test_no_entry_of_a_tenant_exceeds_the_budget(requests: list[TenantRequest]) -> None:
    cluster = TenantCluster()
    state = cluster.state
    for request in requests:
        cluster.send(request)
    cluster.pass_time()
    for entry in cluster.entries:
        state = apply_counting_calls(state, entry, api.KEYRING).state
    assert state.zones == cluster.state.zones


def test_deletion_of_a_zone_does_not_read_all_name_servers_of_another() -> None:
    cluster = TenantCluster()
    assert cluster.send(Transfer("copy.corp.test", (MANY_SERVERS,)))
    assert cluster.send(HttpRequest("PUT", "/v1/zones/tenant.test", {"nameservers": ["www.victim.test"]}))
    state = cluster.state
    assert cluster.send(HttpRequest("DELETE", "/v1/zones/tenant.test"))
    apply_counting_calls(state, cluster.entries[-1], api.KEYRING)


@pytest.mark.parametrize("name", SHAPES)
def test_work_of_every_shape_is_charged_alike_after_a_snapshot(name: str) -> None:
    *commands, command = SHAPES[name](6)
    state = prepare(commands)
    applied = apply_counting_calls(state, limited_entry(command), KEYRING)
    assert isinstance(applied.result, Accepted)
    assert apply_limited(snapshot.load(snapshot.dump(state)), command).steps == applied.steps


def test_changes_of_one_rrset_are_merged() -> None:
    steps = []
    for size in (1, 1_001):
        *commands, command = SHAPES["same-record-again"](size)
        applied = apply_limited(prepare(commands), command)
        assert isinstance(applied.result, Accepted)
        steps.append(applied.steps)
    assert steps[1] - steps[0] < 20 * 1_000


def test_repeated_additions_of_clients_are_cheap() -> None:
    cluster = TenantCluster()
    assert cluster.send(FULL_RRSET)
    for request in (ADDITIONS, UPDATE):
        state = cluster.state
        assert cluster.send(request)
        assert apply_entry(state, state.index + 1, entries_of_clients(cluster)[-1]).steps < 12_000
    rrset = cluster.state.zones[ZONE].get(from_text("www", ZONE), MX)
    assert rrset is not None
    assert len(rrset.rdatas) == 1_000


def test_merged_changes_have_the_result_of_single_ones() -> None:
    lower, upper, other = (b"\x00\x01" + host + ZONE for host in (b"\x01a", b"\x01A", b"\x01b"))
    choices: list[Change] = [
        AddRdatas(RRset(HOST, MX, 10, (upper,), "added")),
        AddRdatas(RRset(HOST, MX, 20, (lower, other))),
        RemoveRdatas(RRset(HOST, MX, 0, (upper,))),
        RemoveRdatas(RRset(HOST, MX, 0, (other,))),
        PutRRset(RRset(HOST, MX, 30, (other,), "put", disabled=True)),
        DeleteRRset(HOST, ANY),
    ]
    base = prepare([ChangeZone(ZONE, (PutRRset(RRset(HOST, MX, 60, (lower,), "first")),))])
    for changes in product(choices, repeat=3):
        merged = apply_limited(base, ChangeZone(ZONE, changes)).state
        single = apply_limited(base, BatchCommand(tuple(ChangeZone(ZONE, (one,)) for one in changes))).state
        assert merged.zones[ZONE].get(HOST, MX) == single.zones[ZONE].get(HOST, MX), changes


def test_too_much_work_is_refused_whole_and_early() -> None:
    *commands, command = SHAPES["batch-on-full-rrset"](2_000)
    state = prepare(commands)
    applied = apply_limited(state, command)
    assert isinstance(applied.result, Refused)
    assert f"at least {applied.steps:,} steps, and the limit is {LIMITED_STEPS_MAX:,}" in applied.result.detail
    assert f"administrators is {ADMIN_STEPS_MAX:,}" in applied.result.hint
    assert applied.steps < 1.1 * LIMITED_STEPS_MAX
    assert applied.state == replace(state, index=state.index + 1)


def test_budget_follows_the_scopes_of_the_client() -> None:
    cluster = TenantCluster()
    path = FULL_RRSET.path
    record = mail_servers(1, 999)
    operations = [{"method": "PATCH", "path": path, "body": {action: record}} for action in ("add", "remove")]
    assert cluster.send(FULL_RRSET)
    assert not cluster.send(HttpRequest("POST", "/v1/batch", {"operations": operations * 500}))
    [entry] = entries_of_clients(cluster)  # the dry run has stopped the batch
    assert entry.has_small_budget
    admin = api.FakeCluster()
    admin.do(api.SEED)
    response = api.Api(admin).call("PUT", "/v1/zones/new.test", json={"nameservers": ["ns.example."]})
    assert response.is_success
    assert not entries_of_clients(admin)[-1].has_small_budget


@pytest.mark.parametrize(
    "rdata", [(A, bytes(4)), (TXT, b"\x2b" + bytes(43)), (5, from_text("www.example.net"))]
)
def test_a_tenant_makes_10_000_changes_at_once(rdata: tuple[int, bytes]) -> None:
    names = [from_text(f"host{number}", ZONE) for number in range(10_000)]
    changes = tuple(AddRdatas(RRset(name, rdata[0], 60, rdata[1:])) for name in names)
    applied = apply_limited(prepare([]), ChangeZone(ZONE, changes))
    assert isinstance(applied.result, Accepted), applied.result
    assert applied.state.zones[ZONE].rrset_count == 10_002
    again = tuple(PutRRset(replace(change.rrset, ttl=61)) for change in changes)
    assert isinstance(apply_limited(applied.state, ChangeZone(ZONE, again)).result, Accepted)


def test_an_administrator_creates_10_000_zones_at_once() -> None:
    zones = tuple(PutZone(from_text(f"zone{number}.test"), SETTINGS) for number in range(10_000))
    assert len(prepare([BatchCommand(zones)]).zones) == 10_001


@pytest.mark.parametrize(
    ("name", "size"),
    [("full-rrsets", 60), ("deep-names", 600), ("hashed-names", 1_200), ("signed-full-rrsets", 40)],
)
def test_a_tenant_stages_what_is_too_much_for_one_entry(name: str, size: int) -> None:
    *commands, change = SHAPES[name](size)
    assert isinstance(change, ChangeZone)
    state = prepare(commands)
    assert isinstance(apply_limited(state, change).result, Refused)
    staging, last = split_steps(state, (change,), "id")
    for command in (*staging, last):
        applied = apply_limited(state, command)
        assert isinstance(applied.result, Accepted), applied.result
        state = applied.state
    assert state.zones[ZONE].rrset_count > size


def iter_expiries(state: State, command: ExpireLeases) -> Iterator[Applied]:
    while any(grant.key in state.leases for grant in command.grants):
        applied = apply_limited(state, command)
        assert applied.state.zones is not state.zones
        state = applied.state
        yield applied


@pytest.mark.parametrize(("name", "size"), [("expired-full-rrsets", 40), ("expired-records", 100)])
def test_expensive_leases_expire_in_several_entries(name: str, size: int) -> None:
    *commands, command = SHAPES[name](size)
    assert isinstance(command, ExpireLeases)
    steps = [applied.steps for applied in iter_expiries(prepare(commands), command)]
    assert len(steps) > 1
    assert max(steps) <= LIMITED_STEPS_MAX


def test_large_rrsets_are_signed_in_several_entries() -> None:
    *commands, command = SHAPES["first-signatures"](60)
    state = apply_limited(prepare(commands), command).state
    for part in filter(None, signing_work(state, ZONE, NOW_S)):
        applied = apply_limited(state, part)
        assert applied.steps <= LIMITED_STEPS_MAX
        state = applied.state
    assert state.signing[ZONE].step == "signed"


def test_an_rrset_cannot_grow_beyond_a_dns_message() -> None:
    first, second = (RRset(HOST, 1000, 60, (letter * 33_000,)) for letter in (b"a", b"b"))
    state = prepare([ChangeZone(ZONE, (PutRRset(first),))])
    result = apply_limited(state, ChangeZone(ZONE, (AddRdatas(second),))).result
    assert isinstance(result, Refused)
    assert "66058 bytes, and a DNS message at most 65535" in result.detail


def test_large_records_cannot_be_beside_an_nsec3() -> None:
    denial = PutRRset(RRset(HOST, NSEC3, 60, (b"\x01\x00\x00\x00\x00\x14" + bytes(20),)))
    large = PutRRset(RRset(HOST, 1000, 60, (bytes(10_000),)))
    for first, second in ((denial, large), (large, denial)):
        state = prepare([ChangeZone(ZONE, (first,), serial=2)])
        result = apply_limited(state, ChangeZone(ZONE, (second,), serial=3)).result
        assert isinstance(result, Refused)
        assert "a name with an NSEC3 can have 8192 bytes" in result.detail


LARGE_RRSETS = {
    "many-records": RRset(
        HOST, 65, 60, tuple(priority.to_bytes(2) + b"\0\0\3\0\2\0\1" for priority in range(1, 999))
    ),
    "many-keys": RRset(
        HOST, 64, 60, (b"\0\1\0" + b"".join(key.to_bytes(2) + b"\0\0" for key in range(99, 9_999)),)
    ),
    "long-names": RRset(
        HOST, MX, 60, tuple(priority.to_bytes(2) + b"\1a" * 100 + b"\0" for priority in range(250))
    ),
}


@pytest.mark.parametrize("name", LARGE_RRSETS)
def test_short_changes_at_a_large_rrset_are_charged(name: str) -> None:
    state = prepare([ChangeZone(ZONE, (PutRRset(LARGE_RRSETS[name]),))])
    for change in (DeleteRRset(HOST, ANY), PutRRset(RRset(HOST, A, 60, (bytes(4),)))):
        applied = apply_counting_calls(state, limited_entry(ChangeZone(ZONE, (change,))), KEYRING)
        assert isinstance(applied.result, Accepted)
