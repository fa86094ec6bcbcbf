"""The command ``qdns init``."""

import hashlib
import ipaddress
import secrets
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
import tomli

from node.certificates.authority import issue_certificates
from node.certificates.files import read_certificates
from node.certificates.issuing import create_ca, create_key, issue, issue_server_certificate
from node.cli import times
from node.cli.errors import Failure, usage
from node.cli.machine.atomic_files import PRIVATE, NewFile, write_new
from node.cli.machine.ca import CA_KEY, REVOKED_HEAD
from node.cli.machine.init_attempt import INIT_WRITTEN, attempt_file, note_unused, note_written, recover_attempt
from node.cli.machine.installation import (
    ADMIN_TOKEN,
    CONFIG_NAME,
    HOME,
    Installation,
    MachineOptions,
    check_config,
    machine_options,
    more_dns_addresses,
    own_certificate_files,
    parse_name,
    private_address_failure,
)
from node.cli.machine.join_token import create_join_token
from node.cli.main import Command
from node.cli.options import NO_COLOR, VERBOSE
from node.cli.session import Session
from node.config.machine import LocalMachine, created_mark, for_machine
from node.config.model import Config
from node.config.nodes import DNS_PORT, RAFT_PORT
from node.config.toml import toml_value
from node.state.name_servers import GLUE_TTL, is_internal, node_comment
from node.util.addresses import (
    API_PORT,
    host_of,
    is_host_name,
    is_loopback,
    join,
    node_hosts,
    parse_node_address,
    port_of,
    source_address,
)
from node.util.join_token import join_command
from node.util.shell import quote_word
from node.util.text import pluralize
from node.zone.name import BadName, fold_name, from_text
from raft.identity import NodeIdentity
from raft.network.certificates import key_pem
from raft.network.tls import fingerprint

LOOPBACK_DNS_PORT = 9000
API_FOLDER = "tls/api"
"""The folder of the API certificates. In ``tls`` itself, their names could collide with those of nodes."""
_NODES_MAX = 99
_SETUP_LINK_DAYS = 7


@dataclass(frozen=True, slots=True)
class InitialNode:
    """Name and Raft address of a node."""

    name: str
    raft: str

    @property
    def host(self) -> str:
        """The host name or IP address, without the port."""
        return host_of(self.raft).removesuffix(".")

    @property
    def api_authority(self) -> str:
        """Host and port of the HTTP API."""
        return join(self.host, API_PORT)


@dataclass(frozen=True, slots=True)
class NewCluster:
    """The options of ``qdns init`` for a new cluster."""

    cluster: str
    nodes: tuple[InitialNode, ...]
    zones: tuple[str, ...]

    @property
    def is_local(self) -> bool:
        """Whether all nodes are on this machine."""
        return all(is_loopback(node.host) for node in self.nodes)


def parse_node(text: str) -> InitialNode:
    """Parse ``ns1=192.0.2.1``, ``ns1=ns1.example.net`` or ``ns1=[2001:db8::1]:7300``. Raises ``Failure``."""
    name, equals, address = text.partition("=")
    if not equals:
        raise usage(
            f'--node {text}: the address is missing; example: "ns1=192.0.2.1" or "ns1=ns1.example.net:7300"'
        )
    try:
        raft = parse_node_address(address, RAFT_PORT)
    except ValueError as error:
        raise usage(f"--node {text}: {error}") from None
    return InitialNode(parse_name(name, f"--node {text}"), raft)


def new_cluster(cluster: str, nodes: Sequence[InitialNode], zones: Sequence[str]) -> NewCluster:
    """Check the nodes of a new cluster. Raises ``Failure``."""
    if len(nodes) > _NODES_MAX:
        raise usage(
            f"{len(nodes)} nodes are too many; the limit is {_NODES_MAX}, and most clusters need 3 or 5"
        )
    for key in ("name", "host"):
        seen: dict[str, str] = {}
        for node in nodes:
            value = getattr(node, key)
            if value in seen:
                raise _duplicate(key, value, seen[value], node.name)
            seen[value] = node.name
    local = [node.name for node in nodes if is_loopback(node.host)]
    if local and len(local) < len(nodes):
        raise usage(
            f"{', '.join(local)} has a loopback address; nodes on other machines cannot reach it",
            "use the address of each machine, or only 127.0.0.1, 127.0.0.2 ...",
        )
    zone_names = tuple(dict.fromkeys(fold_name(zone) for zone in zones))
    for zone in zone_names:
        for node in nodes:
            _check_name_server(node, zone)
    return NewCluster(cluster, tuple(nodes), zone_names)


def _check_name_server(node: InitialNode, zone: str) -> None:
    """A node's host name becomes an NS record. It must be a full name, and need no address in the zone."""
    if is_host_name(node.host) and ("." not in node.host or f".{node.host}".endswith(f".{zone}")):
        raise usage(
            f"--zone {zone} needs the IP address of its name server {node.name}, but --node gives the name {node.host}",
            f"use --node {node.name}=IP; or leave out --zone, and add [[zones]] with the addresses to {CONFIG_NAME}",
        )


def _duplicate(key: str, value: str, first: str, second: str) -> Exception:
    if key == "name":
        return usage(f"two nodes have the name {value}; node names must be unique")
    return usage(
        f"{first} and {second} have the same address {value}; only one of them can answer DNS there",
        "on one machine use 127.0.0.1, 127.0.0.2 and so on",
    )


def cluster_toml(new: NewCluster, admin_token: str, setup_code: str) -> str:
    """Return the text of cluster.toml, with examples as comments."""
    parts = [_head(new), _cluster(new.cluster), *map(_node, new.nodes), _listeners(new)]
    parts += _zones(new) if new.zones else [_ZONE_EXAMPLE]
    parts.append(_SERVICE_EXAMPLE.replace("example.com", new.zones[0] if new.zones else "example.com"))
    parts.append(_api(admin_token, setup_code, _LOCAL_SOCKET if new.is_local else ""))
    return "\n".join(parts)


def _api(admin_token: str, setup_code: str, more_keys: str = "") -> str:
    return (
        f"{_API_SECTION}setup_sha256 = {_toml_hash(setup_code)}\n{more_keys}\n"
        f"{_TOKEN_SECTION}sha256 = {_toml_hash(admin_token)}\n"
    )


def _toml_hash(secret: str) -> str:
    return toml_value(hashlib.sha256(secret.encode()).hexdigest())


def _head(new: NewCluster) -> str:
    start_note = "qdns cluster up starts all of them" if new.is_local else "a node finds itself by its address"
    return (
        f"# cluster.toml of {new.cluster}: use the same file on every node; {start_note}.\n"
        "# Run one node:  qdns run --node "
        f"{new.nodes[0].name}        Check this file:  qdns config check\n"
        "# Zones and services in this file seed an empty cluster. Make later changes with qdns or the dashboard.\n"
    )


def _cluster(name: str) -> str:
    return f"[cluster]\nname = {toml_value(name)}\n{_CLUSTER_KEYS}"


_CLUSTER_KEYS = """secret = "file:secrets/nodes"    # the voters' token for each other's HTTP API

# Certificates of the nodes; {node} is the node's name. qdns cert renews and revokes them.
[cluster.tls]
ca      = "tls/ca.pem"
cert    = "tls/{node}.pem"
key     = "file:tls/{node}.key"
revoked = "tls/revoked"          # revoked certificates

[encryption]
secret = "file:secrets/encryption"   # encrypts secrets in the cluster; keep a copy with the backups
"""


def _node(node: InitialNode) -> str:
    return f"[[nodes]]\nname = {toml_value(node.name)}\nraft = {toml_value(node.raft)}\n"


def _listeners(new: NewCluster) -> str:
    port = LOOPBACK_DNS_PORT if new.is_local else 53
    raft_table = '[raft]\ndata_dir = "data/{node}"         # beside this file\n\n' if new.is_local else ""
    has_names = not new.is_local and any(is_host_name(node.host) for node in new.nodes)
    meaning = "the node's bind, else all IPv4 addresses" if has_names else "the address of the node's raft"
    return f'{raft_table}[dns]\nlisten = ["{{address}}:{port}"]     # {meaning}, UDP and TCP\n'


def _zones(new: NewCluster) -> list[str]:
    """Return the TOML tables of the zones. All zones use the name servers of the first public zone."""
    try:
        first, *others = sorted(
            new.zones, key=lambda zone: is_internal(from_text(zone)) or zone.endswith(".arpa")
        )
    except BadName as error:
        raise usage(f"--zone: {error}") from None
    servers = [node.host if is_host_name(node.host) else f"{node.name.lower()}.{first}" for node in new.nodes]
    tables = [
        f"[[zones]]\nname        = {toml_value(zone)}\nnameservers = {toml_value(servers)}\n" for zone in others
    ]
    return [_first_zone(new, first, servers), *tables]


def _first_zone(new: NewCluster, zone: str, servers: list[str]) -> str:
    width = max(len(node.name) for node in new.nodes)
    records = ""
    for node in new.nodes:
        if not is_host_name(node.host):
            type_ = "AAAA" if ":" in node.host else "A"
            records += (
                f"{node.name.lower():<{width}}  {GLUE_TTL}  {type_:<4}  {node.host}  "
                f"; {node_comment(node.name, node.host)}\n"
            )
    return (
        f"[[zones]]\nname        = {toml_value(zone)}\nnameservers = {toml_value(servers)}\n"
        f"contact     = {toml_value(f'hostmaster@{zone}')}\n"
        f'# Zone file lines. Behind NAT, use the public addresses of the nodes.\nrecords = """\n{records}"""\n'
    )


_ZONE_EXAMPLE = """# [[zones]]
# name        = "example.com"
# nameservers = ["ns1.example.com"]
# records     = \"\"\"
# ns1  300  A  192.0.2.53
# \"\"\"
"""
_SERVICE_EXAMPLE = """# A name that is answered with healthy endpoints only:
# [[services]]
# fqdn        = "www.example.com"
# healthcheck = "http://{}:80/"
# endpoints   = ["192.0.2.10", "192.0.2.11"]
"""
_API_SECTION = f"""# The HTTP API of each node uses port 7380 and HTTPS, with certificates of the cluster's CA. \
The command line
# reads the CA from this file. Clients need a token.
[api]
tls = {{ cert = "{API_FOLDER}/{{node}}.pem", key = "file:{API_FOLDER}/{{node}}.key", ca = "tls/ca.pem" }}
# Hash of the link that creates the first account. It works once within {_SETUP_LINK_DAYS} days, while there is no user.
"""
_LOCAL_SOCKET = 'socket = "data/{node}.sock"   # qdns needs no token here\n'
_TOKEN_SECTION = f"""# Nodes need only the hash of the token. \
The token itself is in the file {ADMIN_TOKEN} that qdns init created.
[[api.tokens]]
name   = "{ADMIN_TOKEN}"
"""

_DEFAULT_CLUSTER = "prod"
_FIRST_TOKENS = 2
"""Number of join tokens to print: enough machines for the cluster to survive the loss of one."""


@click.command(
    cls=Command,
    example=(
        "qdns init --address 192.0.2.1\n"
        "qdns init --node ns1=192.0.2.1 --node ns2=192.0.2.2 --node ns3=192.0.2.3 --zone example.com"
    ),
)
@click.option(
    "--cluster", default=_DEFAULT_CLUSTER, metavar="NAME", help=f"Name of the cluster ({_DEFAULT_CLUSTER})."
)
@machine_options
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="NAME=HOST[:PORT]",
    help="Node to write files for (offline CA); repeatable.",
)
@click.option("--zone", "zones", multiple=True, metavar="ZONE", help="With --node: zone to create; repeatable.")
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help=f"Directory ({HOME}; with --node the current one).",
)
@NO_COLOR
@VERBOSE
@click.pass_obj
def init(
    session: Session,
    /,
    cluster: str,
    nodes: tuple[str, ...],
    zones: tuple[str, ...],
    out: Path | None,
    **values: Any,
) -> None:
    """Create a new cluster.

    Sets up the first node on this machine, starts it, and prints the commands with which two more machines join. The
    certificates renew themselves.

    With --node, it only writes the files of all nodes, for you to copy. The key of the certificate authority (CA)
    then stays offline, and you renew the certificates with qdns cert. Existing files are never overwritten.

    If the command is interrupted, run it again.
    """
    options = MachineOptions(**values)
    cluster = parse_name(cluster, "--cluster")
    if not nodes:
        if zones:
            raise usage(
                "--zone needs --node",
                f"create the zone when the nodes have joined: qdns zone create {quote_word(zones[0])}",
            )
        _create_first_node(session, cluster, options, Installation(out, session.environ))
        return
    if given := [f"--{key.replace('_', '-')}" for key, value in values.items() if value]:
        raise usage(f"{given[0]} is for the node of this machine, and cannot be combined with --node")
    _create_cluster(session, new_cluster(cluster, [parse_node(text) for text in nodes], zones), out or Path())


def _new_admin_token() -> str:
    return f"qdns_{secrets.token_hex(32)}"


def _new_setup_code() -> str:
    return f"{secrets.token_hex(16)}_{int(times.now_s()) + _SETUP_LINK_DAYS * 86_400}"


def _secret_files(out: Path) -> dict[Path, NewFile]:
    return {
        out / "secrets" / name: NewFile(f"{secrets.token_hex(32)}\n".encode(), PRIVATE)
        for name in ("nodes", "encryption")
    }


def _only_address() -> str:
    """Return the address of this machine's default route. Raises ``Failure`` unless that is a safe guess."""
    address = source_address("192.0.2.1") or source_address("2001:db8::1")
    if address is None:
        raise usage("this machine has no default route, so its address is unknown", "use --address IP")
    if not ipaddress.ip_address(address).is_global:
        raise private_address_failure(address)
    return address


def _create_first_node(
    session: Session, cluster: str, options: MachineOptions, installation: Installation
) -> None:
    machine = installation.machine(options, _only_address)
    dns_port = options.dns_port or DNS_PORT
    attempt_options = repr((cluster, machine, dns_port))
    new_paths: list[Path] = []
    if attempt := recover_attempt(installation.config_path, attempt_options):
        setup_code = attempt.setup_code
    else:
        installation.require_unused(machine)
        if not options.no_start:
            installation.require_free_ports(machine, dns_port)
        admin_token = _new_admin_token()
        setup_code = _new_setup_code()
        tables = tomli.loads(_cluster(cluster) + _api(admin_token, setup_code))
        tables["cluster"]["tls"]["ca_key"] = "tls/ca.key"
        text = for_machine(tables, machine, dns_port, "voter", (), more_dns_addresses(machine, dns_port))
        config = check_config(text, installation.directory)
        files = _first_node_files(config)
        files[installation.directory / ADMIN_TOKEN] = NewFile(f"{admin_token}\n".encode(), PRIVATE)
        files[installation.config_path] = NewFile(text.encode())
        files = attempt_file(installation.directory, attempt_options, setup_code, files) | files
        installation.write(files)
        note_written(installation.directory)
        mark = created_mark(config)
        assert mark is not None
        new_paths = [*files, mark]

    say = session.out.line
    if options.no_start:
        say(f"Created the cluster {cluster} in {installation.directory}.")
        installation.show_dns_addresses(session.out)
        say(f"Start {machine.name}: {installation.start_command}")
        say(f"Then get the command for each further machine: qdns node join-token{installation.config_option}")
    else:
        try:
            installation.start()
            installation.wait_ready(machine.name)
            tokens = [create_join_token(installation.client(machine.name), {})[0] for _ in range(_FIRST_TOKENS)]
        except Failure, KeyboardInterrupt:
            if new_paths:  # the node of an earlier attempt may have been in use since
                note_unused(installation.directory)
                installation.remove(machine.name, new_paths)
            raise
        say(f"Created the cluster {cluster}. {machine.name} answers DNS at {join(machine.host, dns_port)}.")
        installation.show_control(session.out)
        say("")
        say(
            "Run one of these commands on each further machine. Keep them secret. Each works once within 24 hours:"
        )
        for number, token in enumerate(tokens, 2):
            say(f"  {join_command(machine.api, token)}{_rehearsal_options(machine, installation, number)}")
    say("")
    _show_setup_link(session, installation.directory, machine.name, machine.api, setup_code)
    installation.enable_backups(session.out, is_started=not options.no_start)
    say(f"Keep a copy of {installation.directory / 'secrets/encryption'} with your backups.")
    _end_attempt(session, installation.directory)


def _end_attempt(session: Session, directory: Path) -> None:
    session.out.flush()  # the file has the only other copy of the setup link
    (directory / INIT_WRITTEN).unlink()


def _rehearsal_options(machine: LocalMachine, installation: Installation, number: int) -> str:
    """Return the options with which a further node runs on the next loopback address of this machine."""
    if not machine.host.startswith("127.") or is_host_name(machine.host):
        return ""
    address = join(str(ipaddress.ip_address(machine.host) + number - 1), port_of(machine.raft))
    name = f"{machine.name.rstrip('0123456789')}{number}"
    name = f"{machine.name}-{number}" if name == machine.name else name
    folder = installation.directory
    out = quote_word(folder.with_name(name if folder.name == machine.name else f"{folder.name}-{name}"))
    return f" --name {name} --address {address.removesuffix(f':{RAFT_PORT}')} --out {out}"


def _first_node_files(config: Config) -> dict[Path, NewFile]:
    """Return the CA, the secrets and the certificates at the paths of the configuration."""
    tls = config.cluster.tls
    node = config.node
    assert tls is not None
    assert tls.ca_key is not None
    assert tls.revoked is not None
    ca = create_ca(config.cluster.name)
    raft_key = create_key()
    api_key = create_key()
    identity = NodeIdentity(config.cluster.name, node.name, "voter")
    hosts = node_hosts(node.name, node.raft, node.api)
    issued = issue_certificates(
        ca, identity, hosts, raft_key.public_key(), api_key.public_key(), int(1000 * time.time())
    )
    return {
        tls.ca: NewFile(ca.certificate),
        tls.ca_key: NewFile(ca.key, PRIVATE),
        tls.revoked: NewFile(REVOKED_HEAD),
        **own_certificate_files(config, (issued.raft, key_pem(raft_key)), (issued.api, key_pem(api_key))),
        **_secret_files(config.base),
    }


def _show_setup_link(session: Session, out: Path, node: str, api_url: str, setup_code: str) -> None:
    """Print the link, and how to verify the node. A browser must not import the CA: its key can vouch for any site."""
    say = session.out.line
    say("Create the first account with this link.")
    say(f"Keep it secret. It works once within {_SETUP_LINK_DAYS} days, and is not shown again:")
    say(f"  {api_url}/setup#{setup_code}")
    say("Your browser will warn of the certificate. Accept it only if it has this SHA-256 fingerprint:")
    say(f"  {fingerprint(read_certificates(out / API_FOLDER / f'{node}.pem')[0])}")
    say("For a certificate from Let's Encrypt, add a name in one of your zones to [api] in cluster.toml:")
    say('  acme = { names = ["{node}.dns.example.com"] }')


def _create_cluster(session: Session, new: NewCluster, out: Path) -> None:
    config_path = out / CONFIG_NAME
    if attempt := recover_attempt(config_path, repr(new)):
        setup_code = attempt.setup_code
        paths = [out / name for name in attempt.digests]
    else:
        setup_code = _new_setup_code()
        files = _cluster_files(new, out, setup_code)
        paths = list(files)
        attempt_first = attempt_file(out, repr(new), setup_code, files)
        config_last = {config_path: files.pop(config_path)}
        write_new(attempt_first | files | config_last)
        note_written(out)
    _show_created(session, new, out, paths, setup_code)
    _end_attempt(session, out)


def _cluster_files(new: NewCluster, out: Path, setup_code: str) -> dict[Path, NewFile]:
    admin_token = _new_admin_token()
    text = cluster_toml(new, admin_token, setup_code)
    check_config(text, out)
    ca = create_ca(new.cluster)
    files = {
        out / CONFIG_NAME: NewFile(text.encode()),
        out / "tls/ca.pem": NewFile(ca.certificate),
        out / "tls/revoked": NewFile(REVOKED_HEAD),
        out / CA_KEY: NewFile(ca.key, PRIVATE),
    }
    for node in new.nodes:
        pair = issue(ca, NodeIdentity(new.cluster, node.name, "voter"))
        files[out / f"tls/{node.name}.pem"] = NewFile(pair.certificate)
        files[out / f"tls/{node.name}.key"] = NewFile(pair.key, PRIVATE)
        pair = issue_server_certificate(ca, node.name, tuple(dict.fromkeys((node.host, node.name))))
        files[out / f"{API_FOLDER}/{node.name}.pem"] = NewFile(pair.certificate)
        files[out / f"{API_FOLDER}/{node.name}.key"] = NewFile(pair.key, PRIVATE)
    files |= _secret_files(out)
    files[out / ADMIN_TOKEN] = NewFile(f"{admin_token}\n".encode(), PRIVATE)
    return files


def _show_created(session: Session, new: NewCluster, out: Path, paths: Sequence[Path], setup_code: str) -> None:
    """Print the created files and the next steps."""
    say = session.out.line
    say(f"created the cluster {new.cluster} with {pluralize(len(new.nodes), 'node')}")
    for path in paths:
        say(f"  {path}")
    say("")
    if new.is_local:
        _show_next_local(session, new, out)
    else:
        _show_next_remote(session, new, out)
    _show_setup_link(session, out, new.nodes[0].name, f"https://{new.nodes[0].api_authority}", setup_code)
    say(f"Store {out / CA_KEY} offline: it can create certificates for new nodes.")
    say("You need it for qdns cert issue, renew and new-ca.")


def _show_next_local(session: Session, new: NewCluster, out: Path) -> None:
    say = session.out.line
    option = "" if out == Path() else f" -c {quote_word(out / CONFIG_NAME)}"
    say("Next, start the cluster on this machine:")
    say(f"  qdns cluster up{option}")
    if new.zones:
        say(f"  dig SOA {quote_word(new.zones[0])} @{new.nodes[0].host} -p {LOOPBACK_DNS_PORT}")


def _show_next_remote(session: Session, new: NewCluster, out: Path) -> None:
    say = session.out.line
    say("Next, copy each node's files to its machine:")
    for node in new.nodes:
        say(f"  {_copy(node, out)}")
    say("Start the node there with systemd:")
    say(f"  chown -R quorumdns: {HOME} && systemctl enable --now quorumdns")
    say(f"Without that service, start it as root or as the owner of {HOME}:")
    say("  qdns config check && qdns run")
    say("The cluster begins when all nodes run.")
    say(f"Keep {out / ADMIN_TOKEN} on this machine: the nodes have only its hash. Show the state from here:")
    options = (
        f"--api {quote_word(f'https://{new.nodes[0].api_authority}')} --ca {quote_word(out / 'tls/ca.pem')}"
    )
    say(f"  QDNS_TOKEN_FILE={quote_word(out / ADMIN_TOKEN)} qdns status {options}")


def _copy(node: InitialNode, out: Path) -> str:
    """Return the shell command that copies a node's files to its machine."""
    names = (
        CONFIG_NAME,
        "tls/ca.pem",
        "tls/revoked",
        f"tls/{node.name}.pem",
        f"tls/{node.name}.key",
        f"{API_FOLDER}/{node.name}.pem",
        f"{API_FOLDER}/{node.name}.key",
        "secrets",
    )
    unpack = f"mkdir -p {HOME} && tar -x --no-same-owner -C {HOME}"
    return f"tar -C {quote_word(out)} -c {' '.join(names)} | ssh root@{node.host} {quote_word(unpack)}"
