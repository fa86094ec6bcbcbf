"""Home: open incidents and problems, the checklist of the first start, totals, services and recent activity."""

import asyncio
import heapq
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Literal

from starlette.responses import RedirectResponse, Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Reply, Request
from node.api.traffic import RANGES_S, ask_nodes
from node.api_types.field_types import Row
from node.api_types.problem_summary import SERVICE_FAILURES, count_running, merge_problems
from node.api_types.problems import StatusProblem
from node.api_types.services import ServiceSummary
from node.api_types.status import ClusterStatus
from node.dashboard.badges import frozen_badge, health_badge, is_unchecked, rank_service
from node.dashboard.banners import BANNERS_SHOWN, ProblemBanner
from node.dashboard.layout import as_sentence, find_names, page, render_page, url_part
from node.dashboard.page_wording import word_for_page
from node.dashboard.sentences import activity_lines
from node.dashboard.traffic import read_range, summarize
from node.health.terms import PING_ADVICE
from node.monitoring.cluster_status import build_status
from node.monitoring.service_problems import (
    list_remarkable_services,
    name_of_service,
)
from node.probe.history import uptime_percent
from node.state.changes.older_events import iter_kept_events
from node.state.explanation_types import Condition
from node.state.health_report import health_of_service
from node.state.name_health import assess_name, has_check, is_resting_pool
from node.state.service_health import describe_fallback
from node.state.state import ServiceState, State, ZoneView
from node.stats.reader import TrafficQuestion
from node.util.shell import format_command
from node.util.text import pluralize

SERVICES_SHOWN = 8
ACTIVITY_SHOWN = 8
_INCIDENT_CODES = ("endpoint_down", "service_down", "fail_open")
"""The status has merged those of these problems that have one cause."""
_TONES = {"critical": "bad", "warning": "warn", "note": "info"}
type _CountedState = Condition | Literal["resting"]
_COUNTED_AS: dict[_CountedState, str] = {
    "up": "healthy",
    "overridden": "with overrides",
    "resting": "not in use",
    "fallback": "on fallback",
    "maintenance": "in maintenance",
    "degraded": "degraded",
    "no_address": "missing addresses",
    "failing": "failing",
    "ipv4_down": "down for IPv4",
    "down": "down",
    "checking": "not checked",
    "unused": "without endpoints",
}


@dataclass(frozen=True, slots=True)
class _NextPage:
    """The page behind the button of a banner."""

    button: str
    path: str
    commands: tuple[str, ...]
    """The beginnings of the commands that show the same, without ``qdns``. The banner leaves those out."""


_PAGES_OF_COMMANDS = {
    "push": _NextPage("Open push targets", "/settings/push", ("push list", "push show")),
    "notify": _NextPage("Open notifications", "/settings/notifications", ("notify list",)),
    "class": _NextPage("Open client classes", "/settings/classes", ("class list",)),
    "schedule": _NextPage("Open schedule", "/schedule", ("schedule list",)),
    "token": _NextPage("Open tokens", "/settings/tokens", ("token list", "token create")),
    "user": _NextPage("Open users", "/settings/users", ("user list",)),
}
"""The page that replaces a problem's suggested command, by the second word of that command."""


@page("/", accepts_zone_scopes=True)
async def get_home(context: ApiContext, request: Request) -> Reply:
    """Show the state of the cluster. A client that may read only some zones is sent to their list."""
    if isinstance(context.state(), ZoneView):
        return RedirectResponse("/zones", 303)

    context.record_indexes.prepare(context.state)
    chosen = read_range(request, "24h")
    now_s = context.cluster.now_ms() // 1000
    # Home is open all day, so it leaves the replicas alone; there can be dozens.
    # All requests go out together, or a silent node would delay the page once for each of them.
    answers, charted, last_hour = await asyncio.gather(
        context.peers.ask(),
        ask_nodes(context, TrafficQuestion(now_s, RANGES_S[chosen]), asks_replicas=False),
        ask_nodes(context, TrafficQuestion(now_s, RANGES_S["1h"]), asks_replicas=False),
    )
    steps = zip(charted.question.starts_s, charted.rates(), strict=True)
    has_history = any(rate is not None for start_s, rate in steps if start_s < now_s - RANGES_S["1h"])
    if "range" not in request.query and not has_history:
        # The first minutes of a cluster would be one dot in a chart of a day.
        chosen = "1h"
        charted = last_hour

    def show(context: ApiContext) -> Response:
        status = build_status(context, answers, is_brief=True)
        state = context.state()
        services = list(state.services.values())
        status.services = list_remarkable_services(state, request.failures)
        banners = _iter_banners(state, status, find_names(context, request))
        shown = list(islice(banners, BANNERS_SHOWN))
        return render_page(
            "home.html.j2",
            context,
            request,
            part="home",
            command="qdns status",
            status=status,
            count_running=count_running,
            range=chosen,
            traffic=summarize(charted),
            last_hour=summarize(last_hour),
            incidents=[banner for banner in shown if banner.is_incident],
            problems=[banner for banner in shown if not banner.is_incident],
            has_more_problems=any(banners),
            services=_service_rows(context, services, is_frozen=bool(status.frozen)),
            service_count=len(services),
            services_note=_count_services(state, is_frozen=bool(status.frozen)),
            signed_zones=sum(zone.is_signed for zone in state.zones.values()),
            has_receivers=bool(state.receivers or state.sealed_receivers),
            activity=list(
                islice(activity_lines(state, iter_kept_events(state), request.failures), ACTIVITY_SHOWN)
            ),
        )

    return Compute(lambda: show(context.for_thread()))


def _counted_state(state: State, stored: ServiceState) -> _CountedState:
    health = health_of_service(state, stored)
    if health.state == "no_address" and is_resting_pool(state, stored, assess_name(state, stored)):
        return "resting"
    return "checking" if is_unchecked(health) else health.state


def _count_services(state: State, *, is_frozen: bool) -> str:
    """Return a text such as "7 healthy, 1 down". A node that learns of no new verdicts calls none healthy."""
    counts = Counter(_counted_state(state, stored) for stored in state.services.values())
    if is_frozen:
        counts["checking"] += counts.pop("up", 0)
    return ", ".join(f"{counts[state]:,} {word}" for state, word in _COUNTED_AS.items() if counts[state])


def _service_rows(context: ApiContext, services: Sequence[ServiceState], *, is_frozen: bool) -> list[Row]:
    """Return the first services, those with failures before the others."""
    state = context.state()
    make_badge = frozen_badge if is_frozen else health_badge
    rows: list[Row] = []
    for stored in heapq.nsmallest(SERVICES_SHOWN, services, key=partial(rank_service, state)):
        bars = context.prober.history.availability(stored.service.fqdn)
        cells = [{"degraded": "some"}.get(bar.state, bar.state) for bar in bars]
        rows.append(
            {
                "fqdn": name_of_service(stored),
                "badge": make_badge(state, stored),
                "cells": cells,
                "percent": uptime_percent(bars, is_checked=has_check(state, stored)),
            }
        )
    return rows


def _iter_banners(state: State, status: ClusterStatus, names: set[str]) -> Iterator[ProblemBanner]:
    """Yield the problems, the worst first. The failed endpoints and host names of a service share one banner."""
    services = {service.fqdn: service for service in status.services}
    fqdns = set(map(name_of_service, state.services.values()))
    zones = {zone.zone for zone in status.zones}
    severities = list(_TONES)
    failing = set()
    has_ping_advice = False
    # Among problems of one severity, those of services come first: users notice them.
    for problem in sorted(
        merge_problems(status),
        key=lambda problem: (
            severities.index(problem.severity),
            problem.subject not in fqdns and problem.code not in SERVICE_FAILURES,
        ),
    ):
        if status.behind and problem.code == "data_outdated":  # every page has this banner
            continue
        if problem.code in SERVICE_FAILURES and problem.subject:
            if problem.subject in failing:
                continue
            failing.add(problem.subject)
        service = services.get(problem.subject)
        title = ""
        text = as_sentence(word_for_page(problem.text), names)
        cause = ""
        times = [problem.since_at]
        if service is not None and problem.code in _INCIDENT_CODES:
            title, text, cause = _describe_failure(problem, service)
            times += (endpoint.since_at for endpoint in service.failed_endpoints)
        # The node and each of its services report this long advice.
        if has_ping_advice:
            text = text.replace(f": {PING_ADVICE}", "")
        has_ping_advice |= PING_ADVICE in text
        target = _next_page(problem, _find_service(problem, fqdns), is_zone=problem.subject in zones)
        command = "" if " ".join(problem.next[1:]).startswith(target.commands) else format_command(problem.next)
        yield ProblemBanner(
            _TONES[problem.severity],
            text,
            target.button,
            target.path,
            title,
            cause,
            min(filter(None, times), default=None),
            command,
            is_incident=problem.code in _INCIDENT_CODES,
        )


def _describe_failure(problem: StatusProblem, service: ServiceSummary) -> tuple[str, str, str]:
    """Return what is down, what that means for the answers, and the most frequent cause."""
    down = service.failed_endpoints
    votes = [vote for endpoint in down for vote in endpoint.votes if not vote.up]
    # A host name without an address has no votes. During a wait, the problem is about the new server, not the dead one.
    if not votes or service.health.is_still_down:
        return "", as_sentence(word_for_page(problem.text)), ""
    evidence = Counter(vote.evidence for vote in votes).most_common(1)[0][0] or "Failed checks"
    nodes = sorted({vote.node for vote in votes})
    cause = f"{evidence} from {', '.join(nodes)}"
    if problem.code != "endpoint_down":
        return "", as_sentence(word_for_page(problem.text)), cause
    title = (
        f"{service.labels[down[0].address]} is down." if len(down) == 1 else f"{len(down)} endpoints are down."
    )
    # The answer need not have changed: the endpoint may be a standby that was never in it.
    text = f"{service.fqdn} points to {pluralize(service.published_endpoint_count, 'other endpoint')}"
    if service.health.fallback:
        text += f"; {describe_fallback(service.health.fallback)}"
    return title, f"{text}.", cause


def _find_service(problem: StatusProblem, fqdns: set[str]) -> str:
    """Return the one service that a problem is about, or an empty text. A note names it only in its command."""
    names = (problem.subject, *(word.rpartition("/")[0] or word for word in problem.next[2:]))
    return next((name for name in names if name in fqdns), "")


def _next_page(problem: StatusProblem, service: str, *, is_zone: bool) -> _NextPage:
    topic = problem.next[1] if len(problem.next) > 1 else ""
    if topic in _PAGES_OF_COMMANDS:
        return _PAGES_OF_COMMANDS[topic]
    if problem.code == "secondary_behind":
        return _NextPage("Open secondaries", "/settings/secondaries", ("zone secondaries",))
    subject = url_part(problem.subject)
    if is_zone and topic == "dnssec":
        return _NextPage("Open DNSSEC", f"/zones/{subject}/dnssec", ("dnssec status", "dnssec ds"))
    if is_zone and (topic == "zone" or not service):
        return _NextPage("Open zone", f"/zones/{subject}", ("record list",))
    if service:
        return _NextPage("Open service", f"/services/{url_part(service)}", ("service ", "endpoint "))
    if topic == "explain":
        return _NextPage("Explain answer", f"/query?name={subject}", ("explain",))
    if topic in ("service", "endpoint"):
        return _NextPage("Open services", "/services", ("service list",))
    return _NextPage("Open nodes", "/nodes", ("node list", "node show", "status"))
