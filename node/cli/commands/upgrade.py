"""The command ``qdns upgrade``."""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

import click

from node.api_types.upgrade import UpgradeFinished, UpgradeNode, UpgradeStatus
from node.cli.api_address import load_config
from node.cli.decoding import decode_result
from node.cli.errors import ExitCode, Failure, os_reason
from node.cli.main import Group
from node.cli.options import CONFIG, client_options, output_options
from node.cli.output import Column, Printer, field_column
from node.cli.session import Session
from node.cli.writes import member_write_options
from node.util.text import pluralize
from node.util.version import program_id

_COLUMNS: Sequence[Column[UpgradeNode]] = (
    field_column("NODE", lambda row: row.name),
    field_column("ROLE", lambda row: row.role),
    field_column("VERSION", lambda row: row.version),
    field_column("FORMAT", lambda row: row.reads_format, right=True),
)


@click.group(cls=Group, example="qdns upgrade status")
def upgrade() -> None:
    """Upgrade the nodes one by one."""


@upgrade.command("status", example="qdns upgrade status")
@client_options
def show_status(session: Session) -> None:
    """Show the versions and the next step.

    It names the node to upgrade next, says whether it is safe to restart it now, and when to finish.
    """
    session.out.show(session.client.read(UpgradeStatus, "/v1/upgrade"), _show_status)


def _show_status(status: UpgradeStatus, out: Printer) -> None:
    out.heading(f"The cluster has format {status.format}.")
    out.table(status.nodes, _COLUMNS)
    out.line()
    out.line(status.text)
    if status.step == "finish":
        out.line(out.commands("next: qdns upgrade finish"))


@upgrade.command("check", example="qdns upgrade check -c /etc/quorumdns/cluster.toml")
@click.option("--node", "name", metavar="NAME", help="Name of this node (LOCAL_NODE, or by address).")
@click.option("--pid", type=click.IntRange(1), help="Process whose environment has the secrets.")
@CONFIG
@output_options
def check(session: Session, name: str | None, pid: int | None) -> None:
    """Check that this version reads a node's data.

    Run it with the new version on the node's machine, before you restart the node. It loads the data, applies the
    stored changes, and compares the result with that of the version that ran last. It changes nothing, and the node
    may keep running. It needs as much memory as the node. Exit code 13 if too few changes could be compared.

    If the node gets its name or its secrets from systemd or from environment variables, give its process with
    --pid. When run as root, the command then also checks that the user of that process can read the
    configuration, secrets and certificates.
    """
    from node.cluster.replay_guard import check_data, find_repair_source, has_data
    from node.daemon.settings import StartError, check_certificates, node_settings
    from raft.errors import RaftError

    try:
        environ = os.environ if pid is None else _environment_of(pid)
        settings = node_settings(load_config(session.settings.config, environ, name), environ)
        check_certificates(settings)
        if pid is not None:
            # Root can also read a renewed key that the node cannot.
            with _rights_of(pid):
                check_certificates(node_settings(load_config(session.settings.config, environ, name), environ))
        data_dir = settings.raft.data_dir
        if not has_data(settings.raft):
            hint = "run this on the machine of a node, with its configuration"
            raise Failure(f"{data_dir} has no data to check", ExitCode.NOT_FOUND, hint=hint)
        if source := find_repair_source(settings.raft):
            text = f"the data in {data_dir} is not compared: the node takes that of {source} at its next start"
            session.out.result({"repair_from": source}, text)
            return
        result = check_data(settings.raft, settings.keyring)
    except (StartError, RaftError) as error:
        raise Failure(str(error), ExitCode.CONFIG) from None
    except OSError as error:
        message = f"cannot read {error.filename or 'the data'}: {os_reason(error)}"
        raise Failure(message, ExitCode.CONFIG, hint="run this as root, or as the user of the node") from None
    text = f"version {program_id()} reads the data in {data_dir} (format {result.format})"
    if result.doubt:
        message = f"cannot tell whether this version applies changes in the same way: {result.doubt}"
        hint = "you can still restart the node: make a backup first, and then watch qdns status for versions_disagree"
        raise Failure(message, ExitCode.UNCONFIRMED, facts=[text], hint=hint)
    text += f"; it agrees with version {result.written_by} on {pluralize(result.compared_changes, 'change')}"
    if result.snapshot_index:
        text += "; older ones are in the snapshot, and were not applied again"
    session.out.result(asdict(result), text)


def _environment_of(pid: int) -> dict[str, str]:
    """Return the environment with which a process was started. Raises ``OSError``."""
    entries = os.fsdecode(Path(f"/proc/{pid}/environ").read_bytes()).split("\0")
    return dict(entry.split("=", 1) for entry in entries if "=" in entry)


@contextmanager
def _rights_of(pid: int) -> Iterator[None]:
    """Open files as the user and groups of a process, if this one runs as root. Raises ``OSError``."""
    if os.geteuid() != 0:
        yield
        return
    lines = Path(f"/proc/{pid}/status").read_text(errors="replace").split("\n")
    status = {key: value.split() for key, _, value in (line.partition(":") for line in lines)}
    own_group = os.getegid()
    own_groups = os.getgroups()
    groups = [int(group) for group in status["Groups"]]
    has_other_groups = groups != own_groups  # a user namespace may forbid setgroups
    if has_other_groups:
        os.setgroups(groups)
    os.setegid(int(status["Gid"][1]))
    os.seteuid(int(status["Uid"][1]))
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(own_group)
        if has_other_groups:
            os.setgroups(own_groups)


@upgrade.command("finish", example="qdns upgrade finish")
@member_write_options
def finish(session: Session) -> None:
    """Turn on the features of the new version.

    It raises the format of the cluster. Until then, any node can go back to the old version. Afterwards, the old
    version refuses to start. It is refused while a node runs the old version, or a voter does not answer.

    If the new version has the same format, there is nothing to finish, and you can still go back.
    """
    status = session.client.read(UpgradeStatus, "/v1/upgrade")
    if status.step in ("upgrade", "wait"):
        message = f"the upgrade cannot be finished: {status.text}"
        raise Failure(message, ExitCode.CONFLICT, hint="qdns upgrade status")
    if status.step == "finish":
        session.confirm("permanently finish the", "upgrade")
    reply = decode_result(UpgradeFinished, session.client.write("POST", "/v1/upgrade/finish"))
    if not reply.changed:
        session.out.result(reply, f"nothing to finish: the cluster has format {reply.format} already")
        return
    text = f"finished the upgrade: the cluster has format {reply.format}"
    if reply.absent_replicas:
        text += f"; upgrade these replicas before they return: {', '.join(reply.absent_replicas)}"
    session.out.result(reply, text)
