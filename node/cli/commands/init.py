"""The command ``qdns init``."""

import hashlib
import secrets
import shlex
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from node.cli import times
from node.cli.atomic_files import PRIVATE, NewFile, write_new
from node.cli.ca import CA_KEY, REVOKED_HEAD
from node.cli.errors import ConfigFailure, usage
from node.cli.main import Command
from node.cli.options import NO_COLOR, VERBOSE
from node.cli.session import Session
from node.cli.writes import yes_option
from node.config.nodes import API_PORT, RAFT_PORT
from node.config.toml import toml_value
from node.util.addresses import host_of, is_host_name, is_loopback, join, parse_node_address
from node.util.field_types import WORD
from node.util.text import pluralize

LOOPBACK_DNS_PORT = 9000
ADMIN_TOKEN = "admin-token"  # noqa: S105 - a file name
"""The file with the first token. It is outside ``secrets``, because every node gets that folder."""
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


def parse_name(text: str, where: str) -> str:
    """Check the name of a node or cluster; ``where`` is the option. Raises ``Failure``."""
    if not WORD.fullmatch(text):
        raise usage(f"{where}: {text!r} is not a valid name; use up to 63 letters, digits, dots and hyphens")
    return text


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
    zone_names = tuple(dict.fromkeys(zone.rstrip(".").lower() for zone in zones))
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
    parts = [_head(new), _cluster(new), *map(_node, new.nodes), _listeners(new)]
    parts += [_zone(new, zone) for zone in new.zones] or [_ZONE_EXAMPLE]
    parts.append(_SERVICE_EXAMPLE.replace("example.com", new.zones[0] if new.zones else "example.com"))
    if not new.is_local:
        parts.append(f"{_API_SECTION}setup_sha256 = {_toml_hash(setup_code)}\n")
        parts.append(f"{_TOKEN_SECTION}sha256 = {_toml_hash(admin_token)}\n")
    return "\n".join(parts)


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


def _cluster(new: NewCluster) -> str:
    return f"[cluster]\nname = {toml_value(new.cluster)}\n{_CLUSTER_KEYS}"


_CLUSTER_KEYS = """secret = "file:secrets/nodes"    # the nodes' token for each other's HTTP API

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


def _zone(new: NewCluster, zone: str) -> str:
    names = [node.host if is_host_name(node.host) else f"{node.name.lower()}.{zone}" for node in new.nodes]
    width = max(len(node.name) for node in new.nodes)
    records = ""
    for node in new.nodes:
        if not is_host_name(node.host):
            type_ = "AAAA" if ":" in node.host else "A"
            records += f"{node.name.lower():<{width}}  300  {type_:<4}  {node.host}\n"
    return (
        f"[[zones]]\nname        = {toml_value(zone)}\nnameservers = {toml_value(names)}\n"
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
_API_SECTION = f"""# The HTTP API of each node uses port 7380 and HTTPS, with certificates of the cluster's CA. The command line
# reads the CA from this file; import tls/ca.pem into browsers. Clients need a token.
[api]
tls = {{ cert = "{API_FOLDER}/{{node}}.pem", key = "file:{API_FOLDER}/{{node}}.key", ca = "tls/ca.pem" }}
# Hash of the link that creates the first account. It works once within {_SETUP_LINK_DAYS} days, while there is no user.
"""
_TOKEN_SECTION = f"""# Nodes need only the hash of the token. The token itself is in the file {ADMIN_TOKEN} that qdns init created.
[[api.tokens]]
name   = "admin"
"""

CONFIG_NAME = "cluster.toml"
HOME = "/etc/quorumdns"
_DEFAULT_CLUSTER = "prod"
_DEFAULT_NODES = ("ns1=127.0.0.1", "ns2=127.0.0.2", "ns3=127.0.0.3")


@click.command(
    cls=Command,
    example=(
        "qdns init --cluster prod --node ns1=192.0.2.1 --node ns2=192.0.2.2 --node ns3=192.0.2.3 --zone example.com\n"
        "qdns init --yes && qdns cluster up        (three nodes on this machine)"
    ),
)
@click.option("--cluster", metavar="NAME", help="Name of the cluster.")
@click.option(
    "--node", "nodes", multiple=True, metavar="NAME=HOST[:PORT]", help="Node name and address; repeatable."
)
@click.option("--zone", "zones", multiple=True, metavar="ZONE", help="Zone to create; repeatable.")
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path(),
    metavar="DIR",
    help="Directory (current directory).",
)
@yes_option
@NO_COLOR
@VERBOSE
@click.pass_obj
def init(
    session: Session, cluster: str | None, nodes: tuple[str, ...], zones: tuple[str, ...], out: Path
) -> None:
    """Create the files of a new cluster.

    Writes cluster.toml, a certificate authority (CA), a certificate and key for each node and its API, and secrets.
    Existing files are not overwritten. qdns cert manages the certificates afterwards.
    """
    _create_cluster(session, _cluster_options(cluster, nodes, zones, may_ask=not session.settings.yes), out)


def _cluster_options(
    cluster: str | None, nodes: Sequence[str], zones: Sequence[str], *, may_ask: bool
) -> NewCluster:
    """Return the new cluster from the options, prompts or defaults."""
    if may_ask and not (cluster and nodes):
        if not (sys.stdin.isatty() and sys.stdout.isatty()):
            missing = "--cluster NAME" if not cluster else "--node NAME=HOST for each node"
            raise usage(
                f"missing option: {missing}",
                "qdns init --yes creates three nodes on this machine",
            )
        return _prompt(cluster or "", nodes, zones)
    parsed = [parse_node(text) for text in nodes or _DEFAULT_NODES]
    return new_cluster(parse_name(cluster or _DEFAULT_CLUSTER, "--cluster"), parsed, zones)


def _prompt(cluster: str, nodes: Sequence[str], zones: Sequence[str]) -> NewCluster:
    name = parse_name(cluster or click.prompt("Name of the cluster", default=_DEFAULT_CLUSTER), "--cluster")
    parsed = [parse_node(text) for text in nodes]
    if not parsed:
        click.echo(
            "Enter the nodes, one per line, such as ns1=192.0.2.1. End with an empty line. Default: three nodes on this machine."
        )
        while text := click.prompt(f"Node {len(parsed) + 1}", default="", show_default=False).strip():
            parsed.append(parse_node(text))
    if not zones:
        zone = click.prompt("First zone (empty: none)", default="", show_default=False).strip()
        zones = (zone,) if zone else ()
    return new_cluster(name, parsed or [parse_node(text) for text in _DEFAULT_NODES], zones)


def _create_cluster(session: Session, new: NewCluster, out: Path) -> None:
    from raft.certificates import create_ca, issue, issue_server_certificate
    from raft.identity import NodeIdentity

    admin_token = f"qdns_{secrets.token_hex(32)}"
    setup_code = f"{secrets.token_hex(16)}_{int(times.now_s()) + _SETUP_LINK_DAYS * 86_400}"
    text = cluster_toml(new, admin_token, setup_code)
    _check(text, out)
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
        if not new.is_local:
            pair = issue_server_certificate(ca, node.name, tuple(dict.fromkeys((node.host, node.name))))
            files[out / f"{API_FOLDER}/{node.name}.pem"] = NewFile(pair.certificate)
            files[out / f"{API_FOLDER}/{node.name}.key"] = NewFile(pair.key, PRIVATE)
    files[out / "secrets/nodes"] = NewFile(f"{secrets.token_hex(32)}\n".encode(), PRIVATE)
    files[out / "secrets/encryption"] = NewFile(f"{secrets.token_hex(32)}\n".encode(), PRIVATE)
    if not new.is_local:
        files[out / ADMIN_TOKEN] = NewFile(f"{admin_token}\n".encode(), PRIVATE)
    write_new(files)
    _show_created(session, new, out, list(files), setup_code)


def _check(text: str, out: Path) -> None:
    """Check the configuration before files are written. Raises ``ConfigFailure``."""
    from node.config.errors import ConfigError
    from node.config.parse import Source
    from node.config.reader import load_source

    try:
        load_source(Source(CONFIG_NAME, text, out.absolute()), {}, None, needs_node=False)
    except ConfigError as error:
        raise ConfigFailure(error.render()) from None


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
        _show_next_remote(session, new, out, setup_code)
    say(f"Store {out / CA_KEY} offline: it can create certificates for new nodes.")
    say("You need it for qdns cert issue, renew and new-ca.")


def _show_next_local(session: Session, new: NewCluster, out: Path) -> None:
    say = session.out.line
    option = "" if out == Path() else f" -c {shlex.quote(str(out / CONFIG_NAME))}"
    say("Next, start the cluster on this machine:")
    say(f"  qdns cluster up{option}")
    if new.zones:
        say(f"  dig SOA {new.zones[0]} @{new.nodes[0].host} -p {LOOPBACK_DNS_PORT}")
    say(f"On this machine, the dashboard needs no account: http://{new.nodes[0].api_authority}/")


def _show_next_remote(session: Session, new: NewCluster, out: Path, setup_code: str) -> None:
    say = session.out.line
    say("Next, copy each node's files to its machine:")
    for node in new.nodes:
        say(f"  {_copy(node, out)}")
    say("Start the node there with systemd:")
    say(f"  chown -R quorumdns: {HOME} && systemctl enable --now quorumdns")
    say(f"Or start it by hand, as root or as the owner of {HOME}:")
    say("  qdns config check && qdns run")
    say(f"Keep {out / ADMIN_TOKEN} on this machine: the nodes have only its hash. Show the state from here:")
    options = f"--api https://{new.nodes[0].api_authority} --ca {shlex.quote(str(out / 'tls/ca.pem'))}"
    say(f"  QDNS_TOKEN_FILE={shlex.quote(str(out / ADMIN_TOKEN))} qdns status {options}")
    say(f"Import {out / 'tls/ca.pem'} into your browser. Then create the first account with this link.")
    say(f"Keep it secret. It works once within {_SETUP_LINK_DAYS} days, and is not shown again:")
    say(f"  https://{new.nodes[0].api_authority}/setup#{setup_code}")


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
    return f"tar -C {shlex.quote(str(out))} -c {' '.join(names)} | ssh root@{node.host} {shlex.quote(unpack)}"
