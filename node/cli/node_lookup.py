"""Finds a node, and the address of its DNS server, in the status of the cluster."""

import socket
from urllib.parse import urlsplit

from node.cli.errors import ExitCode, Failure
from node.cli.output import Json


def find_node(status: Json, name: str) -> Json:
    """Return the row of a node. Raises ``Failure``."""
    for row in status["nodes"]:
        if row["name"] == name:
            return dict(row)
    names = ", ".join(row["name"] for row in status["nodes"])
    raise Failure(f'no node "{name}" in this cluster', ExitCode.NOT_FOUND, hint=f"one of: {names}")


def dns_server(node: Json) -> str:
    """Return where a node answers DNS. One that listens on all addresses does so on that of its API, too."""
    server = str(node["dns"][0])
    host, _, port = server.rpartition(":")
    if host not in ("0.0.0.0", "[::]"):  # noqa: S104
        return server
    api_host = urlsplit(node.get("api") or "").hostname or "127.0.0.1"
    try:
        address = socket.getaddrinfo(api_host, None, type=socket.SOCK_DGRAM)[0][4][0]
    except OSError:
        raise Failure(f"{node['name']}: cannot resolve {api_host}", ExitCode.UNREACHABLE) from None
    return f"[{address}]:{port}" if ":" in str(address) else f"{address}:{port}"
