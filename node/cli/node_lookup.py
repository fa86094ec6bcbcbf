"""Finds a node, and the address of its DNS server, in the status of the cluster."""

import socket
from urllib.parse import urlsplit

from node.api_types.node_status import NodeStatus
from node.api_types.status import ClusterStatus
from node.cli.api_address import configured_node, segment
from node.cli.errors import ExitCode, Failure
from node.cli.session import Session
from node.util.addresses import host_of, join, port_of
from node.util.egress import is_own_address

_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104
"""For each wildcard address, where its own machine reaches it."""


def find_node(status: ClusterStatus, name: str) -> NodeStatus:
    """Return the row of a node. Raises ``Failure``."""
    for row in status.nodes:
        if row.name == name:
            return row
    names = ", ".join(row.name for row in status.nodes)
    raise Failure(f'no node "{name}" in this cluster', ExitCode.NOT_FOUND, hint=f"one of: {names}")


def ask_node(session: Session, status: ClusterStatus, name: str) -> NodeStatus:
    """Return the row of a node with all details, which the status lacks for a replica. Raises ``Failure``."""
    row = find_node(status, name)
    if row.member_role != "replica" or name == status.node:
        return row
    return session.client.read(NodeStatus, f"/v1/nodes/{segment(name)}")


def external_dns_addresses(node: NodeStatus) -> list[str]:
    """Return a node's DNS addresses as ``ip:port``, as other machines reach them.

    NAT forwards to one address. Other listeners stay as they are, such as one on a public IPv6 address.
    """
    if node.nat is None:
        return node.dns
    addresses = []
    for listener in node.dns:
        is_forwarded = host_of(listener) == node.nat.internal_address
        addresses.append(join(node.nat.external_address, port_of(listener)) if is_forwarded else listener)
    return addresses


def is_own_node_behind_nat(session: Session, node: NodeStatus) -> bool:
    """Return whether a node is behind NAT and runs on this machine, which may not reach its external address.

    The internal address alone does not tell: the first machines of two private networks may both have 10.0.0.4.
    """
    if node.nat is None:
        return False
    try:
        own = configured_node(session.settings.config, session.environ)
    except Failure:  # a user who has logged in need not be able to read the configuration
        return False
    # The name comes first, because a replica reports any URL and address that it likes.
    if own is None or own.name != node.name:
        return False
    return own.url == node.api and is_own_address(node.nat.internal_address)


def dns_server(session: Session, node: NodeStatus) -> str:
    """Return the ``ip:port`` at which this machine reaches a node's DNS server. Raises ``Failure``.

    If the node listens on all addresses, the host of its API is used.
    """
    if is_own_node_behind_nat(session, node):
        host = host_of(node.dns[0])
        return join(_LOOPBACK.get(host, host), port_of(node.dns[0]))
    server = external_dns_addresses(node)[0]
    host, _, port = server.rpartition(":")
    if host not in ("0.0.0.0", "[::]"):  # noqa: S104
        return server
    api_host = urlsplit(node.api).hostname or "127.0.0.1"
    try:
        address = socket.getaddrinfo(api_host, None, type=socket.SOCK_DGRAM)[0][4][0]
    except OSError:
        raise Failure(f"{node.name}: cannot resolve {api_host}", ExitCode.UNREACHABLE) from None
    return f"[{address}]:{port}" if ":" in str(address) else f"{address}:{port}"
