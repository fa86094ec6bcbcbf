"""The commands ``qdns status`` and ``qdns cluster status``."""

import os
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import click

from node.api_types.status import ClusterStatus
from node.cli import status_view
from node.cli.decoding import as_sent
from node.cli.errors import ExitCode, Failure, usage
from node.cli.main import Command
from node.cli.options import client_options, combine_options, watch_option
from node.cli.output import Column, Json, Printer
from node.cli.session import Session
from node.cli.watch import watch

if TYPE_CHECKING:
    from node.cli.machine.local_cluster import LocalNode

_PROCESS_COLUMNS: Sequence[Column[Json]] = (
    Column("NODE", "name"),
    Column("PROCESS", lambda row: "● running" if row["pid"] else "✕ stopped"),
    Column("PID", "pid", right=True),
    Column("LOG", "log"),
)
_HEALTH_CODES = {"healthy": ExitCode.DONE, "degraded": ExitCode.DEGRADED, "critical": ExitCode.CRITICAL}


_status_options = combine_options(
    click.option("-q", "--quiet", is_flag=True, help="No output, only the exit code."),
    click.option("--nagios", is_flag=True, help="One line for Nagios; exit code 0, 1, 2 or 3."),
    watch_option,
    client_options,
)


@click.command(cls=Command, example="qdns status -v\nqdns status -w\nqdns status -q || page-somebody")
@_status_options
def status(session: Session, quiet: bool, nagios: bool, watch_s: float | None) -> int:
    """Show cluster health and problems.

    -v and --watch also list the nodes and services. The star marks the node that answered. LAG is the number of
    changes behind the leader.

    The exit code is 0 if all is healthy, 10 if the cluster or a service is degraded, and 11 if a problem is critical.
    """
    return _report(session, quiet, nagios, watch_s, has_details=session.settings.verbose)


@click.command(cls=Command, example="qdns cluster status")
@_status_options
def cluster_status(session: Session, quiet: bool, nagios: bool, watch_s: float | None) -> int:
    """Show cluster health, nodes and services.

    This is qdns status -v with the process IDs of the nodes that qdns started on this machine, and it has the same exit
    codes. If no node answers, it lists those processes and their logs, and the exit code is 4.
    """
    members = [] if quiet or nagios else _find_local_nodes(session)
    try:
        return _report(session, quiet, nagios, watch_s, has_details=True, members=members)
    except Failure as failure:
        if failure.code is ExitCode.UNREACHABLE and members:
            session.out.rows(
                [_process_row(member) for member in members], _PROCESS_COLUMNS, lambda row: str(row["name"])
            )
            session.out.flush()
            failure.hint = "read the logs, or start the nodes: qdns cluster up"
        raise


def _report(
    session: Session,
    quiet: bool,
    nagios: bool,
    watch_s: float | None,
    *,
    has_details: bool,
    members: Sequence["LocalNode"] = (),
) -> int:
    """Print the status, and return the exit code. ``members`` are the nodes whose process IDs are shown."""
    if nagios and (quiet or watch_s is not None or session.settings.output):
        raise usage("--nagios cannot be combined with --quiet, --watch or --output")
    if watch_s is not None and quiet:
        raise usage("--watch does not end, so it cannot be combined with --quiet")
    if nagios:
        return _nagios(session)

    has_details = has_details or session.out.format == "wide"
    is_brief = quiet or (session.out.is_for_people and not has_details and watch_s is None)

    def fetch() -> ClusterStatus:
        return session.client.read(ClusterStatus, "/v1/status", brief="true" if is_brief else None)

    def show(value: ClusterStatus, out: Printer) -> None:
        status_view.show(value, out, pids=_find_pids(value, members))

    if watch_s is not None:
        watch(session.out, watch_s, fetch, show, status_view.parts, session.follow_events())
    value = fetch()
    if not quiet:
        _write(value, session.out, _find_pids(value, members), has_details=has_details)
    return _HEALTH_CODES.get(value.health, ExitCode.CRITICAL)


def _write(value: ClusterStatus, out: Printer, pids: Mapping[str, int], *, has_details: bool) -> None:
    if out.is_for_people:
        status_view.show(value, out, has_details=has_details, pids=pids)
    elif out.format in ("json", "jsonl"):
        out.document({**as_sent(value), "pids": pids} if pids else value)
    else:
        out.rows(value.nodes, status_view.node_columns("", pids), lambda row: row.name)


def _find_local_nodes(session: Session) -> list["LocalNode"]:
    """Return the configured nodes that qdns has ever started on this machine.

    The list is empty if the configuration cannot be loaded. That is not an error, because a remote cluster
    can be used without one. It is also empty under systemd, where old logs say nothing about the service.
    """
    from node.cli.machine import local_cluster

    try:
        nodes = local_cluster.load(session.settings.config, session.environ, local_cluster.NODE_COMMAND)
    except Failure:
        return []
    started = [member for member in nodes.members if os.path.lexists(member.program.log_path)]
    named_urls = session.settings.api or session.environ.get("QDNS_API")
    is_asked = not named_urls or any(member.api in session.client.urls for member in started)
    return started if is_asked and not nodes.uses_systemd else []


def _find_pids(value: ClusterStatus, members: Sequence["LocalNode"]) -> dict[str, int]:
    """Return the process IDs by name. The address must match, too, because most clusters have a node ns1."""
    listed = {(node.name, node.api) for node in value.nodes}
    pids = {member.name: member.program.pid() for member in members if (member.name, member.api) in listed}
    return {name: pid for name, pid in pids.items() if pid is not None}


def _process_row(member: "LocalNode") -> Json:
    return {"name": member.name, "pid": member.program.pid(), "log": str(member.program.log_path)}


def _nagios(session: Session) -> int:
    try:
        text, code = status_view.nagios(session.client.read(ClusterStatus, "/v1/status"))
    except Failure as failure:
        text = f"QDNS UNKNOWN - {'; '.join((failure.message, *failure.facts))}"
        code = 3
    session.out.verbatim(session.out.terminal.symbols(text))
    return code
