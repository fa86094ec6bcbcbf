"""Settings of a service that depend on each other.

A setting that has no effect is refused where an operator enters it: in the file, the API and the dashboard.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import msgspec

from node.health.check import Check
from node.health.selection import split_families
from node.health.service import Endpoint, HealthSettings, Service, host_names, probe_fields
from node.health.terms import is_ipv6
from node.util.fields import to_data
from node.util.text import format_seconds
from node.zone.name import ROOT
from node.zone.rdata_text import rdata_from_input


class Conflict(NamedTuple):
    """A setting without effect: its key in the file, and a sentence that says what to do."""

    key: str
    message: str


def with_priorities_by_order(service: Service) -> Service:
    """Return an active-standby service with the priorities 1, 2, 3 and so on; others stay as they are."""
    if service.mode != "active-standby":
        return service
    endpoints = tuple(
        msgspec.structs.replace(endpoint, priority=position)
        for position, endpoint in enumerate(service.endpoints, 1)
    )
    return msgspec.structs.replace(service, endpoints=endpoints)


def with_default_priorities(service: Service, written: Mapping[str, Any]) -> Service:
    """Return the service with priorities by order, unless its written form gives an endpoint one."""
    tables = (endpoint for endpoint in written["endpoints"] if isinstance(endpoint, dict))
    if any(table.get("priority") is not None for table in tables):
        return service
    return with_priorities_by_order(service)


def adapt_priorities(service: Service, before: Service) -> Service:
    """Return the service with priorities that fit its new mode, unless the operator changed them as well."""
    old = {endpoint.key: endpoint.priority for endpoint in before.endpoints}
    is_edited = any(endpoint.priority != old.get(endpoint.key, 1) for endpoint in service.endpoints)
    if service.mode == before.mode or is_edited:
        return service
    if _lacks_standby(service):
        return with_priorities_by_order(service)
    if _uses_priorities(service):
        return service
    # The order keeps the ranks, so that the primary is the same after a change back.
    ranked = sorted(service.endpoints, key=lambda endpoint: endpoint.priority)
    endpoints = tuple(msgspec.structs.replace(endpoint, priority=1) for endpoint in ranked)
    return msgspec.structs.replace(service, endpoints=endpoints)


def describe_lost_groups(service: Service, before: Service) -> str:
    """Warn if ``adapt_priorities`` has reset priorities that endpoints shared, which their order cannot express."""
    priorities = {endpoint.priority for endpoint in before.endpoints}
    if (
        not _uses_priorities(before)
        or _uses_priorities(service)
        or not 1 < len(priorities) < len(before.endpoints)
    ):
        return ""
    return (
        "the priorities are removed, and endpoints that shared one would each get their own in active-standby mode; "
        "to go back, undo this change"
    )


def next_priority(service: Service) -> int:
    """Return the priority of a new endpoint without one: in active-standby mode, it is the last standby."""
    if service.mode != "active-standby":
        return 1
    return max((endpoint.priority for endpoint in service.endpoints), default=0) + 1


def find_conflicts(service: Service, voters: int, defaults: HealthSettings) -> Iterator[Conflict]:
    """Yield the settings that have no effect, or with which the check cannot pass.

    ``voters`` is the number of voting nodes. The ``defaults`` are for all services, so they need not fit this one.
    """
    yield from _probe_conflicts(service, defaults)
    yield from _vote_conflicts(service, voters)
    yield from _standby_conflicts(service)
    yield from _answer_conflicts(service)
    for endpoint in service.endpoints:
        yield from endpoint_conflicts(service, endpoint)
    for check in service.checks:
        for message in _check_conflicts(check):
            yield Conflict("healthcheck", message)


def find_idle_settings(service: Service, voters: int) -> Iterator[Conflict]:
    """Yield the settings that have no effect with the present nodes and endpoints, for the status.

    These cannot always be refused: nodes and endpoints come and go one at a time.
    """
    yield from _vote_conflicts(service, voters)
    yield from _standby_conflicts(service)
    yield from fail_open_conflicts(service)
    yield from _min_up_conflicts(service)


def _min_up_conflicts(service: Service) -> Iterator[Conflict]:
    """A pool must be able to lose endpoints, and the number of a host name's addresses is unknown here."""
    if service.min_up == 1 or not service.endpoints or host_names(service):
        return
    counted = [endpoint for endpoint in service.endpoints if not is_ipv6(endpoint.key)] or service.endpoints
    # Without standbys, all endpoints are published together.
    groups = Counter(endpoint.priority if service.has_one_priority_at_a_time else 1 for endpoint in counted)
    if (most := max(groups.values())) < service.min_up:
        message = f"min_up needs {service.min_up} servers, but the pool publishes at most {most}"
        yield Conflict("min_up", f"{message}, so outer services always avoid it; lower the number")


def fail_open_conflicts(service: Service) -> Iterator[Conflict]:
    """Yield a conflict if ``fail_open`` needs more endpoints than there are, as with 50 written for "50%".

    ``find_conflicts`` leaves this out, because a service must be able to lose endpoints.
    """
    needed = service.fail_open.count
    present = len(service.endpoints)
    if 0 < present < needed:
        message = f"fail_open needs {needed} endpoints up, but the service has only {present}"
        advice = f'write "{needed}%" for a share, or lower the number' if needed <= 100 else "lower the number"
        yield Conflict("fail_open", f"{message}, so those that are down would always stay in DNS; {advice}")


def endpoint_conflicts(service: Service, endpoint: Endpoint) -> Iterator[Conflict]:
    """Yield the settings of an endpoint that have no effect in this service."""
    if endpoint.priority != 1 and not _uses_priorities(service):
        message = f"the priority of {endpoint.key} has no effect"
        yield Conflict("endpoints", f"{message}; set mode to active-standby, or set max_answers")
    if (
        endpoint.weight != 1
        and service.selection == "all"
        and not service.max_answers
        and service.answer != "cname"
    ):
        message = f"the weight of {endpoint.key} has no effect with selection {service.selection}"
        yield Conflict("endpoints", f"{message}; set selection to weighted or sticky")


def _uses_priorities(service: Service) -> bool:
    return service.has_one_priority_at_a_time or service.max_answers > 0


def _lacks_standby(service: Service) -> bool:
    priorities = {endpoint.priority for endpoint in service.endpoints}
    return service.mode == "active-standby" and len(service.endpoints) > 1 and len(priorities) == 1


def _standby_conflicts(service: Service) -> Iterator[Conflict]:
    if _lacks_standby(service):
        message = "mode active-standby has no effect: all endpoints have the same priority"
        yield Conflict("mode", f"{message}; give the standby a higher number")


def _probe_conflicts(service: Service, defaults: HealthSettings) -> Iterator[Conflict]:
    written_defaults = to_data(defaults)
    given = [
        field.name
        for field in probe_fields()
        if field.write(getattr(service, field.attribute)) != written_defaults.get(field.name, field.default)
    ]
    if service.check.kind == "push":
        for key in given:
            yield Conflict(key, f"{key} has no effect on heartbeats; the time in push://60s decides")
    elif service.check.kind == "none":
        for key in given:
            yield Conflict(key, f"{key} has no effect without a check; remove it")
    elif "recheck" in given and service.recheck_ms > service.interval_ms:
        yield Conflict("recheck", "recheck has no effect if it is longer than the interval; shorten it")


def _vote_conflicts(service: Service, voters: int) -> Iterator[Conflict]:
    rule = service.rule
    needs = {"rule": rule.number if rule.kind == "count" else 0, "min_voters": rule.min_voters}
    # An endpoint without ``probe_from`` gets the votes of all voters.
    counts = [len(set(endpoint.probe_from)) or voters for endpoint in service.endpoints]
    fewest = min(counts, default=voters)
    for key, needed in needs.items():
        if 0 < fewest < needed:
            message = f"{key} needs {needed} votes, but an endpoint gets at most {fewest}"
            yield Conflict(key, f"{message}, so it is never withdrawn; lower the number")


def _answer_conflicts(service: Service) -> Iterator[Conflict]:
    if service.ttl_min == service.ttl:
        yield Conflict(
            "ttl_min", f"ttl_min has no effect unless it is below the ttl of {format_seconds(service.ttl)}"
        )
    if any(0 < service.max_answers < len(family.fallback) for family in split_families(service)):
        yield Conflict("fallback", "there are more fallback addresses than max_answers allows; remove some")
    if service.family != "both" and not host_names(service):
        yield Conflict("family", "family has no effect without host names; remove it")
    if 0 < service.max_answers < service.min_up:
        yield Conflict("min_up", "min_up is more than max_answers lets the pool publish; lower it")
    if service.prefer != "none":
        yield from _single_endpoint_conflicts(service, "prefer", service.prefer)
    if service.selection != "all":
        yield from _single_endpoint_conflicts(service, "selection", service.selection)


def _single_endpoint_conflicts(service: Service, key: str, value: str) -> Iterator[Conflict]:
    message = f"{key} {value} has no effect: only one address is published"
    priorities = {endpoint.priority for endpoint in service.endpoints}
    has_distinct_priorities = len(priorities) == len(service.endpoints)
    if service.max_answers == 1:
        yield Conflict(key, f"{message}; remove max_answers")
    elif service.has_one_priority_at_a_time and len(priorities) > 1 and has_distinct_priorities:
        advice = "give several endpoints the same priority"
        if host_names(service):
            setting = "selection and the weights" if key == "selection" else key
            advice += f", or, to choose among the servers of a pool, set {setting} in that pool"
        yield Conflict(key, f"{message}; {advice}")


def _check_conflicts(check: Check) -> Iterator[str]:
    if check.kind in ("http", "https"):
        yield from _http_conflicts(check)
    if check.kind == "grpc" and not check.tls and (check.credentials or not check.verify):
        yield "verify and credentials have no effect without TLS; use grpcs://"
    if check.kind == "dns" and check.expect:
        try:
            rdata_from_input(check.query_type, check.expect, ROOT)
        except ValueError:
            yield "expect is not a record of the query's type, so the check never passes"
    required = sum(part.must_pass for part in check.parts)
    optional = sum(not part.must_pass and not part.observe_only for part in check.parts)
    if optional and 0 < check.min_passing <= required:
        yield "the parts with must_pass already reach min_passing, so the others have no effect; raise it"


def _http_conflicts(check: Check) -> Iterator[str]:
    method = check.method.upper()
    headers = {name.lower() for name, _ in check.headers}
    statuses: set[int] = set()
    for low, high in check.expect_status:
        statuses.update(range(low, high + 1))

    # Codes below 200 are interim responses, except for 101 Switching Protocols.
    if not statuses - {100, *range(102, 200)}:
        yield "expect_status has no final status code, so the check never passes"
    elif check.expect_body and statuses <= {204, 304}:
        yield "expect_body cannot match: responses with status 204 or 304 have no body"

    if check.expect_body and method == "HEAD":
        yield "expect_body cannot match: responses to HEAD have no body; use GET"
    if check.body and method in ("GET", "HEAD"):
        yield f"servers ignore the body of a {method} request; set method to POST"
    if check.body and headers & {"content-length", "transfer-encoding"}:
        yield "the body sets its own length; remove the headers Content-Length and Transfer-Encoding"

    if check.kind == "http" and check.host and "host" in headers:
        yield "host has no effect beside the header Host; remove one of them"
    if check.kind == "http" and not check.verify and not check.follow_redirects:
        yield "verify has no effect without TLS; use https://, or follow redirects"
