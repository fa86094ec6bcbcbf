"""Names, roles and addresses of nodes."""

import ipaddress
import secrets
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal

from pysyncobj.node import Node

from raft.errors import EXIT_WRONG_SETUP, RaftError, Refusal

Role = Literal["voter", "replica", "admin"]
"""A voter votes and holds the log, a replica only holds the log, an admin certificate belongs to no node."""

ROLES: Final[tuple[Role, ...]] = ("voter", "replica", "admin")


@dataclass(frozen=True, slots=True)
class LocalIdentity:
    """A process as it introduces itself to other nodes, and what it knows about them."""

    cluster: str
    node: str
    role: Role
    data_dir_id: str = ""
    """Identity of this node's data directory."""
    cluster_id: Callable[[], str] = lambda: ""
    """Identity of the cluster whose log this node holds; empty before the first committed membership."""
    initial_members: Callable[[], str] = lambda: ""
    """Digest of the configured voters; empty once there is a cluster."""
    accepts_data_dir: Callable[[str, str, int], bool] = lambda _name, _data_dir_id, _members_index: True
    """Says whether a member may connect with this data directory ID; the number is its ``members_index``."""
    members_index: Callable[[], int] = lambda: 0
    """Log index of the committed membership if it records this node's data directory, else 0."""
    refused: Callable[[str, Refusal], None] = lambda _name, _refusal: None
    """Called for every refusal of, or by, a node whose name is known."""
    tags: Mapping[str, str] = field(default_factory=dict, repr=False)
    """See ``RaftSettings.tags``."""
    clock: Callable[[], float] = time.time
    """Wall clock, seconds since 1970."""
    instance: bytes = field(default_factory=lambda: secrets.token_bytes(16))
    """Random bytes of this process. They distinguish a restarted node from two nodes with one name."""


@dataclass(frozen=True, slots=True)
class NodeIdentity:
    """Cluster, name and role in a node's certificate."""

    cluster: str
    node: str
    role: Role


def peer_node(name: str, address: str, role: Role = "voter") -> Node:
    """Return PySyncObj's node object; the transport reads ``id``, ``address`` and ``role``.

    Raises ``RaftError`` if the address is not ``IP:PORT``.
    """
    parse_address(address)
    return Node(name, address=address, role=role)


def parse_address(text: str) -> tuple[str, int]:
    """Split ``192.0.2.1:7300`` or ``[2001:db8::1]:7300``. Raises ``RaftError``, also for a host name."""
    host, _, port = text.rpartition(":")
    try:
        ip = ipaddress.ip_address(host.removeprefix("[").removesuffix("]"))
        number = int(port)
    except ValueError:
        ip, number = ipaddress.ip_address("::"), -1
    if not 0 <= number <= 65535:
        raise RaftError(
            f"{text!r} is not the address of a node: write an IP address and a port, like 192.0.2.1:7300 "
            "or [2001:db8::1]:7300.",
            exit_code=EXIT_WRONG_SETUP,
        )
    return str(ip), number


def is_loopback(address: str) -> bool:
    """Return whether this ``IP:PORT`` is a loopback address. Raises ``RaftError`` if it is not an address."""
    host, _ = parse_address(address)
    return ipaddress.ip_address(host).is_loopback
