"""Finds a node, and the address of its DNS server, in the status of the cluster."""

import socket
from urllib.parse import urlsplit

from node.cli.errors import ExitCode, Failure
from node.responses.node_status import NodeStatus
from node.responses.status import ClusterStatus


def find_node(status: ClusterStatus, name: str) -> NodeStatus:
    """Return the row of a node. Raises ``Failure``."""
    for row in status.nodes:
        if row.name == name:
            return row
    names = ", ".join(row.name for row in status.nodes)
    raise Failure(f'no node "{name}" in this cluster', ExitCode.NOT_FOUND, hint=f"one of: {names}")


def dns_server(node: NodeStatus) -> str:
    """Return a node's DNS address. If the node listens on all addresses, use the host of its API."""
    server = node.dns[0]
    host, _, port = server.rpartition(":")
    if host not in ("0.0.0.0", "[::]"):  # noqa: S104
        return server
    api_host = urlsplit(node.api).hostname or "127.0.0.1"
    try:
        address = socket.getaddrinfo(api_host, None, type=socket.SOCK_DGRAM)[0][4][0]
    except OSError:
        raise Failure(f"{node.name}: cannot resolve {api_host}", ExitCode.UNREACHABLE) from None
    return f"[{address}]:{port}" if ":" in str(address) else f"{address}:{port}"
