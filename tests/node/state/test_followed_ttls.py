"""ALIAS records, host names and automatic hints are served with at most the TTL of what they follow."""

import dns.message
import pytest
from msgspec.structs import replace

from node.dns.query import parse
from node.dns.transfer import axfr, ixfr
from node.push.desired_rrsets import desired_rrsets
from node.state import snapshot
from node.state.apply.push_targets import TARGET
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.model.command import AddressReport, ChangeZone, DeleteService, PutService, ReportAddresses
from node.state.model.command_types import PutRRset, Target
from node.zone.name import from_text
from node.zone.rrset import ALIAS, CNAME, RRSIG, SOA, A
from tests.support.dns.classes import OFFICE, OTHER, Server, question
from tests.support.state.classes import SIGN, for_class
from tests.support.state.hosts import LB, NODES, ORG, HostCluster, alias, pool, record, unchecked
from tests.support.state.machine import WWW, ZONE, rrset
from tests.support.state.signing import findings

APEX = "example.org"
SHOP = "shop.example.org"
APP = "app.example.org"
HTTPS = 65


def ttl_of(cluster: HostCluster, name: str, type_: int = A) -> int:
    found = cluster.state.zones[ORG].get(from_text(name), type_)
    assert found is not None
    return found.ttl


def put(label: str, type_: str, text: str, ttl: int) -> ChangeZone:
    return ChangeZone(ZONE, (PutRRset(rrset(label, type_, text, ttl=ttl)),))


def report(cluster: HostCluster, name: str, **ttls: int) -> None:
    for node, ttl in ttls.items():
        cluster.do(ReportAddresses(node, (AddressReport(from_text(name), LB, ("192.0.2.1",), ttl=ttl),)))


def test_alias_follows_a_chain_of_services_with_ttl_min() -> None:
    cluster = HostCluster()
    cluster.do(pool(APP, "192.0.2.1", ttl=30, ttl_min=3))
    cluster.do(unchecked(SHOP, APP, "192.0.2.9", ttl=40))
    cluster.do(alias(APEX, SHOP))
    assert [ttl_of(cluster, SHOP), ttl_of(cluster, APEX)] == [3, 3]
    cluster.vote(APP, "192.0.2.1", up=True)
    assert [ttl_of(cluster, SHOP), ttl_of(cluster, APEX)] == [30, 30]
    cluster.do(pool(APP, "192.0.2.1", ttl=300))
    assert [ttl_of(cluster, SHOP), ttl_of(cluster, APEX)] == [40, 40]
    cluster.do(unchecked(SHOP, APP, "192.0.2.9", ttl=400))
    assert [ttl_of(cluster, SHOP), ttl_of(cluster, APEX), ttl_of(cluster, APEX, ALIAS)] == [300, 60, 60]


@pytest.mark.parametrize(
    ("label", "type_", "text"),
    [("a", "CNAME", "x.old"), ("old", "DNAME", "new"), ("x.new", "A", "192.0.2.1"), ("x.new", "AAAA", "::1")],
)
def test_every_record_on_the_way_counts(label: str, type_: str, text: str) -> None:
    cluster = HostCluster()
    for row in (("a", "CNAME", "x.old"), ("old", "DNAME", "new"), ("x.new", "A", "192.0.2.1")):
        cluster.do(put(*row, 300))
    cluster.do(alias(APEX, "a.example.org"))
    for ttl, expected in ((20, 20), (0, 0), (300, 60)):
        cluster.do(put(label, type_, text, ttl))
        assert ttl_of(cluster, APEX) == expected
        assert cluster.state.index == cluster.state.aliases[ORG].published_index


def test_only_published_host_names_of_the_family_count() -> None:
    cluster = HostCluster()
    cluster.do(put("app", "A", "192.0.2.2", 20))
    cluster.do(put("app", "AAAA", "::1", 2))
    cluster.do(
        pool(
            SHOP,
            "192.0.2.1",
            fallback=pool(SHOP, APP).service.addresses,
            when_down="fallback",
            family="ipv4",
            ttl=100,
        )
    )
    assert ttl_of(cluster, SHOP) == 100
    cluster.vote(SHOP, "192.0.2.1", up=False)
    assert cluster.answer(SHOP) == "192.0.2.2"
    assert ttl_of(cluster, SHOP) == 20


def test_cname_keeps_its_ttl_and_an_alias_to_it_does_not() -> None:
    cluster = HostCluster()
    cluster.do(put("app", "A", "192.0.2.2", 20))
    cluster.do(unchecked(SHOP, APP, answer="cname", ttl=50))
    cluster.do(alias(APEX, SHOP))
    assert [ttl_of(cluster, SHOP, CNAME), ttl_of(cluster, APEX)] == [50, 20]
    cluster.do(put("app", "A", "192.0.2.2", 10))
    assert [ttl_of(cluster, SHOP, CNAME), ttl_of(cluster, APEX)] == [50, 10]


def test_kept_records_get_the_ttl_of_the_service() -> None:
    cluster = HostCluster()
    cluster.do(put("app", "A", "192.0.2.2", 20))
    cluster.do(unchecked(SHOP, APP, ttl=50))
    cluster.do(DeleteService(from_text(SHOP), keep_records=True))
    assert ttl_of(cluster, SHOP) == 50


def test_foreign_ttl_moves_only_with_a_majority() -> None:
    cluster = HostCluster()
    cluster.do(alias(APEX, LB, first_addresses=((LB, ("192.0.2.1",)),), first_ttls=((LB, 30),)))
    serial = cluster.state.zones[ORG].serial
    for ttls in ({"ns1": 5}, {"ns2": 30}, {"ns1": 3600}, {"ns3": 30}, {"ns1": 5}):
        report(cluster, APEX, **ttls)
        assert ttl_of(cluster, APEX) == 30
        assert cluster.state.zones[ORG].serial == serial
    report(cluster, APEX, ns2=10)
    assert ttl_of(cluster, APEX) == 10
    report(cluster, APEX, **dict.fromkeys(NODES, -1))
    assert ttl_of(cluster, APEX) == 5
    cluster.agree(APEX, "")
    assert cluster.answer(APEX) == "192.0.2.1"
    assert ttl_of(cluster, APEX) == 5


def test_own_cname_to_a_foreign_name() -> None:
    cluster = HostCluster()
    cluster.do(put("app", "CNAME", f"{LB}.", 20))
    cluster.do(unchecked(SHOP, APP, ttl=100))
    report(cluster, SHOP, **dict.fromkeys(NODES, 60))
    assert ttl_of(cluster, SHOP) == 20
    cluster.do(put("app", "CNAME", f"{LB}.", 300))
    assert ttl_of(cluster, SHOP) == 60
    # The addresses of the former target stay for a moment, and must not be cached for long.
    cluster.do(record(APP, "CNAME", "other.cloud.example."))
    assert cluster.answer(SHOP) == "192.0.2.1"
    assert ttl_of(cluster, SHOP) == 5


def with_service_ttl(server: Server, ttl: int) -> None:
    server.do(PutService(replace(server.cluster.state.services[WWW].service, ttl=ttl)))


@pytest.mark.parametrize("is_signed", [False, True])
def test_answers_transfers_and_pushes(is_signed: bool) -> None:
    target = Target("far", "rfc2136", "192.0.2.53:53", records="all")
    server = Server(
        put("@", "ALIAS", "www", 3600),
        put("@", "HTTPS", "1 . ipv4hint=auto", 600),
        TARGET.put(target),
        *[SIGN] * is_signed,
    )
    query = parse(question("@", 252))
    assert query is not None
    for service_ttl, expected in ((7, {A: 7, HTTPS: 7}), (900, {A: 900, HTTPS: 600})):
        serial = server.cluster.state.zones[ZONE].serial
        with_service_ttl(server, service_ttl)
        state = server.cluster.state = snapshot.load(snapshot.dump(server.cluster.state))
        zone = state.zones[ZONE]
        for type_, ttl in expected.items():
            response = server.ask(question("@", type_, dnssec=True), OTHER)
            assert [records.ttl for records in response.answer] == [ttl] * (1 + is_signed)
            if is_signed:
                server.validate(response)
                assert response.answer[1][0].original_ttl == ttl
        assert not is_signed or findings(zone) == []
        soa = zone.get(ZONE, SOA)
        assert soa is not None
        for messages in (axfr(query, zone, soa), ixfr(query, zone, soa, serial)):
            answer = dns.message.from_wire(next(messages), xfr=True, one_rr_per_rrset=True).answer
            at_apex = [records for records in answer if records.name.to_wire() == ZONE]
            assert expected.items() <= {records.rdtype: records.ttl for records in at_apex}.items()
            signed = {records.covers: records.ttl for records in at_apex if records.rdtype == RRSIG}
            assert not is_signed or expected.items() <= signed.items()
        pushed = {row.type: row.ttl for row in desired_rrsets(state, target)[0].rrsets if row.name == ZONE}
        assert expected.items() <= pushed.items()
        assert [zone.nodes[ZONE].get(type_).ttl for type_ in (ALIAS, HTTPS)] == [3600, 600]


def test_record_without_hints_keeps_its_ttl() -> None:
    server = Server(put("www", "HTTPS", "1 . ipv6hint=auto", 600))
    assert server.ask(question("www", HTTPS), OTHER).answer[0].ttl == 600


def test_records_of_a_class_through_an_alias() -> None:
    server = Server(for_class("office", "www", "A", "10.0.0.80"), put("@", "ALIAS", "www", 30))
    for service_ttl, expected in ((7, 7), (900, 30)):
        with_service_ttl(server, service_ttl)
        (answer,) = server.ask(question("@"), OFFICE).answer
        assert str(answer[0]) == "10.0.0.80"
        assert answer.ttl == expected


@pytest.mark.parametrize(("type_", "text"), [("ALIAS", "www"), ("HTTPS", "1 www ipv4hint=auto")])
def test_repeated_write_and_undo_see_only_the_own_ttl(type_: str, text: str) -> None:
    server = Server(put("@", type_, text, 600))
    server.do(put("@", type_, text, 300))
    cluster = server.cluster
    entry = find_entry(cluster.state.audit, cluster.state.index)
    assert entry is not None
    with_service_ttl(server, 7)
    zone = cluster.state.zones[ZONE]
    server.do(put("@", type_, text, 300))
    assert zone is cluster.state.zones[ZONE]
    (difference,) = plan_undo(cluster.state, entry, lambda: None).differences
    assert difference.change == "changed"
    assert "600" in difference.text
