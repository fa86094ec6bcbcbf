"""The command ``qdns join``.

The machine chooses a secret for its attempt, and keeps it in a file until it has joined. The cluster binds the token to
that secret. So the token works for one machine only, which can repeat a join that was interrupted at any point.
The configuration names the token, so a join that is repeated after its end only starts the node.
"""

import base64
import contextlib
import dataclasses
import secrets
import ssl
import sys
import time
import warnings
from collections.abc import Collection, Iterator
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import click
import msgspec
import tomli
from urllib3.exceptions import InsecureRequestWarning

from node.api_types.nodes import Admission, JoinInfo
from node.api_types.problem_summary import cluster_health
from node.api_types.status import ClusterStatus
from node.certificates.client import peer_role, refused_certificate
from node.certificates.issuing import create_key, signing_request
from node.cli.api_errors import EXIT_CODES
from node.cli.decoding import decode
from node.cli.errors import ExitCode, Failure, usage
from node.cli.lone_name_servers import describe_lone_name_servers
from node.cli.machine.atomic_files import PRIVATE, PUBLIC, NewFile, remove_files, write_new
from node.cli.machine.installation import (
    CONFIG_NAME,
    HOME,
    Installation,
    MachineOptions,
    check_config,
    machine_options,
    more_dns_addresses,
    own_certificate_files,
    private_address_failure,
)
from node.cli.machine.join_token import parse_join_token
from node.cli.main import Command
from node.cli.options import NO_COLOR, VERBOSE
from node.cli.output import Json, write_stderr
from node.cli.session import Session
from node.config.machine import LocalMachine, for_machine
from node.config.nodes import is_own_host
from node.config.secret import SecretError
from node.util.addresses import API_PORT, host_of, is_host_name, parse_node_address, port_of, source_address
from node.util.http_client import ConnectionPool, HttpError, Limits, fetch
from node.util.join_token import JoinTokenText, ca_certificates, pin_of
from node.util.paths import exists, is_file
from node.util.text import pluralize
from raft.formats import FORMAT, OLDEST_FORMAT
from raft.network.certificates import key_pem

TOKEN_VARIABLE = "QDNS_JOIN_TOKEN"  # noqa: S105 - the name of a variable
ATTEMPT_NAME = "join-attempt"
HEALTHY_TIMEOUT_S = 15.0
_LIMITS = Limits(deadline_s=60.0, body_bytes=32 * 1024 * 1024)
_REPEAT = "run the same command again"


class JoinRefused(Failure):
    """The cluster has refused a request, and has not used up the token for it."""


class _VoterSocket(ssl.SSLSocket):
    """A connection whose handshake fails unless the server is a voter.

    The host in a certificate does not prove that. The same host name or address may have belonged to a replica
    earlier.
    """

    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        if peer_role(self) != "voter":
            raise refused_certificate("it does not belong to a voter")


class ContactVoter:
    """The node through which this machine joins. It has proved that it is a voter under the CA of the token."""

    def __init__(self, address: str, token: JoinTokenText) -> None:
        """Raises ``Failure``."""
        try:
            self.address = parse_node_address(address.removeprefix("https://").rstrip("/"), API_PORT)
        except ValueError as error:
            raise usage(f"ADDRESS: {error}", "qdns join ADDRESS TOKEN") from None
        # The first request has no secret, and the pin authenticates its response.
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname = False
        self._tls.verify_mode = ssl.CERT_NONE
        try:
            with warnings.catch_warnings(action="ignore", category=InsecureRequestWarning):
                certificates = ca_certificates(self._read_info().ca)
        except ValueError:
            raise self._not_a_node() from None
        if pin_of(certificates) != token.pin:
            raise Failure(
                f"{self.address} does not have the CA that the token expects:"
                " it belongs to another cluster, or its CA was replaced",
                ExitCode.FORBIDDEN,
                hint="check the address, and get a new token there: qdns node join-token",
            )
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(cadata=certificates)
        self._tls.sslsocket_class = _VoterSocket
        self.dns_port = self._read_info().dns_port

    def request(self, method: str, path: str, body: Json | None = None, own_host: str = "") -> Json:
        """Return the JSON object of a successful response. Raises ``Failure``.

        ``own_host`` is the host of the new node, if the request claims one.
        """
        pool = ConnectionPool()
        # A replica must connect from the address that it claims, but the system would prefer a temporary IPv6 address.
        if ":" in own_host and own_host == source_address(host_of(self.address)):
            pool.init_poolmanager(1, 1, source_address=(own_host, 0))
        try:
            with contextlib.closing(pool):
                response = fetch(
                    method, f"https://{self.address}{path}", _LIMITS, json=body, tls=self._tls, pool=pool
                )
            value = response.json()
        except HttpError as error:
            hint = (
                f"check the address, and that the firewall lets this machine reach port {port_of(self.address)}"
            )
            if error.kind == "certificate":
                hint = "check the clock of this machine, and use the address that qdns node join-token prints"
            raise Failure(
                f"cannot join through {self.address}: {error}", ExitCode.UNREACHABLE, hint=hint
            ) from None
        except ValueError, RecursionError:
            raise self._not_a_node() from None
        if not isinstance(value, dict) or not (response.ok or "detail" in value):
            raise self._not_a_node()
        if response.ok:
            return value
        is_final = response.status_code < 500 and not value.get("is_token_used")
        code = EXIT_CODES.get(str(value.get("code")), ExitCode.UNREACHABLE)
        raise (JoinRefused if is_final else Failure)(
            _printable(value["detail"]), code, hint=_printable(value.get("hint", ""))
        )

    def own_address(self) -> str:
        """Return the address from which this machine reaches the voter. Raises ``Failure``."""
        host = host_of(self.address)
        address = source_address(host)
        if address is None or is_own_host(host):
            raise usage(f"{host} is this machine, so the new node needs an address of its own", "use --address")
        if not is_host_name(host) and ip_address(host).is_global and not ip_address(address).is_global:
            raise private_address_failure(address)
        return address

    def _read_info(self) -> JoinInfo:
        """Fetch the voter's ``JoinInfo``. Raises ``Failure``.

        The error does not quote the response, because the response may not be authenticated.
        """
        reply = self.request("GET", "/v1/join")
        try:
            return decode(JoinInfo, reply)
        except Failure:
            raise self._not_a_node() from None

    def _not_a_node(self) -> Failure:
        return Failure(
            f"{self.address} is not the API of a quorumdns node", ExitCode.UNREACHABLE, hint="check the address"
        )


def _printable(text: object) -> str:
    """Make a text safe to print, because the unauthenticated first response must not control the terminal."""
    return "".join(filter(str.isprintable, str(text)[:500]))


@click.command(
    cls=Command,
    takes_secret=True,
    example="qdns join 192.0.2.1 TOKEN\nqdns join 192.0.2.1 - --name ns2 < token",
)
@click.argument("voter_address", metavar="ADDRESS")
@click.argument("token_text", metavar="[TOKEN]", required=False)
@machine_options
@click.option(
    "--out", type=click.Path(path_type=Path, file_okay=False), metavar="DIR", help=f"Directory ({HOME})."
)
@NO_COLOR
@VERBOSE
@click.pass_obj
def join(
    session: Session, /, voter_address: str, token_text: str | None, out: Path | None, **values: Any
) -> None:
    """Make this machine a node of a cluster.

    ADDRESS is the address of any voter. TOKEN comes from qdns init or qdns node join-token, and works once. With -, it
    is read from standard input; without it, from QDNS_JOIN_TOKEN. The command starts the node, and waits until it has
    caught up. If it fails or is interrupted, run it again.
    """
    options = MachineOptions(**values)
    token = _read_token(session, token_text)
    installation = Installation(out, session.environ)
    attempt_path = installation.directory / ATTEMPT_NAME
    if _has_written_files(installation, token):
        # The cluster is not asked again: this node may be needed for its majority.
        name = check_config(installation.config_path.read_text(), installation.directory).node.name
        if not options.no_start:
            _start_again(installation, name, voter_address, token)
    else:
        name = _join(installation, ContactVoter(voter_address, token), token, options)
    attempt_path.unlink(missing_ok=True)
    if options.no_start:
        session.out.line(f"{name} was added to the cluster. Start it: {installation.start_command}")
        installation.show_dns_addresses(session.out)
    else:
        _show_joined(session, installation, name)
    installation.enable_backups(session.out, is_started=not options.no_start)


def _read_token(session: Session, text: str | None) -> JoinTokenText:
    if text == "-":
        text = sys.stdin.readline()
    text = text or session.environ.get(TOKEN_VARIABLE)
    if not text:
        raise usage("the join token is missing", "create one on a node of the cluster: qdns node join-token")
    return parse_join_token(text)


def _token_line(token: JoinTokenText) -> str:
    return f"# This machine has joined with the token {token.name}.\n"


def _has_written_files(installation: Installation, token: JoinTokenText) -> bool:
    """Return whether an earlier run of this join has written the configuration, which comes last."""
    try:
        text = installation.config_path.read_text()
    except OSError, UnicodeDecodeError:
        return False
    return _token_line(token) in text or exists(installation.directory / ATTEMPT_NAME)


def _start_again(installation: Installation, name: str, voter_address: str, token: JoinTokenText) -> None:
    """Start the node of an earlier run. Raises ``Failure``.

    That run may have been killed while it undid the join. Then the node is no member, and only a new join helps.
    """
    try:
        installation.start()
        installation.wait_ready(name)
    except Failure:
        if exists(installation.directory / ATTEMPT_NAME):
            with contextlib.suppress(Failure):
                voter = ContactVoter(voter_address, token)
                write_stderr(_cancel(installation, voter, token, name, [installation.config_path]))
        raise


def _credentials(installation: Installation, token: JoinTokenText) -> Json:
    return {"token": token.secret, "attempt": (installation.directory / ATTEMPT_NAME).read_text("ascii")}


def _join(
    installation: Installation, voter: ContactVoter, token: JoinTokenText, options: MachineOptions
) -> str:
    """Become a member, write the files and start the node; return its name. Raises ``Failure``."""
    machine = installation.machine(options, voter.own_address)
    dns_port = options.dns_port or voter.dns_port
    installation.require_unused(machine)
    if not options.no_start:
        installation.require_free_ports(machine, dns_port)

    attempt_path = installation.directory / ATTEMPT_NAME
    is_repeated = exists(attempt_path)
    if not is_repeated:
        write_new({attempt_path: NewFile(secrets.token_hex(32).encode(), PRIVATE)})
    credentials = _credentials(installation, token)
    raft_key = create_key()
    api_key = create_key()
    requests = {
        "raft_request": signing_request(raft_key, machine.name).decode(),
        "api_request": signing_request(api_key, machine.name).decode(),
    }
    try:
        reply = voter.request("POST", "/v1/join", credentials | requests | _describe(machine), machine.host)
    except JoinRefused:
        if not is_repeated:
            attempt_path.unlink()
        raise

    written: dict[Path, NewFile] = {}
    try:
        try:
            admission = msgspec.convert(reply, Admission)
            files = _files(installation, machine, dns_port, admission, key_pem(raft_key), key_pem(api_key))
        except (AttributeError, KeyError, TypeError, ValueError, SecretError, msgspec.ValidationError) as error:
            message = f"the cluster sent settings that this machine cannot use: {_printable(error)}"
            raise Failure(message, ExitCode.CONFLICT, hint="join through another voter") from None
        text = _token_line(token).encode() + files[installation.config_path].content
        files[installation.config_path] = NewFile(text)
        if is_repeated:
            remove_files(_leftovers(files, machine.name), installation.directory)
        installation.write(files)
        written = files
        if not options.no_start:
            installation.start()
            installation.wait_ready(machine.name)
    except Failure, KeyboardInterrupt:
        write_stderr(_cancel(installation, voter, token, machine.name, written))
        raise
    return machine.name


def _describe(machine: LocalMachine) -> Json:
    return {
        "name": machine.name,
        "raft": machine.raft,
        "api": machine.api,
        "site": machine.site,
        "oldest_format": OLDEST_FORMAT,
        "newest_format": FORMAT,
        "now_ms": time.time_ns() // 1_000_000,
    }


def _files(
    installation: Installation,
    machine: LocalMachine,
    dns_port: int,
    admission: Admission,
    raft_key: bytes,
    api_key: bytes,
) -> dict[Path, NewFile]:
    """Return the files of the new node, with the configuration as the last. Raises ``Failure``."""
    machine = dataclasses.replace(machine, site=admission.site)
    tables = tomli.loads(admission.configuration)
    more_dns = more_dns_addresses(machine, dns_port)
    text = for_machine(tables, machine, dns_port, admission.role, admission.nodes, more_dns)
    config = check_config(text, installation.directory)
    if config.cluster.tls is None or config.api.tls is None:
        raise ValueError("[cluster] or [api] has no tls")
    files = {}
    for name, content in admission.files.items():
        path = installation.directory / name
        is_public = path in (config.cluster.tls.ca, config.cluster.tls.revoked)
        files[path] = NewFile(base64.b64decode(content), PUBLIC if is_public else PRIVATE)
    raft_pair = admission.raft_certificate.encode(), raft_key
    api_pair = admission.api_certificate.encode(), api_key
    files |= own_certificate_files(config, raft_pair, api_pair)
    for path in files:
        _require_inside(installation, path)
    return files | {installation.config_path: NewFile(text.encode())}


def _require_inside(installation: Installation, path: Path) -> None:
    """Raise ``Failure`` if the voter must not create a file at this path.

    The check matters because the voter chooses the content, and this command writes it as root.
    """
    is_inside = (
        installation.directory in path.parents and ".." not in path.parts[len(installation.directory.parts) :]
    )
    is_reserved = path.is_relative_to(installation.config_path) or path.is_relative_to(installation.data_root)
    if not is_inside or is_reserved or not str(path).isprintable():
        raise Failure(
            f"the cluster wants to create {str(path)!r}, which is not an allowed path for its files",
            ExitCode.CONFLICT,
            hint=f"in the voter's {CONFIG_NAME}, use paths such as tls/{{node}}.pem for certificates and keys",
        )


def _leftovers(files: dict[Path, NewFile], name: str) -> Iterator[Path]:
    """Yield the files that an interrupted attempt to join has written.

    A file with other content must stay, because it may hold the secret of an earlier cluster.
    """
    for path, file in files.items():
        is_own_key_or_certificate = path.stem == name and path.suffix in (".key", ".pem")
        if is_file(path) and (is_own_key_or_certificate or file.content == path.read_bytes()):
            yield path


def _cancel(
    installation: Installation, voter: ContactVoter, token: JoinTokenText, name: str, files: Collection[Path]
) -> str:
    """Undo a join that has failed, if the cluster agrees; return what the operator can do next."""
    try:
        voter.request("POST", "/v1/join/cancel", _credentials(installation, token))
    except Failure as failure:
        return f"The join is not complete, and cannot be undone ({failure.message}). To complete it, {_REPEAT}."
    installation.remove(name, files)
    return f"The join was undone. Correct the error, and {_REPEAT}."


def _show_joined(session: Session, installation: Installation, name: str) -> None:
    """Print the result, with the problems that the cluster still has after it had time to settle."""
    client = installation.client(name)
    deadline_s = time.monotonic() + HEALTHY_TIMEOUT_S
    status = client.read(ClusterStatus, "/v1/status")
    while cluster_health(status) != "healthy" and time.monotonic() < deadline_s:
        time.sleep(0.5)
        status = client.read(ClusterStatus, "/v1/status")
    roles = {row.name: row.member_role for row in status.nodes}
    voters = list(roles.values()).count("voter")
    session.out.line(
        f"{name} has joined the cluster {status.cluster} as a {roles[name]}. "
        f"The cluster has {pluralize(voters, 'voter')} and is {cluster_health(status)}."
    )
    installation.show_control(session.out)
    if voters == 2:
        session.out.line(
            "Join a third machine next: while one of two voters is down, failover stops, and nothing can be changed."
        )
    for line in describe_lone_name_servers(client, status):
        session.out.line(line)
    if cluster_health(status) != "healthy":
        session.out.line(f"See why: qdns status{installation.config_option}")
