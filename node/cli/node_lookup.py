"""Finds a node, and the address of its DNS server, in the status of the cluster."""

import socket
from urllib.parse import urlsplit

from node.cli.api_address import configured_node
from node.cli.errors import ExitCode, Failure
from node.cli.session import Session
from node.responses.node_status import NodeStatus
from node.responses.status import ClusterStatus
from node.util.addresses import host_of, join, port_of
from node.util.egress import is_own_address


def find_node(status: ClusterStatus, name: str) -> NodeStatus:
    """Return the row of a node. Raises ``Failure``."""
    for row in status.nodes:
        if row.name == name:
            return row
    names = ", ".join(row.name for row in status.nodes)
    raise Failure(f'no node "{name}" in this cluster', ExitCode.NOT_FOUND, hint=f"one of: {names}")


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
    if node.nat is None or not is_own_address(node.nat.internal_address):
        return False
    try:
        own = configured_node(session.settings.config, session.environ)
    except Failure:  # a user who has logged in need not be able to read the configuration
        return False
    return own is not None and own.url == node.api


def dns_server(session: Session, node: NodeStatus) -> str:
    """Return the ``ip:port`` at which this machine reaches a node's DNS server. Raises ``Failure``.

    If the node listens on all addresses, the host of its API is used.
    """
    server = node.dns[0] if is_own_node_behind_nat(session, node) else external_dns_addresses(node)[0]
    host, _, port = server.rpartition(":")
    if host not in ("0.0.0.0", "[::]"):  # noqa: S104
        return server
    api_host = urlsplit(node.api).hostname or "127.0.0.1"
    try:
        address = socket.getaddrinfo(api_host, None, type=socket.SOCK_DGRAM)[0][4][0]
    except OSError:
        raise Failure(f"{node.name}: cannot resolve {api_host}", ExitCode.UNREACHABLE) from None
    return f"[{address}]:{port}" if ":" in str(address) else f"{address}:{port}"
