"""Find the zones of the file's services, and check the services against the rest of the file."""

from collections.abc import Sequence

import msgspec

from node.config.model import Node
from node.config.parse import ConfigDraft
from node.config.toml import Path as KeyPath
from node.health.combinations import fail_open_conflicts, find_conflicts, with_default_priorities
from node.health.service import Service, service_problem
from node.zone.name import format_name, is_within, iter_ancestors, to_text

PROBES_PER_SECOND_MAX = 4_000
"""Capacity of one core, see docs/performance.md."""


def build_services(draft: ConfigDraft, nodes: Sequence[Node]) -> list[tuple[Service, KeyPath]]:
    """Return the services with their paths in the file."""
    draft.check_unique("another service has this name", "services", key="fqdn")
    zones = {zone.name for zone in draft.root.zones}
    for target in draft.root.push:
        zones.update(target.zones)

    built = []
    for path, table in draft.tables("services"):
        zone = table.zone or next((name for name in iter_ancestors(table.fqdn) if name in zones), None)
        if zone is None and draft.is_whole("zones") and draft.is_whole("push"):
            fqdn = to_text(table.fqdn)[:-1]
            suggestion = f'add: zone = "{fqdn.partition(".")[2] or fqdn}"'
            draft.error(
                (*path, "fqdn"), f"no zone in this file contains {fqdn}", code="no-zone", suggestion=suggestion
            )
        elif table.zone and table.zone not in zones and draft.is_complete:
            message = f"the zone {to_text(table.zone)} is neither in [[zones]] nor in a [[push]]"
            draft.warning((*path, "zone"), f"{message}: the service is not published", code="unused")

        # Without a zone, the service stands in for it, so that one mistake gives one error.
        service = msgspec.structs.replace(table, zone=zone or table.fqdn)
        service = with_default_priorities(service, draft.data["services"][path[-1]])
        _check_service(draft, service, path, [node.name for node in nodes])
        _check_credentials(draft, service, path)
        _check_combinations(draft, service, path, nodes)
        built.append((service, path))

    voters = sum(node.role == "voter" for node in nodes) or 1
    rate = sum(len(service.endpoints) * 1000 / service.interval_ms for service, _ in built) / voters
    if rate > PROBES_PER_SECOND_MAX:
        draft.warning(
            ("health", "interval"),
            f"every node would run {rate:.0f} probes per second; the limit is about {PROBES_PER_SECOND_MAX}",
            code="load",
            suggestion="use longer intervals",
        )
    return built


def _check_credentials(draft: ConfigDraft, service: Service, path: KeyPath) -> None:
    tables = draft.root.checks.credentials
    where = (*path, "healthcheck")
    for check in service.checks:
        name = check.credentials
        if name in tables:
            problem = tables[name].scope().problem(check, service.fqdn)
            if problem:
                draft.error(where, problem, code="bad-healthcheck")
        elif name and draft.is_whole("checks"):
            hint = f"add a table [checks.credentials.{name}]"
            draft.unknown_reference(where, f'there are no credentials "{name}"', name, tables, hint)


def _check_combinations(draft: ConfigDraft, service: Service, path: KeyPath, nodes: Sequence[Node]) -> None:
    if service_problem(service):  # it is reported elsewhere, and the rules below expect a valid service
        return
    voters = sum(node.role == "voter" for node in nodes) if draft.is_whole("nodes") else 0
    for key, message in (*find_conflicts(service, voters, draft.root.health), *fail_open_conflicts(service)):
        where = (*path, key) if draft.has(*path, key) else path
        # The cluster may have more nodes than the file, and a removed node must not keep the others from starting.
        # Neither must a removed endpoint.
        report = draft.warning if key in ("rule", "min_voters", "fail_open") else draft.error
        report(where, f"{format_name(service.fqdn)}: {message}", code="no-effect")


def _check_service(draft: ConfigDraft, service: Service, path: KeyPath, nodes: Sequence[str]) -> None:
    if not is_within(service.fqdn, service.zone):
        message = f"{to_text(service.fqdn)} is not inside the zone {to_text(service.zone)}"
        draft.error((*path, "zone"), message, code="outside-zone")
    addresses = [
        (endpoint.key, (*path, "endpoints", number, "address"))
        for number, endpoint in enumerate(service.endpoints)
    ]
    draft.duplicates(addresses, "this address is already in the service")
    for number, endpoint in enumerate(service.endpoints):
        for position, name in enumerate(endpoint.probe_from):
            if name not in nodes and draft.is_whole("nodes"):
                where = (*path, "endpoints", number, "probe_from", position)
                draft.unknown_reference(where, f'there is no node "{name}"', name, nodes)
    if not service.endpoints:
        draft.warning((*path, "endpoints"), "a service without endpoints has no records", code="unused")
    commands = draft.root.checks.exec
    for check in service.checks:
        if check.command and check.command not in commands and draft.is_whole("checks"):
            text = f'there is no command "{check.command}"'
            hint = f"add a table [checks.exec.{check.command}] with argv"
            draft.unknown_reference((*path, "healthcheck"), text, check.command, commands, hint)
