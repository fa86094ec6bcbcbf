"""What ``qdns dev`` and ``qdns cluster up`` do for a first trial: free ports, the demo's service, and what to try."""

import socket
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from node.api_types.services import ServiceRow
from node.api_types.status import ClusterStatus
from node.cli.api_address import DEFAULT_URL
from node.cli.errors import ExitCode, Failure
from node.cli.machine.local_cluster import POLL_S, NodeProcess, unavailable_addresses
from node.daemon.demo import ADDRESSES, PORT, SERVICE, ZONE, Demo
from node.util.fields import to_data
from node.util.text import format_seconds

if TYPE_CHECKING:
    from node.cli.client import Client

WAIT_S = 60.0
"""Seconds to wait for the web servers, and then for the votes; enough on a busy machine."""
_PATH = f"/v1/services/{SERVICE}"
_OTHERS = "another qdns dev, or a trial cluster (qdns cluster down)"


def require_dev_ports(dns_port: int, api_port: int) -> None:
    """Raise ``Failure`` if ``qdns dev`` cannot listen on these ports."""
    dns = f"127.0.0.1:{dns_port}"
    api = f"127.0.0.1:{api_port}"
    facts = [
        *unavailable_addresses("DNS", [("udp", dns), ("tcp", dns)]),
        *unavailable_addresses("API", [("tcp", api)]),
    ]
    if facts:
        hint = f"choose other ports with --dns-port and --api-port, or stop {_OTHERS}"
        raise Failure("qdns dev cannot use its ports", ExitCode.CONFLICT, facts=facts, hint=hint)


def require_web_ports() -> None:
    """Raise ``Failure`` if the demo's web servers cannot listen."""
    facts = list(unavailable_addresses("web server", [("tcp", f"{address}:{PORT}") for address in ADDRESSES]))
    if facts:
        hint = f"leave out --with-demo, or stop the program on port {PORT}, such as {_OTHERS}"
        raise Failure("the demo's web servers cannot start", ExitCode.CONFLICT, facts=facts, hint=hint)


def dev_instructions(api: str, dns: Sequence[str], data: Path | None, *, with_demo: bool) -> list[str]:
    """Return the first lines of ``qdns dev``. They fit into a terminal of 80 by 24, and leave half of it free."""
    if with_demo:
        commands = demo_commands(dns[0])
    else:
        commands = [
            "qdns zone create example.com",
            "qdns record set www.example.com A 192.0.2.1",
            _dig("www.example.com", dns[0]),
        ]
    if api != DEFAULT_URL:
        commands.insert(0, f"export QDNS_API={api}")
    return [
        f"Dashboard  {api}/",
        f"DNS        {', '.join(dns)}",
        f"Data       {data or 'in memory'}",
        "",
        "Try this in a second terminal:",
        *(f"  {command}" for command in commands),
        "",
        "Ctrl-C stops everything.",
    ]


def demo_commands(dns: str) -> list[str]:
    """Return the commands that show a failover and the recovery; ``dns`` is the address and port of a node."""
    web_server = f"http://{ADDRESSES[0]}:{PORT}"
    return [
        _dig(SERVICE, dns),
        f"curl -X POST {web_server}/fail      # its address leaves DNS",
        f"qdns service show {SERVICE}",
        f"curl -X POST {web_server}/recover   # and comes back",
    ]


def _dig(name: str, dns: str) -> str:
    host, _, port = dns.rpartition(":")
    return f"dig +short {name} @{host.strip('[]')} -p {port}"


def create_service(
    client: "Client", web_servers: NodeProcess, is_interrupted: Callable[[], bool]
) -> ServiceRow:
    """Create the demo's zone and service unless they exist, and return the service when all nodes have voted.

    Raises ``Failure``, and ``KeyboardInterrupt`` if ``is_interrupted``.
    """
    _wait_until(lambda: _is_listening() or web_servers.pid() is None, is_interrupted)
    if not _is_listening():
        facts = [str(web_servers.log_path), *web_servers.log_tail(5)]
        raise Failure("the demo's web servers did not start", ExitCode.UNREACHABLE, facts=facts)

    if client.find(f"/v1/zones/{ZONE}") is None:
        client.write("PUT", f"/v1/zones/{ZONE}", {}, is_new=True)
    if client.find(_PATH) is None:
        client.write("PUT", _PATH, to_data(Demo().service()), is_new=True)

    voter_count = sum(node.member_role == "voter" for node in client.read(ClusterStatus, "/v1/status").nodes)

    def has_votes() -> bool:
        endpoints = [row for row in client.read(ServiceRow, _PATH).endpoints if row.voted_on]
        return all(len(row.votes) == (len(row.probe_from) or voter_count) for row in endpoints)

    if not _wait_until(has_votes, is_interrupted):
        message = f"not all nodes have voted on {SERVICE} after {format_seconds(WAIT_S)}"
        raise Failure(message, ExitCode.UNREACHABLE, hint="qdns cluster logs")
    return client.read(ServiceRow, _PATH)


def _is_listening() -> bool:
    with socket.socket() as connection:
        connection.settimeout(1.0)
        return connection.connect_ex((ADDRESSES[-1], PORT)) == 0  # it is the last one to start


def _wait_until(is_done: Callable[[], bool], is_interrupted: Callable[[], bool]) -> bool:
    """Return whether the condition has come true within ``WAIT_S``."""
    deadline_s = time.monotonic() + WAIT_S
    while not is_done():
        if is_interrupted():
            raise KeyboardInterrupt
        if time.monotonic() >= deadline_s:
            return False
        time.sleep(POLL_S)
    return True
