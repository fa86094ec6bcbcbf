"""After any commands, the records of services and ALIAS records equal those of an evaluation from scratch.

The State follows changes through its watches. This model has none: it asks the DNS server's look-up for each name.
"""

from collections.abc import Iterator
from copy import copy
from ipaddress import ip_address
from itertools import permutations
from zlib import crc32

from hypothesis import example, given, settings
from hypothesis import strategies as st

from node.dns.lookup import AnswerKind, lookup
from node.health.service import HostName, host_names, parse_endpoint
from node.state import snapshot
from node.state.model.command import (
    BatchCommand,
    CastVotes,
    ClearVotes,
    Command,
    CommitImport,
    DeleteService,
    DeleteZone,
    HealthVote,
    PutZone,
    StageImport,
)
from node.state.publishers import get_publisher, has_publisher, iter_publishers
from node.state.state import AliasState, State
from node.zone.name import Name, format_name, from_text
from node.zone.rrset import AAAA, CNAME, A, make_rrset
from node.zone.zone import Replacement, with_changes
from tests.support.state.hosts import COM, LB, NODES, SETTINGS, HostCluster, alias, pool, record, unchecked

TXT = 16
SUB = from_text("sub.example.com")
SERVICES = ("example.org", "a.example.org", "b.example.org", "*.example.org", "a.example.com", "b.example.com")
OWNERS = ("a.example.com", "*.example.com", "sub.example.com", "x.sub.example.com", "y.sub.example.com")
TARGETS = (LB, "missing.example.org", "x.sub.example.com", "sub.example.com", "x.sub.example.com")

hosts = st.sampled_from(TARGETS) | st.sampled_from([name for name in SERVICES if "*" not in name])
addresses = st.sampled_from(["192.0.2.1", "192.0.2.2"])
services = st.sampled_from([*SERVICES, "y.sub.example.com", "a.z.sub.example.com"])
owners = st.sampled_from([*OWNERS, "*.sub.example.com"])
zones = st.sampled_from([COM, COM, SUB])
records = st.one_of(
    st.builds(record, owners, st.just("A"), addresses, zone=zones),
    st.builds(record, owners, st.just("AAAA"), st.just("2001:db8::1"), zone=zones),
    st.builds(record, owners, st.just("MX"), st.just("10 mail.example.net."), zone=zones),
    st.builds(record, owners, st.just("CNAME"), hosts, zone=zones),
    st.builds(record, st.just("sub.example.com"), st.sampled_from(["NS", "DNAME"]), st.just("example.org")),
    st.builds(record, owners, st.sampled_from(["A", "AAAA", "MX", "CNAME", "NS", "DNAME"]), zone=zones),
)
steps = st.one_of(
    records,
    records,
    st.builds(alias, services, hosts),
    st.builds(record, services, st.just("ALIAS")),
    st.builds(unchecked, services, hosts),
    st.builds(
        unchecked, services, hosts, hosts | addresses, mode=st.sampled_from(["active-active", "active-standby"])
    ),
    st.builds(unchecked, services, hosts, hosts, answer=st.just("cname")),
    st.builds(pool, services, st.just("192.0.2.9"), when_down=st.just("nodata")),
    st.builds(DeleteService, services.map(from_text)),
    st.builds(PutZone, zones, st.just(SETTINGS)),
    st.builds(DeleteZone, zones),
)
actions = st.one_of(
    steps.map(lambda step: [step]),
    steps.map(lambda step: [step]),
    st.lists(steps, min_size=2, max_size=3).map(lambda batch: [BatchCommand(tuple(batch))]),
    records.map(lambda step: [StageImport("id", step.zone, 0, step.changes), CommitImport(step.zone, "id", 1)]),
    st.builds(
        lambda name, up: [
            CastVotes(node, (HealthVote(from_text(name), "192.0.2.9", up),)) for node in NODES[:2]
        ],
        services,
        st.booleans(),
    ),
    st.just([ClearVotes("ns3")]),
)


def outside_address(name: str) -> str:
    return f"203.0.113.{crc32(name.encode()) % 256}"


class Model:
    """What the services of a State must publish when all look-ups are reported and all waits are over."""

    def __init__(self, state: State) -> None:
        self.state = state
        # In these zones a service is a TXT record with its name.
        self.zones = dict(state.zones)
        for fqdn, stored in iter_publishers(state):
            zone = self.zones.get(stored.zone)
            if zone is not None:
                changes = [Replacement(fqdn, type_, None) for type_ in (A, AAAA, CNAME)]
                changes.append(Replacement(fqdn, TXT, make_rrset(fqdn, TXT, 1, [bytes([len(fqdn)]) + fqdn])))
                self.zones[zone.name] = with_changes(zone, changes, 1, serial=zone.serial + 1)

    def target(self, key: str) -> Name | set[str]:
        """Return the service that an endpoint leads to, or its addresses."""
        if not isinstance(parse_endpoint(key), HostName):
            return {key}
        name = from_text(key)
        for _ in range(9):
            if has_publisher(self.state, name):
                return name
            answer = lookup(self.zones, name, CNAME)
            if answer.kind in (AnswerKind.OUTSIDE, AnswerKind.REFERRAL):
                return {outside_address(format_name(name))}
            cname = next((rrset for rrset in answer.answer if rrset.type == CNAME), None)
            if cname is not None:
                name = Name(cname.rdatas[0])
                continue
            for marker in lookup(self.zones, name, TXT).answer:
                return Name(marker.rdatas[0][1:])
            rrsets = (*lookup(self.zones, name, A).answer, *lookup(self.zones, name, AAAA).answer)
            return {str(ip_address(rdata)) for rrset in rrsets for rdata in rrset.rdatas}
        return set()

    def has_levels(self, key: str, count: int) -> bool:
        """Return whether a chain of this many services starts at an endpoint."""
        target = self.target(key)
        if isinstance(target, set):
            return False
        inner_hosts = host_names(get_publisher(self.state, target).definition)
        return count == 1 or any(self.has_levels(host, count - 1) for host in inner_hosts)

    def endpoint(self, key: str) -> tuple[set[str], bool]:
        """Return the addresses of an endpoint without a check, and whether it is up."""
        target = self.target(key)
        if isinstance(target, set):
            return target, bool(target)
        if self.has_levels(key, 4):
            return set(), False
        _, published, is_up = self.service(target)
        return published, is_up

    def is_empty(self, key: str) -> bool:
        """Return whether an endpoint leads to a service or ALIAS that has no records."""
        target = self.target(key)
        if isinstance(target, set) or self.has_levels(key, 4):
            return False
        chosen, published, _ = self.service(target)
        return not (chosen if get_publisher(self.state, target).definition.answer == "cname" else published)

    def service(self, fqdn: Name) -> tuple[list[str], set[str], bool]:
        """Return the published endpoints, their addresses, and whether any endpoint is up."""
        stored = get_publisher(self.state, fqdn)
        if isinstance(stored, AliasState):
            return [stored.definition.target], *self.endpoint(stored.definition.target)
        service = stored.service
        if replaced := [endpoint.key for endpoint in stored.replaced]:
            assert service.check.kind != "none"
            assert dict(stored.endpoints)["192.0.2.9"].is_new
            # If the new endpoint fails and the former ones have only IPv6, the service is down for IPv4.
            has_failed = dict(stored.endpoints)["192.0.2.9"].verdict == "down"
            has_ipv4 = any("." in key for key in replaced)
            return replaced, set(replaced), has_ipv4 or not has_failed
        if service.check.kind != "none":
            ((key, endpoint_state),) = stored.endpoints
            return ([], set(), False) if endpoint_state.verdict == "down" else ([key], {key}, True)
        endpoints = {endpoint.key: self.endpoint(endpoint.key) for endpoint in service.endpoints}
        usable = [key for key, (published, _) in endpoints.items() if published]
        if service.answer == "cname":
            usable = [key for key in endpoints if not self.is_empty(key)]
        chosen = [key for key in usable if endpoints[key][1]] or usable
        # A pool without evidence gives way. The model takes the State's word for that, as it depends on the past.
        awaited = {key for key, host in stored.hosts.items() if host.awaits_verdict}
        chosen = [key for key in chosen if key not in awaited] or chosen
        if service.mode == "active-standby" or service.answer == "cname":
            # A pool whose IPv4 endpoint is not published yet gives way. The model takes the State's word for that.
            if chosen and chosen[0] in stored.hosts and stored.hosts[chosen[0]].lacks_ipv4:
                chosen = [
                    key for key in chosen if any("." in address for address in endpoints[key][0])
                ] or chosen
            chosen = chosen[:1]
        published = {address for key in chosen for address in endpoints[key][0]}
        # An address that is entered as a standby stays one, even if the active host name has it too.
        standbys = endpoints.keys() - chosen
        own = published - standbys
        # If that takes its only IPv4 address, the standby takes over.
        published = own if any("." in address for address in own) else (published & standbys) or own
        return chosen, published, any(is_up for _, is_up in endpoints.values())


def settled(cluster: HostCluster) -> HostCluster:
    """Return a copy in which all voters have reported, and unresolved names have lost their addresses."""
    cluster = copy(cluster)
    for fqdn, stored in sorted(iter_publishers(cluster.state)):
        for host in stored.hosts.values():
            if host.lookup:
                cluster.agree(format_name(fqdn), outside_address(host.lookup), host.lookup)
    cluster.wait(3600)
    return cluster


def assert_records_equal_the_model(cluster: HostCluster) -> None:
    later = settled(cluster)
    model = Model(later.state)
    assert not later.state.stale_publishers
    for fqdn, stored in iter_publishers(later.state):
        if stored.zone in later.state.zones:
            chosen, published, _ = model.service(fqdn)
            expected = set(chosen) if stored.definition.answer == "cname" else published
            assert set(later.answer(format_name(fqdn)).split()) == expected, format_name(fqdn)


def assert_host_names_equal_the_model(state: State) -> None:
    """Compare at once: a report or the schedule would read the names again, and so hide a change that was missed."""
    model = Model(state)
    for _, stored in iter_publishers(state):
        for key, host in stored.hosts.items():
            if host.publisher is not None:
                assert host.publisher == model.target(key), key
            elif host.lookup:
                assert model.target(key) == {outside_address(host.lookup)}, key
            else:
                assert model.target(key) == set(() if host.unresolved_ms else host.addresses), key


def iter_changes() -> Iterator[list[Command]]:
    """Yield each kind of change that can affect x.sub.example.com, and the change that takes it back."""
    host = "x.sub.example.com"
    for owner, type_, text in (
        (host, "A", "192.0.2.1"),
        (host, "AAAA", "2001:db8::1"),
        (host, "CNAME", "a.example.com"),
        ("a.example.com", "A", "192.0.2.2"),
        ("*.example.com", "A", "192.0.2.3"),
        ("*.example.com", "AAAA", "2001:db8::3"),
        ("y.sub.example.com", "MX", "10 mail.example.net."),
        ("sub.example.com", "NS", LB),
        ("sub.example.com", "DNAME", "cloud.example"),
    ):
        yield [record(owner, type_, text), record(owner, type_)]
    yield [record(host, "CNAME", LB), record(host, "CNAME", "a.example.com"), record(host, "CNAME")]
    for name in (host, "*.example.com", "y.sub.example.com"):
        votes = [CastVotes(node, (HealthVote(from_text(name), "192.0.2.9", False),)) for node in NODES[:2]]
        yield [pool(name, "192.0.2.9", when_down="nodata"), *votes, DeleteService(from_text(name))]
    # The records of this service come and go while the entry follows another change.
    inner = "inner.example.org"
    yield [
        alias("y.sub.example.com", inner),
        record(inner, "A", "192.0.2.4"),
        record("y.sub.example.com", "ALIAS"),
    ]
    yield [PutZone(SUB, SETTINGS), DeleteZone(SUB)]
    yield [DeleteZone(COM), PutZone(COM, SETTINGS)]


def test_each_change_is_followed_beside_each_other():
    """Random histories rarely hit the pairs that matter, such as a wildcard and a name that ends it."""
    start = HostCluster()
    start.do(alias("example.org", "x.sub.example.com"))
    start.do(unchecked("b.example.org", "example.org", "192.0.2.8", mode="active-standby"))
    for first, second in permutations(list(iter_changes()), 2):
        cluster = copy(start)
        cluster.do(first[0])
        for command in (*second, *first[1:]):
            cluster.try_(command)
            assert_host_names_equal_the_model(cluster.state)
            if command is second[-2]:
                assert_records_equal_the_model(cluster)


@settings(deadline=None)
@given(st.lists(actions, min_size=10, max_size=30))
@example(
    [
        [record("a.example.com", "A", "192.0.2.2"), record("a.example.com", "AAAA", "2001:db8::1")],
        [unchecked("b.example.org", "a.example.com", "192.0.2.2", mode="active-standby")],
    ]
)
@example(
    [
        [record("a.example.com", "AAAA", "2001:db8::1")],
        [unchecked("b.example.com", LB, "b.example.org")],
        [pool("b.example.org", "192.0.2.9", when_down="nodata")],
        [CastVotes(node, (HealthVote(from_text("b.example.org"), "192.0.2.9", False),)) for node in NODES[:2]],
    ]
)
def test_records_equal_an_evaluation_from_scratch(history):
    cluster = HostCluster()
    cluster.do(alias("example.org", "x.sub.example.com"))
    cluster.do(alias("a.example.org", "example.org"))
    cluster.do(unchecked("b.example.org", "a.example.org", "a.example.com", mode="active-standby"))
    for commands in history:
        before = cluster.state
        for command in commands:
            cluster.try_(command)
        if all(
            getattr(cluster.state, table) is getattr(before, table)
            for table in ("services", "aliases", "zones")
        ):
            continue
        assert_host_names_equal_the_model(cluster.state)
        assert_records_equal_the_model(cluster)
    loaded = snapshot.load(snapshot.dump(cluster.state))
    assert loaded.services == cluster.state.services
    assert loaded.watchers == cluster.state.watchers
    assert loaded.aliases == cluster.state.aliases
    assert loaded.publisher_ancestors == cluster.state.publisher_ancestors
