"""Plans: differences between a configuration file and the cluster's state."""

import random
import string
from pathlib import Path

import msgspec
import pytest

from node.config.reader import loads
from node.health.check import Check
from node.health.service import Endpoint, Service, ServiceDefaults
from node.state.apply.push_targets import TARGET
from node.state.changes import plan as planning
from node.state.changes.plan import BadPlanRequest, DesiredState, TooManyDifferences, decode, encode, make_plan
from node.state.machine import apply_entry
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    Entry,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    Seed,
    ZoneSettings,
)
from node.state.model.command_types import AddRdatas, LeaseRequest, PutRRset, Target
from node.state.state import Accepted, State
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import AAAA, ALIAS, MX, NS, SOA, TXT, A, RRset, make_rrset
from tests.support.state.records import ZONE, record

SETTINGS = ZoneSettings((from_text("ns1.example.org"),), from_text("host.example.org"))
WWW = from_text("www.example.org")


def service(name: str = "www", *addresses: str, **fields: object) -> Service:
    endpoints = tuple(Endpoint(each) for each in addresses or ("192.0.2.10", "192.0.2.11"))
    return Service(from_text(name, ZONE), ZONE, Check("http", 80), endpoints, **fields)  # type: ignore[arg-type]


def apply_all(state: State, *commands: Command, actor: str = "ci") -> State:
    """Apply the commands, which must be accepted."""
    for command in commands:
        applied = apply_entry(state, state.index + 1, Entry(command, 1_700_000_000_000, actor))
        assert isinstance(applied.result, Accepted), applied.result
        state = applied.state
    return state


FILE = DesiredState(
    (PutZone(ZONE, SETTINGS, (record("a"), record("mail", TXT, '"x"'), record("mx", MX, "1 Mail"))),),
    (service(),),
    (TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53", (ZONE,))),),
)
SEEDED = apply_all(State(), Seed((Member("ns1"),), FILE.zones, FILE.services, FILE.objects))


def lines(state: State, desired: DesiredState, *, prune: bool = False) -> list[str]:
    signs = {"added": "+", "removed": "-", "changed": "~", "left": "!"}
    found = make_plan(state, desired, prune=prune).differences
    return [" ".join(filter(None, (signs[each.change], each.kind, each.name, each.text))) for each in found]


def file_with(**fields: object) -> DesiredState:
    return msgspec.structs.replace(FILE, **fields)


def test_no_differences_after_seed() -> None:
    assert lines(SEEDED, FILE) == []
    assert make_plan(SEEDED, FILE).steps == ()


def test_no_differences_with_complete_file(tmp_path: Path) -> None:
    """All keys of services, zones and targets survive the log."""
    folder = Path("tests/node/config/data")
    for each in folder.iterdir():
        (tmp_path / each.name).write_bytes(each.read_bytes())
    environ = {"LOCAL_NODE": "ns3"}
    config = loads((folder / "complete.toml").read_text(), environ, base=tmp_path)
    desired = DesiredState(config.zones, config.services, config.objects, config.service_defaults)
    state = apply_all(State(), config.seed())
    assert lines(state, decode(encode(desired)).desired) == []


@pytest.mark.parametrize(
    ("desired", "expected"),
    [
        (
            file_with(zones=(PutZone(ZONE, SETTINGS, (record("a", A, "192.0.2.2"), record("b"))),)),
            [
                "~ record a.example.org A 60 192.0.2.1 -> 60 192.0.2.2",
                "+ record b.example.org A 60 192.0.2.1",
                '- record mail.example.org TXT 60 "x"',
                "- record mx.example.org MX 60 1 Mail.example.org.",
            ],
        ),
        (
            file_with(
                zones=(PutZone(ZONE, SETTINGS, (*FILE.zones[0].rrsets[:2], record("mx", MX, "1 mAIL"))),)
            ),
            [],  # names are the same in any case
        ),
        (file_with(zones=(PutZone(ZONE, SETTINGS),)), []),
        (
            file_with(zones=(PutZone(ZONE, msgspec.structs.replace(SETTINGS, negative_ttl=9)),)),
            ["~ record example.org SOA negative_ttl 60 -> 9"],
        ),
        (
            file_with(services=(service("www", "192.0.2.10", "192.0.2.12", ttl=10, rise=3),)),
            [
                "~ service www.example.org rise 2 -> 3, ttl 5 -> 10",
                "- endpoint www.example.org/192.0.2.11",
                "+ endpoint www.example.org/192.0.2.12",
            ],
        ),
        (
            file_with(services=(service("www", "192.0.2.11", "192.0.2.10"),)),
            ["~ service www.example.org order of endpoints"],
        ),
        (
            file_with(services=(service("www", "192.0.2.11", "192.0.2.10", ttl=10),)),
            ["~ service www.example.org ttl 5 -> 10", "~ service www.example.org order of endpoints"],
        ),
        (
            file_with(services=(msgspec.structs.replace(service(), check=Check("http", 80, method="HEAD")),)),
            ["~ service www.example.org method (default) -> HEAD"],
        ),
        (
            file_with(objects=(TARGET.put(Target("knot", "rfc2136", "192.0.2.54:53", (ZONE,))),)),
            ["~ target knot server 192.0.2.53:53 -> 192.0.2.54:53"],
        ),
    ],
)
def test_differences(desired: DesiredState, expected: list[str]) -> None:
    assert lines(SEEDED, desired) == expected
    plan = make_plan(SEEDED, desired)
    if plan.steps:
        assert lines(apply_all(SEEDED, BatchCommand(plan.steps)), desired) == []


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (
            record("@", NS, "ns9", ttl=3600),
            "~ record example.org NS 3600 ns9.example.org. -> 3600 ns1.example.org.",
        ),
        (
            record("@", NS, "ns1", ttl=60),
            "~ record example.org NS 60 ns1.example.org. -> 3600 ns1.example.org.",
        ),
        (
            record("@", SOA, "ns1 host 1 3600 600 604800 9", ttl=3600),
            "~ record example.org SOA negative_ttl 9 -> 60",
        ),
    ],
)
def test_settings_are_the_records_at_the_top_of_the_zone(change: RRset, expected: str) -> None:
    changed = apply_all(SEEDED, ChangeZone(ZONE, (PutRRset(change),)))
    assert lines(changed, FILE) == [expected]
    restored = apply_all(changed, BatchCommand(make_plan(changed, FILE).steps))
    assert lines(restored, FILE) == []
    assert SEEDED.zones[ZONE].get(ZONE, NS) == restored.zones[ZONE].get(ZONE, NS)


@pytest.mark.parametrize(
    ("format_", "rrsets", "ttl"), [(4, (), 60), (5, (), 3600), (5, (record("@", NS, "ns1", ttl=90),), 90)]
)
def test_name_servers_keep_their_ttl_unless_the_file_lists_them(
    format_: int, rrsets: tuple[RRset, ...], ttl: int
) -> None:
    state = msgspec.structs.replace(SEEDED, format=format_)
    file = DesiredState((PutZone(ZONE, msgspec.structs.replace(SETTINGS, default_ttl=60), rrsets),))
    state = apply_all(state, BatchCommand(make_plan(state, file).steps))
    ttls = {rrset.type: rrset.ttl for rrset in state.zones[ZONE].nodes[ZONE].rrsets}
    assert ttls == {SOA: 60, NS: ttl}


def test_prune() -> None:
    other = from_text("other.test")
    state = apply_all(
        SEEDED,
        PutZone(other, SETTINGS, (make_rrset(from_text("x.other.test"), A, 5, [b"\x01\x02\x03\x04"]),)),
        PutService(msgspec.structs.replace(service(), fqdn=from_text("www.other.test"), zone=other)),
        TARGET.put(Target("pdns", "powerdns", url="https://pdns.test")),
    )
    expected = [
        "! service www.other.test created by ci",
        "! zone other.test created by ci",
        "! target pdns created by ci",
    ]
    assert lines(state, FILE) == expected
    assert make_plan(state, FILE).steps == ()
    plan = make_plan(state, FILE, prune=True)
    pruned = apply_all(state, BatchCommand(plan.steps))
    assert lines(pruned, FILE) == []
    assert set(pruned.zones) == set(SEEDED.zones)


def test_records_replace_a_service() -> None:
    state = apply_all(SEEDED, PutService(service("shop"), 0))
    file = file_with(zones=(PutZone(ZONE, SETTINGS, (*FILE.zones[0].rrsets, record("shop"))),))
    applied = apply_all(state, BatchCommand(make_plan(state, file, prune=True).steps))
    assert lines(applied, file, prune=True) == []


def test_leased_and_acme_records_are_ignored() -> None:
    leased = record("leased")
    below = record("x.dir")
    challenge = record("_acme-challenge.www", TXT, '"token"')
    leases = (
        LeaseRequest(LeaseKey(ZONE, leased.name, A), 90),
        LeaseRequest(LeaseKey(ZONE, from_text("dir", ZONE)), 90),
    )
    changes = (PutRRset(leased), PutRRset(below), PutRRset(challenge))
    assert lines(apply_all(SEEDED, ChangeZone(ZONE, changes, leases=leases)), FILE) == []
    assert SEEDED.zones[ZONE].get(WWW, A) is not None


IGNORE = ((ZONE, "home.example.org A AAAA"), (ZONE, "*.lan.example.org"))


@pytest.mark.parametrize("prune", [False, True])
@pytest.mark.parametrize(
    ("rrset", "is_ignored"),
    [
        (record("home"), True),
        (record("home", AAAA, "2001:db8::1"), True),
        (record("home", TXT, '"x"'), False),
        (record("pc.lan", TXT, '"x"'), True),
        (record("lan"), False),
        (record("a.pc.lan"), False),
    ],
)
def test_ignored_rrsets_are_not_deleted(rrset: RRset, *, is_ignored: bool, prune: bool) -> None:
    state = apply_all(SEEDED, ChangeZone(ZONE, (PutRRset(rrset),)))
    plan = make_plan(state, decode(encode(file_with(ignore=IGNORE))).desired, prune=prune)
    assert plan.ignored_count == int(is_ignored)
    assert [difference.change for difference in plan.differences] == ([] if is_ignored else ["removed"])


def test_pattern_counts_only_in_its_own_zone() -> None:
    state = apply_all(SEEDED, ChangeZone(ZONE, (PutRRset(record("home")),)))
    desired = file_with(ignore=((from_text("org"), "**"),))
    assert lines(state, desired) == ["- record home.example.org A 60 192.0.2.1"]


def test_listed_rrset_is_written_although_it_is_ignored() -> None:
    state = apply_all(SEEDED, ChangeZone(ZONE, (PutRRset(record("a", A, "192.0.2.7")),)))
    desired = file_with(ignore=((ZONE, "**"),))
    assert lines(state, desired) == ["~ record a.example.org A 60 192.0.2.7 -> 60 192.0.2.1"]
    assert make_plan(state, desired).ignored_count == 0


def test_update_of_an_ignored_rrset_does_not_fail_a_plan() -> None:
    desired = file_with(zones=(PutZone(ZONE, SETTINGS, (record("new"),)),), ignore=IGNORE)
    plan = make_plan(SEEDED, desired)
    updated = apply_all(SEEDED, ChangeZone(ZONE, (PutRRset(record("home")),)))
    assert make_plan(updated, desired).digest == plan.digest
    applied = apply_all(updated, BatchCommand(plan.steps))
    assert applied.zones[ZONE].get(record("home").name, A) == record("home")


@pytest.mark.parametrize(
    ("template", "count", "message"),
    [
        ("**.{}.**", 1, "more than one label"),
        ("n{}.*.example.org", 101, "more than 100 patterns whose fixed part is example.org"),
        ("n{}.**.org", 101, "more than 100 patterns whose fixed part is example.org"),
        ("n{}.example.org", 20_001, "more than 20,000 patterns"),
    ],
)
def test_invalid_or_too_many_patterns_are_rejected(template: str, count: int, message: str) -> None:
    ignore = tuple((ZONE, template.format(number)) for number in range(count))
    with pytest.raises(BadPlanRequest, match=message):
        decode(encode(file_with(ignore=ignore)))
    assert decode(encode(file_with(ignore=ignore[1:]))).desired.ignore == ignore[1:]


def test_plan_fails_after_concurrent_change() -> None:
    desired = file_with(
        zones=(PutZone(ZONE, SETTINGS, (record("a", A, "192.0.2.2"),)),), services=(service(ttl=9),)
    )
    plan = BatchCommand(make_plan(SEEDED, desired).steps)
    for change in (
        ChangeZone(ZONE, (AddRdatas(record("a", A, "192.0.2.3")),)),
        PutEndpoint(WWW, Endpoint("192.0.2.99")),
    ):
        state = apply_all(SEEDED, change)
        applied = apply_entry(state, state.index + 1, Entry(plan, 0))
        assert getattr(applied.result, "code", None) == "precondition"
        assert state.zones == applied.state.zones


def random_file(seed: int) -> DesiredState:
    rng = random.Random(seed)
    names = string.ascii_lowercase[:6]
    records = tuple(
        record(name, A, f"192.0.2.{rng.randrange(3)}", ttl=rng.choice((5, 60)))
        for name in names
        if rng.random() < 0.6
    )
    services = tuple(
        service(
            f"s{name}",
            *(f"198.51.100.{n}" for n in range(1, rng.randrange(2, 5))),
            ttl=rng.randrange(1, 4),
        )
        for name in names
        if rng.random() < 0.5
    )
    new_zone: Name = from_text("fresh.test")
    zones = (PutZone(ZONE, SETTINGS, records), *((PutZone(new_zone, SETTINGS),) if rng.random() < 0.5 else ()))
    targets = (TARGET.put(Target("t", "rfc2136", "192.0.2.53:53", (ZONE,))),) if rng.random() < 0.5 else ()
    return DesiredState(zones, services, targets)


@pytest.mark.parametrize("seed", range(60))
def test_no_differences_after_applying_plan(seed: int) -> None:
    before = random_file(seed)
    desired = random_file(seed + 1000)
    state = apply_all(State(), Seed((Member("ns1"),), before.zones, before.services, before.objects))
    plan = make_plan(state, desired, prune=True)
    if plan.steps:
        state = apply_all(state, BatchCommand(plan.steps))
    remaining = make_plan(state, desired, prune=True)
    assert remaining.differences == () if desired.zones[0].rrsets else True
    assert bool(plan.steps) == bool(plan.differences)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"{}",
        b"[]",
        b"\xff",
        b'{"format":"1"}',
        b'{"format":0}',
        encode(FILE)[:-1],
        encode(FILE).replace(b'"format":', b'"format":99'),
    ],
)
def test_invalid_requests_are_rejected(data: bytes) -> None:
    with pytest.raises(BadPlanRequest):
        decode(data)


def test_request_of_version_1_0_is_read() -> None:
    """Neither a patch release, nor the versions of Python and msgspec on the client may matter."""
    request = decode(b'{"format":1,"parts":1,"prune":true}\n{"service_defaults":{}}')
    assert request.prune is True
    assert request.desired.service_defaults == ServiceDefaults()


def test_request_of_a_newer_format_is_explained() -> None:
    with pytest.raises(BadPlanRequest, match="use the version that this node runs"):
        decode(b'{"format":200,"new_key":true}')


def test_unknown_keys_are_rejected() -> None:
    with pytest.raises(BadPlanRequest):
        decode(encode(FILE)[:-1] + b',"more":1}')


def test_large_request_has_many_lines() -> None:
    """A node decodes them one by one."""
    many = DesiredState(
        (PutZone(ZONE, SETTINGS, tuple(record(f"n{each}") for each in range(1_000))),), FILE.services
    )
    body = encode(many, prune=True)
    parts = body.splitlines()
    assert decode(body).desired == many
    assert decode(body).prune is True
    assert len(parts) > 5
    assert max(map(len, parts)) < len(body) / 4
    with pytest.raises(BadPlanRequest, match="parts of"):
        decode(b"\n".join(parts[:-2]))


def test_too_many_differences(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(planning, "DIFFERENCES_MAX", 2)
    records = tuple(record(f"n{each}") for each in range(3))
    with pytest.raises(TooManyDifferences):
        make_plan(SEEDED, DesiredState((PutZone(ZONE, SETTINGS, records),)))
    with pytest.raises(TooManyDifferences):
        make_plan(SEEDED, DesiredState((PutZone(ZONE, SETTINGS, (record("a"),)),)), prune=True)


NS1_ADDRESSES = (record("ns1"), record("ns1", AAAA, "2001:db8::53"))
OTHER_SERVER = msgspec.structs.replace(SETTINGS, nameservers=(from_text("ns2.example.org"),))


@pytest.mark.parametrize(
    ("settings", "rrsets", "services", "kept"),
    [
        pytest.param(SETTINGS, (), (), NS1_ADDRESSES, id="not in the file"),
        pytest.param(SETTINGS, (record("ns1", TXT, '"rack 7"'),), (), NS1_ADDRESSES, id="only a text"),
        pytest.param(SETTINGS, (record("ns1", A, "192.0.2.77"),), (), (), id="another address"),
        pytest.param(SETTINGS, (record("ns1", ALIAS, "mail.example.org."),), (), (), id="an ALIAS"),
        pytest.param(SETTINGS, (), (service("ns1"),), (), id="a service"),
        pytest.param(OTHER_SERVER, (), (), (), id="no longer a name server"),
    ],
)
def test_addresses_of_a_name_server(
    settings: ZoneSettings, rrsets: tuple[RRset, ...], services: tuple[Service, ...], kept: tuple[RRset, ...]
) -> None:
    state = apply_all(State(), Seed((Member("ns1"),), (PutZone(ZONE, SETTINGS, NS1_ADDRESSES),)))
    desired = DesiredState((PutZone(ZONE, settings, (record("mail", A, "192.0.2.25"), *rrsets)),), services)
    state = apply_all(state, BatchCommand(tuple(make_plan(state, desired).steps)))
    zone = state.zones[ZONE]
    assert tuple(rrset for rrset in NS1_ADDRESSES if zone.get(rrset.name, rrset.type) == rrset) == kept
    assert not make_plan(state, desired).steps


def test_name_server_keeps_its_alias() -> None:
    alias = record("ns1", ALIAS, "mail.example.org.")
    desired = PutZone(ZONE, SETTINGS, (record("mail", A, "192.0.2.25"),))
    state = apply_all(State(), Seed((Member("ns1"),), (desired,)), ChangeZone(ZONE, (PutRRset(alias),)))
    assert not make_plan(state, DesiredState((desired,))).steps
