"""Host names as endpoints: agreement, our own zones, nested services, CNAMEs and tenants."""

import pytest
from msgspec.structs import replace

from node.api.waiting.zones import has_stale_publishers
from node.health.service import ENDPOINTS_MAX, HOST_NAMES_MAX, HostName, endpoint_key
from node.push.desired_rrsets import desired_rrsets, latest_change_index
from node.state import snapshot
from node.state.apply.classes import CLASS
from node.state.apply.health_evaluation import names_without_records
from node.state.apply.overrides import due_publishers
from node.state.apply.push_targets import TARGET
from node.state.apply.quotas import QUOTA
from node.state.apply.restore import pieces_for_log
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.changes.audit import read_changes
from node.state.changes.plan import DesiredState, make_plan
from node.state.host_targets import names_to_look_up
from node.state.model.class_types import ClientClass
from node.state.model.command import (
    AddressReport,
    BatchCommand,
    ChangeZone,
    ClearVotes,
    CommitImport,
    DeleteService,
    DeleteZone,
    ExpireLeases,
    LeasePeriod,
    Member,
    PutZone,
    ReportAddresses,
    RestorePieces,
    StageImport,
    StartRestore,
)
from node.state.model.command_types import (
    ClearOverrides,
    EndpointKey,
    LeaseRequest,
    PutRRset,
    SetMaintenance,
    SetOverrides,
    SignZone,
    Target,
)
from node.state.model.quota_types import Quota
from node.state.model.secondary_types import FinishRefresh, SecondaryZone
from node.state.publishers import answering_publisher, published_addresses
from node.state.state import State, ZoneView
from node.state.texts.problems import describe_host_problem
from node.state.zone_view import find_readable_entry, update_view
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import CNAME, RDATAS_MAX, RRSIG, A
from raft.formats import FORMAT
from tests.support.state.classes import for_class
from tests.support.state.commands import restored
from tests.support.state.hosts import (
    COM,
    KEYRING,
    LB,
    ORG,
    SETTINGS,
    HostCluster,
    alias,
    pool,
    record,
    unchecked,
)

APEX = "example.org"
WWW = "www.example.org"
ORIGIN = "origin.example.com"
ONE = "192.0.2.1"
TWO = "192.0.2.2"
THREE = "192.0.2.3"
SIX = "2001:db8::1"
LIE = "203.0.113.66"
CDN_A = "a.cdn.example"
CDN_B = "b.cdn.example"


@pytest.fixture(name="cluster")
def _cluster() -> HostCluster:
    return HostCluster()


@pytest.fixture(name="aliased")
def _aliased(cluster: HostCluster) -> HostCluster:
    cluster.do(alias(APEX, LB))
    cluster.agree(APEX, ONE)
    assert cluster.answer(APEX) == ONE
    return cluster


def sign(cluster: HostCluster) -> None:
    key = KEYRING.import_key(ORG, "Algorithm: 13 (ECDSAP256SHA256)\nPrivateKey: " + "A" * 42 + "E=\n")
    cluster.do(SignZone(ORG, key, cluster.now_ms // 1000))


# --- agreement ------------------------------------------------------------------------------------


@pytest.mark.parametrize("target", [LB, "records.example.com", "pool.example.com"])
def test_family_limits_the_addresses(cluster, target):
    six = "2001:db8::1"
    cluster.do(record("records.example.com", "A", ONE))
    cluster.do(record("records.example.com", "AAAA", six))
    cluster.do(unchecked("pool.example.com", ONE, six))
    for family, expected in (("ipv4", (ONE,)), ("both", (ONE, six)), ("ipv6", (six,))):
        command = replace(unchecked(WWW, target, family=family), first_addresses=((LB, (ONE, six)),))
        cluster.do(command, allow_empty=family == "ipv6")
        assert published_addresses(cluster.state.services[from_text(WWW)]) == expected
        cluster.agree(WWW, f"{ONE} {six}")
        assert published_addresses(cluster.state.services[from_text(WWW)]) == expected


def test_first_addresses_stay_until_a_majority_reports(cluster):
    cluster.do(alias(APEX, LB, first_addresses=((LB, (ONE,)),)))
    assert cluster.answer(APEX) == ONE
    cluster.report(APEX, ns2=f"2001:db8::1 {TWO}")
    assert cluster.answer(APEX) == ONE
    cluster.report(APEX, ns3=f"{TWO} 2001:db8::1")
    assert cluster.answer(APEX) == f"{TWO} 2001:db8::1"
    assert "endpoint.unresolved" not in cluster.kinds


def test_the_same_report_changes_nothing(aliased):
    report = ReportAddresses("ns1", (AddressReport(from_text(APEX), LB, (ONE,)),))
    assert not aliased.do(report).result.changed
    assert not due_publishers(aliased.state, aliased.now_ms + 10**9)


@pytest.mark.parametrize("lie", [LIE, f"{ONE} {LIE}", f"{ONE} 2001:db8::66", ""])
def test_a_liar_changes_nothing_also_while_the_target_changes(aliased, lie):
    aliased.report(APEX, ns1=lie)
    aliased.wait(7200)
    aliased.report(APEX, ns2=TWO)
    aliased.wait(300)
    assert aliased.answer(APEX) == ONE
    aliased.report(APEX, ns3=TWO)
    assert aliased.answer(APEX) == TWO
    assert "endpoint.unresolved" not in aliased.kinds


def test_a_liar_changes_nothing_before_the_others_report(cluster):
    cluster.do(alias(APEX, LB, first_addresses=((LB, (ONE,)),)))
    cluster.report(APEX, ns1=LIE)
    cluster.wait(7200)
    cluster.report(APEX, ns2=ONE)
    cluster.wait(7200)
    assert cluster.answer(APEX) == ONE


def test_the_first_voter_counts_for_a_cdn_and_the_next_when_it_is_gone(aliased):
    aliased.report(APEX, ns1="198.51.100.1", ns2="198.51.100.2", ns3="198.51.100.3")
    assert aliased.answer(APEX) == "198.51.100.1"
    aliased.report(APEX, ns1="198.51.100.11")
    assert aliased.answer(APEX) == "198.51.100.11"
    aliased.do(ClearVotes("ns1"))
    assert aliased.answer(APEX) == "198.51.100.2"


def test_addresses_that_most_voters_share_come_before_the_first_voter(aliased):
    aliased.report(APEX, ns1=f"{TWO} {LIE}", ns2=f"{TWO} {THREE}", ns3=f"{THREE} 192.0.2.4")
    assert aliased.answer(APEX) == f"{TWO} {THREE}"


def test_an_old_report_does_not_freeze_a_changing_target(aliased):
    aliased.report(APEX, ns2=TWO, ns3=THREE)
    assert aliased.answer(APEX) == ONE
    aliased.report(APEX, ns1=None)
    assert aliased.answer(APEX) == TWO


def test_voters_that_differ_on_a_new_name_wait_for_a_silent_one(cluster):
    cluster.do(alias(APEX, LB, first_addresses=((LB, (ONE,)),)))
    cluster.report(APEX, ns2=TWO, ns3=THREE)
    cluster.wait(29)
    assert cluster.answer(APEX) == ONE
    assert due_publishers(cluster.state, cluster.now_ms + 1000)
    cluster.wait(1)
    assert cluster.answer(APEX) == TWO


def test_a_dead_voter_does_not_delay_a_target_that_differs_by_site(aliased):
    aliased.report(APEX, ns1=THREE)
    aliased.do(ClearVotes("ns3"))
    aliased.report(APEX, ns2=TWO)
    assert aliased.answer(APEX) == THREE


def test_a_liar_changes_nothing_while_an_unresolved_name_comes_back(aliased):
    aliased.agree(APEX, "")
    aliased.report(APEX, ns1=LIE, ns2=TWO)  # the resolver of ns3 still has NXDOMAIN in its cache
    aliased.wait(300)
    assert aliased.answer(APEX) == ONE
    aliased.report(APEX, ns3=TWO)
    assert aliased.answer(APEX) == TWO


def test_a_liar_does_not_outvote_two_of_five_that_agree(aliased):
    aliased.state = replace(aliased.state, members=(*aliased.state.members, Member("ns4"), Member("ns5")))
    aliased.report(APEX, ns1=LIE, ns4=THREE, ns5=THREE, ns2=TWO, ns3=TWO)
    assert aliased.answer(APEX) == TWO


def test_reports_of_former_members_do_not_count(aliased):
    aliased.report(APEX, ns1=LIE)
    aliased.state = replace(aliased.state, members=aliased.state.members[1:], evaluate_from=from_text("."))
    aliased.wait(1)
    assert [node for node, _ in aliased.host(APEX).reports] == ["ns2", "ns3"]
    assert "not a node" in aliased.refusal(ReportAddresses("ns1", ()))


@pytest.mark.parametrize("addresses", [("nonsense",), ("2001:DB8::1",), (LB,), (ONE,) * 1025])
def test_bad_addresses_are_refused(aliased, addresses):
    assert LB in aliased.refusal(ReportAddresses("ns1", (AddressReport(from_text(APEX), LB, addresses),)))
    assert LB in aliased.refusal(alias(WWW, LB, first_addresses=((LB, addresses),)))


def test_a_family_has_at_most_512_addresses(aliased):
    addresses = [f"10.0.{number // 256}.{number % 256}" for number in range(520)]
    aliased.agree(APEX, " ".join(["2001:db8::1", *reversed(addresses)]))
    assert aliased.answer(APEX).split() == [*addresses[:512], "2001:db8::1"]


def test_the_addresses_of_the_largest_service_fit_into_a_record_set(cluster):
    hosts = [f"h{number}.cloud.example" for number in range(HOST_NAMES_MAX)]
    assert "at most 32 host names" in cluster.refusal(unchecked(WWW, *hosts, LB))
    literals = [f"2001:db8::{number + 1:x}" for number in range(ENDPOINTS_MAX - len(hosts))]
    first = tuple(
        (host, tuple(f"2001:db8:{number}::{last}" for last in range(1, 17)))
        for number, host in enumerate(hosts, 1)
    )
    cluster.do(replace(unchecked(WWW, *hosts, *literals), first_addresses=first))
    assert ENDPOINTS_MAX == len(cluster.answer(WWW).split()) <= RDATAS_MAX


def test_an_unresolved_name_keeps_its_addresses_for_an_hour(cluster):
    cluster.do(alias(WWW, LB, first_addresses=((LB, (ONE,)),)))
    cluster.agree(WWW, "")
    assert cluster.kinds.count("endpoint.unresolved") == 1
    cluster.wait(3599)
    assert cluster.answer(WWW) == ONE
    assert due_publishers(cluster.state, cluster.now_ms + 1000)
    cluster.wait(1)
    assert cluster.answer(WWW) == ""
    assert names_without_records(cluster.state) == {ORG: {from_text(WWW)}}
    assert not due_publishers(cluster.state, cluster.now_ms + 10**9)
    cluster.agree(WWW, TWO)
    assert cluster.answer(WWW) == TWO
    assert cluster.kinds.count("endpoint.resolved") == 1


@pytest.mark.parametrize(
    ("reports", "later_answer"),
    [
        pytest.param({"ns2": TWO, "ns3": THREE}, TWO, id="voters differ"),
        pytest.param({"ns2": "", "ns3": ""}, "", id="unresolved"),
    ],
)
def test_end_of_a_maintenance_does_not_shorten_the_wait_of_a_host_name(cluster, reports, later_answer):
    cluster.do(replace(unchecked(WWW, LB, when_down="nodata"), first_addresses=((LB, (ONE,)),)))
    cluster.do(SetMaintenance(from_text(WWW), True, 0, cluster.now_ms + 10_000))
    cluster.report(WWW, **reports)

    cluster.wait(10)
    assert not cluster.state.services[from_text(WWW)].is_in_maintenance
    assert cluster.answer(WWW) == ONE
    cluster.wait(3600)
    assert cluster.answer(WWW) == later_answer


def test_a_clock_that_was_ahead_does_not_prolong_the_hour(aliased):
    aliased.now_ms += 10**10
    aliased.agree(APEX, "")
    aliased.wait(-(10**7))
    aliased.wait(3600)
    assert aliased.answer(APEX) == ""


def test_a_corrected_alias_leaves_no_open_problem(cluster):
    cluster.do(alias(APEX, LB))
    cluster.agree(APEX, "")
    cluster.do(alias(APEX, CDN_A))
    problems = [kind for kind in cluster.kinds if kind.endswith(("resolved", ".down", ".up"))]
    assert problems == ["endpoint.unresolved", "endpoint.resolved"]


def test_an_alias_with_a_new_target_has_no_gap(aliased):
    aliased.do(alias(APEX, CDN_A))
    assert aliased.answer(APEX) == ONE
    aliased.agree(APEX, LIE)  # late reports on the former target
    aliased.agree(APEX, TWO, CDN_A)
    assert aliased.answer(APEX) == TWO


# --- modes ----------------------------------------------------------------------------------------


def test_a_standby_takes_over_from_a_host_name_that_is_down_or_has_no_address(cluster):
    cluster.do(pool(WWW, LB, THREE, mode="active-standby"))
    assert cluster.answer(WWW) == THREE
    cluster.agree(WWW, f"{ONE} {TWO}")
    assert cluster.answer(WWW) == f"{ONE} {TWO}"
    for address in (ONE, TWO):
        cluster.vote(WWW, address, up=False)
    assert cluster.answer(WWW) == THREE
    for address in (ONE, TWO):
        cluster.vote(WWW, address, up=True)
    cluster.agree(WWW, "")
    assert cluster.answer(WWW) == f"{ONE} {TWO}"
    cluster.wait(3600)
    assert cluster.answer(WWW) == THREE


def test_max_answers_limits_each_family_of_a_host_name(cluster):
    cluster.do(pool(WWW, LB, THREE, max_answers=1))
    cluster.agree(WWW, f"{ONE} {TWO} 2001:db8::1")
    assert cluster.answer(WWW) == f"{ONE} 2001:db8::1"


def test_a_fallback_can_be_a_host_name(cluster):
    cluster.do(pool(WWW, ONE, when_down="fallback", fallback=(HostName(LB),)))
    cluster.vote(WWW, ONE, up=False)
    assert names_without_records(cluster.state) == {ORG: {from_text(WWW)}}
    cluster.agree(WWW, TWO)
    assert cluster.answer(WWW) == TWO


def test_maintenance_freezes_the_endpoints_but_not_their_addresses(cluster):
    cluster.do(pool(WWW, LB, THREE, mode="active-standby"))
    cluster.agree(WWW, ONE)
    cluster.do(SetMaintenance(from_text(WWW), True))
    cluster.vote(WWW, LB, up=False)
    cluster.agree(WWW, TWO)
    assert cluster.answer(WWW) == TWO


def test_kept_records_are_the_addresses(cluster):
    cluster.do(unchecked(APEX, LB))
    cluster.agree(APEX, ONE)
    cluster.do(DeleteService(ORG, keep_records=True))
    assert cluster.answer(APEX) == ONE
    assert not cluster.state.watchers


def test_endpoints_without_a_check_are_up_whatever_nodes_vote(cluster):
    cluster.do(unchecked(WWW, ONE, TWO))
    cluster.vote(WWW, ONE, up=False)
    assert [state.verdict for _, state in cluster.state.services[from_text(WWW)].endpoints] == ["up", "up"]
    assert not {"vote.cast", "verdict.changed"} & set(cluster.kinds)


def pushed(cluster: HostCluster, since: int) -> dict[int, tuple[set[bytes], set[bytes]]]:
    """Return by type the records that a push adds, and those that it removes."""
    (plan,) = desired_rrsets(cluster.state, cluster.state.targets["knot"].spec, since)
    return {row.type: (set(row.rdatas), set(row.owned) - set(row.rdatas)) for row in plan.rrsets}


def test_pushes_remove_all_former_addresses(aliased):
    target = Target("knot", "rfc2136", "192.0.2.53:53")
    aliased.do(TARGET.put(target))
    since = latest_change_index(aliased.state, target)
    for number in range(100):
        aliased.report(APEX, ns1=f"10.0.0.{number}", ns2=f"10.0.0.{number}")
    former = {bytes([192, 0, 2, 1]), *(bytes([10, 0, 0, number]) for number in range(99))}
    assert pushed(aliased, since) == {A: ({bytes([10, 0, 0, 99])}, former)}


# --- our own zones --------------------------------------------------------------------------------


def test_records_of_our_zones_are_followed_in_the_same_entry(cluster):
    cluster.do(record(ORIGIN, "A", ONE))
    cluster.do(alias(APEX, ORIGIN))
    assert cluster.answer(APEX) == ONE
    assert cluster.host(APEX, ORIGIN).lookup == ""
    cluster.do(record(ORIGIN, "AAAA", "2001:db8::1"))
    assert cluster.answer(APEX) == f"{ONE} 2001:db8::1"
    cluster.do(StageImport("id", COM, 0, record(ORIGIN, "A", TWO).changes))
    cluster.do(CommitImport(COM, "id", 1))
    assert cluster.answer(APEX) == f"{TWO} 2001:db8::1"
    cluster.do(DeleteZone(COM))
    assert cluster.host(APEX, ORIGIN).lookup == ORIGIN
    assert cluster.answer(APEX) == f"{TWO} 2001:db8::1"


@pytest.mark.parametrize("reported_name", [ORIGIN, ""])
def test_report_on_a_name_of_our_zones_is_ignored(cluster, reported_name):
    cluster.do(record(ORIGIN, "A", ONE))
    cluster.do(alias(APEX, ORIGIN))

    report = ReportAddresses("ns1", (AddressReport(ORG, reported_name, (LIE,)),))
    assert not cluster.do(report).result.changed
    assert cluster.answer(APEX) == ONE


def test_the_result_has_the_serial_after_following(cluster):
    cluster.do(alias(APEX, WWW))
    assert cluster.do(record(WWW, "A", ONE)).result.serial == cluster.state.zones[ORG].serial


def test_an_expired_lease_makes_a_name_unresolved(cluster):
    key = LeaseKey(COM, from_text(ORIGIN), A)
    index = cluster.do(replace(record(ORIGIN, "A", ONE), leases=(LeaseRequest(key, 30),))).result.index
    cluster.do(alias(APEX, ORIGIN))
    cluster.do(ExpireLeases((LeasePeriod(key, index),)))
    assert cluster.answer(APEX) == ONE
    assert cluster.kinds[-1] == "endpoint.unresolved"


def test_a_secondary_zone_is_followed_once_it_is_loaded(cluster):
    net = from_text("example.net")
    host = "origin.example.net"
    cluster.do(SECONDARY_ZONE.put(SecondaryZone(net, ("192.0.2.53:53",))))
    cluster.do(alias(APEX, host))
    assert describe_host_problem(cluster.host(APEX, host).problem) == "its zone is not served"
    soa = record("example.net", "SOA", "ns.example.net. host.example.net. 7 3600 600 86400 60")
    changes = (*soa.changes, *record(host, "A", ONE).changes)
    index = cluster.state.secondary_zones[net].index
    serial = cluster.state.zones[net].serial
    cluster.do(FinishRefresh(net, index, serial, 7, changes))
    assert cluster.answer(APEX) == ONE


def test_a_cname_of_ours_says_which_name_to_look_up(cluster):
    cluster.do(record(ORIGIN, "CNAME", f"{LB}."))
    assert names_to_look_up(cluster.state, unchecked(APEX, ORIGIN).service, None) == (LB,)
    cluster.do(alias(APEX, ORIGIN))
    cluster.agree(APEX, ONE)
    cluster.do(record(ORIGIN, "CNAME", f"{CDN_A}."))
    assert cluster.answer(APEX) == ONE
    assert cluster.host(APEX, ORIGIN).reports == ()
    cluster.agree(APEX, TWO, CDN_A)
    assert cluster.answer(APEX) == TWO


def test_wildcards_empty_names_dnames_and_delegations_are_followed(cluster):
    host = "x.sub.example.com"
    cluster.do(alias(APEX, host))
    cluster.do(record("*.example.com", "A", ONE))
    assert cluster.answer(APEX) == ONE
    cluster.do(record("*.example.com", "A", TWO))
    assert cluster.answer(APEX) == TWO
    cluster.do(record("y.sub.example.com", "A", ONE))  # now sub exists, and the wildcard ends there
    assert cluster.host(APEX, host).unresolved_ms
    cluster.do(record("sub.example.com", "DNAME", "cloud.example."))
    assert cluster.host(APEX, host).lookup == "x.cloud.example"
    cluster.do(BatchCommand((record("sub.example.com", "DNAME"), record("sub.example.com", "NS", f"{LB}."))))
    assert cluster.host(APEX, host).lookup == host
    child = from_text("sub.example.com")
    cluster.do(replace(record(host, "A", THREE, zone=child), create=SETTINGS))
    assert cluster.answer(APEX) == THREE


def test_disabled_records_are_not_read(cluster):
    (change,) = record(ORIGIN, "A", ONE).changes
    cluster.do(ChangeZone(COM, (PutRRset(replace(change.rrset, disabled=True)),)))
    cluster.do(alias(APEX, ORIGIN))
    assert cluster.answer(APEX) == ""


def test_a_batch_may_bring_the_target_after_the_alias(cluster):
    cluster.do(BatchCommand((alias(APEX, ORIGIN), record(ORIGIN, "A", ONE))))
    assert cluster.answer(APEX) == ONE
    assert "endpoint.unresolved" not in cluster.kinds


def test_batch_may_delete_a_service_that_it_has_created(cluster):
    cluster.do(BatchCommand((pool(WWW, LB, ONE), DeleteService(from_text(WWW)))))
    assert not cluster.state.services
    assert cluster.answer(WWW) == ""


def test_other_writes_cost_as_much_as_without_host_names(cluster):
    other = HostCluster()
    for number in range(50):
        cluster.do(alias(f"a{number}.example.org", WWW))
    write = record(ORIGIN, "A", ONE)
    assert cluster.do(write).steps == other.do(write).steps
    assert not cluster.do(record("other.example.org", "A", ONE)).changed.publishers


# --- services as endpoints ------------------------------------------------------------------------


def test_a_service_is_down_as_an_endpoint_when_all_its_endpoints_are(cluster):
    cluster.do(pool(ORIGIN, ONE, TWO))
    cluster.do(alias(APEX, ORIGIN))
    cluster.do(unchecked(WWW, APEX, THREE, mode="active-standby"))
    assert answering_publisher(cluster.state, cluster.state.aliases[ORG]).definition.fqdn == from_text(ORIGIN)
    cluster.vote(ORIGIN, ONE, up=False)
    assert cluster.answer(APEX) == TWO
    assert cluster.answer(WWW) == TWO
    cluster.vote(ORIGIN, TWO, up=False)
    assert cluster.answer(APEX) == f"{ONE} {TWO}"
    assert cluster.answer(WWW) == THREE
    cluster.vote(ORIGIN, ONE, up=True)
    assert cluster.answer(WWW) == ONE


def test_an_alias_is_changed_when_only_the_weights_of_its_service_are(cluster):
    cluster.do(pool(ORIGIN, ONE, TWO))
    cluster.do(alias(APEX, ORIGIN))
    cluster.do(alias(WWW, APEX))
    changed = cluster.do(pool(ORIGIN, ONE, TWO, selection="weighted")).changed
    assert set(changed.publishers) == set(map(from_text, (ORIGIN, APEX, WWW)))


def test_loops_and_long_chains_are_refused(cluster):
    assert "a loop" in cluster.refusal(alias(WWW, WWW))
    assert "a loop" in cluster.refusal(alias("*.example.org", "missing.example.org"))
    for number in range(1, 5):
        cluster.do(alias(f"n{number}.example.org", f"n{number + 1}.example.org"))
    assert "a loop" in cluster.refusal(alias("n4.example.org", "n1.example.org"))
    assert "more than 4 levels" in cluster.refusal(alias("n0.example.org", "n1.example.org"))
    assert "more than 4 levels" in cluster.refusal(pool("n5.example.org", ONE))
    cluster.do(record(ORIGIN, "CNAME", f"{ORIGIN}."))
    assert "CNAMEs form a loop" in cluster.refusal(alias(WWW, ORIGIN))


def test_a_loop_that_a_record_closes_is_reported_and_ends_with_it(cluster):
    cluster.do(record(ORIGIN, "CNAME", "host.example.com."))
    cluster.do(record("host.example.com", "A", ONE))
    cluster.do(alias(APEX, ORIGIN))
    cluster.do(alias(WWW, APEX))
    cluster.do(record(ORIGIN, "CNAME", f"{WWW}."))
    assert "loop" in describe_host_problem(cluster.host(APEX, ORIGIN).problem)
    assert cluster.answer(APEX) == ONE
    assert cluster.kinds.count("endpoint.unresolved") == 2
    assert not cluster.state.stale_publishers
    cluster.do(BatchCommand((record(ORIGIN, "CNAME"), record(ORIGIN, "A", TWO))))
    assert cluster.answer(WWW) == TWO
    assert cluster.kinds.count("endpoint.resolved") == 2


def test_service_in_a_loop_can_be_given_another_endpoint(cluster):
    cluster.do(unchecked(WWW, ORIGIN))
    cluster.do(record(ORIGIN, "CNAME", f"{WWW}."))
    assert "loop" in describe_host_problem(cluster.host(WWW, ORIGIN).problem)

    cluster.do(unchecked(WWW, ORIGIN, ONE))
    assert cluster.answer(WWW) == ONE


def test_family_limits_the_addresses_of_an_alias(cluster):
    cluster.do(unchecked(ORIGIN, ONE, SIX))
    cluster.do(alias(APEX, ORIGIN))
    cluster.do(unchecked(WWW, APEX, family="ipv6"))
    assert cluster.answer(WWW) == SIX


# --- answer = "cname" -----------------------------------------------------------------------------


def test_a_cname_fails_over_in_a_signed_zone_and_on_push_targets(cluster):
    sign(cluster)
    cluster.do(TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53")))
    cluster.do(pool(WWW, CDN_A, CDN_B, answer="cname"))
    signatures = cluster.state.zones[ORG].get(from_text(WWW), RRSIG)
    assert cluster.answer(WWW) == CDN_A
    since = cluster.state.index
    cluster.vote(WWW, CDN_A, up=False)
    assert cluster.answer(WWW) == CDN_B
    assert cluster.state.zones[ORG].get(from_text(WWW), RRSIG) not in (None, signatures)
    assert pushed(cluster, since) == {CNAME: ({from_text(CDN_B)}, {from_text(CDN_A)})}
    cluster.vote(WWW, CDN_B, up=False)
    assert cluster.answer(WWW) == CDN_A


def test_a_cname_leaves_a_pool_whose_endpoints_are_all_drained(cluster):
    fra = "fra.example.org"
    nyc = "nyc.example.org"
    cluster.do(pool(fra, ONE))
    cluster.do(pool(nyc, TWO))
    cluster.do(unchecked(WWW, fra, nyc, answer="cname"))
    assert cluster.answer(WWW) == fra
    drained = (EndpointKey(from_text(fra), ONE),)
    cluster.do(SetOverrides(drained, "drain"), allow_empty=True)
    assert cluster.answer(WWW) == nyc
    cluster.do(ClearOverrides(drained))
    assert cluster.answer(WWW) == nyc
    cluster.vote(fra, ONE, up=True)
    assert cluster.answer(WWW) == fra


def test_a_cname_leaves_a_deleted_name_if_another_endpoint_is_up(cluster):
    fra = "fra.example.org"
    nyc = "nyc.example.org"
    cluster.do(record(fra, "A", "192.0.2.1"))
    cluster.do(record(nyc, "A", "192.0.2.2"))
    cluster.do(unchecked(WWW, fra, nyc, answer="cname"))
    cluster.do(record(fra, "A"))
    assert cluster.answer(WWW) == nyc


def test_an_empty_cname_service_has_no_addresses_for_classes(cluster):
    cluster.do(CLASS.put(ClientClass("office")))
    cluster.do(unchecked(WWW, answer="cname"))
    assert "answers with a CNAME" in cluster.refusal(for_class("office", "www", "A", "10.0.0.1"))


def test_an_operator_can_change_between_cname_and_addresses(cluster):
    cluster.do(TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53")))
    cluster.do(pool(WWW, LB))
    cluster.agree(WWW, ONE)
    cluster.do(pool(WWW, LB, answer="cname"))
    assert cluster.answer(WWW) == LB
    assert pushed(cluster, 0) == {A: (set(), {bytes([192, 0, 2, 1])}), CNAME: ({from_text(LB)}, set())}
    cluster.do(pool(WWW, LB))
    assert cluster.answer(WWW) == ONE
    assert not read_changes(cluster.state.audit.entries[cluster.state.audit.next - 1]).records


def test_a_cname_service_has_no_other_records_also_while_it_publishes_nothing(cluster):
    cluster.do(record(WWW, "TXT", '"a"'))
    assert "CNAME beside TXT" in cluster.refusal(pool(WWW, CDN_A, answer="cname"))
    cluster.do(record(WWW, "TXT"))
    cluster.do(pool(WWW, CDN_A, answer="cname", when_down="nodata"))
    cluster.vote(WWW, CDN_A, up=False)
    assert cluster.answer(WWW) == ""
    assert "beside the CNAME" in cluster.refusal(record(WWW, "TXT", '"a"'))


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (pool(APEX, CDN_A, answer="cname"), "apex"),
        (pool(WWW, CDN_A, ONE, answer="cname"), "is an IP address"),
        (pool(WWW, CDN_A, answer="cname", when_down="fallback", fallback=(ONE,)), "is an IP address"),
        (pool(WWW, CDN_A, CDN_B, answer="cname", max_answers=2), "publishes one name"),
        (pool(WWW, LB, separate_families=True, answer="cname"), "remove separate_families"),
        (pool(WWW, LB, ONE, family="ipv6"), "excludes"),
        (pool(WWW, LB, family="ipv4", answer="cname"), "remove family"),
        (pool(WWW, "192.0.2.300"), "not an IPv4 or IPv6 address"),
        (pool(WWW, "LB.cloud.example."), "must be written lb.cloud.example"),
        (unchecked(ORIGIN, LB), "already has a record of type A"),
    ],
)
def test_refusals_give_the_reason(cluster, command, reason):
    cluster.do(record(ORIGIN, "A", ONE))
    assert reason in cluster.refusal(command)


@pytest.mark.parametrize(
    "text", ["192.0.2.300", "192.0.2", "lb", "*.cloud.example", "a..example", "a b.example"]
)
def test_these_are_no_host_names(text):
    with pytest.raises(ValueError, match=r"address|label"):
        endpoint_key(text)


# --- tenants --------------------------------------------------------------------------------------


def test_a_tenant_reads_only_its_own_zones_from_the_state(cluster):
    cluster.do(record(ORIGIN, "A", "10.0.0.1"))
    cluster.do(record("hop.example.org", "CNAME", f"{ORIGIN}."))
    cluster.do(alias(APEX, ORIGIN), tenant=(ORG,))
    cluster.do(alias(WWW, "hop.example.org"), tenant=(ORG,))
    for host in (cluster.host(APEX, ORIGIN), cluster.host(WWW, "hop.example.org")):
        assert host.addresses == ()
        assert host.lookup == ORIGIN
        assert host.is_limited is True
    assert not cluster.do(record(ORIGIN, "A", "10.0.0.2"), tenant=(COM,)).changed.publishers
    cluster.do(alias("both.example.org", ORIGIN), tenant=(COM, ORG))
    assert cluster.answer("both.example.org") == "10.0.0.2"


@pytest.mark.parametrize(("tenant", "expected"), [((ORG,), f"{ONE} {SIX}"), (None, ONE)])
def test_new_family_of_a_limited_host_name_takes_only_the_first_lookup_of_a_tenant(cluster, tenant, expected):
    """The lookup of an administrator may have addresses that ``[egress]`` forbids."""
    cluster.do(replace(unchecked(WWW, LB, family="ipv4"), first_addresses=((LB, (ONE,)),)), tenant=(ORG,))
    cluster.do(replace(unchecked(WWW, LB), first_addresses=((LB, (ONE, SIX)),)), tenant=tenant)
    assert cluster.answer(WWW) == expected


def test_undo_brings_the_host_name_of_a_tenant_back_limited(cluster):
    cluster.do(record(ORIGIN, "A", "10.0.0.1"))
    cluster.do(pool(WWW, ONE))
    with_fallback = pool(WWW, ONE, when_down="fallback", fallback=(HostName(ORIGIN),))
    cluster.do(with_fallback, tenant=(ORG,))
    cluster.do(DeleteService(from_text(WWW)))
    ((_, _, limited),) = read_changes(cluster.state.audit.entries[cluster.state.audit.next - 1]).limited
    cluster.do(replace(with_fallback, limited=limited))
    host = cluster.host(WWW, ORIGIN)
    assert host.addresses == ()
    assert host.is_limited is True


def test_services_of_others_neither_block_a_tenant_nor_appear_in_its_audit_entry(cluster):
    sign(cluster)
    names = [f"a{number}.example.org" for number in range(300)]
    cluster.do(BatchCommand(tuple(alias(name, ORIGIN) for name in names)))
    cluster.do(QUOTA.put(Quota("zone", "example.org", (("records", 1),))))
    applied = cluster.do(record(ORIGIN, "A", ONE), tenant=(COM,))
    assert 0 < len(cluster.state.stale_publishers) < len(names)
    assert applied.steps < 200_000
    assert {event.actor for event in applied.changed.events if event.zone == "example.org."} == {""}
    entry = find_readable_entry(
        update_view(ZoneView(readable=frozenset([COM])), cluster.state), cluster.state.index
    )
    assert entry is not None
    assert "example.org" not in str(entry.events)
    assert snapshot.load(snapshot.dump(cluster.state)).stale_publishers == cluster.state.stale_publishers
    for _ in range(5):
        cluster.wait(1)
    assert not cluster.state.stale_publishers
    assert {cluster.answer(name) for name in names} == {ONE}


def test_a_busy_tenant_does_not_keep_the_services_of_others_waiting(cluster):
    sign(cluster)
    cluster.do(alias(ORIGIN, LB))
    cluster.do(alias("zzzzzzzz.example.com", ORIGIN))
    names = [f"a{number}.example.org" for number in range(190)]
    cluster.do(BatchCommand(tuple(alias(name, WWW) for name in names)))
    cluster.do(BatchCommand(tuple(alias(f"b{name}", LB) for name in names)))
    reports = [AddressReport(from_text(name), LB, (ONE,)) for name in (ORIGIN, *(f"b{name}" for name in names))]
    for node in ("ns1", "ns2"):
        cluster.do(ReportAddresses(node, tuple(reports)))
    assert cluster.answer("zzzzzzzz.example.com") == ""
    for number in range(6):
        cluster.do(record(WWW, "A", f"192.0.2.{number}"), tenant=(ORG,))
        cluster.wait(1)
    assert cluster.answer("zzzzzzzz.example.com") == ONE


# --- many followers -------------------------------------------------------------------------------

FOLLOW_STEPS = 4_000
FOLLOWERS = [f"a{number}.example.org" for number in range(12)]


@pytest.fixture(name="followed")
def _followed(cluster: HostCluster, monkeypatch: pytest.MonkeyPatch) -> HostCluster:
    """Return a cluster with more ALIAS records to a service than one entry can sign."""
    cluster.do(unchecked(ORIGIN, ONE))
    cluster.do(BatchCommand(tuple(alias(name, ORIGIN) for name in FOLLOWERS)))
    sign(cluster)
    monkeypatch.setattr("node.state.apply.hosts.FOLLOW_STEPS_MAX", FOLLOW_STEPS)
    return cluster


def test_signatures_of_followers_count_for_the_length_of_an_entry(followed):
    applied = followed.do(unchecked(ORIGIN, TWO))
    assert {followed.answer(name) for name in FOLLOWERS} == {ONE, TWO}
    assert applied.steps < 2 * FOLLOW_STEPS


def test_followers_whose_records_stay_are_not_postponed(followed):
    changed = followed.do(unchecked(ORIGIN, ONE, selection="weighted")).changed
    assert set(changed.publishers) == set(map(from_text, (ORIGIN, *FOLLOWERS)))


def test_later_change_does_not_end_the_wait_for_the_followers_of_an_earlier_one(followed):
    index = followed.do(unchecked(ORIGIN, TWO)).result.index
    followed.do(unchecked(ORIGIN, THREE))
    assert ONE in map(followed.answer, FOLLOWERS)
    assert has_stale_publishers(followed.state, index, zones=set())


# --- backups --------------------------------------------------------------------------------------


def test_a_restored_cluster_keeps_addresses_and_follows_its_zones(aliased):
    aliased.do(record(ORIGIN, "A", TWO))
    aliased.do(alias(WWW, ORIGIN))
    pieces = tuple(pieces_for_log(snapshot.dump(aliased.state)))
    members = aliased.state.members
    aliased.state = State(format=FORMAT)
    aliased.do(StartRestore("sum", members, 1, 100))
    aliased.do(RestorePieces("sum", 0, pieces))
    assert aliased.answer(APEX) == ONE
    assert aliased.host(APEX).reports == ()
    aliased.do(record(ORIGIN, "A", THREE))
    assert aliased.answer(WWW) == THREE


def test_a_plan_leaves_the_cname_of_a_service_alone(cluster):
    put = pool(WWW, CDN_A, answer="cname")
    cluster.do(put)
    cluster.do(mail := record(APEX, "MX", "10 mail.example.net."))
    desired = DesiredState(
        (PutZone(ORG, SETTINGS, (mail.changes[0].rrset,)), PutZone(COM, SETTINGS)), (put.service,)
    )
    assert not make_plan(cluster.state, desired, prune=True).steps


def test_a_backup_whose_alias_has_no_record_is_refused(aliased):
    row = aliased.state.aliases[ORG]
    other = replace(row, definition=replace(row.definition, target=CDN_A))
    with pytest.raises(AssertionError, match="does not match its records"):
        restored(replace(aliased.state, aliases=aliased.state.aliases.set(ORG, other)))


@pytest.mark.parametrize("value", [CDN_A, HostName("a..b"), HostName("bücher.example")])
def test_a_backup_with_an_invalid_retired_value_is_refused(aliased, value):
    """Else the entry that deletes the ALIAS would fail on all nodes."""
    row = replace(aliased.state.aliases[ORG], retired=(value,))
    with pytest.raises(AssertionError, match="cannot be restored"):
        restored(replace(aliased.state, aliases=aliased.state.aliases.set(ORG, row)))


@pytest.mark.parametrize("field", ["published", "retired"])
def test_a_backup_whose_service_has_a_host_name_for_an_address_is_refused(cluster, field):
    put = pool("www.example.org", "192.0.2.1", LB)
    services = cluster.do(put).state.services
    row = replace(services[put.service.fqdn], **{field: (CDN_A,)})
    with pytest.raises(AssertionError, match="cannot be restored"):
        restored(replace(cluster.state, services=services.set(put.service.fqdn, row)))


def test_inner_services_follow_first_so_that_outer_ones_change_once():
    cluster = HostCluster()
    cluster.do(record("host.example.org", "A", "192.0.2.1"))
    cluster.do(unchecked("inner.example.org", "host.example.org"))
    cluster.do(unchecked("app.example.org", "host.example.org", "inner.example.org"))

    events = cluster.do(record("host.example.org", "A", "192.0.2.2")).changed.events

    changed = [event.subject for event in events if event.kind == "service.records_changed"]
    assert changed == ["inner.example.org.", "app.example.org."]
