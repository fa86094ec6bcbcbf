"""The nodes of a cluster: which one this is, their addresses, and the rules for them."""

import os
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from node.config.errors import did_you_mean
from node.config.fields import ADDRESS_PLACEHOLDER
from node.config.model import Node, NodeSource
from node.config.parse import ConfigDraft
from node.config.schema import NodeTable, Root
from node.config.toml import Path as KeyPath
from node.util.addresses import API_PORT, host_of, is_any, is_assigned, is_host_name, is_loopback, join, port_of
from node.util.text import pluralize

RAFT_PORT = 7300
DNS_PORT = 53
NO_OWN_ADDRESS = "no-own-address"
"""The code of the only configuration error that can go away without a change to the file."""
NO_IDENTITY = "no-identity"
"""The code of the error that several nodes match this machine, or that the named one does not exist."""
_JOURNAL_HEAD_BYTES = 8192


def build_nodes(root: Root) -> tuple[Node, ...]:
    """Return the members with their defaults; without [[nodes]] a single node on loopback."""
    tables = root.nodes or [NodeTable("node1", f"127.0.0.1:{RAFT_PORT}")]
    return tuple(_node(root, table) for table in tables)


def _node(root: Root, table: NodeTable) -> Node:
    scheme = "https" if root.api.tls else "http"
    url = table.api or f"{scheme}://{join(host_of(table.raft).removesuffix('.'), API_PORT)}"
    authority = url.partition("://")[2]
    host = _listen_host(table)
    if root.api.listen:
        api_listen = root.api.listen
    elif is_host_name(host_of(authority)) or host_of(authority) == host_of(table.raft):
        api_listen = join(host, port_of(authority))
    else:
        api_listen = authority
    dns = root.dns.listen
    if dns is None:
        dns = [f"127.0.0.1:{DNS_PORT}"] if root.zones else []

    def own(listen: str) -> str:
        return join(host, port_of(listen)) if listen.startswith(ADDRESS_PLACEHOLDER) else listen

    return Node(
        name=table.name,
        raft=table.raft,
        api=url,
        site=table.site,
        bind=table.bind or join(host, port_of(table.raft)),
        dns=tuple(map(own, dns)),
        dns_tls=tuple(map(own, root.dns.tls_listen)),
        api_listen=own(api_listen),
        role=table.role,
        dyndns_listen=own(root.api.dyndns_listen) if root.api.dyndns_listen else None,
    )


def _listen_host(table: NodeTable) -> str:
    """Return the IP address that ``{address}`` stands for.

    A host name is never looked up for listening: its address may change, and this cluster may be its name server.
    """
    host = host_of(table.raft)
    if not is_host_name(host):
        return nat_address(table.raft, table.bind or table.raft) or host
    if table.bind is not None:
        return host_of(table.bind)
    return "127.0.0.1" if is_loopback(host) else "0.0.0.0"  # noqa: S104


def nat_address(raft: str, bind: str) -> str | None:
    """Return the IP address to which NAT forwards a node's Raft address, or None. Both arguments are ``host:port``.

    A ``bind`` on loopback belongs to a tunnel or a proxy for Raft. The node's other listeners must not follow it there.
    """
    internal = host_of(bind)
    external = host_of(raft)
    if is_host_name(external) or is_any(internal) or is_loopback(internal) or internal == external:
        return None
    return internal


def default_data_dir(environ: Mapping[str, str]) -> Path:
    """Return the data directory: systemd's ``StateDirectory=``, below /var/lib for root, else in the home directory."""
    if environ.get("STATE_DIRECTORY"):
        return Path(environ["STATE_DIRECTORY"].split(":")[0])
    if os.geteuid() == 0:
        return Path("/var/lib/quorumdns")
    state = environ.get("XDG_STATE_HOME") or f"{environ.get('HOME', '/var/lib')}/.local/state"
    return Path(state) / "quorumdns"


class UnknownNode(Exception):
    """Either no node in the file matches this machine, or several do."""

    def __init__(
        self, message: str, suggestion: str, *, is_named: bool = False, code: str = NO_IDENTITY
    ) -> None:
        self.code = code
        self.suggestion = suggestion
        self.is_named = is_named
        """A flag, a variable or the file named a node that does not exist."""
        super().__init__(message)


def is_own_host(host: str) -> bool:
    """Check whether an IP address, or one that the resolver returns for a name, belongs to this machine."""
    try:
        answers = socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)
    except OSError:
        return False
    return any(is_assigned(str(address[0])) for *_, address in answers)


def is_data_of(name: str, data_dir: Path) -> bool:
    """Check whether a data directory has the journal of the node with this name."""
    try:
        with (data_dir / "journal").open("rb") as journal:
            head = journal.read(_JOURNAL_HEAD_BYTES)
    except OSError:
        return False
    from raft.storage import journal_records  # noqa: PLC0415 - it would slow down every command

    try:
        return journal_records.decode_header(head)[0].node == name
    except journal_records.BadHeader, journal_records.UnknownJournalVersion:
        return False


def _has_name_of_machine(node: Node) -> bool:
    """Check whether a node's Raft address has the host name of this machine.

    For example, ``ns1.example.net:7300`` matches a machine called ``ns1`` or ``ns1.example.net``.
    """
    host = host_of(node.raft)
    machine = socket.gethostname().lower()
    return is_host_name(host) and f"{host}.".startswith(f"{machine}.")


def choose(
    nodes: Sequence[Node],
    flag: str | None,
    environ: Mapping[str, str],
    in_file: str = "",
    is_own: Callable[[str], bool] = is_own_host,
    has_data: Callable[[Node], bool] = lambda _: False,
) -> tuple[Node, NodeSource]:
    """Find this node by ``--node``, LOCAL_NODE, ``local_node`` in the file, its host name, its address, or its data.

    If the file has only one node, that node is chosen. The first three sources take a node's name, or the
    ``host:port`` of its Raft or API address. Raises ``UnknownNode``.
    """
    if flag:
        return _named(nodes, flag, "--node"), "flag"
    if environ.get("LOCAL_NODE"):
        return _named(nodes, environ["LOCAL_NODE"], "LOCAL_NODE"), "environment"
    if in_file:
        return _named(nodes, in_file, "local_node"), "file"
    if len(nodes) == 1:
        return nodes[0], "only"

    matches = [node for node in nodes if _has_name_of_machine(node)]  # first, as it needs no resolver
    with_host_name = [node for node in nodes if is_host_name(host_of(node.raft))]
    matches = matches or [node for node in nodes if node not in with_host_name and is_own(host_of(node.raft))]
    if not matches:
        # At boot the address may come later, and the resolver may fail slowly. The node must answer DNS meanwhile.
        owners = [node for node in nodes if has_data(node)]
        if len(owners) == 1:
            return owners[0], "data"
        matches = [node for node in with_host_name if is_own(host_of(node.raft))]

    if len(matches) == 1:
        return matches[0], "address"

    candidates = ", ".join(f"{node.name} ({node.raft})" for node in matches or nodes)
    count = f"{len(matches)} nodes have" if matches else "no node has"
    name = (matches or nodes)[0].name
    raise UnknownNode(
        f"cannot tell which node this is: {count} an address of this machine: {candidates}",
        f"set LOCAL_NODE={name}, or use qdns run --node {name}",
        code=NO_IDENTITY if matches else NO_OWN_ADDRESS,
    )


def _named(nodes: Sequence[Node], name: str, source: str) -> Node:
    matches = [node for node in nodes if name in (node.name, node.raft, node.api.partition("://")[2])]
    if len(matches) == 1:
        return matches[0]
    names = [node.name for node in nodes]
    raise UnknownNode(
        f'{source} is "{name}", which does not match a node in this file (name, or ip:port of raft or api)',
        did_you_mean(name, names) or f"nodes here: {', '.join(names)}",
        is_named=True,
    )


def answers_at(node: Node, server: str) -> bool:
    """Check whether an address is a DNS address of a node."""
    host = host_of(server)
    hosts = [host]
    if host == host_of(node.raft):  # the node has this address, so a wildcard socket gets its queries too
        hosts.append("::" if ":" in host else "0.0.0.0")  # noqa: S104
    return any(port_of(listen) == port_of(server) and host_of(listen) in hosts for listen in node.dns)


def check_nodes(draft: ConfigDraft, nodes: Sequence[Node]) -> None:
    """Check the rules between [[nodes]], [cluster] and [api]."""
    for key in ("name", "raft", "api"):
        draft.check_unique(f"another node has this {key}", "nodes", key=key)
    draft.check_unique("another token has this name", "api", "tokens")
    voter_positions = [position for position, node in enumerate(draft.root.nodes) if node.role == "voter"]
    count = len(voter_positions)
    if count and count % 2 == 0 and draft.root.cluster.node is None and draft.is_whole("nodes"):
        draft.warning(
            ("nodes", voter_positions[-1]),
            f"{count} voters tolerate {pluralize((count - 1) // 2, 'failure')}, the same as {count - 1}",
            code="even-nodes",
            suggestion=f"use an odd number: {count - 1} or {count + 1}",
        )
    _check_secret(draft)
    _check_api(draft, nodes)
    _check_dyndns(draft, nodes)
    _check_scheme(draft)
    # Without [[nodes]] there is one default node, which has no table of its own.
    paths = [path for path, _ in draft.tables("nodes")] or [("nodes",)]
    for node, path in zip(nodes, paths, strict=False):
        taken: dict[str, str] = {}
        for name, listen, where in _listeners(draft.root, node, path):
            if listen in taken:
                draft.error(where, f"{node.name}: {taken[listen]} also listens on {listen}", code="conflict")
            taken[listen] = name


def _listeners(root: Root, node: Node, path: KeyPath) -> Iterator[tuple[str, str, KeyPath]]:
    """Yield the purpose, address and key of the TCP addresses of a node."""
    yield "raft", node.bind, path
    yield "the API", node.api_listen, ("api", "listen") if root.api.listen else (*path, "raft")
    if node.dyndns_listen:
        yield "DynDNS", node.dyndns_listen, ("api", "dyndns_listen")
    yield from (("plain DNS", listen, ("dns", "listen", n)) for n, listen in enumerate(node.dns))
    yield from (("DNS over TLS", listen, ("dns", "tls_listen", n)) for n, listen in enumerate(node.dns_tls))


def _check_secret(draft: ConfigDraft) -> None:
    """Raft addresses outside loopback need certificates or a secret."""
    cluster = draft.root.cluster
    if cluster.secret is not None or cluster.tls is not None or not draft.is_whole("cluster"):
        return
    for path, table in draft.tables("nodes"):
        for key, address in (("raft", table.raft), ("bind", table.bind)):
            if address is not None and not is_loopback(host_of(address)):
                draft.error(
                    (*path, key),
                    f"the Raft address {address} is not on loopback, so [cluster] tls or secret is required",
                    code="secret-required",
                    suggestion="qdns init creates certificates; or add to [cluster]: "
                    'secret = "file:/etc/quorumdns/raft-secret" (generate one with openssl rand -hex 32)',
                )
                return


def _check_api(draft: ConfigDraft, nodes: Sequence[Node]) -> None:
    """API addresses outside loopback need tokens, and should have TLS."""
    api = draft.root.api
    if api.public_tls is not None and api.tls is None and draft.is_whole("api"):
        draft.error(
            ("api", "public_tls"),
            "public_tls is a second certificate, so it needs [api] tls",
            code="https",
            suggestion="if it is the only certificate of the API, rename the key to tls",
        )
    if api.acme is not None and api.tls is None and draft.is_whole("api"):
        draft.error(
            ("api", "acme"),
            "acme gets a second certificate, so it needs [api] tls",
            code="https",
            suggestion="qdns init creates the certificates for [api] tls",
        )
    if api.acme is not None and api.public_tls is not None:
        draft.error(
            ("api", "acme"), "set either acme or public_tls: a node has one public certificate", code="https"
        )

    first_remote_position = next(
        (number for number, node in enumerate(nodes) if not is_loopback(host_of(node.api_listen))), None
    )
    if first_remote_position is None or not draft.is_whole("api"):
        return

    node = nodes[first_remote_position]
    if not api.tokens:
        paths = [(*path, "api" if table.api else "raft") for path, table in draft.tables("nodes")]
        draft.error(
            ("api", "listen") if api.listen else paths[first_remote_position],
            f"the API listens on {node.api_listen}, which is not on loopback, so [[api.tokens]] are required",
            code="tokens-required",
            suggestion='listen on loopback, or add [[api.tokens]] with name = "admin" and token = "file:..."',
        )
    elif api.tls is None and not node.api.startswith("https:"):
        draft.warning(
            ("api", "listen" if api.listen else "tokens"),
            f"api.tls is off while the API listens on {node.api_listen}: tokens are sent unencrypted",
            code="clear-text",
            suggestion='add to [api]: tls = { cert = "tls/api/{node}.pem", key = "file:tls/api/{node}.key" }, '
            "or use a TLS proxy",
        )


def _check_dyndns(draft: ConfigDraft, nodes: Sequence[Node]) -> None:
    """A DynDNS address outside loopback should have TLS."""
    is_remote = any(node.dyndns_listen and not is_loopback(host_of(node.dyndns_listen)) for node in nodes)
    if is_remote and draft.root.api.tls is None and draft.is_whole("api"):
        draft.warning(
            ("api", "dyndns_listen"),
            "api.tls is off, so routers send their tokens unencrypted",
            code="clear-text",
            suggestion="set [api] tls, or listen on loopback behind a TLS proxy",
        )


def _check_scheme(draft: ConfigDraft) -> None:
    """API URLs have the scheme that the API uses, unless a TLS proxy is in front of it."""
    wrong = "http:" if draft.root.api.tls is not None else "https:"
    mismatches = [
        (path, table.api) for path, table in draft.tables("nodes") if (table.api or "").startswith(wrong)
    ]
    if not mismatches:
        return
    path, url = mismatches[0]
    if wrong == "http:":
        draft.error(
            (*path, "api"),
            f"{url} is http, but with [api] tls the API speaks https",
            code="https",
            suggestion=f'api = "https{url.removeprefix("http")}"',
        )
    else:
        draft.warning(
            (*path, "api"),
            f"{url} is https, but the API itself speaks http: use a TLS proxy or set [api] tls",
            code="https",
            suggestion="set [api] listen to the address that the proxy uses",
        )
