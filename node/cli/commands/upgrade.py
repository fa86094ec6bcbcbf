"""The command ``qdns upgrade``."""

import click

from node.cli.errors import ExitCode, Failure
from node.cli.main import Group
from node.cli.options import client_options
from node.cli.output import Column, Json, Printer
from node.cli.session import Session
from node.cli.writes import member_write_options

_COLUMNS = (
    Column("NODE", "name"),
    Column("ROLE", "role"),
    Column("VERSION", "version"),
    Column("FORMAT", "reads_format", right=True),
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
    session.out.show(session.client.get("/v1/upgrade"), _show_status)


def _show_status(status: Json, out: Printer) -> None:
    out.heading(f"The cluster has format {status['format']}.")
    out.table(status["nodes"], _COLUMNS)
    out.line()
    out.line(status["text"])
    if status["step"] == "finish":
        out.line(out.commands("next: qdns upgrade finish"))


@upgrade.command("finish", example="qdns upgrade finish")
@member_write_options
def finish(session: Session) -> None:
    """Turn on the features of the new version.

    It raises the format of the cluster. Until then, any node can go back to the old version. Afterwards, the old
    version refuses to start. It is refused while a node runs the old version, or a voter does not answer.
    """
    status = session.client.get("/v1/upgrade")
    if status["step"] in ("upgrade", "wait"):
        message = f"the upgrade cannot be finished: {status['text']}"
        raise Failure(message, ExitCode.CONFLICT, hint="qdns upgrade status")
    if status["step"] == "finish":
        session.confirm("give up the way back and finish the", "upgrade")
    reply = session.client.write("POST", "/v1/upgrade/finish")
    if not reply["changed"]:
        session.out.result(reply, f"nothing to finish: the cluster has format {reply['format']} already")
        return
    text = f"finished the upgrade: the cluster has format {reply['format']}"
    if reply["absent_replicas"]:
        text += f"; upgrade these replicas before they return: {', '.join(reply['absent_replicas'])}"
    session.out.result(reply, text)
