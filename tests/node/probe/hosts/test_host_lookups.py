"""Lookups, reports and probes of host names."""

import asyncio
from ipaddress import ip_network
from itertools import pairwise
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from node.config.schema import ChecksTable
from node.health.check import NO_CHECK, Check, Part
from node.health.service import Endpoint, HostName
from node.probe.hosts import address_reporter, host_lookups
from node.probe.hosts.host_lookups import LOOKUPS_MAX
from node.probe.hosts.host_probe import with_host
from node.probe.hosts.resolver import AddressAnswer
from node.probe.prober import Prober
from node.probe.shares import current_share, is_limited_check
from node.probe.trials import Trial
from node.state.model.command import AddressReport, ClearVotes, DeleteService, PutZone, ReportAddresses
from node.state.model.zone_settings import ZoneSettings
from node.state.publishers import addresses_of, published_addresses
from node.util.egress import EgressPolicy
from node.util.faults import faults
from node.zone.name import from_text
from node.zone.rrset import AAAA, A
from tests.support.probe.faulty_servers import eventually, listening, responds, server_tls
from tests.support.probe.http_servers import OK, moved, recording
from tests.support.probe.probers import probe_times, run_probers
from tests.support.probe.resolvers import HANGS, SERVFAIL, StubResolver
from tests.support.probe.virtual_time import (
    ALONE,
    REFUSED,
    SILENT,
    UNTRIED,
    ZONE,
    World,
    not_committed,
    service,
    until,
)
from tests.support.state.hosts import record

LB = "lb.example.net"
WWW = from_text("www.example.test")
SETTINGS = ZoneSettings(nameservers=(from_text("ns1.example.net"),), contact=from_text("host.example.net"))
ONE = ("ns1",)


def alias(name="www", target=LB):
    return service(name, target, check=NO_CHECK)


def resolving(*addresses, **options):
    resolver = StubResolver()
    resolver.put(LB, *addresses, **options)
    return resolver


def addresses(world, name="www", target=LB):
    return addresses_of(world.state.services[from_text(f"{name}.example.test")], target)


def report_commands(world):
    return [command for command in world.proposed if isinstance(command, ReportAddresses)]


def reports(world):
    return [report.addresses for command in report_commands(world) for report in command.reports]


def run_for(seconds, world, resolver, *nodes, **options):
    run_probers(world, lambda _: asyncio.sleep(seconds), *nodes, resolver=resolver, **options)


def with_writable(*names, deny=()):
    """Return a policy for a cluster in which limited clients can write only these names."""
    egress = EgressPolicy(deny=map(ip_network, deny))
    egress.is_writable = {*map(from_text, names)}.__contains__
    return egress


def now_s():
    return asyncio.get_running_loop().time()


def failed_lookups():
    return [fault.text for fault in faults.present() if fault.code == "lookup_failed"]


def test_name_is_looked_up_once_for_all_services_and_reported_once():
    world = World(alias("www"), alias("shop"), nodes=ONE)
    resolver = resolving("192.0.2.1", ttl_s=59)
    run_for(590, world, resolver)
    assert resolver.queries == {(LB, A): 10, (LB, AAAA): 10}
    assert [len(command.reports) for command in report_commands(world)] == [2]
    assert addresses(world) == ("192.0.2.1",)
    assert world.probed == []
    run_for(60, world, resolver)  # a restart
    assert len(report_commands(world)) == 1


def test_service_of_one_family_reports_and_probes_only_that_one():
    world = World(replace(service("www", LB), family="ipv6"), alias("shop"), nodes=ONE)
    run_for(10, world, resolving("192.0.2.1", "2001:db8::1"))
    assert sorted(reports(world)) == [("192.0.2.1", "2001:db8::1"), ("2001:db8::1",)]
    assert addresses(world) == ("2001:db8::1",)
    assert "2001:db8::1" in str(world.probed)
    assert "192.0.2.1" not in str(world.probed)


@pytest.mark.parametrize(
    ("family", "address", "other_type"), [("ipv4", "192.0.2.1", AAAA), ("ipv6", "2001:db8::1", A)]
)
def test_service_of_one_family_ignores_failures_of_the_other(family, address, other_type):
    world = World(replace(alias(), family=family), nodes=ONE)
    resolver = resolving(address)
    run_for(5, world, resolver)
    resolver.put(LB)
    resolver.answers[LB, other_type] = SERVFAIL
    run_for(300, world, resolver)
    assert reports(world) == [(address,), ()]
    assert world.state.services[WWW].hosts[LB].unresolved_ms


def test_service_of_one_family_withdraws_its_report_if_only_that_family_fails():
    world = World(replace(alias(), family="ipv6"), nodes=ONE)
    resolver = resolving("192.0.2.1", "2001:db8::1")
    run_for(5, world, resolver)
    resolver.answers[LB, AAAA] = SERVFAIL
    run_for(300, world, resolver)
    assert reports(world) == [("2001:db8::1",), None]
    assert addresses(world) == ("2001:db8::1",)


def test_interval_has_limits_and_ignores_a_missing_family():
    world = World(alias("a", "short.test"), alias("b", "long.test"))
    resolver = StubResolver()
    resolver.put("short.test", "192.0.2.1", ttl_s=0)
    resolver.put("long.test", "192.0.2.1", ttl_s=86_400)
    resolver.answers["long.test", AAAA] = AddressAnswer(ttl_s=0)
    run_for(595, world, resolver)
    assert resolver.queries["short.test", A] == 60
    assert resolver.queries["long.test", AAAA] == 2


def test_missing_ipv6_address_is_asked_for_again_after_its_negative_ttl():
    world = World(alias(), nodes=ONE)
    resolver = resolving("192.0.2.1")
    resolver.answers[LB, AAAA] = AddressAnswer(ttl_s=95)

    async def script(_):
        await asyncio.sleep(205)
        assert resolver.queries == {(LB, A): 21, (LB, AAAA): 3}
        resolver.put(LB, "2001:db8::1")
        await asyncio.sleep(10)

    run_probers(world, script, resolver=resolver)
    assert reports(world) == [("192.0.2.1",), ("2001:db8::1",)]


def test_only_voters_look_up_and_only_while_a_service_needs_it():
    world = World(alias())
    resolver = resolving("192.0.2.1")
    run_for(30, world, resolver, "replica")
    assert not resolver.queries

    async def script(_):
        await until(lambda: reports(world))
        world.do(DeleteService(WWW))
        await asyncio.sleep(60)

    run_probers(world, script, resolver=resolver)
    assert resolver.queries[LB, A] == 1


def test_lost_and_cleared_reports_are_sent_again_once_a_second():
    world = World(alias(), nodes=ONE)
    world.outcomes = [not_committed(), not_committed()]

    async def script(_):
        times = []
        for count in (1, 2, 3):
            await until(lambda count=count: len(reports(world)) == count)
            times.append(now_s())
        await until(lambda: addresses(world))
        world.do(ClearVotes("ns1"))
        await until(lambda: len(reports(world)) == 4, limit_s=2)
        return times

    times = run_probers(world, script, resolver=resolving("192.0.2.1"))
    assert all(1 <= later - sooner < 1.1 for sooner, later in pairwise(times))


def test_failing_resolver_changes_no_address_and_is_a_problem():
    world = World(alias(), nodes=ONE)
    resolver = resolving("192.0.2.1")

    async def script(prober):
        await until(lambda: addresses(world))
        resolver.fail(LB)
        await asyncio.sleep(100)
        assert reports(world) == [("192.0.2.1",)]
        assert LB in failed_lookups()[0]
        assert prober.summary().host_names_failing == 1
        await asyncio.sleep(200)
        assert reports(world) == [("192.0.2.1",), None]
        assert addresses(world) == ("192.0.2.1",)
        resolver.put(LB, "192.0.2.2")
        await until(lambda: addresses(world) == ("192.0.2.2",) and not failed_lookups(), limit_s=12)

    run_probers(world, script, resolver=resolver)


def test_hanging_voter_does_not_hold_up_a_target_that_differs_by_voter():
    world = World(alias())
    resolver = resolving("192.0.2.1")

    async def script(prober):
        for node, address in (("ns2", "192.0.2.2"), ("ns3", "192.0.2.3")):
            world.do(ReportAddresses(node, (AddressReport(WWW, LB, (address,)),)))
        await until(lambda: addresses(world) == ("192.0.2.1",))
        resolver.fail(LB, HANGS)
        await until(lambda: prober.lookups.result(WWW, world.state.services[WWW].hosts[LB]).error, limit_s=20)
        await asyncio.sleep(5)
        assert addresses(world) == ("192.0.2.1",)  # one failure changes nothing
        await until(lambda: addresses(world) == ("192.0.2.2",), limit_s=20)

    run_probers(world, script, "ns1", resolver=resolver)


def test_failing_family_keeps_its_addresses_also_after_a_restart():
    world = World(alias(), nodes=ONE)
    resolver = resolving("192.0.2.1", "2001:db8::1")
    run_for(5, world, resolver)
    resolver.put(LB, "192.0.2.2")
    resolver.answers[LB, AAAA] = HANGS
    run_for(600, world, resolver)
    assert reports(world) == [("192.0.2.1", "2001:db8::1"), ("192.0.2.2", "2001:db8::1")]


def test_name_that_vanishes_from_a_cache_by_halves_is_reported_once():
    world = World(alias(), nodes=ONE)
    resolver = resolving("192.0.2.1", "2001:db8::1")

    async def script(_):
        for type_ in (A, AAAA):
            await asyncio.sleep(30)
            del resolver.answers[LB, type_]
        await asyncio.sleep(30)

    run_probers(world, script, resolver=resolver)
    assert reports(world) == [("192.0.2.1", "2001:db8::1"), ()]


def test_hanging_names_do_not_delay_a_working_one():
    world = World(alias(), nodes=ONE)
    resolver = resolving("192.0.2.1")

    async def script(_):
        await until(lambda: addresses(world))
        for number in range(300):
            resolver.fail(f"h{number}.test", HANGS)
            world.put(alias(f"h{number}", f"h{number}.test"))
        for address in ("192.0.2.2", "192.0.2.3", "192.0.2.4"):
            resolver.put(LB, address)
            await until(lambda address=address: addresses(world) == (address,), limit_s=11, every_s=0.5)

    run_probers(world, script, resolver=resolver)
    assert LOOKUPS_MAX <= resolver.running_max <= 2 * LOOKUPS_MAX + 2


def put_hanging_names(world, resolver, zone, count):
    for number in range(count):
        target = f"h{number}.{zone}"
        resolver.fail(target, HANGS)
        world.put(
            replace(alias(target=target), fqdn=from_text(f"a{number}.{zone}"), zone=from_text(zone)),
            is_limited=True,
        )


def test_zones_with_hanging_names_leave_lookups_for_the_next_zone():
    world = World(nodes=ONE)
    resolver = resolving("192.0.2.1")

    async def script(_):
        for number in range(4):
            put_hanging_names(world, resolver, f"zone{number}.test", 50)
        await asyncio.sleep(1.5)
        world.put(alias(), is_limited=True)
        await until(lambda: resolver.queries[LB, A], limit_s=1)

    run_probers(world, script, resolver=resolver)


@pytest.mark.parametrize("is_limited", [True, False])
def test_zone_cannot_delay_a_name_by_asking_for_it_first(is_limited):
    world = World(nodes=ONE)
    resolver = resolving("192.0.2.1")
    other = from_text("other.test")

    async def script(_):
        put_hanging_names(world, resolver, "other.test", 100)
        await asyncio.sleep(1)
        world.put(replace(alias(), fqdn=other, zone=other), is_limited=True)
        await asyncio.sleep(1)
        assert not resolver.queries[LB, A]
        world.put(alias(), is_limited=is_limited)
        await until(lambda: resolver.queries[LB, A], limit_s=1)

    run_probers(world, script, resolver=resolver)


def test_many_reports_of_one_zone_do_not_delay_another_zone(monkeypatch):
    monkeypatch.setattr(address_reporter, "REPORTS_MAX", 5)
    world = World(*(alias(f"a{number}") for number in range(100)), nodes=ONE)
    resolver = resolving("192.0.2.1")
    resolver.put("cdn.test", "192.0.2.2")
    other = from_text("other.test")

    async def script(_):
        await until(lambda: reports(world))
        world.put(replace(alias(target="cdn.test"), fqdn=other, zone=other))
        await until(lambda: ("192.0.2.2",) in reports(world), limit_s=3)

    run_probers(world, script, resolver=resolver)


def test_rotating_pool_is_reported_rarely():
    world = World(alias(), nodes=ONE)
    resolver = StubResolver()

    async def script(_):
        for number in range(120):
            resolver.put(LB, f"192.0.2.{number}")
            await asyncio.sleep(10)

    run_probers(world, script, resolver=resolver)
    assert 5 <= len(reports(world)) <= 9


def test_cnames_that_lead_back_are_reported():
    world = World(alias(), alias("shop", "cdn.test"), alias("other", "cdn.test"), nodes=ONE)
    resolver = resolving("192.0.2.1", cnames=(from_text("shop.example.test"),))
    resolver.put("cdn.test", "192.0.2.1", cnames=(WWW,))
    run_for(15, world, resolver)
    host = world.state.services[WWW].hosts[LB]
    assert "lead back to www.example.test" in host.problem
    assert addresses(world, "other", "cdn.test") == ("192.0.2.1",)


def test_cname_to_the_own_wildcard_is_a_loop():
    world = World(alias("*.app"), nodes=ONE)
    world.do(PutZone(ZONE, SETTINGS))
    run_for(5, world, resolving("192.0.2.1", cnames=(from_text("a.app.example.test"),)))
    assert "lead back" in world.state.services[from_text("*.app.example.test")].hosts[LB].problem


def test_limited_client_cannot_tell_an_internal_name_from_a_missing_one():
    world = World(alias("admin", "db.corp.test"), nodes=ONE)
    resolver = resolving("10.0.0.1", "192.0.2.1")
    resolver.put("db.corp.test", "10.0.0.2")
    for name, target in (("www", LB), ("a", "db.corp.test"), ("b", "no.corp.test")):
        world.put(service(name, target), is_limited=True)
    run_for(30, world, resolver)

    def visible(name, target):
        stored = world.state.services[from_text(f"{name}.example.test")]
        host = stored.hosts[target]
        ((_, state),) = stored.endpoints
        return repr((host.addresses, host.problem, host.reports, state.verdict, state.votes)).replace(
            target, ""
        )

    assert visible("a", "db.corp.test") == visible("b", "no.corp.test")
    assert addresses(world) == ("192.0.2.1",)
    assert addresses(world, "admin", "db.corp.test") == ("10.0.0.2",)
    assert {address for *_, address in world.probed} == {"192.0.2.1"}


def test_limited_client_cannot_tell_a_failing_name_from_a_missing_one():
    world = World(nodes=ONE)
    resolver = resolving("192.0.2.1")
    resolver.fail("db.corp.test", SERVFAIL)
    for name, target in (("www", LB), ("a", "db.corp.test"), ("b", "no.corp.test")):
        world.put(service(name, target), is_limited=True)

    def visible(name, target):
        stored = world.state.services[from_text(f"{name}.example.test")]
        host = stored.hosts[target]
        health = dict(stored.endpoints)[target]
        votes = [(vote.up, vote.evidence) for _, vote in health.votes]
        return repr((host, health.verdict, votes, health.withdrawn_votes)).replace(target, "")

    async def script(_):
        await asyncio.sleep(300)
        assert visible("a", "db.corp.test") == visible("b", "no.corp.test")
        assert failed_lookups() == []
        resolver.fail(LB, SERVFAIL)
        await asyncio.sleep(300)
        assert LB in failed_lookups()[0]

    run_probers(world, script, resolver=resolver)
    host = world.state.services[WWW].hosts[LB]
    assert host.addresses == ("192.0.2.1",)
    assert host.unresolved_ms == 0


def test_cname_in_our_zones_does_not_make_an_alias_of_an_administrator_reveal_an_internal_name():
    world = World(alias("www", "hop.example.test"), nodes=ONE)
    resolver = resolving("10.0.0.1", "127.0.0.1")
    world.do(PutZone(ZONE, SETTINGS))
    world.do(record("hop.example.test", "CNAME", f"{LB}."))
    run_for(5, world, resolver)
    assert reports(world) == [()]
    assert "[egress]" in world.state.services[WWW].hosts["hop.example.test"].problem
    run_for(5, world, resolver, egress=with_writable())
    assert reports(world) == [(), ("10.0.0.1", "127.0.0.1")]


def test_search_for_loops_has_a_limit(monkeypatch):
    targets = [f"h{number}.test" for number in range(30)]
    world = World(alias(), service("pool", *targets, check=NO_CHECK), nodes=ONE)
    resolver = StubResolver()
    resolver.put(LB, "192.0.2.1", cnames=(from_text("pool.example.test"),))
    for target in targets:
        resolver.put(target, "192.0.2.1", cnames=tuple(from_text(f"c{hop}.{target}") for hop in range(16)))
    searches = Mock(wraps=host_lookups.find_target)

    async def script(prober):
        await until(lambda: addresses(world))
        monkeypatch.setattr(host_lookups, "find_target", searches)
        return prober.lookups.result(WWW, world.state.services[WWW].hosts[LB])

    assert run_probers(world, script, resolver=resolver).addresses == ("192.0.2.1",)
    assert 0 < searches.call_count <= 100


def test_hanging_names_of_limited_clients_do_not_delay_a_new_name_of_an_administrator():
    world = World(nodes=ONE)
    resolver = resolving("192.0.2.1")
    for number in range(200):
        zone = from_text(f"tenant{number % 4}.test")
        resolver.fail(f"h{number}.test", HANGS)
        hanging = replace(alias(target=f"h{number}.test"), fqdn=from_text(f"h{number}", zone), zone=zone)
        world.put(hanging, is_limited=True)

    async def script(_):
        await asyncio.sleep(1)
        world.put(alias())
        await until(lambda: addresses(world), limit_s=1.5)

    run_probers(world, script, resolver=resolver)


def test_rebinding_does_not_reach_a_forbidden_address():
    world = World(nodes=ONE)
    resolver = resolving("192.0.2.1")
    world.put(service("www", LB), is_limited=True)

    async def script(_):
        await until(lambda: world.votes("www"))
        resolver.put(LB, "169.254.169.254")
        await asyncio.sleep(30)

    run_probers(world, script, resolver=resolver)
    assert reports(world) == [("192.0.2.1",), ()]
    assert {address for *_, address in world.probed} == {"192.0.2.1"}


def test_nodes_vote_on_each_agreed_address_also_while_the_resolver_is_dead():
    world = World(service("www", LB))
    resolver = resolving("192.0.2.1", "192.0.2.2")
    world.answers["192.0.2.1"] = REFUSED

    async def script(_):
        await asyncio.sleep(30)
        assert world.votes("www") == {"192.0.2.1": False, "192.0.2.2": True}
        assert published_addresses(world.state.services[WWW]) == ("192.0.2.2",)
        resolver.fail(LB, SERVFAIL)
        await asyncio.sleep(200)
        world.answers = {"192.0.2.2": REFUSED}
        await until(lambda: published_addresses(world.state.services[WWW]) == ("192.0.2.1",), limit_s=6)

    run_probers(world, script, "ns1", "ns2", "ns3", resolver=resolver)


def test_node_probes_what_the_majority_found_and_not_its_own_result():
    world = World(service("www", LB))
    for node in ("ns2", "ns3"):
        world.do(ReportAddresses(node, (AddressReport(WWW, LB, ("192.0.2.1",)),)))
    run_for(30, world, resolving("203.0.113.66"))
    assert {address for *_, address in world.probed} == {"192.0.2.1"}


def test_rotating_pool_with_a_check_costs_few_entries_and_a_stable_one_none():
    world = World(service("www", LB, interval_ms=10_000))
    resolver = StubResolver()
    changes = []

    async def script(_):
        for number in range(100):
            resolver.put(LB, *(f"192.0.2.{(4 * number + offset) % 200}" for offset in range(4)))
            await asyncio.sleep(10)
            assert len(published_addresses(world.state.services[WWW])) == 4
            changes.append(addresses(world))
        await asyncio.sleep(400)
        entries = len(world.log)
        await asyncio.sleep(200)
        assert len(world.log) == entries

    run_probers(world, script, "ns1", "ns2", "ns3", resolver=resolver)
    assert len(set(changes)) <= 9
    assert len(world.proposed) <= 6 * (len(set(changes)) + 1)  # a report and a vote of each node


def test_registered_address_is_not_probed_where_the_egress_policy_forbids_it():
    world = World(service("www", "in.example.test"), nodes=ONE)
    world.do(PutZone(ZONE, SETTINGS))
    world.do(record("in.example.test", "A", "192.0.2.1", "10.0.0.1", "169.254.169.254", "127.0.0.1"))
    run_for(30, world, StubResolver(), egress=with_writable(deny=["10.0.0.0/8"]))
    assert {address for *_, address in world.probed} == {"192.0.2.1", "127.0.0.1"}
    stored = world.state.services[WWW]
    assert published_addresses(stored) == ("127.0.0.1", "192.0.2.1")
    assert "[egress] deny" in dict(stored.endpoints)["10.0.0.1"].withdrawn_votes[0][1].evidence


METADATA = "100.100.100.200"
INNER = "in.example.test"


def registering(*services):
    world = World(*services, nodes=ONE)
    world.do(PutZone(ZONE, SETTINGS))
    return world


@pytest.mark.parametrize("answer", ["addresses", "cname"])
@pytest.mark.parametrize("records", [("A", "192.0.2.1", METADATA), ("CNAME", f"{LB}.")])
def test_no_record_of_our_zones_leads_a_probe_or_trial_to_a_forbidden_address(answer, records):
    world = registering(service("www", INNER, answer=answer))
    world.do(record(INNER, *records))

    async def script(prober):
        await asyncio.sleep(30)
        await prober.run_trial(Trial.of(world.state.services[WWW]))

    run_probers(world, script, resolver=resolving("192.0.2.1", METADATA))
    assert {address for *_, address in world.probed} == {"192.0.2.1"}


@pytest.mark.parametrize(("writable", "probed"), [((), {"10.0.0.1", "127.0.0.1"}), ((INNER,), set())])
def test_private_address_is_probed_only_if_no_limited_client_can_write_it(writable, probed):
    world = registering(service("pool", INNER, check=NO_CHECK), service("www", "pool.example.test"))
    world.do(record(INNER, "A", "10.0.0.1", "127.0.0.1"))
    run_for(30, world, StubResolver(), egress=with_writable(*writable))
    assert {address for *_, address in world.probed} == probed
    assert {
        key for key, state in world.state.services[WWW].endpoints if state.host and state.verdict == "up"
    } == probed


def test_forbidden_address_stays_so_while_a_cname_keeps_it():
    world = registering(service("www", INNER))
    resolver = StubResolver()
    resolver.fail(LB, SERVFAIL)
    world.do(record(INNER, "A", "169.254.169.254"))
    world.do(record(INNER, "A"))
    world.do(record(INNER, "CNAME", f"{LB}."))
    run_for(30, world, resolver)
    assert addresses(world, target=INNER) == ("169.254.169.254",)
    assert world.probed == []


def test_writer_of_a_name_cannot_raise_the_rate_of_probes_at_will():
    world = registering(service("www", INNER))

    async def script(_):
        for number in range(100):
            world.do(record(INNER, "A", *(f"203.0.{number}.{host}" for host in range(4))))
            await asyncio.sleep(0.1)

    run_probers(world, script, resolver=StubResolver())
    assert len(world.probed) <= 4 * 21  # twice a second, and not after each of the 100 writes


def test_votes_on_vanished_addresses_delay_no_failover():
    world = registering(service("www", INNER), service("shop", "192.0.2.1"))
    propose = world.propose

    async def move_and_propose(command):
        world.do(record(INNER, "A", f"203.0.113.{len(world.proposed)}"))
        return await propose(command)

    async def script(_):
        await asyncio.sleep(30)
        world.answers["192.0.2.1"] = REFUSED
        await until(lambda: any(probe.streak.vote is False for probe in world.slots()))
        await until(lambda: world.votes("shop") == {"192.0.2.1": False}, limit_s=0.2)

    world.propose = move_and_propose
    run_probers(world, script, resolver=StubResolver())


def test_stream_of_forbidden_addresses_delays_no_failover():
    world = registering(service("www", INNER, interval_ms=500, timeout_ms=400), service("shop", "192.0.2.1"))
    propose = world.propose

    async def propose_slowly(command):
        await asyncio.sleep(0.6)
        return await propose(command)

    async def script(_):
        for number in range(100):
            world.do(record(INNER, "A", *(f"169.254.0.{host}" for host in range(number, number + 8))))
            await asyncio.sleep(0.25)
            if number == 40:
                world.answers["192.0.2.1"] = REFUSED
        assert world.votes("shop") == {"192.0.2.1": False}

    world.propose = propose_slowly
    run_probers(world, script, resolver=StubResolver())


def test_addresses_of_a_limited_host_name_use_the_share_of_the_zone():
    world = World(nodes=ONE)
    world.put(service("www", LB), is_limited=True)
    run_for(10, world, resolving("198.51.100.1", "198.51.100.2"))
    assert [probe.share_zone for probe in world.slots()] == [ZONE, ZONE]


@pytest.mark.parametrize("is_writable", [True, False])
def test_addresses_that_a_limited_client_registers_use_the_share_of_its_zone(is_writable):
    """Not that of the service's zone. The check stays the administrator's."""
    other = from_text("other.test")
    world = registering(replace(service("www", INNER), fqdn=other, zone=other))
    world.do(record(INNER, "A", "192.0.2.1"))
    seen = set()

    async def script(prober):
        run = prober._run

        async def run_and_note(*arguments):
            zones = [zone for zone, share in prober._shares._shares.items() if share is current_share.get()]
            seen.add((tuple(zones), is_limited_check.get()))
            return await run(*arguments)

        prober._run = run_and_note
        await until(lambda: seen)

    run_probers(world, script, resolver=StubResolver(), egress=with_writable(*[INNER] * is_writable))
    assert seen == {((ZONE,) if is_writable else (), False)}


def test_target_of_a_cname_passes_if_one_ipv4_address_does():
    world = World(service("www", LB, answer="cname"), nodes=ALONE)
    world.answers["192.0.2.1"] = SILENT

    async def script(_):
        await asyncio.sleep(30)
        assert world.votes("www") == {LB: True}
        assert len(probe_times(world, "192.0.2.1")) == 1
        assert len(probe_times(world, "192.0.2.2")) > 10
        world.answers["192.0.2.2"] = REFUSED
        await until(lambda: world.votes("www") == {LB: False})

    run_probers(world, script, resolver=resolving("192.0.2.1", "192.0.2.2", "2001:db8::1"))
    assert world.log[-1].votes[0].evidence == "192.0.2.2: connection refused; no success at 1 other address"
    assert probe_times(world, "2001:db8::1") == []


@pytest.mark.parametrize("ipv4", [(), ("192.0.2.1",)], ids=["target without IPv4", "node without IPv4"])
def test_target_of_a_cname_is_judged_by_ipv6_if_it_has_to_be(ipv4):
    world = World(service("www", LB, answer="cname"), nodes=ALONE)
    world.answers["192.0.2.1"] = UNTRIED

    async def script(_):
        await until(lambda: world.votes("www") == {LB: True})
        world.answers["2001:db8::1"] = REFUSED
        await until(lambda: world.votes("www") == {LB: False})

    run_probers(world, script, resolver=resolving(*ipv4, "2001:db8::1"))
    assert world.log[-1].votes[0].evidence.startswith("2001:db8::1: connection refused")


def test_node_that_cannot_resolve_the_target_of_a_cname_does_not_vote_down():
    world = World(service("www", LB, answer="cname"))
    resolver = resolving("192.0.2.1")

    async def script(_):
        await until(lambda: world.votes("www"))
        resolver.fail(LB, SERVFAIL)
        await asyncio.sleep(30)
        assert world.votes("www") == {LB: True}
        world.answers["192.0.2.1"] = REFUSED
        await asyncio.sleep(30)
        assert world.votes("www") == {}
        resolver.put(LB, "192.0.2.1")
        await until(lambda: world.votes("www") == {LB: False})

    run_probers(world, script, resolver=resolver)


def test_silence_of_the_addresses_found_shows_isolation():
    world = World(service("www", LB), service("shop", "cdn.test", answer="cname"), nodes=ONE)
    resolver = resolving("192.0.2.1")
    resolver.put("cdn.test", "192.0.2.2")

    async def script(prober):
        await until(lambda: world.votes("www") and world.votes("shop"))
        world.answers["ns1"] = SILENT
        await until(lambda: prober.summary().is_isolated, limit_s=10)

    run_probers(world, script, resolver=resolver)


def test_restarted_node_votes_a_target_down_before_its_first_lookup_has_ended():
    """That lookup may wait behind thousands of others, and the cluster knows the addresses."""

    class BusyResolver(StubResolver):
        async def look_up(self, name, type_, timeout_s):
            await asyncio.Event().wait()

    world = World(service("www", LB, answer="cname", interval_ms=1_000), nodes=ALONE)
    run_for(5, world, resolving("192.0.2.1"))
    assert world.votes("www") == {LB: True}
    world.answers["192.0.2.1"] = REFUSED
    run_for(3, world, BusyResolver())
    assert world.votes("www") == {LB: False}


def test_probe_address_replaces_the_addresses_found():
    world = World(replace(service("www"), endpoints=(Endpoint(HostName(LB), probe_address="192.0.2.9"),)))
    run_for(10, world, resolving("192.0.2.1"))
    assert {address for *_, address in world.probed} == {"192.0.2.9"}


def test_request_goes_to_the_address_found_and_names_the_service():
    async def main():
        requests = []
        async with listening(recording(requests, OK)) as server:
            world = World(service("www", LB, check=Check("http", server.port), interval_ms=100), nodes=ONE)
            prober = world.probers["ns1"] = Prober(
                "ns1", lambda: world.state, world.propose, ChecksTable(), resolver=resolving("127.0.0.1")
            )
            await prober.start()
            await eventually(lambda: world.votes("www") == {"127.0.0.1": True})
            await prober.stop()
        assert f"Host: www.example.test:{server.port}\r\n".encode() in requests[0]

    asyncio.run(main())


@pytest.mark.parametrize(("host", "server_name", "is_up"), [("{}", LB, True), ("", "www.example.test", False)])
def test_name_in_the_tls_handshake(authority, host, server_name, is_up):
    """The server has only the certificate of the endpoint."""
    server_names = set()
    context = server_tls(authority.issue_cert(LB))
    context.sni_callback = lambda _socket, name, _context: server_names.add(name)

    async def main():
        async with listening(responds(OK), tls=context) as server:
            check = Check("https", server.port, host=host)
            world = World(service("www", LB, check=check, interval_ms=100), nodes=ONE)
            table = ChecksTable(ca_file=authority.path)
            prober = world.probers["ns1"] = Prober(
                "ns1", lambda: world.state, world.propose, table, resolver=resolving("127.0.0.1")
            )
            await prober.start()
            await eventually(lambda: world.votes("www") == {"127.0.0.1": is_up} and server_names)
            await prober.stop()

    asyncio.run(main())
    assert server_names == {server_name}


def test_redirect_does_not_lead_from_a_registered_address_to_a_port_of_a_node():
    """The check is an administrator's, but a limited client chooses the address and runs the server."""
    requests = []
    egress = EgressPolicy([ip_network("127.0.0.0/8")])
    egress.is_writable = lambda _name: True

    async def main():
        async with (
            listening(recording(requests, OK)) as api,
            listening(recording([], moved(f"http://127.0.0.1:{api.port}/"))) as server,
        ):
            egress.set_listeners([("127.0.0.1", api.port)])
            world = registering(service("www", INNER, check=Check("http", server.port), interval_ms=100))
            world.do(record(INNER, "A", "127.0.0.1"))
            prober = world.probers["ns1"] = Prober(
                "ns1", lambda: world.state, world.propose, ChecksTable(), egress=egress, resolver=StubResolver()
            )
            await prober.start()
            await eventually(lambda: "127.0.0.1" in world.votes("www"))
            await prober.stop()
        return world.votes("www")

    assert asyncio.run(main()) == {"127.0.0.1": False}
    assert requests == []


def test_placeholder_as_host_is_replaced_in_parts():
    parts = (Check("https", 443, host="{}"), Check("tls", 443, host="www.example.test"), Check("tcp", 22))
    check = with_host(Check("composite", 0, parts=tuple(map(Part, parts))), LB)
    assert [part.check.host for part in check.parts] == [LB, "www.example.test", ""]


def test_only_a_real_change_of_the_ttl_is_reported():
    world = World(replace(alias(), ttl=600), nodes=ONE)
    resolver = resolving("192.0.2.1", ttl_s=60)
    run_for(5, world, resolver)
    for counted_down_s in (17, 3, 59):
        resolver.put(LB, "192.0.2.1", ttl_s=counted_down_s)
        run_for(3, world, resolver)  # a restart
    assert len(report_commands(world)) == 1
    assert world.state.services[WWW].ttl == 60
    resolver.put(LB, "192.0.2.1", ttl_s=20)
    run_for(70, world, resolver)
    assert len(report_commands(world)) == 2
    assert world.state.services[WWW].ttl == 20


def test_family_that_becomes_link_local_loses_its_addresses_while_the_other_has_some():
    world = World(alias(), nodes=ONE)
    resolver = resolving("192.0.2.1", "2001:db8::1")
    link_local = AddressAnswer(error="not the address of a server", is_link_local=True)
    run_for(5, world, resolver)
    resolver.answers[LB, AAAA] = link_local
    run_for(30, world, resolver)
    assert addresses(world) == ("192.0.2.1",)
    resolver.answers[LB, A] = link_local
    run_for(30, world, resolver)
    assert reports(world) == [("192.0.2.1", "2001:db8::1"), ("192.0.2.1",)]


NAT64 = "64:ff9b::c000:201"
"""What a resolver with DNS64 makes of 192.0.2.1."""


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (("192.0.2.1", NAT64), ("192.0.2.1",)),
        ((NAT64, "2001:db8::1"), ("2001:db8::1",)),
        ((NAT64,), ()),
    ],
)
def test_nat64_address_is_not_reported(found, expected):
    world = World(alias(), nodes=ONE)

    async def script(_):
        await asyncio.sleep(120)
        assert failed_lookups() == []

    run_probers(world, script, resolver=resolving(*found))
    assert reports(world) == [expected]


def test_node_without_ipv4_probes_the_target_of_a_cname_through_nat64():
    world = World(service("www", LB, answer="cname"), nodes=ALONE)
    world.answers["192.0.2.1"] = UNTRIED

    async def script(_):
        await until(lambda: world.votes("www") == {LB: True})
        world.answers[NAT64] = REFUSED
        await until(lambda: world.votes("www") == {LB: False})

    run_probers(world, script, resolver=resolving("192.0.2.1", NAT64))
    assert reports(world) == [("192.0.2.1",)]


def test_trial_probes_the_target_of_a_cname_through_nat64():
    world = World(service("www", LB, answer="cname"), nodes=ALONE)
    world.answers["192.0.2.1"] = UNTRIED

    async def script(prober):
        results = await prober.run_trial(Trial.of(world.state.services[WWW]))
        assert results[LB].up

    run_probers(world, script, resolver=resolving("192.0.2.1", NAT64))


def test_nat64_address_does_not_reveal_an_internal_name_to_a_limited_client():
    lookups = host_lookups.HostLookups(
        "ns1", lambda: World().state, StubResolver(), EgressPolicy(), float, list
    )
    lookup = host_lookups.HostLookup(from_text(LB))
    lookup.update(AddressAnswer(("10.0.0.1",), 60), AddressAnswer(("64:ff9b::a00:1",), 60), 0)
    assert lookups.derive_result(lookup, WWW, is_limited=True, sources=()).reachable_addresses == ()
