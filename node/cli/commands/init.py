"""The command ``qdns init``."""

import hashlib
import secrets
import shlex
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from node.cli.api_address import load_config
from node.cli.atomic_files import PRIVATE, NewFile, write_new
from node.cli.ca import CA_KEY, REVOKED_HEAD, CaDirectory, check_host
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

if TYPE_CHECKING:
    from node.config.model import Config

LOOPBACK_DNS_PORT = 9000
ADMIN_TOKEN = "admin-token"  # noqa: S105 - a file name
"""The file with the first token. It is outside ``secrets``, because every node gets that folder."""
API_FOLDER = "tls/api"
"""The folder of the API certificates. In ``tls`` itself, their names could collide with those of nodes."""
_NODES_MAX = 99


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


def cluster_toml(new: NewCluster, admin_token: str) -> str:
    """Return the text of cluster.toml, with examples as comments."""
    parts = [_head(new), _cluster(new), *map(_node, new.nodes), _listeners(new)]
    parts += [_zone(new, zone) for zone in new.zones] or [_ZONE_EXAMPLE]
    parts.append(_SERVICE_EXAMPLE.replace("example.com", new.zones[0] if new.zones else "example.com"))
    if not new.is_local:
        digest = hashlib.sha256(admin_token.encode()).hexdigest()
        parts.append(f"{_API_SECTION}sha256 = {toml_value(digest)}\n")
    return "\n".join(parts)


def _head(new: NewCluster) -> str:
    start_note = "qdns cluster up starts all of them" if new.is_local else "a node finds itself by its address"
    return (
        f"# cluster.toml of {new.cluster}: use the same file on every node; {start_note}.\n"
        "# Run one node:  qdns run --node "
        f"{new.nodes[0].name}        Check this file:  qdns config check\n"
        "# Zones and services in this file seed an empty cluster. Later changes belong into the cluster.\n"
    )


def _cluster(new: NewCluster) -> str:
    return f"[cluster]\nname = {toml_value(new.cluster)}\n{_CLUSTER_KEYS}"


_CLUSTER_KEYS = """secret = "file:secrets/nodes"    # the nodes' token for each other's HTTP API

# Certificates of the nodes; {node} is the node's name. qdns init creates, renews and revokes them.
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

# Nodes need only the hash of the token. The token itself is in the file {ADMIN_TOKEN} that qdns init created.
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
        "qdns init --yes && qdns cluster up        (three nodes on this machine)\n"
        "qdns init --renew ns1                     (later, in the same directory)"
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
@click.option("--issue", metavar="NODE", help="Create the certificate of an additional node.")
@click.option("--replica", is_flag=True, help="With --issue: a node that never votes.")
@click.option("--renew", metavar="NODE", help="Create a new certificate and key for a node.")
@click.option("--revoke", metavar="NODE", help="Revoke the certificates of a node.")
@click.option("--new-ca", is_flag=True, help="Start to replace the CA: trust a new one and the old one.")
@click.option("--drop-old-ca", is_flag=True, help="Finish replacing the CA: trust only the new one.")
@click.option(
    "--ca-key", type=click.Path(path_type=Path), metavar="FILE", help=f"Private key of the CA ({CA_KEY})."
)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="With --issue or --renew: additional name or address of the node's API.",
)
@yes_option
@NO_COLOR
@VERBOSE
@click.pass_obj
def init(
    session: Session,
    /,
    out: Path,
    ca_key: Path | None,
    replica: bool,
    hosts: tuple[str, ...],
    **options: object,
) -> None:
    """Create a cluster or renew its certificates.

    Writes cluster.toml, a certificate authority (CA), a certificate and key for each node and its API, and secrets.
    Existing files are not overwritten.

    Run --issue, --renew, --revoke, --new-ca and --drop-old-ca in the directory that qdns init created. Running nodes
    reload changed certificates automatically.
    """
    actions = [key for key in ("issue", "renew", "revoke", "new_ca", "drop_old_ca") if options[key]]
    for key in ("issue", "renew", "revoke"):
        if options[key] == "":  # such as an unset shell variable; it must not create a cluster
            raise usage(f"--{key} needs the name of a node")
    if len(actions) > 1 or (actions and (options["cluster"] or options["nodes"] or options["zones"])):
        raise usage(
            "these options cannot be combined; use one of --issue, --renew, --revoke, --new-ca and --drop-old-ca, or create a new cluster"
        )
    hosts = tuple(map(check_host, hosts))
    if hosts and actions not in (["issue"], ["renew"]):
        raise usage("--host needs --issue or --renew")
    if replica and actions != ["issue"]:
        raise usage("--replica needs --issue", "qdns init --issue NODE --replica")
    if ca_key is not None and actions in ([], ["revoke"]):
        raise usage("--ca-key needs --issue, --renew, --new-ca or --drop-old-ca", "remove the option")
    if actions:
        ca = CaDirectory(_load(out), ca_key)
        if actions == ["issue"]:
            _issue(session, ca, str(options["issue"]), out, hosts, replica=replica)
        else:
            _change_certificates(session, ca, actions[0], str(options[actions[0]]), hosts)
    else:
        _create_cluster(session, _cluster_options(options, may_ask=not session.settings.yes), out)


def _load(out: Path) -> "Config":
    path = out / CONFIG_NAME
    if not path.is_file():
        raise usage(f"{path} does not exist; run this in the directory that qdns init created", "--out DIR")
    return load_config(path.absolute(), {}, None, needs_node=False)


def _cluster_options(options: dict[str, object], *, may_ask: bool) -> NewCluster:
    """Return the new cluster from the options, prompts or defaults."""
    cluster, nodes, zones = options["cluster"], options["nodes"], options["zones"]
    assert isinstance(nodes, tuple)
    assert isinstance(zones, tuple)
    if may_ask and not (cluster and nodes):
        if not (sys.stdin.isatty() and sys.stdout.isatty()):
            missing = "--cluster NAME" if not cluster else "--node NAME=HOST for each node"
            raise usage(
                f"missing option: {missing}",
                "qdns init --yes creates three nodes on this machine",
            )
        return _prompt(str(cluster or ""), nodes, zones)
    parsed = [parse_node(text) for text in nodes or _DEFAULT_NODES]
    return new_cluster(parse_name(str(cluster or _DEFAULT_CLUSTER), "--cluster"), parsed, zones)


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
    text = cluster_toml(new, admin_token)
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
    _show_created(session, new, out, list(files))


def _check(text: str, out: Path) -> None:
    """Check the configuration before files are written. Raises ``ConfigFailure``."""
    from node.config.errors import ConfigError
    from node.config.parse import Source
    from node.config.reader import load_source

    try:
        load_source(Source(CONFIG_NAME, text, out.absolute()), {}, None, needs_node=False)
    except ConfigError as error:
        raise ConfigFailure(error.render()) from None


def _show_created(session: Session, new: NewCluster, out: Path, paths: Sequence[Path]) -> None:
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
    say(f"Store {out / CA_KEY} offline: it can create certificates for new nodes. You need it for")
    say("  qdns init --issue NODE   --renew NODE   --new-ca")


def _show_next_local(session: Session, new: NewCluster, out: Path) -> None:
    say = session.out.line
    option = "" if out == Path() else f" -c {shlex.quote(str(out / CONFIG_NAME))}"
    say("Next, start the cluster on this machine:")
    say(f"  qdns cluster up{option}")
    if new.zones:
        say(f"  dig SOA {new.zones[0]} @{new.nodes[0].host} -p {LOOPBACK_DNS_PORT}")


def _show_next_remote(session: Session, new: NewCluster, out: Path) -> None:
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
    say(
        f"Or open the dashboard after importing {out / 'tls/ca.pem'} into your browser: https://{new.nodes[0].api_authority}/"
    )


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


def _issue(
    session: Session, ca: CaDirectory, node: str, out: Path, hosts: tuple[str, ...], *, replica: bool
) -> None:
    parse_name(node, "--issue")
    say = session.out.line
    _check_hosts_option(ca, node, hosts)
    files = ca.issue(node, replica=replica)
    say(f"created {files.certificate} and {files.key}, valid until {ca.expiry_date(node)}")
    _issue_api_certificate(session, ca, node, hosts)
    copy = f"copy the new files, {CONFIG_NAME}, tls/ca.pem, tls/revoked and secrets/ to {HOME} on {node}"
    if node in ca.nodes:
        say(f"next: {copy}")
        return
    role = ' with role = "replica"' if replica else ""
    option = " --replica" if replica else ""
    say(f"next: add {node} to [[nodes]] in {out / CONFIG_NAME}{role}")
    say(f"then: {copy}")
    say(f"then: qdns node add {node} --raft HOST:PORT{option}, and start it")


def _check_hosts_option(ca: CaDirectory, node: str, hosts: tuple[str, ...]) -> None:
    """Check that --host can be used, before files are written."""
    if hosts and not ca.issues_api_certificate(node):
        raise usage(
            "--host needs [api] tls with certificates of this CA",
            'tls = { cert = "tls/api/{node}.pem", key = "file:tls/api/{node}.key", ca = "tls/ca.pem" }',
        )


def _issue_api_certificate(session: Session, ca: CaDirectory, node: str, hosts: tuple[str, ...]) -> None:
    """Issue the API certificate of a node if it is from this CA, and print the result."""
    files = ca.issue_api_certificate(node, hosts)
    if files is not None:
        session.out.line(f"created {files.certificate} and {files.key} for its API")
    elif ca.issues_api_certificate(node):
        session.out.line("created no API certificate because the API address is unknown; use --host IP")


def _change_certificates(
    session: Session, ca: CaDirectory, verb: str, node: str, hosts: tuple[str, ...]
) -> None:
    say = session.out.line
    if verb == "renew":
        _check_hosts_option(ca, node, hosts)
        files = ca.renew(node)
        say(f"created {files.certificate} and {files.key}, valid until {ca.expiry_date(node)}")
        _issue_api_certificate(session, ca, node, hosts)
        say(f"next: copy these to {node}; a running node reloads them")
    elif verb == "revoke":
        added = ca.revoke(node)
        if added:
            say(f"revoked {pluralize(len(added), 'certificate')} of {node} in {ca.revoked}")
        else:
            say(f"{node} was already revoked")
        say("next: copy this file to all other nodes; they close its connections")
        say(f"to let {node} rejoin: qdns init --renew {node}")
    elif verb == "new_ca":
        ca.start_ca_replacement()
        say(f"created a new CA; {ca.ca} now trusts both")
        say(
            f"next: copy {ca.ca} to all nodes; then run qdns init --renew NODE for each node and copy its files"
        )
        say("then: qdns init --drop-old-ca")
    else:
        ca.finish_ca_replacement()
        say(f"{ca.ca} now trusts only the new CA")
        say("next: copy this file to all nodes")
