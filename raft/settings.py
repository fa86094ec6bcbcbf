"""RaftSettings: identity, peers, data directory, connection security."""

import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from raft.errors import EXIT_WRONG_SETUP, RaftError
from raft.identity import is_loopback
from raft.secret import SECRET_BYTES_MIN, SECRET_COMMAND, find_weakness

PROGRAM_TAG = "program"
"""The key in ``RaftSettings.tags`` that identifies the rules of the state machine.

Automatic repairs require the nodes to have the same value.
"""
WITNESS_TAG = "witness"
"""The key in ``RaftSettings.tags`` of a node that takes part in the log, but serves no clients."""

Lookup = Callable[[str], Sequence[str]]
"""Returns the IP addresses of a host name. It may block, and raises ``OSError``."""


def system_lookup(host: str) -> list[str]:
    """Ask the resolver of this machine. Raises ``OSError``."""
    return [str(address[0]) for *_, address in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files: CA certificates, and this node's certificate and key.

    While one CA replaces another, ``authority`` contains both.
    """

    authority: Path
    certificate: Path
    key: Path
    revoked: Path | None = None
    """SHA-256 fingerprints of revoked certificates, one per line."""
    is_renewed: bool = False
    """Whether the node renews the certificate by itself."""


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """Settings of one node. Addresses are ``HOST:PORT``, times are in seconds."""

    node: str
    members: Mapping[str, str]
    """Address by name, including this node's own."""
    bind: str
    """``IP:PORT`` to listen on. It is never a name, so that a node starts without a resolver."""
    cluster: str
    data_dir: Path | None
    """None keeps everything in memory; only for a cluster of one."""
    secret: bytes | None = field(repr=False)
    """The same on every node; see ``raft.secret``. Without secret and ``tls``, all addresses must be on loopback."""
    replicas: frozenset[str] = frozenset()
    """Members that hold the log but never vote."""
    may_bootstrap: bool = True
    """Whether ``members`` may create a cluster. If not, they only lead this node to an existing one."""
    is_bootstrap_forced: bool = False
    """Whether a majority of the voters may create the cluster. Otherwise it takes all ``members``."""
    tls: TlsFiles | None = None
    """Certificates; if given, the secret is not used."""
    proposals_max: int = 10_000
    proposal_bytes_max: int = 4 * 1024 * 1024
    snapshot_entries: int = 20_000
    """Number of applied entries after which a snapshot is taken."""
    tags: Mapping[str, str] = field(default_factory=dict, repr=False)
    """At most 16 facts about this process for ``PeerStatus.tags`` on other nodes."""
    tags_for: Callable[[str, str], Mapping[str, str]] = field(default=lambda _name, _key_id: {}, repr=False)
    """Returns tags for only the node with this name and key ID. It runs in the Raft thread, and only with ``tls``."""
    address_hints: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """IP addresses by host name, to try if the lookup of a member's name fails."""
    lookup: Lookup = field(default=system_lookup, repr=False)
    count_data: Callable[[], tuple[int, int]] = field(default=lambda: (0, 0), repr=False)
    """Returns the numbers of zones and RRsets for a ``ClusterSummary``. It runs in the Raft thread."""
    on_hint: Callable[[bytes], None] = field(default=lambda _content: None, repr=False)
    """Gets what a voter has passed to ``RaftNode.send_hint``. It runs in the Raft thread."""

    @property
    def role(self) -> Literal["voter", "replica"]:
        return "replica" if self.node in self.replicas else "voter"


def check_secret(secret: bytes) -> None:
    """Raise ``RaftError`` if the shared secret could be guessed."""
    weakness = find_weakness(secret)
    if weakness is not None:
        raise RaftError(
            f"The shared secret of the cluster {weakness}. It must be {SECRET_BYTES_MIN} random bytes: create one with "
            f"`{SECRET_COMMAND}` and give it to every node.",
            exit_code=EXIT_WRONG_SETUP,
        )


def check_security(settings: RaftSettings, address: str) -> None:
    """Raise ``RaftError`` if the security is too weak for a node at this address."""
    if settings.tls is None and not settings.secret and not is_loopback(address):
        raise RaftError(
            f"The node address {address} can be reached from other machines, but there is neither a shared "
            "secret nor a certificate: configure one of them, or use a loopback address.",
            exit_code=EXIT_WRONG_SETUP,
        )
