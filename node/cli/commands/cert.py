"""The command ``qdns cert``. It works on the files of ``qdns init``, not on a running cluster."""

import os
from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

import click

from node.cli.api_address import load_config
from node.cli.errors import usage
from node.cli.machine.ca import CA_KEY, CaDirectory, check_host
from node.cli.machine.installation import CONFIG_NAME, HOME, parse_name
from node.cli.main import Group
from node.cli.options import NO_COLOR, VERBOSE, output_options
from node.cli.output import Column, Json
from node.cli.session import Session
from node.util.paths import exists, is_file
from node.util.text import pluralize

COLUMNS = (
    Column("NODE", "node"),
    Column("VALID UNTIL", "valid_until"),
    Column("REVOKED", lambda row: "yes" if row["revoked"] else "no", raw=lambda row: row["revoked"]),
    Column("FILE", "file", flexible=True),
)

_directory_option = click.option(
    "--directory",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Directory of cluster.toml (current, else /etc/quorumdns).",
)
_ca_key_option = click.option(
    "--ca-key",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help=f"Private key of the CA (ca_key, else {CA_KEY}).",
)
_hosts_option = click.option(
    "--api-host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="Additional name or address in the certificate of the node's API; repeatable.",
)


def _with_ca(function: Callable[..., None]) -> Callable[..., Any]:
    """Add the options of commands that change certificates, and pass the session and the CA."""

    @wraps(function)
    def run(session: Session, /, directory: Path | None, ca_key: Path | None = None, **values: Any) -> None:
        function(session, _open_ca(directory, ca_key), **values)

    return _directory_option(NO_COLOR(VERBOSE(click.pass_obj(run))))


def _open_ca(directory: Path | None, ca_key: Path | None) -> CaDirectory:
    if directory is None:
        is_installed = not exists(Path(CONFIG_NAME)) and os.access(Path(HOME, CONFIG_NAME), os.R_OK)
        directory = Path(HOME) if is_installed else Path()
    path = directory / CONFIG_NAME
    if not is_file(path):
        raise usage(
            f"{path} does not exist; run this in the directory that qdns init created", "--directory DIR"
        )
    return CaDirectory(load_config(path.absolute(), {}, None, needs_node=False), ca_key)


@click.group(cls=Group, example="qdns cert renew ns1")
def cert() -> None:
    """Manage the certificates of the nodes.

    With an online CA, certificates renew themselves; run these commands on a voter.
    With an offline CA, run them in the directory that qdns init created.
    Running nodes reload changed certificates automatically.
    """


@cert.command("list", example="qdns cert list")
@_directory_option
@output_options
def list_certificates(session: Session, directory: Path | None) -> None:
    """List the certificates of the nodes."""
    ca = _open_ca(directory, None)
    rows: list[Json] = []
    for node in ca.nodes:
        path = ca.files(node).cert
        if exists(path):
            row = {"valid_until": ca.expiry_date(node), "revoked": ca.is_revoked(node), "file": str(path)}
        elif ca.is_online:
            continue  # each node has only its own
        else:
            row = {"valid_until": None, "revoked": False, "file": None}
        rows.append({"node": node, **row})
    session.out.rows(rows, COLUMNS, lambda row: row["node"])


@cert.command("issue", example="qdns cert issue ns4 --api-host 192.0.2.4")
@click.argument("node")
@click.option("--replica", is_flag=True, help="A node that never votes.")
@_hosts_option
@_ca_key_option
@_with_ca
def issue(session: Session, ca: CaDirectory, node: str, replica: bool, hosts: tuple[str, ...]) -> None:
    """Create the certificate of a new node."""
    say = session.out.line
    _check_names(ca, node, hosts)
    files = ca.issue(node, replica=replica)
    say(f"created {files.cert} and {files.key}, valid until {ca.expiry_date(node)}")
    _issue_api_certificate(session, ca, node, hosts)
    if ca.is_online:
        say(f"next: move the new files to the same paths on {node}; a running node reloads them")
        return
    copy = f"copy the new files, {CONFIG_NAME}, tls/ca.pem, tls/revoked and secrets/ to {HOME} on {node}"
    if replica or ca.is_replica(node):
        copy = f"copy the new files, {CONFIG_NAME}, tls/ca.pem and tls/revoked to {HOME} on {node}"
        copy += "; as its secrets/nodes and secrets/encryption, give it the output of: qdns node replica-secret FILE"
    if node in ca.nodes:
        say(f"next: {copy}")
        return
    role = ' with role = "replica"' if replica else ""
    option = " --replica" if replica else ""
    say(f"next: add {node} to [[nodes]] in {CONFIG_NAME}{role}")
    say(f"then: {copy}")
    say(f"then: qdns node create {node} --raft HOST:PORT{option}, and start it")


@cert.command("renew", example="qdns cert renew ns1")
@click.argument("node")
@_hosts_option
@_ca_key_option
@_with_ca
def renew(session: Session, ca: CaDirectory, node: str, hosts: tuple[str, ...]) -> None:
    """Create a new certificate and key for a node."""
    _check_names(ca, node, hosts)
    files = ca.renew(node)
    session.out.line(f"created {files.cert} and {files.key}, valid until {ca.expiry_date(node)}")
    _issue_api_certificate(session, ca, node, hosts)
    if node == ca.own_node:
        session.out.line("a running node reloads them; there is nothing to copy")
    else:
        session.out.line(f"next: copy these to {node}; a running node reloads them")
    if ca.is_online:
        session.out.line(f"{node} then renews the certificates by itself")


def _check_names(ca: CaDirectory, node: str, hosts: tuple[str, ...]) -> None:
    """Check the names for a certificate before files are written. Raises ``Failure``."""
    parse_name(node, "NODE")
    for host in hosts:
        check_host(host)
    if hosts and not ca.issues_api_certificate(node):
        raise usage(
            "--api-host needs [api] tls with certificates of this CA",
            'tls = { cert = "tls/api/{node}.pem", key = "file:tls/api/{node}.key", ca = "tls/ca.pem" }',
        )


def _issue_api_certificate(session: Session, ca: CaDirectory, node: str, hosts: tuple[str, ...]) -> None:
    """Issue the API certificate of a node if it is from this CA, and print the result."""
    files = ca.issue_api_certificate(node, hosts)
    if files is not None:
        session.out.line(f"created {files.cert} and {files.key} for its API")
    elif ca.issues_api_certificate(node):
        session.out.line("created no API certificate because the API address is unknown; use --api-host IP")


@cert.command("revoke", example="qdns cert revoke ns2")
@click.argument("node")
@_with_ca
def revoke(session: Session, ca: CaDirectory, node: str) -> None:
    """Revoke the certificates of a node."""
    say = session.out.line
    added = ca.revoke(parse_name(node, "NODE"))
    if added:
        say(f"revoked {pluralize(len(added), 'certificate')} of {node} in {ca.revoked}")
    else:
        say(f"{node} was already revoked")
    say("next: copy this file to all other nodes; they close its connections")
    say(f"to let {node} rejoin: qdns cert renew {node}")


@cert.command("new-ca", example="qdns cert new-ca")
@_ca_key_option
@_with_ca
def new_ca(session: Session, ca: CaDirectory) -> None:
    """Start replacing the CA.

    The nodes trust the new and the old one until you run qdns cert drop-old-ca.
    """
    say = session.out.line
    ca.start_ca_replacement()
    say(f"created a new CA; {ca.ca} now trusts both")
    if ca.is_online:
        say(f"next: copy {ca.ca} to all nodes")
        say(f"then: move {ca.new_ca_key} to {ca.ca_key}, and copy that to all voters")
        say("then, for each replica: qdns cert issue NODE --replica --api-host HOST, and move the files to it")
        say("then, when every node has loaded its new certificate: qdns cert drop-old-ca")
        return
    say(f"next: copy {ca.ca} to all nodes; then run qdns cert renew NODE for each node and copy its files")
    say("then: qdns cert drop-old-ca")


@cert.command("drop-old-ca", example="qdns cert drop-old-ca")
@_ca_key_option
@_with_ca
def drop_old_ca(session: Session, ca: CaDirectory) -> None:
    """Finish replacing the CA."""
    ca.finish_ca_replacement()
    session.out.line(f"{ca.ca} now trusts only the new CA")
    session.out.line("next: copy this file to all nodes")
