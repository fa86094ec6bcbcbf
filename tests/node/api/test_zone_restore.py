"""A deleted zone comes back from a backup."""

import io
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
from immutables import Map
from msgspec.structs import replace

from node.api.v1 import zone_restore
from node.api_types.probes import NodeOutcomes, ProbeOutcome
from node.cluster.parent_ds import ParentDs
from node.health.check import Check
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, HostName
from node.imports.zone_backup import ZoneBackup, extract_zone
from node.probe.permissions import CheckPermissions
from node.state.apply.classes import CLASS
from node.state.apply.quotas import QUOTA
from node.state.backup import BackupReader
from node.state.changes.audit_log import find_entry
from node.state.memory import MemoryUse
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import (
    AddressReport,
    ChangeZone,
    Command,
    DeleteService,
    DeleteZone,
    PutEndpoint,
    PutService,
    PutZone,
    ReportAddresses,
    SetZoneMetadata,
)
from node.state.model.command_types import (
    ApplySchedule,
    ClearOverrides,
    DeleteRRset,
    EndpointKey,
    KeepSignatures,
    LeaseRequest,
    NoteDs,
    PutRRset,
    PutUser,
    RollKey,
    SetMaintenance,
    SetOverrides,
    SignZone,
    UnsignZone,
)
from node.state.model.quota_types import ALL, Quota
from node.state.state import Accepted
from node.state.texts.sentences import describe_request
from node.zone.check import check_zone
from node.zone.dnssec.keys import Keyring
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, from_text
from node.zone.rdata_text import rdata_from_input
from node.zone.rrset import CNAME, DNSKEY, DS, NS, SOA, A, RRset, type_from_text
from node.zone.serial import is_newer
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import KEYRING, NOW_MS, SETTINGS, SITES, WWW, ZONE, Api
from tests.support.api.fake_cluster import service as make_service
from tests.support.api.schedule import HOUR_S, list_plans, plan_drain, plan_maintenance
from tests.support.api.tokens import bearer
from tests.support.api.users import PASSWORD, password_hash, session_of

LAB = from_text("lab", ZONE)
HOST = from_text("host", ZONE)


@pytest.fixture(name="parent_ds", autouse=True)
def _outside(monkeypatch: pytest.MonkeyPatch) -> set[bytes]:
    """Stub the probes, so that 192.0.2.11 is down, and the lookup of the parent's DS records.

    Return the set of DS records, which the test can fill.
    """
    rdatas: set[bytes] = set()

    async def find_ds(_zone: object) -> ParentDs:
        return ParentDs(frozenset(rdatas))

    async def probe(*_: object) -> list[NodeOutcomes]:
        alive = ("192.0.2.10", "192.0.2.12", "2001:db8::12")
        probes = [ProbeOutcome(address, "up", 1, "", "", "") for address in alive]
        return [
            NodeOutcomes(name, [*probes, ProbeOutcome("192.0.2.11", "down", 1, "", "", "")])
            for name, _site in SITES
        ]

    monkeypatch.setattr(zone_restore, "find_parent_ds", find_ds)
    monkeypatch.setattr(zone_restore, "run_on_voters", probe)
    return rdatas


def do(api: Api, *commands: Command) -> None:
    for command in commands:
        assert isinstance(result := api.cluster.do(command), Accepted), result


def record(line: str) -> PutRRset:
    name, type_text, data = line.split(" ", 2)
    type_ = type_from_text(type_text)
    return PutRRset(
        RRset(from_text(name, ZONE), type_, 60, (rdata_from_input(type_, data, ZONE),), "a comment")
    )


def back_up(api: Api, zone: Name = ZONE) -> ZoneBackup:
    saved = extract_zone(BackupReader(io.BytesIO(api.get("/v1/backup").content)), zone)
    assert saved is not None
    return saved


def delete(api: Api) -> None:
    do(api, DeleteService(WWW), DeleteZone(ZONE))


def restore(api: Api, saved: ZoneBackup, status: int = 200, query: str = "") -> Any:
    response = api.put(f"/v1/zones/example.org/backup{query}", content=msgspec.msgpack.encode(saved))
    assert response.status_code == status, response.text
    return response.json()


@pytest.mark.parametrize("nsec3", [False, True])
def test_old_backup_of_a_rollover_is_valid_at_once(api: Api, parent_ds: set[bytes], nsec3: bool) -> None:
    key = KEYRING.new_key(ZONE)
    now_s = NOW_MS // 1000
    parent_ds.add(key.ds(ZONE))
    lines = ["shop ALIAS www", "www HTTPS 1 . ipv4hint=auto", "a HTTPS 1 z ipv4hint=auto", "z A 192.0.2.1"]
    lines += ["sub NS ns.sub.example.org", "ns.sub A 192.0.2.1", "*.x.y TXT x"]
    lines += [f"h{number} A 192.0.2.1" for number in range(180)]
    do(api, SignZone(ZONE, key, now_s, nsec3))
    api.call("POST", "/v1/zones/example.org/dnssec/ds-seen", json={"tag": key.tag})
    do(api, RollKey(ZONE, KEYRING.new_key(ZONE), now_s), ChangeZone(ZONE, tuple(map(record, lines))))
    api.cluster.vote("192.0.2.11", True)
    saved = back_up(api)
    before = api.cluster.state.zones[ZONE]
    delete(api)
    api.cluster.now_ms += 90 * 86_400_000
    versions = []
    api.cluster.subscribe(lambda state, _: versions.append(state.zones.get(ZONE)))
    assert restore(api, saved)["problems"] == []
    (zone,) = filter(None, versions)
    assert check_zone(before.iter_rrsets(), ZONE) == check_zone(
        zone.iter_rrsets(), ZONE, now_s=api.cluster.now_ms // 1000
    )
    assert before.get(ZONE, DNSKEY) == zone.get(ZONE, DNSKEY)
    assert saved.rrsets[1:] == back_up(api).rrsets[1:]
    for name in (WWW, from_text("shop", ZONE)):
        assert getattr(zone.get(name, A), "rdatas", None) == (bytes((192, 0, 2, 10)),)


def test_all_that_belongs_to_the_zone_comes_back_or_is_reported(api: Api, parent_ds: set[bytes]) -> None:
    put = record("host A 192.0.2.1")
    do(api, ChangeZone(ZONE, (put,), leases=(LeaseRequest(LeaseKey(ZONE, HOST, A), 600),)))
    do(
        api,
        SetZoneMetadata(ZONE, (("X-A", ("b",)),), "keep"),
        SetOverrides((EndpointKey(WWW, "2001:db8::12"),), "drain"),
    )
    for name in ("office", "vpn"):
        do(api, CLASS.put(ClientClass(name)), ChangeClassRRset((ZONE, HOST, A, name), (put,)))
    saved = back_up(api)
    assert "exists" in restore(api, saved, 409)["detail"]
    do(api, ChangeZone(ZONE, (record("later TXT x"),), serial=2_000_000_000))
    delete(api)
    for path in ("classes/vpn", "push/knot"):
        api.call("DELETE", f"/v1/{path}").raise_for_status()
    parent_ds.add(KEYRING.new_key(ZONE).ds(ZONE))
    index = api.cluster.state.index
    problems = restore(api, saved, query="?dry_run=true")["problems"]
    assert api.cluster.state.index == index
    assert restore(api, saved)["problems"] == problems
    assert all(word in text for word, text in zip(("class vpn", "knot", "its DS"), problems, strict=True))
    again = back_up(api)
    assert saved.leases == again.leases
    assert saved.metadata == again.metadata
    assert again.serial_policy == "keep"
    assert [row.class_name for row in again.class_rrsets] == ["office"]
    assert again.services[0].published == ("192.0.2.10",)
    assert is_newer(api.cluster.state.zones[ZONE].serial, 2_000_000_001)


def test_signed_zone_continues_above_a_serial_that_no_event_has(api: Api) -> None:
    sign(api.cluster)
    saved = back_up(api)
    do(api, ChangeZone(ZONE, (record("@ SOA ns1 host 2000000000 3600 600 86400 60"),)))
    delete(api)
    api.cluster.state = replace(api.cluster.state, events=Map())
    restore(api, saved)
    zone = api.cluster.state.zones[ZONE]
    findings = check_zone(zone.iter_rrsets(), ZONE, now_s=NOW_MS // 1000)
    assert is_newer(zone.serial, 2_000_000_000)
    assert [finding for finding in findings if finding.type == SOA] == []


@pytest.mark.parametrize(("last_serial", "is_reported"), [(50, False), (60, True)])
def test_zone_that_is_signed_elsewhere_keeps_its_serial(api: Api, last_serial: int, is_reported: bool) -> None:
    def create(serial: int) -> PutZone:
        lines = (
            f"@ SOA ns1 host {serial} 3600 600 86400 60",
            "@ RRSIG SOA 13 2 60 20300101000000 20200101000000 1 example.org. AAAA",
        )
        return PutZone(ZONE, SETTINGS, tuple(record(line).rrset for line in lines))

    delete(api)
    do(api, create(50))
    saved = back_up(api)
    do(api, DeleteZone(ZONE), create(last_serial), DeleteZone(ZONE))
    problems = restore(api, saved)["problems"]
    assert api.cluster.state.zones[ZONE].serial == 50
    assert any("secondaries may have a serial above 50" in problem for problem in problems) == is_reported


def test_zone_that_does_not_fit_into_memory(api: Api) -> None:
    saved = back_up(api)
    delete(api)
    api.cluster.memory = MemoryUse(100_000_000, 100_001_000, "ns2")
    index = api.cluster.state.index
    assert "not enough memory" in restore(api, saved, 409)["detail"]
    assert api.cluster.state.index == index


def test_zones_above_and_below_are_linked(api: Api) -> None:
    above = from_text("org")
    below = from_text("new", ZONE)
    do(api, PutZone(above, SETTINGS))
    sign(api.cluster, above)
    sign(api.cluster)
    saved = back_up(api)
    delete(api)
    do(api, PutZone(below, SETTINGS))
    api.cluster.now_ms += 2 * 86_400_000
    assert restore(api, saved)["problems"] == []
    assert api.cluster.state.zones[above].get(ZONE, DS) is not None
    assert api.cluster.state.zones[ZONE].get(below, NS) is not None


def test_keys_under_another_secret_change_nothing(api: Api) -> None:
    sign(api.cluster)
    saved = back_up(api)
    delete(api)
    index = api.cluster.state.index
    api.context.cluster.signing_problem = lambda **_: "ns2 has another [encryption] secret"
    assert "ns2" in restore(api, saved, 409)["detail"]
    api.context.cluster.signing_problem = lambda **_: ""
    api.context.cluster.keyring = Keyring(b"another secret, which is long enough")
    assert "[encryption] secret" in restore(api, saved, 409)["hint"]
    assert api.cluster.state.index == index


def test_signatures_stay_until_the_ds_is_looked_up_again(api: Api, parent_ds: set[bytes]) -> None:
    """After the backup, the operator has taken ``qdns dnssec unsign`` back and added the DS again."""
    sign(api.cluster)
    now_s = NOW_MS // 1000
    do(api, UnsignZone(ZONE, now_s), NoteDs(ZONE, now_s, (), 3600))
    parent_ds.add(api.cluster.state.signing[ZONE].ds_key.ds(ZONE))
    saved = back_up(api)
    delete(api)
    api.cluster.now_ms += 86_400_000
    problems = restore(api, saved)["problems"]
    do(api, KeepSignatures(ZONE, now_s=now_s + 86_400, index=api.cluster.state.signing[ZONE].index))
    assert api.cluster.state.zones[ZONE].is_signed
    assert "qdns dnssec sign" in problems[0]


@pytest.mark.parametrize("fields", [{"step": "signing", "next_s": 1}, {"ds_ttl": 2**64 - 1}, {"ds_s": 2**62}])
def test_signing_that_would_stop_the_nodes_is_refused(api: Api, fields: dict[str, Any]) -> None:
    sign(api.cluster)
    saved = replace(back_up(api), signing=replace(api.cluster.state.signing[ZONE], **fields))
    delete(api)
    assert "waits" in restore(api, saved, 409)["detail"]


def test_lost_wait_for_a_manual_failback_is_reported(api: Api) -> None:
    do(api, PutService(make_service("192.0.2.10", "192.0.2.11", failback=Failback("manual"))))
    api.cluster.vote("192.0.2.11", True)
    for is_up in (True, False, True):
        api.cluster.vote("192.0.2.10", is_up)
    saved = back_up(api)
    assert "192.0.2.10" not in saved.services[0].published
    delete(api)
    assert restore(api, saved)["problems"] == [
        "www.example.org/192.0.2.10 no longer waits for a manual failback"
    ]


@pytest.mark.parametrize("votes", [(True, False, True), (True, False)])
def test_wait_for_a_manual_failback_stays(api: Api, votes: tuple[bool, ...]) -> None:
    do(api, PutService(make_service("192.0.2.10", "192.0.2.12", failback=Failback("manual"))))
    api.cluster.vote("192.0.2.12", True)
    for is_up in votes:
        api.cluster.vote("192.0.2.10", is_up)
    saved = back_up(api)
    delete(api)
    assert restore(api, saved)["problems"] == []
    api.cluster.vote("192.0.2.10", True)
    assert api.cluster.state.services[WWW].published == ("192.0.2.12",)


@pytest.mark.parametrize("has_crashed", [False, True])
def test_only_a_crashed_server_waits_after_its_drain(api: Api, has_crashed: bool) -> None:
    keys = (EndpointKey(WWW, "192.0.2.10"),)
    do(api, PutService(make_service("192.0.2.10", "192.0.2.12", failback=Failback("manual"))))
    api.cluster.vote("192.0.2.12", True)
    api.cluster.vote("192.0.2.10", not has_crashed)
    do(api, SetOverrides(keys, "drain"))
    api.cluster.vote("192.0.2.10", False)
    saved = back_up(api)
    delete(api)
    restore(api, saved)
    do(api, ClearOverrides(keys))
    api.cluster.vote("192.0.2.10", True)
    assert ("192.0.2.10" in api.cluster.state.services[WWW].published) != has_crashed


def test_restore_keeps_both_overrides_and_both_maintenances(api: Api) -> None:
    keys = (EndpointKey(WWW, "192.0.2.10"),)
    plan = SetMaintenance(WWW, True, api.cluster.now_ms + 3_600_000)
    do(api, SetOverrides(keys, "down"), SetOverrides(keys, "drain"), plan, SetMaintenance(WWW, True))
    saved = back_up(api)
    delete(api)
    restore(api, saved)
    stored = api.cluster.state.services[WWW]
    assert dict(stored.overrides)["192.0.2.10"].kinds == ("drain", "down")
    assert stored.maintenance is not None
    assert [part.from_ms for part in stored.maintenance.parts] == [0, plan.from_ms]


TIMED_HOLDS = [{"failback": Failback("after", 300_000)}, {"flap_limit": FlapLimit(2, hold_ms=300_000)}]


def run_schedule(api: Api, after_ms: int = 0) -> None:
    api.cluster.now_ms += after_ms
    do(api, ApplySchedule(api.cluster.now_ms))


def delete_with_hold(api: Api, other: str, settings: dict[str, Any]) -> ZoneBackup:
    """Return a backup in which 192.0.2.10 is up but held, and delete the zone."""
    do(api, PutService(make_service("192.0.2.10", other, **settings)))
    api.cluster.vote(other, True)
    for is_up in (True, False, True):
        api.cluster.vote("192.0.2.10", is_up)
    run_schedule(api)
    saved = back_up(api)
    assert saved.services[0].published == (other,)
    delete(api)
    return saved


@pytest.mark.parametrize("settings", TIMED_HOLDS)
@pytest.mark.parametrize(("age_ms", "is_held"), [(100_000, True), (400_000, False)])
def test_timed_hold_stays_unless_it_has_ended(
    api: Api, settings: dict[str, Any], age_ms: int, is_held: bool
) -> None:
    saved = delete_with_hold(api, "192.0.2.12", settings)
    api.cluster.now_ms += age_ms
    assert restore(api, saved)["problems"] == []
    api.cluster.vote("192.0.2.10", True)
    run_schedule(api)
    assert ("192.0.2.10" not in api.cluster.state.services[WWW].published) == is_held
    run_schedule(api, 300_000)
    assert "192.0.2.10" in api.cluster.state.services[WWW].published


@pytest.mark.parametrize("settings", TIMED_HOLDS)
def test_held_endpoint_that_is_needed_is_reported(api: Api, settings: dict[str, Any]) -> None:
    (problem,) = restore(api, delete_with_hold(api, "192.0.2.11", settings))["problems"]
    assert problem.startswith("www.example.org/192.0.2.10 ")


@pytest.mark.parametrize("settings", TIMED_HOLDS)
@pytest.mark.parametrize("answer", ["addresses", "cname"])
def test_hold_of_a_host_name_stays_and_ends(api: Api, settings: dict[str, Any], answer: str) -> None:
    hosts = ("a.example.org", "b.example.org")
    do(api, DeleteService(WWW), ChangeZone(ZONE, (record("a A 192.0.2.10"), record("b A 192.0.2.12"))))
    do(api, PutService(make_service(*hosts, answer=answer, **settings)))
    held, other = hosts if answer == "cname" else ("192.0.2.10", "192.0.2.12")
    api.cluster.vote(other, True)
    for is_up in (True, False, True):
        api.cluster.vote(held, is_up)
    saved = back_up(api)
    delete(api)
    restore(api, saved)
    api.cluster.vote(held, True)
    run_schedule(api)
    assert set(api.cluster.state.services[WWW].published) == {hosts[1], other}
    run_schedule(api, 300_000)
    assert not any(row.hold for _, row in api.cluster.state.services[WWW].endpoints)


def test_flapping_host_name_with_heartbeats_keeps_its_hold(api: Api) -> None:
    host = "a.example.org"
    settings = TIMED_HOLDS[0] | TIMED_HOLDS[1]
    do(api, DeleteService(WWW), ChangeZone(ZONE, (record("a A 192.0.2.10"),)))
    do(api, PutService(replace(make_service(host, "192.0.2.12", **settings), check=Check("push", 0))))
    api.cluster.vote("192.0.2.12", True)
    for is_up in (True, False, True, False):
        api.cluster.vote(host, is_up)
    saved = back_up(api)
    delete(api)
    restore(api, saved)
    for stored in (saved.services[0], api.cluster.state.services[WWW]):
        assert {key: row.hold.kind for key, row in stored.endpoints if row.hold} == {host: "flapping"}


@pytest.mark.parametrize(
    ("settings", "is_lost"),
    [(TIMED_HOLDS[0], False), (TIMED_HOLDS[1], True), ({"failback": Failback("manual")}, False)],
)
def test_hold_of_an_unresolved_host_name_is_kept_or_reported(
    api: Api, monkeypatch: pytest.MonkeyPatch, settings: dict[str, Any], is_lost: bool
) -> None:
    async def find_nothing(_context: object, _identity: object, command: Any, **_options: bool) -> Any:
        return command, []

    monkeypatch.setattr("node.api.dispatch.add_first_addresses", find_nothing)
    host = "pool.example.net"
    address = "192.0.2.10"
    service = make_service(host, "192.0.2.12", **settings)
    do(api, DeleteService(WWW), PutService(service, first_addresses=((host, (address,)),)))
    api.cluster.vote("192.0.2.12", True)
    for is_up in (True, False, True):
        api.cluster.vote(address, is_up)
    saved = back_up(api)
    delete(api)
    problems = restore(api, saved)["problems"]
    do(api, *(ReportAddresses(name, (AddressReport(WWW, host, (address,)),)) for name, _site in SITES))
    api.cluster.vote(address, True)
    assert (address in api.cluster.state.services[WWW].published) == is_lost
    assert problems[-1].startswith(f"www.example.org/{host} ") == is_lost


@pytest.mark.parametrize("is_voted_down", [False, True])
def test_endpoints_that_were_never_up_wait(api: Api, is_voted_down: bool) -> None:
    unprobed = ("192.0.2.20", "192.0.2.21", "192.0.2.22")
    if not is_voted_down:
        do(api, DeleteService(WWW))  # the first endpoints of a service are undecided, but not new
    do(api, PutService(make_service("192.0.2.10", *unprobed)))
    for address in unprobed if is_voted_down else ():
        api.cluster.vote(address, False)
    saved = back_up(api)
    delete(api)
    assert "192.0.2.20" in restore(api, saved)["problems"][0]
    assert api.cluster.state.services[WWW].published == ("192.0.2.10",)
    api.cluster.vote("192.0.2.20", True)
    assert api.cluster.state.services[WWW].published == ("192.0.2.10", "192.0.2.20")


@pytest.mark.parametrize("resolves_at_once", [False, True])
def test_external_hosts_keep_drains_and_limits(
    api: Api, monkeypatch: pytest.MonkeyPatch, resolves_at_once: bool
) -> None:
    host = "pool.example.net"
    fallback = "sorry.example.net"
    addresses = ("192.0.2.10", "2001:db8::12")
    first = ((host, addresses),)

    async def look_up(_context: object, _identity: object, command: Any, **_options: bool) -> Any:
        if resolves_at_once and hasattr(command, "steps"):
            steps = (
                replace(step, first_addresses=first) if isinstance(step, PutService) else step
                for step in command.steps
            )
            command = replace(command, steps=tuple(steps))
        return command, []

    monkeypatch.setattr("node.api.dispatch.add_first_addresses", look_up)
    service = make_service(host, when_down="fallback", fallback=(HostName(fallback),))
    do(api, DeleteService(WWW), PutService(service, limited=(fallback,), first_addresses=first))
    api.cluster.do(SetOverrides((EndpointKey(WWW, "192.0.2.10"),), "drain"), allow_empty=True)
    saved = back_up(api)
    delete(api)
    restore(api, saved)
    do(api, *(ReportAddresses(name, (AddressReport(WWW, host, addresses),)) for name, _site in SITES))
    for address in addresses:
        api.cluster.vote(address, True)
    assert api.cluster.state.services[WWW].published == (host, "2001:db8::12")
    assert api.cluster.state.services[WWW].hosts[fallback].is_limited


def test_quota_comes_back_only_with_the_zone(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    quota = Quota("zone", "example.org", (("records", 500),))
    do(api, QUOTA.put(quota))
    saved = back_up(api)
    delete(api)
    do(api, QUOTA.delete(quota.key))

    async def create_meanwhile(*_: object) -> list[NodeOutcomes]:
        do(api, PutZone(ZONE, SETTINGS))
        return []

    monkeypatch.setattr(zone_restore, "run_on_voters", create_meanwhile)
    restore(api, saved, 412)
    assert quota.key not in api.cluster.state.quotas
    monkeypatch.setattr(zone_restore, "run_on_voters", AsyncMock(return_value=[]))
    do(api, DeleteZone(ZONE), QUOTA.put(Quota("zone", ALL, (("records", 1),))))
    index = restore(api, saved)["index"]
    assert QUOTA.find(api.cluster.state, quota.key) == quota
    entry = find_entry(api.cluster.state.audit, index)
    assert entry is not None
    assert describe_request(entry).endswith("restored the zone example.org from a backup")
    assert "from a backup" in api.get("/activity?topic=zones").text


def test_former_key_stays_until_the_leader_can_see_its_ds(api: Api) -> None:
    sign(api.cluster)
    signing = api.cluster.state.signing[ZONE]
    now_s = NOW_MS // 1000
    keys = (*signing.keys, KEYRING.new_key(ZONE))
    saved = replace(back_up(api), signing=replace(signing, keys=keys, step="retire", next_s=now_s))
    delete(api)
    restore(api, saved)
    do(api, KeepSignatures(ZONE, now_s, api.cluster.state.signing[ZONE].index))
    do(api, NoteDs(ZONE, now_s, (keys[0].tag,), 3600))
    assert api.cluster.state.signing[ZONE].step == "replace-ds"


@pytest.mark.parametrize("has_keys", [False, True])
def test_stolen_session_restores_no_key_or_privileged_probe(
    api: Api, monkeypatch: pytest.MonkeyPatch, has_keys: bool
) -> None:
    if has_keys:
        sign(api.cluster)
    else:
        do(api, PutService(make_service("169.254.169.254")))
    saved = back_up(api)
    delete(api)
    do(api, PutUser("alice", ("admin",), password_hash()))
    refusal = (lambda *_, **__: None) if has_keys else CheckPermissions().refusal
    api = Api(api.cluster, prober__permissions__refusal=refusal)
    monkeypatch.setattr(zone_restore, "run_on_voters", probe := AsyncMock(return_value=[]))
    headers = bearer(session_of(api))
    for confirmation, expected in (({}, (403, 0)), ({"Qdns-Confirmation": PASSWORD}, (200, 1))):
        response = api.put(
            "/v1/zones/example.org/backup",
            content=msgspec.msgpack.encode(saved),
            headers=headers | confirmation,
        )
        assert (response.status_code, probe.call_count) == expected


def put_subzone(api: Api, server: str) -> None:
    api.put("/v1/zones/lab.example.org?accept_loss=true", json={"nameservers": [server]}).raise_for_status()


def restore_warnings(api: Api, saved: ZoneBackup, query: str = "") -> str:
    """Delete the zone, and return the warnings of its restore."""
    delete(api)
    response = api.put(f"/v1/zones/example.org/backup{query}", content=msgspec.msgpack.encode(saved))
    return response.raise_for_status().headers.get("Qdns-Warning", "")


def test_dry_run_does_not_call_endpoints_unchecked_that_the_restore_probes(api: Api) -> None:
    assert "unchecked" not in restore_warnings(api, back_up(api), "?dry_run=true")


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
def test_outdated_delegation_gets_a_warning(api: Api, query: str) -> None:
    sign(api.cluster)
    put_subzone(api, "old.example.net")
    saved = back_up(api)
    put_subzone(api, "new.example.net")
    warnings = restore_warnings(api, saved, query)
    assert "to old.example.net, but that zone now has new.example.net" in warnings
    assert "any outdated DS" in warnings


@pytest.mark.parametrize("has_moved", [False, True])
def test_correct_delegation_gets_no_warning(api: Api, has_moved: bool) -> None:
    sign(api.cluster)
    put_subzone(api, "ns.example.net")
    if has_moved:
        do(api, ChangeZone(ZONE, (record("lab NS ns.provider.example."),)))
    assert "lab.example.org" not in restore_warnings(api, back_up(api))


@pytest.mark.parametrize("has_moved", [False, True])
def test_delegation_of_a_deleted_subzone_is_outdated_unless_it_has_moved(api: Api, has_moved: bool) -> None:
    sign(api.cluster)
    put_subzone(api, "ns.provider.example" if has_moved else format_name(SETTINGS.nameservers[0]))
    saved = back_up(api)
    do(api, DeleteZone(LAB, accept_loss=True))
    warnings = restore_warnings(api, saved)
    assert ("no longer has that zone" in warnings) != has_moved
    assert ("the delegation and any DS" in warnings) != has_moved


def test_cname_that_a_later_subzone_replaces_gets_a_warning(api: Api) -> None:
    sign(api.cluster)
    do(api, ChangeZone(ZONE, (record("lab CNAME pages.example.net."),)))
    saved = back_up(api)
    do(api, ChangeZone(ZONE, (DeleteRRset(LAB, CNAME),)))
    put_subzone(api, "ns.example.net")
    assert "the CNAME of lab.example.org is left out" in restore_warnings(api, saved)
    assert api.cluster.state.zones[ZONE].get(LAB, NS) is not None


def restore_subzone(api: Api, *meanwhile: Command) -> str:
    """Delete the subzone, and return the warnings of its restore."""
    saved = back_up(api, LAB)
    do(api, DeleteZone(LAB, accept_loss=True), *meanwhile)
    response = api.put(
        "/v1/zones/lab.example.org/backup?accept_loss=true", content=msgspec.msgpack.encode(saved)
    )
    return response.raise_for_status().headers.get("Qdns-Warning", "")


def test_later_cname_of_the_parent_stays_and_does_not_stop_the_restore(api: Api) -> None:
    sign(api.cluster)
    put_subzone(api, "ns.example.net")
    warnings = restore_subzone(api, ChangeZone(ZONE, (record("lab CNAME pages.example.net."),)))
    assert "the CNAME of lab.example.org in example.org is in the way" in warnings
    assert api.cluster.state.zones[ZONE].get(LAB, CNAME) is not None


def test_restore_says_that_the_ds_waits_for_other_servers(api: Api) -> None:
    sign(api.cluster)
    put_subzone(api, "ns.provider.example")
    sign(api.cluster, LAB)
    assert "no longer ask ns.provider.example" in restore_subzone(api)


def test_deletion_is_advised_only_if_the_backup_has_the_present_key(api: Api) -> None:
    unsigned = back_up(api)
    assert "delete the zone" in restore(api, unsigned, 409)["hint"]

    sign(api.cluster)
    signed = back_up(api)
    assert "delete" not in restore(api, unsigned, 409)["hint"]
    assert "delete the zone" in restore(api, signed, 409)["hint"]

    do(api, UnsignZone(ZONE, now_s=NOW_MS // 1000, force=True))
    sign(api.cluster)
    assert "lacks its present DNSSEC key" in restore(api, signed, 409)["hint"]


def test_deletion_is_not_advised_for_a_zone_that_was_signed_elsewhere_since(api: Api) -> None:
    unsigned = back_up(api)
    lines = (
        "@ DNSKEY 257 3 13 " + "A" * 86 + "==",
        "@ RRSIG SOA 13 2 60 20300101000000 20200101000000 1 example.org. AAAA",
    )
    delete(api)
    do(api, PutZone(ZONE, SETTINGS, tuple(record(line).rrset for line in lines)))
    assert "keep the zone" in restore(api, unsigned, 409)["hint"]
    assert "delete the zone" in restore(api, back_up(api), 409)["hint"]


def test_plans_return_unless_their_time_is_over(api: Api) -> None:
    plan_maintenance(api)
    (later,) = plan_drain(api, "192.0.2.10", after_s=5 * HOUR_S).json()["plans"]
    saved = back_up(api)
    delete(api)
    api.cluster.now_ms += 3000 * HOUR_S
    restore(api, saved)
    assert [plan["id"] for plan in list_plans(api)] == [later["id"]]


def test_service_comes_back_without_the_addresses_of_a_deleted_class(api: Api) -> None:
    endpoint = Endpoint("192.0.2.10", class_addresses=("office=10.0.0.1", "vpn=10.8.0.1"))
    do(api, CLASS.put(ClientClass("office")), CLASS.put(ClientClass("vpn")), PutEndpoint(WWW, endpoint))
    saved = back_up(api)
    delete(api)
    do(api, CLASS.delete("vpn"))
    (problem,) = restore(api, saved)["problems"]
    assert "no longer has the address vpn=10.8.0.1" in problem
    assert api.cluster.state.services[WWW].class_addresses == {("office", "192.0.2.10"): "10.0.0.1"}
