"""ALIAS records in the State: their services, conflicts, imports, undo, signatures and transfers."""

import dns.message
import pytest
from msgspec.structs import replace

from node.dns.query import parse
from node.dns.transfer import axfr, ixfr
from node.health.service import Endpoint
from node.push.desired_rrsets import desired_rrsets
from node.state import snapshot
from node.state.apply.health_evaluation import names_without_records
from node.state.apply.push_targets import TARGET
from node.state.apply.quotas import zone_usage
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.changes.plan import DesiredState, make_plan
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    CommitImport,
    DeleteService,
    DeleteZone,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    Seed,
    StageImport,
)
from node.state.model.command_types import (
    AddRdatas,
    Change,
    DeleteRRset,
    EndpointKey,
    LeaseRequest,
    PutRRset,
    SetMaintenance,
    SetOverrides,
    Target,
)
from node.state.model.quota_types import DEFAULTS
from node.state.model.secondary_types import FinishRefresh, PromoteZone, SecondaryZone
from node.state.state import Accepted, Refused
from node.state.texts.events import event_text
from node.state.texts.problems import describe_host_problem
from node.zone.budget import LIMITED_STEPS_MAX
from node.zone.check import check_zone
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, DNSKEY, NSEC, RRSIG, SOA, A, RRset
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.validator import validate
from tests.support.dns.zones import ask, lines, query
from tests.support.state import signing
from tests.support.state.commands import accept, refusal, restored, undo_last
from tests.support.state.hosts import ORG, HostCluster
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.quotas import quota

SHOP = from_text("shop", ZONE)
FOUND = (("lb.example.net", ("198.51.100.1", "2001:db8::1")), ("cdn.example.net", ("198.51.100.2",)))
TO_LB = rrset("shop", "ALIAS", "lb.example.net.")
STATIC = rrset("shop", "A", "192.0.2.80")


def change(*changes: Change) -> ChangeZone:
    return ChangeZone(ZONE, changes, first_addresses=FOUND)


def addresses(cluster: MemoryCluster, name: Name = SHOP) -> list[str]:
    rrsets = filter(None, (cluster.state.zones[ZONE].get(name, type_) for type_ in (A, AAAA)))
    return [rdata_to_text(present.type, rdata) for present in rrsets for rdata in present.rdatas]


@pytest.fixture(name="aliased")
def _aliased(cluster: MemoryCluster) -> MemoryCluster:
    accept(cluster, change(PutRRset(TO_LB)))
    return cluster


def test_addresses_come_and_go_with_the_record(cluster: MemoryCluster) -> None:
    applied = cluster.do(change(PutRRset(TO_LB)))
    assert addresses(cluster) == ["198.51.100.1", "2001:db8::1"]
    assert {event.kind for event in applied.changed.events} == {"zone.changed"}
    assert cluster.state.zones[ZONE].serial == applied.result.serial
    assert tuple(zone_usage(cluster.state, ZONE)[limit] for limit in ("services", "aliases")) == (1, 1)
    accept(cluster, change(PutRRset(rrset("shop", "ALIAS", "CDN.example.net.", ttl=30))))
    assert addresses(cluster) == ["198.51.100.2"]
    assert cluster.state.zones[ZONE].get(SHOP, A).ttl == 30
    accept(cluster, change(PutRRset(replace(TO_LB, disabled=True))))
    assert addresses(cluster) == []
    assert SHOP not in cluster.state.aliases


def test_cname_at_the_apex_suggests_an_alias(cluster: MemoryCluster) -> None:
    cname = replace(rrset("shop", "CNAME", "lb.example.net."), name=ZONE)
    assert "use an ALIAS record" in cluster.do(change(PutRRset(cname))).result.hint


def test_swaps_take_one_entry(aliased: MemoryCluster) -> None:
    accept(aliased, change(AddRdatas(STATIC), DeleteRRset(SHOP, ALIAS)))
    assert addresses(aliased) == ["192.0.2.80"]
    assert SHOP not in aliased.state.aliases
    for _ in range(2):
        accept(aliased, change(DeleteRRset(SHOP, A), PutRRset(TO_LB)))
        assert addresses(aliased) == ["198.51.100.1", "2001:db8::1"]
    accept(aliased, change(DeleteRRset(SHOP, ALIAS), PutRRset(rrset("shop", "CNAME", "www"))))
    assert [present.type for present in aliased.state.zones[ZONE].nodes[SHOP].rrsets] == [CNAME]


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (change(PutRRset(STATIC)), "cannot have an ALIAS beside A"),
        (change(AddRdatas(rrset("shop", "AAAA", "2001:db8::1"))), "cannot have an ALIAS beside AAAA"),
        (change(PutRRset(rrset("new", "A", "192.0.2.1")), PutRRset(rrset("new", "ALIAS", "www"))), "beside A"),
        (change(PutRRset(rrset("shop", "CNAME", "www"))), "cannot have a CNAME beside"),
        (change(DeleteRRset(SHOP, A)), "belongs to the ALIAS"),
        (change(AddRdatas(rrset("shop", "ALIAS", "cdn.example.net."))), "only one ALIAS"),
        (change(PutRRset(rrset("shop", "ALIAS", "192.0.2.1."))), "is not a host name"),
        (change(PutRRset(rrset("shop", "ALIAS", "shop"))), "loop"),
        (change(PutRRset(rrset("shop", "NS", "ns.example.net."))), "would hide the ALIAS"),
        (change(PutRRset(rrset("www", "ALIAS", "lb.example.net."))), "belongs to the service"),
        (ChangeZone(ZONE, (), leases=(LeaseRequest(LeaseKey(ZONE, SHOP, ALIAS), 60),)), "cannot be leased"),
        (PutService(service("192.0.2.1", fqdn=SHOP)), "is an ALIAS record"),
        (DeleteService(SHOP), "is an ALIAS record"),
        (PutEndpoint(SHOP, Endpoint("192.0.2.1")), "is an ALIAS record"),
        (SetMaintenance(SHOP, True), "is an ALIAS record"),
        (SetOverrides((EndpointKey(SHOP, "lb.example.net"),), "down"), "is an ALIAS record"),
    ],
)
def test_refusals(aliased: MemoryCluster, command: ChangeZone, reason: str) -> None:
    assert reason in refusal(aliased, command)


def test_an_alias_that_is_written_again_cannot_get_an_address(aliased: MemoryCluster) -> None:
    assert "cannot have an ALIAS beside A" in refusal(aliased, change(PutRRset(TO_LB), PutRRset(STATIC)))


def test_one_change_disables_an_alias_and_delegates_its_name(aliased: MemoryCluster) -> None:
    servers = rrset("shop", "NS", "ns.example.net.")
    accept(aliased, change(PutRRset(replace(TO_LB, disabled=True)), PutRRset(servers)))
    assert aliased.state.zones[ZONE].get(SHOP, servers.type) == servers
    assert addresses(aliased) == []


def test_deleting_an_alias_never_deletes_a_service(cluster: MemoryCluster) -> None:
    accept(cluster, change(DeleteRRset(WWW, ALIAS)))
    assert WWW in cluster.state.services


def test_quota(aliased: MemoryCluster) -> None:
    accept(aliased, quota(aliases=2, services=0), change(PutRRset(rrset("a", "ALIAS", "www"))))
    assert "3 aliases" in refusal(aliased, change(PutRRset(rrset("b", "ALIAS", "www"))))


def test_a_new_cluster_takes_more_aliases_than_the_default_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody can raise a quota before the cluster exists."""
    monkeypatch.setitem(DEFAULTS["zone"], "aliases", 0)
    cluster = MemoryCluster()
    accept(cluster, Seed((Member("ns1"),), (PutZone(ZONE, SETTINGS, (TO_LB,)),)))
    assert SHOP in cluster.state.aliases
    assert "2 aliases" in refusal(cluster, change(PutRRset(rrset("a", "ALIAS", "shop"))))


def test_a_new_alias_gets_no_addresses_from_one_that_the_same_change_deletes(aliased: MemoryCluster) -> None:
    to_shop = rrset("a", "ALIAS", "shop")
    applied = aliased.do(change(PutRRset(to_shop), DeleteRRset(SHOP, ALIAS)))
    assert set(applied.state.aliases) == {to_shop.name}
    assert addresses(aliased, to_shop.name) == []


def test_the_default_quota_keeps_entries_short() -> None:
    def add(count: int) -> ChangeZone:
        changes = (
            PutRRset(rrset(f"a{number}", "ALIAS", f"lb{number}.example.net.")) for number in range(count)
        )
        return ChangeZone(ORG, tuple(changes))

    cluster = HostCluster()
    allowed = DEFAULTS["zone"]["aliases"]
    refused = cluster.try_(add(allowed + 1))
    assert f"its quota is {allowed}" in refused.result.detail
    assert 4 * refused.steps < cluster.do(add(allowed)).steps < 1.5 * LIMITED_STEPS_MAX
    cluster.do(DeleteZone(ORG), tenant=(ORG,))
    assert not cluster.state.services
    assert not cluster.state.aliases


def test_undo(cluster: MemoryCluster) -> None:
    accept(cluster, DeleteService(WWW), change(PutRRset(STATIC)), change(DeleteRRset(SHOP, A), PutRRset(TO_LB)))
    undo_last(cluster)
    assert addresses(cluster) == ["192.0.2.80"]
    assert SHOP not in cluster.state.aliases
    undo_last(cluster)
    assert SHOP in cluster.state.aliases
    accept(cluster, DeleteZone(ZONE))
    assert not cluster.state.services
    assert not cluster.state.aliases
    undo_last(cluster)
    assert SHOP in cluster.state.aliases


def test_the_author_of_the_target_decides_whether_it_is_limited(cluster: MemoryCluster) -> None:
    def is_limited() -> bool:
        return cluster.state.aliases[SHOP].host.is_limited

    accept(cluster, change(PutRRset(TO_LB)).from_limited_client(), change(PutRRset(replace(TO_LB, ttl=5))))
    assert is_limited()
    accept(cluster, change(PutRRset(rrset("shop", "ALIAS", "cdn.example.net."))))
    assert not is_limited()
    undo_last(cluster)
    assert is_limited()


def test_plan(aliased: MemoryCluster) -> None:
    services = (aliased.state.services[WWW].service,)
    same = DesiredState((PutZone(ZONE, SETTINGS, (TO_LB,)),), services)
    assert make_plan(aliased.state, same, prune=True).differences == ()
    plan = make_plan(aliased.state, DesiredState((PutZone(ZONE, SETTINGS, (STATIC,)),), services))
    assert [row.name for row in plan.differences] == ["shop.example.org A", "shop.example.org ALIAS"]
    accept(aliased, BatchCommand(plan.steps))
    assert addresses(aliased) == ["192.0.2.80"]


def test_import_in_parts(aliased: MemoryCluster) -> None:
    accept(
        aliased,
        StageImport("id", ZONE, 0, (DeleteRRset(SHOP, ALIAS),)),
        StageImport("id", ZONE, 1, (PutRRset(STATIC), PutRRset(rrset("@", "ALIAS", "lb.example.net.")))),
        CommitImport(ZONE, "id", 2, first_addresses=FOUND),
    )
    assert addresses(aliased) == ["192.0.2.80"]
    assert addresses(aliased, ZONE) == ["198.51.100.1", "2001:db8::1"]
    assert set(aliased.state.services) == {WWW}
    assert set(aliased.state.aliases) == {ZONE}


def test_an_import_that_writes_an_alias_again_keeps_its_addresses(aliased: MemoryCluster) -> None:
    accept(
        aliased,
        StageImport("id", ZONE, 0, (DeleteRRset(SHOP, ALIAS),)),
        StageImport("id", ZONE, 1, (PutRRset(TO_LB), PutRRset(rrset("new", "TXT", "x")))),
        CommitImport(ZONE, "id", 2),
    )
    assert addresses(aliased) == ["198.51.100.1", "2001:db8::1"]


def test_an_import_that_writes_an_alias_again_keeps_its_hints(aliased: MemoryCluster) -> None:
    hints = rrset("shop", "HTTPS", "1 . ipv4hint=auto")
    accept(aliased, change(PutRRset(hints)))
    before = aliased.state.zones[ZONE].get(SHOP, hints.type)
    accept(
        aliased,
        StageImport("id", ZONE, 0, (DeleteRRset(SHOP, ALIAS),)),
        StageImport("id", ZONE, 1, (PutRRset(TO_LB),)),
        CommitImport(ZONE, "id", 2),
    )
    assert aliased.state.zones[ZONE].get(SHOP, hints.type) == before


@pytest.mark.parametrize("deletes_alias", [False, True])
def test_an_import_hides_no_alias_that_stays(cluster: MemoryCluster, deletes_alias: bool) -> None:
    alias = rrset("a.sub", "ALIAS", "lb.example.net.")
    delegation = rrset("sub", "NS", "ns.example.net.")
    accept(cluster, change(PutRRset(alias)))
    accept(cluster, StageImport("id", ZONE, 0, (DeleteRRset(alias.name, ALIAS), PutRRset(delegation))))
    cluster.do(StageImport("id", ZONE, 1, () if deletes_alias else (PutRRset(alias),)))
    assert isinstance(cluster.do(CommitImport(ZONE, "id", 2)).result, Accepted) == deletes_alias


def test_an_imported_alias_does_not_keep_the_address_that_it_replaces(cluster: MemoryCluster) -> None:
    accept(
        cluster,
        change(PutRRset(STATIC)),
        StageImport("id", ZONE, 0, (DeleteRRset(SHOP, A), PutRRset(TO_LB))),
        CommitImport(ZONE, "id", 1),
    )
    assert "192.0.2.80" not in addresses(cluster)


def test_an_import_takes_the_same_steps_after_a_snapshot(aliased: MemoryCluster) -> None:
    accept(aliased, StageImport("id", ZONE, 0, (PutRRset(rrset("new", "TXT", "x")),)))
    loaded = snapshot.load(snapshot.dump(aliased.state))
    applied = aliased.do(CommitImport(ZONE, "id", 1))
    assert applied.result.changed
    aliased.state = loaded
    assert applied.steps == aliased.do(CommitImport(ZONE, "id", 1)).steps


def test_an_import_ends_with_its_zone(aliased: MemoryCluster) -> None:
    """The new zone has the same serial, which only a zone that is signed elsewhere can have."""
    serial = aliased.state.zones[ZONE].serial
    soa = aliased.state.zones[ZONE].get(ZONE, SOA)
    signature = rrset("@", "RRSIG", "SOA 13 2 60 20300101000000 20200101000000 1 example.org. AAAA")
    accept(aliased, StageImport("id", ZONE, 0, ()), DeleteService(WWW), DeleteZone(ZONE))
    accept(aliased, PutZone(ZONE, SETTINGS, (soa, signature)))
    assert aliased.state.zones[ZONE].serial == serial
    assert aliased.do(CommitImport(ZONE, "id", 1)).result.hint == "import the zone again"


def test_the_quota_holds_for_the_parts_of_an_import(cluster: MemoryCluster) -> None:
    accept(cluster, quota(aliases=1), StageImport("id", ZONE, 0, (PutRRset(TO_LB),)))
    assert "2 aliases" in refusal(cluster, StageImport("id", ZONE, 1, (PutRRset(rrset("a", "ALIAS", "www")),)))


def test_a_leased_address_replaces_an_alias(aliased: MemoryCluster) -> None:
    lease = LeaseRequest(LeaseKey(ZONE, SHOP, A), 60)
    accept(aliased, ChangeZone(ZONE, (DeleteRRset(SHOP, ALIAS), PutRRset(STATIC)), leases=(lease,)))
    assert addresses(aliased) == ["192.0.2.80"]
    assert list(aliased.state.leases) == [lease.key]


def transfer(cluster: MemoryCluster, *rrsets: RRset) -> Refused | Accepted:
    """Make the zone a secondary zone, and let its primary send these records."""
    accept(cluster, DeleteService(WWW), DeleteZone(ZONE))
    accept(cluster, SECONDARY_ZONE.put(SecondaryZone(ZONE, ("192.0.2.53:53",))))
    return cluster.do(FinishRefresh(ZONE, cluster.state.index, 1, 7, tuple(map(PutRRset, rrsets)))).result


@pytest.mark.parametrize(
    "rrsets",
    [
        (TO_LB, STATIC),
        (TO_LB, rrset("shop", "NS", "ns.example.net.")),
        (replace(TO_LB, ttl=30 * 86_400),),
        (rrset("shop", "ALIAS", "192.0.2.1."),),
        (TO_LB, signing.signed().zone.get(ZONE, RRSIG), signing.signed().zone.get(ZONE, DNSKEY)),
    ],
    ids=["address", "delegation", "ttl", "target", "signed"],
)
def test_promotion_disables_an_alias_that_cannot_work(
    cluster: MemoryCluster, rrsets: tuple[RRset, ...]
) -> None:
    assert isinstance(transfer(cluster, *rrsets), Accepted)
    before = addresses(cluster)
    applied = cluster.do(PromoteZone(ZONE))
    assert isinstance(applied.result, Accepted), applied.result
    zone = cluster.state.zones[ZONE]
    assert zone.get(SHOP, ALIAS).disabled is True
    assert zone.serial == 7
    assert addresses(cluster) == before
    assert not cluster.state.services
    assert not cluster.state.aliases
    (event,) = [event for event in applied.changed.events if event.kind == "zone.aliases_disabled"]
    assert "shop.example.org" in event_text(event)


def test_a_secondary_zone_keeps_the_address_beside_a_deleted_alias(cluster: MemoryCluster) -> None:
    transfer(cluster, TO_LB, STATIC)
    index = cluster.state.secondary_zones[ZONE].index
    accept(cluster, FinishRefresh(ZONE, index, 7, 8, (DeleteRRset(SHOP, ALIAS),)))
    assert cluster.state.zones[ZONE].get(SHOP, ALIAS) is None
    assert addresses(cluster) == ["192.0.2.80"]


def test_a_secondary_zone_with_an_alias_can_be_deleted(cluster: MemoryCluster) -> None:
    transfer(cluster, TO_LB)
    assert SHOP in cluster.state.zones[ZONE].aliases
    accept(cluster, DeleteZone(ZONE))
    assert ZONE not in cluster.state.zones


def test_deleting_a_secondary_zone_keeps_the_alias_of_a_zone_below_it(cluster: MemoryCluster) -> None:
    transfer(cluster, TO_LB)
    accept(cluster, PutZone(SHOP, SETTINGS, (TO_LB,)), DeleteZone(ZONE))
    assert cluster.state.aliases[SHOP].zone == SHOP


def test_a_loop_does_not_prevent_promotion(cluster: MemoryCluster) -> None:
    transfer(cluster, rrset("shop", "ALIAS", "a"), rrset("a", "ALIAS", "shop"))
    accept(cluster, PromoteZone(ZONE))
    assert "loop" in describe_host_problem(cluster.state.aliases[SHOP].host.problem)


def test_a_former_primary_does_not_read_other_zones(cluster: MemoryCluster) -> None:
    internal = from_text("internal.example")
    accept(cluster, PutZone(internal, SETTINGS, (replace(STATIC, name=internal),)))
    transfer(
        cluster,
        rrset("shop", "ALIAS", "internal.example."),
        rrset("a", "ALIAS", "b"),
        rrset("b", "A", "192.0.2.2"),
    )
    accept(cluster, PromoteZone(ZONE))
    assert addresses(cluster) == []
    assert addresses(cluster, from_text("a", ZONE)) == ["192.0.2.2"]


def test_the_quota_holds_for_a_primary(cluster: MemoryCluster) -> None:
    accept(cluster, quota(aliases=0))
    assert isinstance(transfer(cluster, TO_LB), Refused)


def test_snapshots_and_backups(aliased: MemoryCluster) -> None:
    assert SHOP in snapshot.load(snapshot.dump(aliased.state)).aliases
    assert SHOP in restored(aliased.state).aliases


@pytest.mark.parametrize("nsec3", [False, True])
@pytest.mark.parametrize(("owner", "asked"), [("@", "@"), ("a.b", "a.b"), ("a.b", "b"), ("*.b", "any.b")])
def test_an_alias_without_addresses_gives_a_signed_nodata(owner: str, asked: str, nsec3: bool) -> None:
    cluster = signing.signed(nsec3=nsec3)
    accept(cluster, change(PutRRset(rrset(owner, "ALIAS", "none.example.net."))))
    signer = cluster.state.signing[ZONE].signer(ZONE, signing.KEYRING)
    table = AnswerTable(
        {ZONE: signer.with_served_rrsets(cluster.zone, (), names_without_records(cluster.state)[ZONE])}
    )

    def respond(name: Name, type_: int) -> dns.message.Message:
        return dns.message.from_wire(table.answer(packet(name, type_, edns=1232, dnssec=True)))

    name = from_text(asked, ZONE)
    keys = respond(ZONE, DNSKEY).answer[0]
    for type_ in (A, AAAA, ALIAS):
        response = respond(name, type_)
        assert validate(response, response.question[0].name, type_, keys.name, keys, signing.TIME_S) == "nodata"
        assert "TYPE65401" not in "".join(map(str, response.authority))


def test_a_secondary_never_gets_a_version_without_addresses(cluster: MemoryCluster) -> None:
    accept(cluster, change(PutRRset(STATIC), *signing.many(20)))  # a smaller zone is sent as a whole
    serial = cluster.state.zones[ZONE].serial
    accept(cluster, change(DeleteRRset(SHOP, A), PutRRset(TO_LB)))
    zone = cluster.state.zones[ZONE]
    (data,) = ixfr(parse(query("example.org. AXFR")), zone, zone.get(ZONE, SOA), serial)
    records = [records[0] for records in dns.message.from_wire(data, xfr=True).answer]
    texts = [record.serial if record.rdtype == SOA else record.address for record in records]
    assert texts == [zone.serial, serial, "192.0.2.80", zone.serial, "198.51.100.1", "2001:db8::1", zone.serial]


def test_dns_never_shows_the_record() -> None:
    cluster = signing.signed()
    serial = cluster.zone.serial
    target = Target("far", "rfc2136", "127.0.0.1:5300", (ZONE,), records="all")
    accept(cluster, TARGET.put(target), change(PutRRset(TO_LB)))
    zone = cluster.zone
    findings = check_zone(zone.iter_rrsets(), ZONE, now_s=signing.TIME_S)
    assert [finding for finding in findings if finding.name == SHOP] == []
    assert rdata_to_text(NSEC, zone.get(SHOP, NSEC).rdatas[0]).endswith(" A AAAA RRSIG NSEC")
    assert lines(ask({ZONE: zone}, "shop.example.org. A").answer) == ["shop.example.org. A 198.51.100.1"]
    assert not ask({ZONE: zone}, "shop.example.org. TYPE65401").answer
    table = AnswerTable({ZONE: zone})
    for type_ in (A, ALIAS, ANY):
        asked = packet(SHOP, type_, edns=1232, dnssec=True)
        answer = table.answer(asked) or b""
        assert table.is_expected(asked, answer) is True
        assert b"\2lb" not in answer
    question = parse(query("example.org. AXFR"))
    soa = zone.get(ZONE, SOA)
    for packets in (axfr(question, zone, soa), ixfr(question, zone, soa, serial)):
        messages = [dns.message.from_wire(data, xfr=True) for data in packets]
        types = {int(records.rdtype) for message in messages for records in message.answer}
        assert types & {A, AAAA, ALIAS} == {A, AAAA}
    (plan,) = desired_rrsets(cluster.state, target, 0)
    assert {desired.key[1] for desired in plan.rrsets if desired.key[0] == SHOP} == {A, AAAA}
