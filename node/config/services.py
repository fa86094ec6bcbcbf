"""Build health checks and services, and check their rules."""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from node.config.check_tables import CheckTable, PartTable, TlsCheckTable
from node.config.model import Node
from node.config.parse import Draft
from node.config.schema import EndpointTable, ServiceTable
from node.config.toml import Path as KeyPath
from node.health.check import BadCheck, composite_check, read_check, with_options
from node.health.combinations import find_conflicts, with_priorities_by_order
from node.health.service import Check, Endpoint, Part, Service, service_problem
from node.validation import Faults, read
from node.zone.name import Name, is_within, iter_ancestors, plain, to_text

_DAY_MS = 86_400_000
_URL_KEYS = ("url", "tcp", "dns", "udp", "grpc", "exec")
_FIELDS = {
    "service": "grpc_service",
    "method": "method",
    "host": "host",
    "expect_status": "expect_status",
    "expect_body": "expect_body",
    "headers": "headers",
    "body": "body",
    "follow_redirects": "follow_redirects",
    "credentials": "credentials",
    "send": "send",
    "expect": "expect",
    "query_name": "query_name",
    "query_type": "query_type",
    "expect_rcodes": "expect_rcodes",
    "verify": "verify",
}
"""Options of a check: keys of the file and the fields of ``Check`` that they set."""
_KEYS = {field: key for key, field in _FIELDS.items()} | {"warn_expiry_days": "tls/warn_expiry"}
_DEFAULT_CHECK = read(CheckTable, {}, Faults())


def build_check(table: CheckTable) -> Check:
    """Build the check of a table. Raises ``BadCheck`` whose key is a path in the table."""
    kinds = list(_kinds(table))
    if len(kinds) != 1:
        wrong = f"has both {' and '.join(kinds)}" if kinds else "has no target"
        suggestion = 'add: url = "http://{}:80/" or tcp = "{}:5432"'
        raise BadCheck(f"the healthcheck {wrong}", suggestion=suggestion)
    if kinds == ["parts"]:
        return _composite(table)
    if _is_given(table, "min_passing"):
        raise BadCheck("min_passing needs parts: add parts, or remove min_passing", "min_passing")
    check = _base(table, kinds[0])
    _refuse_repeated(table, check)
    try:
        return with_options(check, dict(_options(table)))
    except BadCheck as bad:
        raise BadCheck(str(bad).replace(bad.key, _key(bad.key), 1), _key(bad.key), bad.suggestion) from None


def _refuse_repeated(table: CheckTable, check: Check) -> None:
    """Refuse a key that would replace a part of the URL."""
    plain_check = Check(check.kind, check.port)
    for key in ("service", "query_name", "query_type"):
        in_url = getattr(check, _FIELDS[key])
        if _is_given(table, key) and in_url not in (getattr(plain_check, _FIELDS[key]), getattr(table, key)):
            raise BadCheck(f"the URL already sets {key}; remove one of them", key)


def _is_given(table: CheckTable, key: str) -> bool:
    return bool(getattr(table, key) != getattr(_DEFAULT_CHECK, key))


def _key(field: str) -> str:
    return _KEYS.get(field, field) if field else ""


def _kinds(table: CheckTable) -> Iterator[str]:
    """Yield the keys that set the kind of check."""
    yield from (key for key in _URL_KEYS if getattr(table, key) is not None)
    if isinstance(table.tls, str):
        yield "tls"
    if table.icmp:
        yield "icmp"
    if table.parts is not None:
        yield "parts"


def _base(table: CheckTable, key: str) -> Check:
    if key == "icmp":
        return Check("icmp", 0)
    text = str(getattr(table, key))
    if key == "exec":
        return read_check(f"exec://{text}")
    try:
        check = read_check(text, "" if key == "url" else key)
    except BadCheck as bad:
        raise BadCheck(str(bad), key, bad.suggestion) from None
    if key not in ("url", check.kind):
        raise BadCheck(f'{key} = "{text}" is a check of kind {check.kind}; write it as url', key)
    return check


def _options(table: CheckTable) -> Iterator[tuple[str, Any]]:
    """Yield the fields of ``Check`` that the table sets."""
    for key, field in _FIELDS.items():
        if _is_given(table, key):
            value = getattr(table, key)
            if key == "headers":
                value = tuple(value.items())
            yield field, tuple(value) if isinstance(value, list) else value
    if isinstance(table.tls, TlsCheckTable) and _is_given(table, "tls"):
        yield "verify", table.tls.verify and table.verify
        if table.tls.warn_expiry is not None:
            yield "warn_expiry_days", -(-table.tls.warn_expiry // _DAY_MS)


def _composite(table: CheckTable) -> Check:
    for key in (*_FIELDS, "tls"):
        if _is_given(table, key):
            raise BadCheck(f"{key} can only be set in a part", key)
    parts = [_part(number, each) for number, each in enumerate(table.parts or ())]
    min_passing = {"all": 0, "any": 1}.get(str(table.min_passing), table.min_passing)
    return composite_check(parts, int(min_passing))


def _part(number: int, table: PartTable) -> Part:
    try:
        return Part(build_check(table), table.must_pass, table.observe_only)
    except BadCheck as bad:
        where = "/".join(filter(None, ("parts", str(number), bad.key)))
        raise BadCheck(str(bad), where, bad.suggestion) from None


PROBES_PER_SECOND_MAX = 4_000
"""Capacity of one core, see docs/performance.md."""
_HEALTH_KEYS = {
    "interval": "interval_ms",
    "timeout": "timeout_ms",
    "recheck": "recheck_ms",
    "rise": "rise",
    "fall": "fall",
    "fail_open": "fail_open_percent",
    "failback": "failback",
}
"""Keys with a default in [health], and the fields of ``Service`` that they set."""
_SAME_KEYS = ("mode", "min_up", "max_answers", "ttl_min", "separate_families", "selection")


def build_services(draft: Draft, nodes: Sequence[Node]) -> list[tuple[Service, KeyPath]]:
    """Return the services with their paths in the file."""
    draft.check_unique("another service has this name", "services", key="fqdn")
    zones = {each.name for each in draft.root.zones} | {zone for push in draft.root.push for zone in push.zones}
    built = []
    for path, table in draft.tables("services"):
        check = _check(draft, table, path)
        zone = table.zone or next((name for name in iter_ancestors(table.fqdn) if name in zones), None)
        if zone is None and draft.is_whole("zones") and draft.is_whole("push"):
            fqdn = to_text(table.fqdn)[:-1]
            suggestion = f'add: zone = "{fqdn.partition(".")[2] or fqdn}"'
            draft.error(
                (*path, "fqdn"), f"no zone of this file holds {fqdn}", code="no-zone", suggestion=suggestion
            )
        elif table.zone and table.zone not in zones and draft.is_complete:
            message = f"the zone {to_text(table.zone)} is neither in [[zones]] nor in a [[push]]"
            draft.warning((*path, "zone"), f"{message}: the service is not published", code="unused")
        if check is not None:
            service = _service(draft, table, check, zone or table.fqdn)
            _check_service(draft, service, path, [each.name for each in nodes])
            _check_credentials(draft, service, path)
            _check_combinations(draft, service, path, nodes)
            built.append((service, path))
    rate = sum(len(each.endpoints) * 1000 / each.interval_ms for each, _ in built)
    if rate > PROBES_PER_SECOND_MAX:
        draft.warning(
            ("health", "interval"),
            f"every node would run {rate:.0f} probes per second; the limit is about {PROBES_PER_SECOND_MAX}",
            code="load",
            suggestion="use longer intervals, or probe_from to share the work",
        )
    return built


def _check(draft: Draft, table: ServiceTable, path: KeyPath) -> Check | None:
    try:
        return build_check(table.healthcheck)
    except BadCheck as bad:
        keys = (int(key) if key.isdigit() else key for key in bad.key.split("/") if key)
        where: KeyPath = (*path, "healthcheck", *keys)
        draft.error(where, str(bad), code="bad-healthcheck", suggestion=bad.suggestion)
        return None


def _service(draft: Draft, table: ServiceTable, check: Check, zone: Name) -> Service:
    health = draft.root.health
    values: dict[str, Any] = {key: getattr(table, key) for key in _SAME_KEYS}
    for key, field in _HEALTH_KEYS.items():
        own = getattr(table, key)
        values[field] = getattr(health, key) if own is None else own
    flap_limit = table.flap_limit or health.flap_limit
    service = Service(
        fqdn=table.fqdn,
        zone=zone,
        check=check,
        endpoints=tuple(map(_endpoint, table.endpoints)),
        ttl=table.ttl or draft.root.dns.default_ttl,
        rule=msgspec.structs.replace(table.rule or health.rule, min_voters=table.min_voters),
        when_down="fallback" if table.fallback and table.when_down == "auto" else table.when_down,
        fallback=tuple(table.fallback),
        flap_limit=None if flap_limit is None else flap_limit.limit(),
        **values,
    )
    has_priorities = any(endpoint.priority is not None for endpoint in table.endpoints)
    return service if has_priorities else with_priorities_by_order(service)


def _endpoint(table: EndpointTable) -> Endpoint:
    return msgspec.convert(msgspec.structs.asdict(table) | {"priority": table.priority or 1}, Endpoint)


def _check_credentials(draft: Draft, service: Service, path: KeyPath) -> None:
    tables, where = draft.root.checks.credentials, (*path, "healthcheck")
    for check in (service.check, *(part.check for part in service.check.parts)):
        name = check.credentials
        if name in tables:
            problem = tables[name].scope().problem(check, service.fqdn)
            if problem:
                draft.error(where, problem, code="bad-healthcheck")
        elif name and draft.is_whole("checks"):
            hint = f"add a table [checks.credentials.{name}]"
            draft.unknown_reference(where, f'there are no credentials "{name}"', name, tables, hint)


def _check_combinations(draft: Draft, service: Service, path: KeyPath, nodes: Sequence[Node]) -> None:
    if service_problem(service):
        return
    inherited = {field: getattr(draft.root.health, key) for key, field in _HEALTH_KEYS.items()}
    voters = sum(node.role == "voter" for node in nodes) if draft.is_whole("nodes") else 0
    for key, message in find_conflicts(service, voters, inherited):
        where = (*path, key) if draft.has(*path, key) else path
        # The cluster may have more nodes than the file, and a removed node must not keep the others from starting.
        report = draft.warning if key in ("rule", "min_voters") else draft.error
        report(where, f"{plain(service.fqdn)}: {message}", code="no-effect")


def _check_service(draft: Draft, service: Service, path: KeyPath, nodes: Sequence[str]) -> None:
    if not is_within(service.fqdn, service.zone):
        message = f"{to_text(service.fqdn)} is not inside the zone {to_text(service.zone)}"
        draft.error((*path, "zone"), message, code="outside-zone")
    addresses = [(each.address, (*path, "endpoints", n, "address")) for n, each in enumerate(service.endpoints)]
    draft.duplicates(addresses, "this address is already in the service")
    for number, endpoint in enumerate(service.endpoints):
        for position, name in enumerate(endpoint.probe_from):
            if name not in nodes and draft.is_whole("nodes"):
                where = (*path, "endpoints", number, "probe_from", position)
                draft.unknown_reference(where, f'there is no node "{name}"', name, nodes)
    if not service.endpoints:
        draft.warning((*path, "endpoints"), "a service without endpoints has no records", code="unused")
    commands = draft.root.checks.exec
    for check in (service.check, *(part.check for part in service.check.parts)):
        if check.command and check.command not in commands and draft.is_whole("checks"):
            text, hint = (
                f'there is no command "{check.command}"',
                f"add a table [checks.exec.{check.command}] with argv",
            )
            draft.unknown_reference((*path, "healthcheck"), text, check.command, commands, hint)
    if service.timeout_ms >= service.interval_ms:
        own = next((each for each in ("timeout", "interval") if draft.has(*path, each)), None)
        draft.error(
            ("health", "timeout") if own is None else (*path, own),
            f"the timeout of {service.timeout_ms} ms must be shorter than the interval of "
            f"{service.interval_ms} ms",
            code="timeout",
        )
        return
    problem = service_problem(service)
    if problem and problem not in _REPORTED:
        draft.error(path, f"{to_text(service.fqdn)}: {problem}")


_REPORTED = ("an address is listed twice", "the service's name is not inside its zone")
"""Problems that ``_check_service`` reports with their position."""
