"""The command ``qdns cluster``."""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from types import FrameType

import click

from node.api_types.services import ServiceRow
from node.api_types.status import ClusterStatus
from node.cli import service_view
from node.cli.commands.status import cluster_status
from node.cli.errors import ExitCode, Failure, usage
from node.cli.machine import local_cluster
from node.cli.machine.local_cluster import LocalCluster, LocalNode, Ready
from node.cli.machine.systemd import SERVICE
from node.cli.main import Group
from node.cli.options import complete_nodes, daemon_options
from node.cli.output import write_stderr
from node.cli.session import Session
from node.cli.status_view import split_replicas
from node.util.paths import exists

FOLLOW_S = 0.2
LOG_LINES = 20
STORED_DATA_NOTE = "using the stored data, not the zones in the file; to compare them: qdns plan"


@click.group(
    cls=Group,
    example=(
        "qdns cluster up --with-demo --detach\n"
        "qdns cluster kill ns2\n"
        "qdns cluster status\n"
        "qdns cluster restart ns2"
    ),
)
def cluster() -> None:
    """Run all nodes on this machine for testing.

    Each node is a process with its own log file. These commands also stop and start a node that qdns init or qdns join
    started without systemd.
    """


def _cluster(session: Session) -> LocalCluster:
    return local_cluster.load(session.settings.config, os.environ, local_cluster.NODE_COMMAND)


def _refuse_systemd_service(nodes: LocalCluster, verb: str) -> None:
    """Raise ``Failure`` if systemd is in charge of the node. ``verb`` is the command of systemctl to use instead."""
    if nodes.uses_systemd:
        raise Failure(
            "the node of this machine is a systemd service",
            ExitCode.CONFLICT,
            hint=f"systemctl {verb} {SERVICE}",
        )


@cluster.command(example="qdns cluster up --with-demo --detach\nqdns cluster status\nqdns cluster down")
@click.option("--with-demo", is_flag=True, help="Add a demo service with three web servers.")
@click.option("--detach", is_flag=True, help="Return when all nodes are ready and keep them running.")
@daemon_options
def up(session: Session, with_demo: bool, detach: bool) -> int:
    """Start all nodes.

    Waits until they are ready, and stops them at Ctrl-C or when the terminal closes.

    The zones and services in the configuration only fill an empty cluster. After you edit them, run qdns plan and
    qdns apply.

    If all nodes are on this machine and the configuration names no [encryption] secret, one is
    created beside their data.
    """
    nodes = _cluster(session)
    _refuse_systemd_service(nodes, "start")
    if with_demo and not nodes.is_whole:
        raise usage("--with-demo needs a cluster with all nodes on this machine", "qdns dev --with-demo")
    if nodes.ignores_seed():
        _print(session, session.out.commands(STORED_DATA_NOTE))
    with _interrupts() as interrupts:
        with nodes.locked():
            ready, service = _start(nodes, lambda: bool(interrupts), with_demo=with_demo)
        if detach:
            _show_started(session, nodes, ready, service, detach=True)
            return ExitCode.DONE
        try:
            _show_started(session, nodes, ready, service, detach=False)
            nodes.watch(lambda text: _print(session, text), lambda: bool(interrupts))
        finally:
            nodes.stop()  # before any output, which fails if the terminal or the pipe is closed
    if interrupts != [signal.SIGHUP]:
        _print(session, "stopped")
    return ExitCode.INTERRUPTED if interrupts == [signal.SIGINT] else ExitCode.DONE


def _print(session: Session, text: str) -> None:
    session.out.line(f"  {text}")
    session.out.flush()


@contextlib.contextmanager
def _interrupts() -> Iterator[list[int]]:
    """Collect SIGINT, SIGTERM and SIGHUP, so that the nodes can be stopped first."""
    received: list[int] = []

    def note(number: int, _: FrameType | None) -> None:
        if not received:
            received.append(number)

    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    old_handlers = {number: signal.signal(number, note) for number in numbers}
    try:
        yield received
    finally:
        for number, handler in old_handlers.items():
            signal.signal(number, handler)


def _start(
    nodes: LocalCluster, is_interrupted: Callable[[], bool], *, with_demo: bool
) -> tuple[Ready, ServiceRow | None]:
    """Start what does not run, wait for all nodes, and return the demo's service, too. A failure undoes the starts."""
    from node.cli import demo

    running = nodes.running()
    stopped = [member for member in nodes.members if member not in running]
    with contextlib.ExitStack() as undo:
        if with_demo and nodes.web_servers.pid() is None:
            demo.require_web_ports()
            undo.callback(local_cluster.stop_all, [nodes.web_servers], local_cluster.STOP_TIMEOUT_S)
            nodes.start_web_servers()
        if remark := nodes.create_secret():
            write_stderr(remark)
        if stopped:
            nodes.start(stopped)
            undo.callback(nodes.stop, stopped)
        ready = nodes.wait_ready(nodes.members, is_interrupted=is_interrupted)
        service = demo.create_service(nodes.client(), nodes.web_servers, is_interrupted) if with_demo else None
        undo.pop_all()
    return ready, service


def _show_started(
    session: Session, nodes: LocalCluster, ready: Ready, service: ServiceRow | None, *, detach: bool
) -> None:
    """Print the addresses, the votes on the demo's service, and the next commands."""
    from node.cli import demo

    out = session.out
    names = "   ".join(f"{member.name} {_host(member)}" for member in nodes.members)
    state = f"leader {ready.leader}" if ready.leader else "ready"
    out.line(f"  {names}      {state} after {ready.after_s:.1f} seconds")
    out.line(f"  dashboards {' '.join(member.api for member in nodes.members)}")
    dns = [member.dns[0] for member in nodes.members if member.dns]
    if dns:
        out.line(f"  DNS        {' '.join(dns)}")
    out.line(f"  logs       {nodes.directory}")

    commands = ["qdns cluster status"]
    if service is not None:
        out.line()
        out.heading(f"The nodes check the web servers of {service.fqdn}, and a majority decides:")
        voters, _ = split_replicas(nodes.client().read(ClusterStatus, "/v1/status").nodes)
        service_view.show_votes(service, voters, out)
        out.line()
    if len(nodes.members) > 1:  # a single node may be the last one of a real cluster
        commands.append(f"qdns cluster kill {nodes.members[-1].name}")
    if service is not None and dns:
        commands += demo.demo_commands(dns[0])
    out.line(f"  try:  {commands[0]}")
    for command in commands[1:]:
        out.line(f"        {command}")
    out.line("  stop: qdns cluster down" if detach else "  Ctrl-C stops everything.")
    out.flush()


def _host(member: LocalNode) -> str:
    return member.api.partition("://")[2].rpartition(":")[0] or member.api


@cluster.command(example="qdns cluster down")
@daemon_options
def down(session: Session) -> None:
    """Stop all nodes and keep their data.

    The web servers of the demo stop, too.
    """
    nodes = _cluster(session)
    with nodes.locked():
        stopped = nodes.stop()
    names = ", ".join(member.name for member in stopped)
    nothing = "no node was running in the background; a `qdns run` is not stopped"
    session.out.line(f"stopped {names}" if stopped else nothing)
    if nodes.uses_systemd:
        write_stderr(f"note: this command does not stop the systemd service; use: systemctl stop {SERVICE}")


cluster.add_command(cluster_status, "status")


@cluster.command(example="qdns cluster kill ns2\nqdns cluster restart ns2")
@click.argument("node", shell_complete=complete_nodes)
@daemon_options
def kill(session: Session, node: str) -> None:
    """Kill a node with SIGKILL."""
    nodes = _cluster(session)
    _refuse_systemd_service(nodes, "kill --kill-whom=main --signal=KILL")
    member = nodes.member(node)
    with nodes.locked():
        if not nodes.kill(member):
            raise Failure(f"{node} is not running", ExitCode.NOT_FOUND, hint=f"qdns cluster restart {node}")
    session.out.line(f"killed {node}      restart it with: qdns cluster restart {node}")


@cluster.command(example="qdns cluster restart ns2")
@click.argument("node", shell_complete=complete_nodes)
@daemon_options
def restart(session: Session, node: str) -> None:
    """Restart a node and wait until it is ready.

    Its UDP workers keep answering meanwhile. After an upgrade, run qdns upgrade check first.
    """
    nodes = _cluster(session)
    _refuse_systemd_service(nodes, "restart")
    member = nodes.member(node)
    with nodes.locked():
        nodes.restart(member)
        ready = nodes.wait_ready([member])
    leader = f"      leader {ready.leader}" if ready.leader else ""
    session.out.line(f"{node} is ready after {ready.after_s:.1f} seconds{leader}")


@cluster.command(example="qdns cluster logs ns1 --follow")
@click.argument("node", required=False, shell_complete=complete_nodes)
@click.option("-f", "--follow", is_flag=True, help="Keep showing new lines.")
@click.option("-n", "--lines", type=click.IntRange(0, 10_000), default=LOG_LINES, help="Number of lines (20).")
@daemon_options
def logs(session: Session, node: str | None, follow: bool, lines: int) -> None:
    """Show the logs of the nodes."""
    nodes = _cluster(session)
    members = [nodes.member(node)] if node else list(nodes.members)
    width = max(len(member.name) for member in members)
    positions = {member.name: _log_size(member) for member in members}
    for member in members:
        for line in member.program.log_tail(lines):
            session.out.line(f"{member.name.ljust(width)}  {line}")
    while follow:
        for member in members:
            positions[member.name] = _print_new_lines(session, member, positions[member.name], width)
        session.out.flush()
        time.sleep(FOLLOW_S)


def _log_size(member: LocalNode) -> int:
    return member.program.log_path.stat().st_size if exists(member.program.log_path) else 0


def _print_new_lines(session: Session, member: LocalNode, position: int, width: int) -> int:
    """Print the complete lines that came after a position in the log; return the new position."""
    if _log_size(member) <= position:
        return position
    with member.program.log_path.open("rb") as log:
        log.seek(position)
        added = log.read()
    complete = added[: added.rfind(b"\n") + 1]
    for line in complete.decode("utf-8", "replace").splitlines():
        session.out.line(f"{member.name.ljust(width)}  {line}")
    return position + len(complete)
