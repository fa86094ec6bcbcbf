"""A service with two endpoints, for tests of how its health is judged and shown."""

from typing import Any

from node.api_types.builders.services import service_row
from node.api_types.problems import StatusProblem
from node.dns.explain import explain
from node.health.service import IpAddress
from node.health.terms import OverrideKind
from node.state.event_queries import newest_events
from node.state.explanation_types import ServiceHealth
from node.state.health_report import health_of_service
from node.state.model.command import CastVotes, HealthVote
from node.state.model.command_types import EndpointKey, SetOverrides
from node.state.state import Event, ServiceState
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.state.hosts import NODES, HostCluster, pool
from tests.support.state.problems import service_and_host_problems

WWW = "www.example.org"
EU = "eu.example.org"
HOST = "host.example.org"
ONE = "192.0.2.1"
TWO = "192.0.2.2"
NEW = "192.0.2.3"
IPV6 = "2001:db8::1"
SORRY = "198.51.100.1"
WITH_FALLBACK: dict[str, Any] = {"fallback": (IpAddress(SORRY),), "when_down": "fallback"}


class Site(HostCluster):
    """A cluster with a service whose two endpoints are up."""

    def __init__(self, name: str = WWW, **fields: Any) -> None:
        super().__init__()
        self.name = name
        self.do(pool(name, ONE, TWO, **fields))
        for key in (ONE, TWO):
            self.vote(name, key, up=True)

    def fail(self, *keys: str, **facts: bool) -> None:
        for key in keys:
            for node in NODES:
                self.do(CastVotes(node, (HealthVote(from_text(self.name), key, False, **facts),)))

    def override(self, kind: OverrideKind, *keys: str) -> None:
        self.do(
            SetOverrides(tuple(EndpointKey(from_text(self.name), key) for key in keys), kind), allow_empty=True
        )

    @property
    def stored(self) -> ServiceState:
        return self.state.services[from_text(WWW)]

    @property
    def health(self) -> ServiceHealth:
        return health_of_service(self.state, self.stored)

    def problems(self, after_s: int = 0) -> list[StatusProblem]:
        problems = service_and_host_problems(self.state, self.now_ms + 1000 * after_s)
        return [problem for problem in problems if problem.subject == WWW and problem.severity != "note"]

    def codes(self, after_s: int = 0) -> list[tuple[str, str]]:
        return [(problem.code, problem.severity) for problem in self.problems(after_s)]

    def why(self, key: str) -> str:
        return next(
            row.why_not_published
            for row in service_row(self.state, self.stored).endpoints
            if row.address == key
        )

    def explanation(self) -> str:
        explanation = explain(self.state, from_text(WWW), A)
        lines = [*explanation.lines, *(line for row in explanation.endpoints for line in row.lines)]
        return "\n".join(line.text for line in lines)

    def last_verdict(self) -> Event:
        events = (event for event in newest_events(self.state) if event.kind == "verdict.changed")
        return next(event for event in events if event.data["service"] == f"{WWW}.")
