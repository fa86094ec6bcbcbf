"""The command ``qdns cluster``."""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from types import FrameType

import click

from node.cli.errors import ExitCode, Failure
from node.cli.machine import local_cluster
from node.cli.machine.local_cluster import LocalCluster, LocalNode, Ready
from node.cli.main import Group
from node.cli.options import CONFIG, complete_nodes, daemon_options, output_options
from node.cli.output import Column
from node.cli.session import Session
from node.cli.times import now_s
from node.util.text import format_duration

FOLLOW_S = 0.2
LOG_LINES = 20


@click.group(cls=Group, example="qdns cluster up\nqdns cluster kill ns2\nqdns status -w")
def cluster() -> None:
    """Run all nodes on this machine for testing.

    Each node is a process with its own log file. These commands also stop and start a node that qdns init or qdns join
    started without systemd.
    """


def _cluster(session: Session) -> LocalCluster:
    return local_cluster.load(session.settings.config, os.environ, local_cluster.NODE_COMMAND)


@cluster.command(example="qdns cluster up --detach && qdns status")
@click.option("--detach", is_flag=True, help="Return when all nodes are ready and keep them running.")
@daemon_options
def up(session: Session, detach: bool) -> int:
    """Start all nodes.

    Waits until they are ready, and stops them at Ctrl-C.
    """
    nodes = _cluster(session)
    with _interrupts() as interrupts:
        with nodes.locked():
            ready = _start(nodes, lambda: bool(interrupts))
        _show_started(session, nodes, ready, detach=detach)
        if detach:
            return ExitCode.DONE
        try:
            nodes.watch(lambda text: _print(session, text), lambda: bool(interrupts))
        finally:
            _print(session, "stopping")
            nodes.stop()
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


def _start(nodes: LocalCluster, is_interrupted: Callable[[], bool]) -> Ready:
    """Start the nodes that do not run and wait for all; stop the started ones again if that fails."""
    running = nodes.running()
    stopped = [member for member in nodes.members if member not in running]
    nodes.start(stopped)
    try:
        return nodes.wait_ready(nodes.members, is_interrupted=is_interrupted)
    except BaseException:
        if stopped:
            nodes.stop(stopped)
        raise


def _show_started(session: Session, nodes: LocalCluster, ready: Ready, *, detach: bool) -> None:
    """Print the addresses and the next commands."""
    out = session.out
    names = "   ".join(f"{member.name} {_host(member)}" for member in nodes.members)
    state = f"leader {ready.leader}" if ready.leader else "ready"
    out.line(f"  {names}      {state} after {ready.after_s:.1f} seconds")
    out.line(f"  dashboards {' '.join(member.api for member in nodes.members)}")
    served = [member for member in nodes.members if member.dns]
    if served:
        host, _, port = served[0].dns[0].rpartition(":")
        out.line(f"  DNS        {' '.join(member.dns[0] for member in served)}      dig NAME @{host} -p {port}")
    out.line(f"  logs       {nodes.directory}")
    example = next(
        (member.name for member in nodes.members if member.name == ready.leader), nodes.members[-1].name
    )
    if len(nodes.members) > 1:  # a single node may be the last one of a real cluster
        out.line(f"  try:  qdns status     qdns cluster kill {example}     qdns status -w")
    out.line("  stop: qdns cluster down" if detach else "  Ctrl-C stops everything.")
    out.flush()


def _host(member: LocalNode) -> str:
    return member.api.partition("://")[2].rpartition(":")[0] or member.api


@cluster.command(example="qdns cluster down")
@daemon_options
def down(session: Session) -> None:
    """Stop all nodes and keep their data."""
    nodes = _cluster(session)
    with nodes.locked():
        stopped = nodes.stop()
    names = ", ".join(member.name for member in stopped)
    session.out.line(f"stopped {names}" if stopped else "no node was running")


@cluster.command(example="qdns cluster status")
@CONFIG
@output_options
def status(session: Session) -> None:
    """Show the processes of the nodes.

    For the state of the cluster use qdns status.
    """
    nodes = _cluster(session)
    rows = [_row(member) for member in nodes.members]
    columns = (
        Column("NODE", "name"),
        Column("PROCESS", lambda row: "● running" if row["pid"] else "✕ stopped"),
        Column("PID", "pid", right=True),
        Column("UPTIME", lambda row: "-" if row["uptime_s"] is None else format_duration(row["uptime_s"])),
        Column("API", "api"),
        Column("DNS", "dns"),
        Column("LOG", "log"),
    )
    session.out.rows(rows, columns, lambda row: str(row["name"]))


def _row(member: LocalNode) -> dict[str, object]:
    pid, started_s = member.program.pid(), member.program.started_s()
    uptime_s = max(0, int(now_s() - started_s)) if pid is not None and started_s is not None else None
    return {
        "name": member.name,
        "pid": pid,
        "uptime_s": uptime_s,
        "api": member.api,
        "dns": list(member.dns),
        "log": str(member.program.log_path),
    }


@cluster.command(example="qdns cluster kill ns2")
@click.argument("node", shell_complete=complete_nodes)
@daemon_options
def kill(session: Session, node: str) -> None:
    """Kill a node with SIGKILL."""
    nodes = _cluster(session)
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
    return member.program.log_path.stat().st_size if member.program.log_path.exists() else 0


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
