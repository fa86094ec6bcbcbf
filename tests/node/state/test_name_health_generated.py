"""The impact of random trees agrees with what DNS answers, and with which servers are really dead."""

import random
from collections.abc import Iterator
from ipaddress import ip_address
from operator import sub
from typing import Any

import pytest

from node.api_types.builders.services import service_row
from node.api_types.times import DAY_MS
from node.dns.classes import ClassView, ClassViews
from node.health.check import NO_CHECK, Check
from node.health.fail_open import read_fail_open
from node.health.service import IpAddress
from node.health.terms import is_ipv6
from node.monitoring import metrics
from node.monitoring.service_problems import find_service_problems, unsettled_services
from node.probe.history import History
from node.state.endpoints import effective_overrides, iter_voted_endpoints
from node.state.model.command import CastVotes, HealthVote, PutService
from node.state.model.command_types import EndpointKey, SetMaintenance, SetOverrides
from node.state.name_health import assess_name
from node.state.publishers import addresses_of, iter_publishers
from node.state.state import Publisher
from node.state.tree import is_public, iter_services
from node.zone.name import Name, format_name
from node.zone.rrset import AAAA, CNAME, A
from tests.support.state.hosts import KEYRING, NODES, HostCluster, alias, pool, zone_of

FALLBACKS = ("198.51.100.1", "198.51.100.2")
STEPS = 25


class Forest(HostCluster):
    """Three pools below three outer services and three ALIAS records. Every check reports the truth at once."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.chance = random.Random(seed)
        self.servers: list[str] = []
        self.dead: set[str] = set()

        pools = [f"p{number}.example.org" for number in range(3)]
        for number, name in enumerate(pools):
            self._put(self._make_pool(name, number))
        self.do(alias("link.example.org", pools[1]))
        self._put(self._make_outer("left.example.org", pools[0], "link.example.org"))
        self._put(self._make_outer("right.example.org", *self.chance.sample(pools, self.chance.randint(1, 2))))
        self._put(self._make_outer("top.example.org", "left.example.org", "right.example.org"))
        self.do(alias("near.example.com", "right.example.org"))
        self.do(alias("far.example.com", "near.example.com"))

    def _put(self, command: PutService) -> None:
        self.do(command)
        self._tell_truth()

    def _choose_keys(self) -> dict[str, Any]:
        choice = self.chance.choice
        keys: dict[str, Any] = {
            "mode": choice(("active-active", "active-standby")),
            "selection": choice(("all", "all", "weighted")),
            "when_down": choice(("auto", "auto", "fallback", "last_good", "nodata")),
            "pool": choice((True, False)),
        }
        if keys["when_down"] == "fallback":
            keys["fallback"] = (IpAddress(choice(FALLBACKS)),)
        elif keys["mode"] == "active-active" and self.chance.random() < 0.3:
            keys["fail_open"] = read_fail_open("60%")
        return keys

    def _make_pool(self, name: str, number: int) -> PutService:
        servers = [f"192.0.{number}.{last}" for last in range(1, self.chance.randint(2, 4))]
        min_up = self.chance.choice((1, 1, len(servers)))
        if self.chance.random() < 0.3:
            servers.append(f"2001:db8::{number + 1}")
        self.servers += servers
        return pool(name, *servers, min_up=min_up, **self._choose_keys())

    def _make_outer(self, name: str, *inner: str) -> PutService:
        keys = self._choose_keys()
        if self.chance.random() < 0.2:
            keys = {"mode": "active-standby", "answer": "cname"}
        elif self.chance.random() < 0.2:
            inner += (self.chance.choice(self.servers),)
            return pool(name, *inner, **keys)
        return pool(name, *inner, check=self.chance.choice((NO_CHECK, NO_CHECK, Check("tcp", 80))), **keys)

    def step(self) -> None:
        """Let a server fail or recover, or an operator act. A refused command changes nothing."""
        chance = self.chance
        fqdn = chance.choice(sorted(self.state.services))
        stored = self.state.services[fqdn]
        luck = chance.random()
        if luck < 0.6:
            self.dead ^= {chance.choice(self.servers)}
        else:
            if luck < 0.75:
                command = SetMaintenance(fqdn, not stored.is_in_maintenance)
            elif stored.overrides and chance.random() < 0.6:
                key = EndpointKey(fqdn, chance.choice(stored.overrides)[0])
                command = SetOverrides((), "drain", cleared=(key,))
            else:
                key = EndpointKey(fqdn, chance.choice(stored.endpoints)[0])
                command = SetOverrides((key,), chance.choice(("drain", "drain", "down", "up")))
            self.try_(command, allow_empty=True)
        self._tell_truth()

    def _tell_truth(self) -> None:
        """Votes give outer services new addresses, which need votes again."""
        for _ in range(10):
            votes = tuple(self._iter_due_votes())
            if not votes:
                return
            for node in NODES:
                self.do(CastVotes(node, votes, self.state.vote_epochs.get(node, 0)))
        raise AssertionError("the verdicts do not settle")

    def _iter_due_votes(self) -> Iterator[HealthVote]:
        for fqdn, stored in sorted(self.state.services.items()):
            for endpoint, row in iter_voted_endpoints(stored):
                is_up = not self.dead.issuperset(addresses_of(stored, endpoint.key))
                if [vote.up for _, vote in row.votes] != [is_up] * len(NODES):
                    yield HealthVote(fqdn, endpoint.key, is_up)

    def find_forced_up(self, top: Publisher) -> set[str]:
        return {
            address
            for stored in iter_services(self.state, top)
            for key, override in effective_overrides(stored).items()
            if override.kind == "up"
            for address in addresses_of(stored, key)
        }


def resolve(forest: Forest, view: ClassView, fqdn: Name) -> set[str]:
    """Return each address that a visitor may get from a node."""
    node = view.zone_for(forest.state.zones[zone_of(format_name(fqdn))], 0).node(fqdn)
    addresses = set()
    for type_ in (A, AAAA, CNAME) if node else ():
        choice = getattr(node, "choices", {}).get(type_)
        rrset = node.get(type_)
        variants = (
            [choice.variants[slot] for slot in set(choice.slots)] if choice else [rrset.rdatas if rrset else ()]
        )
        for rdata in {rdata for rdatas in variants for rdata in rdatas}:
            addresses |= resolve(forest, view, Name(rdata)) if type_ == CNAME else {str(ip_address(rdata))}
    return addresses


def assert_impact_is_true(forest: Forest, publisher: Publisher, answer: set[str]) -> None:
    health = assess_name(forest.state, publisher)
    tree = list(iter_services(forest.state, publisher))
    dead = answer & forest.dead
    forced = forest.find_forced_up(publisher)
    assert dead - forced <= health.dead
    assert health.dead <= dead

    if health.dead or all(map(is_ipv6, answer)):
        assert health.impact == "down"
    elif not answer.isdisjoint(FALLBACKS):
        assert health.impact == "fallback"
    elif not dead:
        assert health.impact in ("served", "degraded")

    servers = {cause.key for cause in health.causes}.intersection(forest.servers)
    assert servers <= forest.dead
    assert health.dead - forced <= servers
    if health.dead:
        assert health.has_outage
    if not any(stored.is_in_maintenance for stored in tree):
        assert not health.is_in_maintenance


def find_paging_services(forest: Forest) -> set[str]:
    """Return the services for which the critical rules of ``deploy/alerts.yml`` fire."""
    state = forest.state
    rows = [service_row(state, stored) for stored in state.services.values()]
    families = (*metrics._service_metrics(rows), *metrics._impact_metrics(state, list(state.services)))
    raised: dict[str, set[str]] = {}
    for sample in (sample for family in families for sample in family.samples if sample.value):
        raised.setdefault(sample.name, set()).add(sample.labels["service"])
    failing = raised.get("qdns_service_down", set()) | raised.get("qdns_service_fail_open", set())
    return failing & raised["qdns_service_public"]


def assert_outages_are_reported(forest: Forest) -> None:
    state = forest.state
    paging = find_paging_services(forest)
    critical = {
        problem.subject
        for stored in unsettled_services(state)
        for problem in find_service_problems(state, stored, forest.now_ms)
        if problem.severity == "critical"
    }
    for fqdn, stored in state.services.items():
        name = format_name(fqdn)
        health = assess_name(state, stored)
        works = health.impact in ("served", "degraded") and not stored.fail_open
        if works or not is_public(state, stored):
            assert name not in critical
        elif health.has_outage and not health.is_in_maintenance and not forest.find_forced_up(stored):
            assert name in critical
            assert name in paging
        if health.is_in_maintenance and not (stored.is_down or stored.fail_open):
            assert name not in paging


def assert_history_follows(forest: Forest, history: History) -> None:
    """A history that has seen each step counts the next seconds like one that judges all names afresh."""
    fresh = History(lambda: forest.now_ms / 1000)
    today = range(forest.now_ms // DAY_MS, forest.now_ms // DAY_MS + 1)
    names = sorted(fqdn for fqdn, _ in iter_publishers(forest.state))
    before = {fqdn: history.read_days(fqdn, today)[0] for fqdn in names}
    for pause_ms in (0, 1000):
        forest.now_ms += pause_ms
        history.observe(forest.state)
        fresh.observe(forest.state)

    for fqdn in names:
        counted = tuple(map(sub, history.read_days(fqdn, today)[0], before[fqdn], strict=True))
        assert counted == fresh.read_days(fqdn, today)[0]


@pytest.mark.parametrize("seed", range(15))
def test_the_impact_of_any_tree_is_what_its_visitors_get(seed: int) -> None:
    forest = Forest(seed)
    history = History(lambda: forest.now_ms / 1000)
    for _ in range(STEPS):
        forest.step()

        view = ClassViews("ns1", KEYRING).of(forest.state)
        for fqdn, publisher in sorted(iter_publishers(forest.state)):
            assert_impact_is_true(forest, publisher, resolve(forest, view, fqdn))
        assert_outages_are_reported(forest)
        assert_history_follows(forest, history)
