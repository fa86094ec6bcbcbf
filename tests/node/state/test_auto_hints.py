"""HTTPS and SVCB records with ``ipv4hint=auto`` and ``ipv6hint=auto``."""

import dns.message
import dns.rdata
import dns.update
import msgspec
import pytest
from dns.rdataclass import IN
from dns.rdatatype import RdataType

from node.dns.message import BadRecord, iter_records
from node.dns.query import parse
from node.dns.transfer import axfr, ixfr
from node.push.desired_rrsets import desired_rrsets
from node.state import snapshot
from node.state.apply import overrides, votes
from node.state.apply.push_targets import TARGET
from node.state.auto_hints import FOLLOWERS_MAX, iter_hint_findings
from node.state.changes.audit_log import find_entry
from node.state.changes.plan import DesiredState, make_plan
from node.state.changes.undo import plan_undo
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    CommitImport,
    DeleteService,
    ExpireLeases,
    HealthVote,
    LeasePeriod,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import (
    AddRdatas,
    ApplySchedule,
    DeleteRRset,
    EndpointKey,
    LeaseRequest,
    PutRRset,
    RemoveRdatas,
    SetOverrides,
    Target,
)
from node.state.state import Accepted, Refused
from node.zone.check import check_zone
from node.zone.lease import LeaseKey
from node.zone.name import ROOT, from_text
from node.zone.rdata_text import rdata_from_input, rdata_to_text
from node.zone.rrset import SOA, BadRdata, served_rrset
from tests.support.dns.classes import OFFICE, OTHER, Server, put, question
from tests.support.state.classes import SIGN, for_class
from tests.support.state.hosts import HostCluster, pool, put_alias
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.signing import findings

HTTPS = 65
AUTO = '1 . alpn="h2" ipv4hint=auto ipv6hint=auto'
ALL = '1 . alpn="h2" ipv4hint="192.0.2.1,192.0.2.2,192.0.2.3"'
WITHOUT_SECOND = '1 . alpn="h2" ipv4hint="192.0.2.1,192.0.2.3"'
NO_HINTS = '1 . alpn="h2"'


def answered(server: Server, label: str = "www") -> str:
    """Return the HTTPS records on which the table and the main process agree; a signed zone is validated."""
    response = server.ask(question(label, HTTPS, dnssec=True), OTHER)
    if ZONE in server.cluster.state.signing:
        server.validate(response)
    return " | ".join(sorted(map(str, response.answer[0])))


def wire_text(rdata: bytes) -> str:
    return dns.rdata.from_wire("IN", "HTTPS", rdata, 0, len(rdata)).to_text()


@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        ("1 . ipv6hint=auto alpn=h2 ipv4hint=auto", AUTO),
        ('1 . ipv4hint="auto" ipv6hint=::', '1 . ipv4hint=auto ipv6hint="::"'),
        ('1 . ( key999="a ipv4hint=auto b"\n ipv6hint=auto)', '1 . ipv6hint=auto key999="a ipv4hint=auto b"'),
        ("1 . port=1 ; ipv4hint=auto", '1 . port="1"'),
    ],
)
def test_text(typed: str, shown: str) -> None:
    rdata = rdata_from_input(HTTPS, typed, ZONE)
    assert rdata_to_text(HTTPS, rdata) == shown
    assert rdata_from_input(HTTPS, shown, None) == rdata


@pytest.mark.parametrize(
    "text", ["0 www ipv4hint=auto", "1 . ipv4hint=auto,192.0.2.1", r"\# 8 0001000004000100"]
)
def test_bad_text(text: str) -> None:
    with pytest.raises(BadRdata):
        rdata_from_input(HTTPS, text, ZONE)


@pytest.mark.parametrize("is_signed", [False, True])
def test_hints_follow_a_service_in_the_same_version(is_signed: bool) -> None:
    server = Server(put("www", "HTTPS", AUTO), put("@", "HTTPS", AUTO.replace(".", "WWW")), *[SIGN] * is_signed)
    assert answered(server) == ALL
    serial = server.cluster.state.zones[ZONE].serial
    server.vote("192.0.2.2", up=False)
    assert answered(server) == WITHOUT_SECOND
    assert answered(server, "@") == WITHOUT_SECOND.replace(" . ", " WWW.example.org. ")
    zone = server.cluster.state.zones[ZONE]
    assert zone.serial == serial + 1
    assert findings(zone) == []
    server.do(put("www", "HTTPS", AUTO))
    assert zone is server.cluster.state.zones[ZONE]
    server.do(DeleteService(WWW))
    assert answered(server) == NO_HINTS


def test_hints_follow_plain_records_and_leave_mandatory() -> None:
    server = Server(put("a", "HTTPS", "1 . mandatory=ipv4hint,ipv6hint ipv4hint=auto ipv6hint=auto"), SIGN)
    assert answered(server, "a") == "1 ."
    server.do(put("a", "AAAA", "2001:db8::1"))
    assert answered(server, "a") == '1 . mandatory="ipv6hint" ipv6hint="2001:db8::1"'


def test_records_that_become_equal_are_answered_once() -> None:
    server = Server(ChangeZone(ZONE, (PutRRset(rrset("a", "HTTPS", AUTO, NO_HINTS)),)), SIGN)
    assert answered(server, "a") == NO_HINTS


def test_no_hints_while_answers_vary() -> None:
    server = Server(put("www", "HTTPS", AUTO), put("mail", "HTTPS", AUTO))
    assert answered(server, "mail") == NO_HINTS
    server.do(for_class("office", "mail", "A"))
    assert answered(server, "mail") == f'{NO_HINTS} ipv4hint="192.0.2.25"'
    server.do(PutService(service("192.0.2.1", "192.0.2.2", "192.0.2.3", selection="sticky")))
    assert answered(server) == NO_HINTS
    state = server.cluster.state
    (finding,) = iter_hint_findings(state, state.zones[ZONE])
    assert "differ by client or weight" in finding.text


def test_transfers_and_pushes_have_addresses() -> None:
    target = Target("far", "rfc2136", "192.0.2.53:53", records="all")
    server = Server(put("www", "HTTPS", AUTO), TARGET.put(target))
    serial = server.cluster.state.zones[ZONE].serial
    server.vote("192.0.2.2", up=False)
    state = server.cluster.state
    zone = state.zones[ZONE]
    query = parse(question("@", 252))
    soa = zone.get(ZONE, SOA)
    assert query is not None
    assert soa is not None
    for messages, expected in (
        (axfr(query, zone, soa), [WITHOUT_SECOND]),
        (ixfr(query, zone, soa, serial), [WITHOUT_SECOND]),
    ):
        answer = dns.message.from_wire(next(messages), xfr=True, one_rr_per_rrset=True).answer
        assert [str(records[0]) for records in answer if records.rdtype == HTTPS][-1:] == expected
    (pushed,) = (desired for desired in desired_rrsets(state, target)[0].rrsets if desired.type == HTTPS)
    assert list(map(wire_text, pushed.rdatas)) == [WITHOUT_SECOND]
    assert list(map(wire_text, pushed.owned)) == [ALL]


def test_remove_and_undo_after_a_failover() -> None:
    server = Server(put("www", "HTTPS", AUTO))
    cluster = server.cluster
    entry = find_entry(cluster.state.audit, cluster.state.index)
    assert entry is not None
    server.vote("192.0.2.2", up=False)
    (difference,) = plan_undo(cluster.state, entry, lambda: None).differences
    assert difference.change == "removed"
    server.do(ChangeZone(ZONE, (RemoveRdatas(rrset("www", "HTTPS", AUTO)),)))
    zone = cluster.state.zones[ZONE]
    assert zone.get(WWW, HTTPS) is None
    assert dict(zone.hint_followers) == {}


def test_hints_follow_after_a_restart() -> None:
    server = Server(put("www", "HTTPS", AUTO))
    server.cluster.state = snapshot.load(snapshot.dump(server.cluster.state))
    server.vote("192.0.2.2", up=False)
    assert answered(server) == WITHOUT_SECOND


def test_failover_during_an_import() -> None:
    server = Server(put("www", "HTTPS", AUTO))
    server.do(StageImport("i", ZONE, 0, (PutRRset(rrset("new", "HTTPS", AUTO.replace(".", "www"))),)))
    server.vote("192.0.2.2", up=False)
    server.do(CommitImport(ZONE, "i", 1))
    assert answered(server) == WITHOUT_SECOND
    assert answered(server, "new") == WITHOUT_SECOND.replace(" . ", " www.example.org. ")


def test_import_fills_in_hints() -> None:
    server = Server()
    server.do(StageImport("i", ZONE, 0, (PutRRset(rrset("www", "HTTPS", AUTO)),)))
    server.do(CommitImport(ZONE, "i", 1))
    assert answered(server) == ALL


def test_new_zone_has_hints(cluster: MemoryCluster) -> None:
    apex = from_text("example.net")
    rrsets = (rrset("example.net.", "HTTPS", AUTO), rrset("example.net.", "A", "192.0.2.9"))
    cluster.do(PutZone(apex, SETTINGS, rrsets))
    stored = cluster.state.zones[apex].get(apex, HTTPS)
    assert stored is not None
    assert wire_text(served_rrset(stored).rdatas[0]) == f'{NO_HINTS} ipv4hint="192.0.2.9"'


def test_refusals() -> None:
    cluster = Server().cluster
    many = [PutRRset(rrset(f"n{number}", "HTTPS", "1 www ipv4hint=auto")) for number in range(FOLLOWERS_MAX)]
    assert isinstance(cluster.do(ChangeZone(ZONE, tuple(many))).result, Accepted)
    nine = [f"{priority} . ipv4hint=auto" for priority in range(1, 10)]
    for command, reason in (
        (put("a", "HTTPS", "1 cdn.example.net. ipv4hint=auto"), "need a target in this zone"),
        (for_class("office", "mail", "HTTPS", AUTO), "records of a class cannot have automatic hints"),
        (put("www", "HTTPS", AUTO), "at most 100 names"),
        (StageImport("i", ZONE, 0, put("www", "HTTPS", AUTO).changes), "at most 100 names"),
        (ChangeZone(ZONE, (PutRRset(rrset("a", "HTTPS", *nine)),)), "at most 8 records"),
        (put("a", "HTTPS", f"{AUTO} key999={'x' * 4000}"), "4096 bytes"),
    ):
        result = cluster.do(command).result
        assert isinstance(result, Refused)
        assert reason in result.detail
    cluster.do(ChangeZone(ZONE, (DeleteRRset(from_text("n0", ZONE), HTTPS),)))
    assert isinstance(cluster.do(put("www", "HTTPS", AUTO)).result, Accepted)


def test_zone_check(cluster: MemoryCluster) -> None:
    cluster.do(put("www", "HTTPS", "1 . ipv4hint=192.0.2.2,192.0.2.99"))
    cluster.do(put("bare", "HTTPS", AUTO))
    zone = cluster.state.zones[ZONE]
    (literal,) = iter_hint_findings(cluster.state, zone)
    assert "the hint 192.0.2.2 is an endpoint of the service www.example.org." in literal.text
    (idle,) = (finding for finding in check_zone(zone.iter_rrsets(), ZONE) if finding.type == HTTPS)
    assert "bare.example.org. has no A or AAAA records" in idle.text


def test_hints_of_an_alias_follow_the_service_behind_it() -> None:
    alias = put_alias(from_text("a", ZONE), ZONE, "www.example.org")
    server = Server(alias, put("a", "HTTPS", AUTO), SIGN)
    server.vote("192.0.2.2", up=False)
    assert answered(server, "a") == WITHOUT_SECOND
    server.do(PutService(service("192.0.2.1", "192.0.2.2", "192.0.2.3", selection="weighted")))
    assert answered(server, "a") == NO_HINTS


def test_alias_has_no_hints_while_classes_have_addresses_at_its_service() -> None:
    inner = put_alias(from_text("b", ZONE), ZONE, "www.example.org")
    outer = put_alias(from_text("a", ZONE), ZONE, "b.example.org")
    server = Server(inner, outer, put("a", "HTTPS", AUTO), SIGN)
    server.do(for_class("office", "www", "A", "10.0.0.1"))
    assert server.data("a", OFFICE) == "10.0.0.1"
    assert answered(server, "a") == NO_HINTS
    server.do(for_class("office", "www", "A"))
    assert answered(server, "a") == ALL


def test_alias_follows_the_nearest_records_of_a_class_in_a_chain() -> None:
    inner = put_alias(from_text("b", ZONE), ZONE, "www.example.org")
    outer = put_alias(from_text("a", ZONE), ZONE, "b.example.org")
    server = Server(inner, outer, put("a", "HTTPS", AUTO), SIGN)
    server.do(for_class("office", "b", "A", "10.0.0.2"))
    assert answered(server, "a") == NO_HINTS

    server.do(for_class("office", "www", "A", "10.0.0.1"))
    assert server.data("a", OFFICE) == "10.0.0.2"


def test_hints_return_when_a_weighted_service_leaves_its_records() -> None:
    weighted = PutService(service("192.0.2.1", "192.0.2.2", "192.0.2.3", selection="weighted"))
    alias = put_alias(from_text("a", ZONE), ZONE, "www.example.org")
    server = Server(weighted, alias, put("www", "HTTPS", AUTO), put("a", "HTTPS", AUTO))
    assert NO_HINTS == answered(server) == answered(server, "a")
    server.do(DeleteService(WWW, keep_records=True))
    assert ALL == answered(server) == answered(server, "a")


def test_alias_loses_its_hints_when_its_cname_moves_to_a_weighted_service() -> None:
    """The addresses of the ALIAS stay the same."""
    addresses = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
    server = Server(
        PutService(service(*addresses, selection="weighted", ttl=30)),
        ChangeZone(ZONE, (PutRRset(rrset("fixed", "A", *addresses)),)),
        ChangeZone(ZONE, (PutRRset(rrset("hop", "CNAME", "fixed", ttl=5)),)),
        put_alias(from_text("a", ZONE), ZONE, "hop.example.org"),
        put("a", "HTTPS", AUTO),
    )
    assert answered(server, "a") == ALL

    server.do(ChangeZone(ZONE, (PutRRset(rrset("hop", "CNAME", "www", ttl=5)),)))
    assert answered(server, "a") == NO_HINTS


def test_vote_without_a_new_verdict_does_not_touch_hints() -> None:
    vote = CastVotes("ns1", (HealthVote(WWW, "192.0.2.2", False),))
    assert Server().cluster.do(vote).steps == Server(put("www", "HTTPS", AUTO)).cluster.do(vote).steps


def test_mark_is_not_read_from_a_message() -> None:
    update = dns.update.UpdateMessage("example.org.")
    update.add("www", 60, dns.rdata.GenericRdata(IN, RdataType.HTTPS, rdata_from_input(HTTPS, AUTO, ZONE)))
    with pytest.raises(BadRecord):
        list(iter_records(update.to_wire()))


def test_plan_has_no_difference(cluster: MemoryCluster) -> None:
    cluster.do(put("www", "HTTPS", AUTO))

    def count_differences(text: str) -> int:
        zones = (PutZone(ZONE, SETTINGS, (rrset("www", "HTTPS", text),)),)
        plan = make_plan(cluster.state, DesiredState(zones, (cluster.state.services[WWW].service,)))
        return len(plan.differences)

    assert count_differences(AUTO) == 0
    assert count_differences(ALL) == 1


def test_lease_of_a_record_ends_after_a_failover() -> None:
    written = rrset("www", "HTTPS", AUTO)
    key = LeaseKey(ZONE, WWW, HTTPS, written.rdatas[0])
    server = Server(ChangeZone(ZONE, (AddRdatas(written),), leases=(LeaseRequest(key, 60),)))
    server.vote("192.0.2.2", up=False)
    assert answered(server) == WITHOUT_SECOND
    server.do(ExpireLeases((LeasePeriod(key, server.cluster.state.leases[key].index),)))
    assert server.cluster.state.zones[ZONE].get(WWW, HTTPS) is None


POOLS = ("a.example.org", "b.example.org")


@pytest.fixture(name="pools")
def _pools() -> HostCluster:
    """Two services, each with two RRsets that follow it."""
    cluster = HostCluster()
    for name in POOLS:
        cluster.do(pool(name, "192.0.2.1", "192.0.2.2"))
        for owner in (name, f"www.{name}"):
            cluster.do(put(f"{owner}.", "HTTPS", f"1 {name}. ipv4hint=auto"))
    return cluster


def count_addresses(cluster: HostCluster) -> list[int]:
    return [len(cluster.answer(name).split()) for name in POOLS]


def test_schedule_counts_hints(pools: HostCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(overrides, "SCHEDULED_MAX", 3)
    endpoints = tuple(EndpointKey(from_text(name), "192.0.2.1") for name in POOLS)
    pools.do(SetOverrides(endpoints, "drain", until_ms=pools.now_ms + 1000))
    for expected in ([2, 1], [2, 2]):
        pools.wait(1)
        assert count_addresses(pools) == expected


def test_evaluation_for_new_members_counts_hints(pools: HostCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(votes, "EVALUATED_MAX", 3)
    pools.do(CastVotes("ns1", tuple(HealthVote(from_text(name), "192.0.2.1", False) for name in POOLS)))
    # Only ns1 is left, so its votes decide.
    pools.state = msgspec.structs.replace(pools.state, members=pools.state.members[:1], evaluate_from=ROOT)
    for expected in ([1, 2], [1, 1]):
        pools.do(ApplySchedule(0))
        assert count_addresses(pools) == expected
    assert pools.state.evaluate_from is None
