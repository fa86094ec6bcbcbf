"""What the pages of services say about endpoints, checks and uptime."""

from collections import Counter
from collections.abc import Sequence
from math import floor
from typing import NamedTuple

from node.api_types.services import EndpointRow, ServiceSummary
from node.health.check import describe_check, describe_hosts, write_check
from node.health.endpoint_texts import (
    PREFERENCE_TEXTS,
    SELECTION_TEXTS,
    STATES,
    describe_addresses,
    describe_author,
    shown_state,
    words_of,
)
from node.health.selection import WITHDRAWN
from node.health.service import Service
from node.health.terms import RATE_LIMITED, is_rate_limited
from node.probe.history import Bar, Cell, uptime_percent
from node.state.state import ServiceState
from node.util.text import format_seconds, pluralize

_PRESENCE_NOTES = {
    "current": "",
    "replaced": "stays until a new address is up",
    "gone": "the host name no longer has this address",
}


class EndpointSummary(NamedTuple):
    """The state of an endpoint in a few words."""

    badge: str
    tone: str
    cause: str
    since_at: str | None
    note: str


def summarize_endpoint(stored: ServiceState, service: ServiceSummary, endpoint: EndpointRow) -> EndpointSummary:
    """Return a summary such as "Down", "HTTP 503", since when, and "kept in DNS". ``service`` is that of ``stored``."""
    host = stored.hosts.get(endpoint.host or endpoint.address)
    pool = host if host is not None and host.publisher is not None else None
    summary = _summarize_state(service, endpoint, is_pool=pool is not None)
    if pool is not None and endpoint.host and not endpoint.override and (pool.is_down or not endpoint.voted_on):
        # The row has the time of its pool's change, and the server may have failed long before that.
        summary = summary._replace(since_at=None)
    is_explained = endpoint.reason == "not in use" or endpoint.override_kind in WITHDRAWN
    if endpoint.published or endpoint.verdict == "down" or is_explained:
        return summary
    # Nothing else on the row says why it gets no visitors.
    note = summary.note or f"not in DNS: {endpoint.why_not_published}"
    return summary._replace(tone="info" if summary.tone == "ok" else summary.tone, note=note)


def _summarize_state(service: ServiceSummary, endpoint: EndpointRow, *, is_pool: bool) -> EndpointSummary:
    state = shown_state(endpoint.verdict, endpoint.reason, endpoint.override_kind)
    _, badge, tone, why = words_of(state)
    failures = [vote for vote in endpoint.votes if not vote.up]
    cause = Counter(vote.evidence for vote in failures).most_common(1)[0][0] if failures else ""

    if endpoint.override is not None:
        note = f"down: {cause}" if endpoint.verdict == "down" and cause else _PRESENCE_NOTES[endpoint.presence]
        if endpoint.inherits_override:
            return EndpointSummary(badge, tone, cause="with its host name", since_at=None, note=note)
        by_whom = describe_author(endpoint.override.author, "").lstrip()
        return EndpointSummary(badge, tone, by_whom, endpoint.override.since_at, note)

    if state == "unresolved":
        return EndpointSummary(badge, tone, cause="the host name has no address", since_at=None, note="")
    if state == "not in use":
        return EndpointSummary(badge, tone, cause=why, since_at=None, note="")
    dead = service.dead_in_pools if is_pool and service.health.dead else ()
    if endpoint.address in dead:
        return EndpointSummary(STATES["down"].badge, STATES["down"].tone, "in its pool", None, "kept in DNS")
    if not service.checked and not is_pool and state == "up":  # a pool has checks of its own
        return EndpointSummary("Not checked", tone="", cause="", since_at=None, note="")
    if not endpoint.voted_on and not endpoint.host:
        verdicts = ["down" if row.address in dead else row.verdict for row in service.addresses_of(endpoint)]
        tone = "warn" if tone == "ok" and "down" in verdicts else tone
        cause = describe_addresses(verdicts) if verdicts else ""
        if is_pool:  # the rows lack the servers that it has withdrawn, so a count would hide their failure
            cause = "some addresses are down" if "down" in verdicts and "up" in verdicts else ""
        return EndpointSummary(badge, tone, cause, since_at=None, note="")

    if endpoint.verdict == "down":
        note = "kept in DNS" if endpoint.published else ""
        return EndpointSummary(STATES["down"].badge, STATES["down"].tone, cause, endpoint.since_at, note)
    if failures:
        nodes = ", ".join(vote.node for vote in failures)
        return EndpointSummary(badge, tone, f"{cause} from {nodes} only", since_at=None, note="")
    if any(is_rate_limited(vote.evidence) for vote in endpoint.votes):
        return EndpointSummary(
            badge, tone, cause=RATE_LIMITED, since_at=None, note=_PRESENCE_NOTES[endpoint.presence]
        )
    return EndpointSummary(badge, tone, "", endpoint.since_at, _PRESENCE_NOTES[endpoint.presence])


def describe_answer(stored: ServiceState, row: ServiceSummary) -> str:
    """Return what the current answer consists of. The policy says that only while healthy endpoints answer."""
    if row.health.dead:
        return "Includes endpoints that are down"
    if row.health.fallback:
        return "Fallback" if set(row.health.fallback) >= set(stored.published) else "Includes a fallback"
    if stored.awaited:
        return "Not checked yet"
    if not stored.published:
        return "No endpoint is in DNS"
    if any(endpoint.published and endpoint.override_kind == "up" for endpoint in row.endpoints):
        return "Includes endpoints that are forced up"
    return _describe_policy(stored.service)


def _describe_policy(service: Service) -> str:
    if service.mode == "active-standby":
        return "Primary and standby"
    if service.prefer != "none":
        return PREFERENCE_TEXTS[service.prefer].capitalize()
    if service.selection != "all" or service.answer == "cname":
        return SELECTION_TEXTS["sticky" if service.selection == "sticky" else "weighted"].capitalize()
    if service.max_answers:
        return f"At most {pluralize(service.max_answers, 'healthy endpoint', 'healthy endpoints')}"
    return "All healthy endpoints"


def describe_probes(service: Service, *, with_secrets: bool, has_checked_tree: bool) -> tuple[str, str]:
    """Return what the check does, such as ``GET https://…/health``, and how often and for which name."""
    check = service.check
    if check.kind == "none":
        return "Checked in its pools" if has_checked_tree else "None", "This service sends no probes"
    if check.kind == "push":
        return "Heartbeats", f"Down after {format_seconds(check.lease_s)} without one"
    text = write_check(check) if with_secrets else describe_check(check)
    text = text.replace("http://{}:80/", "http://{}/").replace("https://{}:443/", "https://{}/")
    if check.kind in ("http", "https"):
        text = f"{check.method} {text}"
    failures = pluralize(service.fall, "failure", "failures")
    details = f"Every {format_seconds(service.interval_ms / 1000)}, down after {failures}"
    if hosts := describe_hosts(check, service.fqdn):
        details += f". Host name: {hosts.replace('{}', 'that of each endpoint')}"
    return text.replace("{}", "…"), details


def format_uptime(bars: Sequence[Bar], *, is_checked: bool = True) -> str:
    """Return a text such as "99.98%". It is rounded down, so that only a time without outages has 100%."""
    return _format_percent(uptime_percent(bars, is_checked=is_checked))


def format_passed(cells: Sequence[Cell | None]) -> str:
    """Return the share of the probes that passed, in the form of ``format_uptime``."""
    probes = sum(cell.probes for cell in cells if cell)
    return _format_percent(100 * sum(cell.good for cell in cells if cell) / probes if probes else None)


def _format_percent(percent: float | None) -> str:
    return "No data" if percent is None else f"{floor(percent * 100) / 100:g}%"
