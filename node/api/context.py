"""What the API reads and calls of the other components."""

import asyncio
import contextlib
import secrets
import time
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal

from immutables import Map

from node.api.name_order import NameOrder
from node.api.query_history import QueryHistory
from node.api.replication_history import ReplicationHistory
from node.api.status_page import StatusPage
from node.api.zone_problems import ZoneChecks
from node.faults import Fault
from node.health.check import Check
from node.metrics.counters import NodeCounters, ProbeSummary
from node.state.command import FORMAT, Command
from node.state.command_types import SealedKind, SealedTable, Target
from node.state.notification_progress import ReceiverStatus
from node.state.push_targets import PushProgress
from node.state.secondary_lag import SecondaryLag
from node.state.service_explanation import Explanation
from node.state.state import Accepted, Changed, Refused, State, TokenSession
from node.zone.keys import NO_KEYRING, Keyring
from node.zone.lease import LeaseKey
from node.zone.name import Name
from node.zone.rrset import RRset
from raft.proposal import Outcome
from raft.status import RaftStatus

if TYPE_CHECKING:
    from node.api.http_types import Request

_METHODS = frozenset({"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"})
Listener = Callable[[State, Changed | None], None]
LogLevel = Literal["debug", "info", "warning", "error"]
ProbeInterval = tuple[int, int, int, int]
"""Probes of a span of time, how many of them were good, and the mean and longest latency of these in ms."""


class RequestCounts:
    """Requests answered since the start. All keys are from fixed sets, so clients cannot add more."""

    def __init__(self) -> None:
        self.answered: Counter[tuple[str, int]] = Counter()
        """By method (``other`` for one that HTTP does not know) and status."""

    def count(self, method: str, status: int) -> None:
        """Count a request by method and status."""
        self.answered[method if method in _METHODS else "other", status] += 1


@dataclass(frozen=True, slots=True)
class Token:
    """An API token: name, SHA-256 of the secret in hexadecimal, and scopes as in ``node.state.token_scopes``."""

    name: str
    sha256: str
    scopes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class OidcSettings:
    """The OpenID Connect provider of the dashboard."""

    issuer: str
    client_id: str
    client_secret: str = field(repr=False)
    request_scope: str
    user_claim: str
    roles: tuple[tuple[str, str, tuple[str, ...]], ...]
    """Claim, pattern of its value, and the scopes that it gives."""


@dataclass(frozen=True, slots=True)
class TsigKey:
    """A TSIG key without its secret. ``grant`` has the updates that it may send, as in cluster.toml."""

    name: str
    algorithm: str
    grant: tuple[str, ...]
    transfer: bool


@dataclass(frozen=True, slots=True)
class PeerAnswer:
    """The JSON answer of another node, or why there is none."""

    row: Mapping[str, Any] | None = None
    error: str = ""


@dataclass(frozen=True, slots=True)
class PushChange:
    """An RRset on a push target and the one that would replace it; None is no RRset."""

    zone: Name
    name: Name
    type: int
    """0: the whole zone."""
    before: RRset | None
    after: RRset | None
    problem: str = ""
    """Why the push target cannot hold it."""


class RequestSlots:
    """Limits requests that take long or need much memory; a token, or a user with all own tokens, has at most half of the slots."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._holders: list[str] = []

    @contextlib.asynccontextmanager
    async def acquire(self, token: str, wait_s: float = 0.0) -> AsyncIterator[bool]:
        """Acquire a slot within ``wait_s``; yields False if none is free."""
        token, until_s = token.partition("/")[0], time.monotonic() + wait_s
        while len(self._holders) >= self._count or self._holders.count(token) >= self._count // 2:
            if time.monotonic() >= until_s:
                yield False
                return
            await asyncio.sleep(0.05)
        self._holders.append(token)
        try:
            yield True
        finally:
            self._holders.remove(token)


ATTEMPTS_MAX = 10
WINDOW_S = 60.0
ADDRESSES_MAX = 10_000


class LoginAttempts:
    """Wrong tokens and passwords by address, and by user all log-ins and changes of the own account."""

    def __init__(self) -> None:
        self._attempts: OrderedDict[str, tuple[float, int]] = OrderedDict()

    def wait_s(self, address: str, now_s: float, limit: int = ATTEMPTS_MAX) -> int:
        """Return for how many seconds the address must wait; 0 if it may try now."""
        since_s, count = self._attempts.get(address, (now_s, 0))
        left_s = since_s + WINDOW_S - now_s
        return max(1, int(left_s)) if count >= limit and left_s > 0 else 0

    def add(self, address: str, now_s: float) -> None:
        """Count one."""
        since_s, count = self._attempts.pop(address, (now_s, 0))
        if now_s - since_s > WINDOW_S:
            since_s, count = now_s, 0
        self._attempts[address] = (since_s, count + 1)
        if len(self._attempts) > ADDRESSES_MAX:
            self._attempts.popitem(last=False)


async def _no_secondaries(zones: Sequence[Name]) -> Mapping[Name, Sequence[SecondaryLag]]:
    return dict.fromkeys(zones, ())


_SET_BY_DISPATCHER: Any = None


@dataclass(slots=True)
class LocalSessions:
    """Sessions of tokens that are not in the log. Change it in the event loop only."""

    by_hash: "Map[bytes, TokenSession]" = field(default_factory=Map)


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiContext:
    """Everything the API reads and calls."""

    state: Callable[[], State]
    propose: Callable[..., Awaitable[Outcome]]
    """``Cluster.propose``; never raises."""
    read_index: Callable[[float], Awaitable[Outcome]]
    wait_applied: Callable[[int, float], Awaitable[bool]]
    replica: Callable[[], RaftStatus]
    change_nodes: Callable[..., Awaitable[Outcome]]
    """``Cluster.change_nodes``; never raises."""
    subscribe: Callable[[Listener], Callable[[], None]]
    """Calls the listener in the event loop after changes; returns a function that unsubscribes."""
    digest: Callable[[], tuple[int, str]]
    """The newest State's digest, and the newest applied log index at which the State is this one."""
    now_ms: Callable[[], int]
    node: str
    cluster: str
    version: str
    started_at_ms: int
    dns_addresses: Callable[[], Sequence[str]]
    liveness: Callable[[], Awaitable[Mapping[str, str]]]
    """Checks ``raft``, ``dns`` and ``probes``: returns the problem of each, empty if it works. Takes about a second
    if one of them hangs.
    """
    explain: Callable[[State, Name, int, str], Explanation]
    """Explains a DNS answer."""
    explain_at: Callable[[State, Name, int, int], Explanation]
    """Explains the answer at an earlier log index. Raises ``HistoryUnavailable``."""
    push_diff: Callable[[str], Awaitable[Sequence[PushChange]]]
    """Reads a push target. Raises ``Problem``."""
    test_receiver: Callable[[str], Awaitable[str | None]]
    """Sends a test notification; None for an unknown receiver. Raises ``Problem``."""
    probe_history: Callable[[Name, str, int, int], Sequence[ProbeInterval | None]]
    """Probes of an endpoint by this node: FQDN, address, number of intervals, minutes of each; oldest first."""
    skipped_index: Callable[[], int | None] = lambda: None
    """``Cluster.skipped_index``."""
    api_url: str = ""
    """URL of the API of this node, from its configuration."""
    peer_urls: Mapping[str, str] = field(default_factory=dict)
    """Configured API URLs of the other nodes, by name."""
    configured: Mapping[str, str] = field(default_factory=dict)
    """Raft address of each node in the configuration of this node, by name."""
    api_ca: str | None = None
    """File with CAs for the API certificates of other nodes; None for those of the system."""
    node_token: str | None = None
    """Token with which other nodes read the status and statistics of this node; it permits nothing else."""
    shared_token: str | None = None
    """The same token of all nodes, derived from the [cluster] secret; this node sends it to the others."""
    tokens: Sequence[Token] = ()
    """Tokens in the configuration of this node; those of the cluster are in the State."""
    oidc: Callable[[], OidcSettings | None] = lambda: None
    dev: bool = False
    pushes: Callable[[], Sequence[PushProgress]] = tuple
    receivers: Callable[[], Sequence[ReceiverStatus]] = tuple
    tsig_keys: Callable[[], Sequence[TsigKey]] = tuple
    """The TSIG keys that this node knows, by name."""
    test_tsig: Callable[[str], Awaitable[Sequence[Mapping[str, Any]]]] = _SET_BY_DISPATCHER
    """Asks the servers that use a key; returns a ``TsigTestResult`` for each. Raises ``Problem``."""
    is_in_file: Callable[[SealedKind, str], bool] = lambda _kind, _name: False
    """Whether a receiver or TSIG key is in the configuration of this node."""
    seal: Callable[[SealedKind, Mapping[str, Any]], SealedTable] = _SET_BY_DISPATCHER
    """Validates a table as in cluster.toml, but with its secrets, and encrypts it. Raises ``Problem``."""
    push_target: Callable[[Mapping[str, Any]], tuple[Target, SealedTable | None]] = _SET_BY_DISPATCHER
    """Validates a table as in [[push]], but with its token, which it encrypts. Raises ``Problem``."""
    unreadable: Callable[[], Mapping[tuple[SealedKind, str], str]] = dict
    """Receivers and TSIG keys of the cluster that this node cannot use, and why."""
    survey_secondaries: Callable[[Sequence[Name]], Awaitable[Mapping[Name, Sequence[SecondaryLag]]]] = (
        _no_secondaries
    )
    """Asks the secondaries about the first of these zones."""
    check_refusal: Callable[[Check, str], str | None] = lambda _check, _address: None
    """Why a limited client may not check an address, or None. Raises ``ValueError`` if that is no IP address."""
    secondary_warnings: Callable[[], Sequence[str]] = tuple
    faults: Callable[[], Sequence[Fault]] = tuple
    alarms: Callable[[], Sequence[Mapping[str, object]]] = tuple
    """The problems that were notified, for the other nodes."""
    replica_problems: Callable[[], Sequence[Mapping[str, Any]]] = tuple
    """What replicas have found themselves: its own problems on a replica, those of all on the leader."""
    problem_counts: Callable[[], Mapping[tuple[str, str], int]] = dict
    """Number of problems that this node last found by itself, by code and severity."""
    probes: Callable[[], ProbeSummary] = ProbeSummary
    counters: NodeCounters = field(default_factory=lambda: NodeCounters(""))
    config_hashes: Callable[[], Mapping[str, str]] = dict
    """Hash of the settings that must be equal on all nodes; empty without a file."""
    log_level: Callable[[], str] = lambda: "info"
    set_log_level: Callable[[LogLevel], object] = lambda _level: None
    answers: Callable[[], Mapping[str, Any]] = dict
    """Counts of DNS responses since the start."""
    queried_names: Callable[[], Mapping[str, int]] = dict
    """The most frequent names in a sample of the latest queries."""
    reads_format: int = FORMAT
    """The newest format of the log's commands that this node reads."""
    not_ready_reason: Callable[[], str] = lambda: ""
    """Why the node answers DNS queries with SERVFAIL, and what to do; empty if it answers from its data."""
    outdated_reason: Callable[[], str] = lambda: ""
    """Why the data that it answers from may be outdated; empty if it is current, or if the node does not answer."""
    is_expired: Callable[[], bool] = lambda: False
    """Whether its data is older than ``serve_stale_for``."""
    worker_problem: Callable[[], str] = lambda: ""
    """Which UDP or TCP workers do not answer, and why; empty if all do."""
    has_former_answers: Callable[[], bool] = lambda: False
    """Whether the UDP workers still answer as they did before this process started."""
    trusted_loopback: bool = True
    """Whether clients on this machine need no token while there is none at all."""
    lease_left_s: Callable[[LeaseKey], float | None] = lambda _key: None
    """Remaining seconds of a lease; None if it does not expire."""
    refresh_target: Callable[[str], bool] = lambda _name: False
    """Compares a push target with its desired records now; False for an unknown target."""
    record_heartbeat: Callable[[Name, str], bool] = lambda _fqdn, _address: False
    """Records a heartbeat of an endpoint; False if this node does not expect one."""
    imports: RequestSlots = field(default_factory=lambda: RequestSlots(2))
    """Concurrent zone file imports."""
    downloads: RequestSlots = field(default_factory=lambda: RequestSlots(4))
    """Concurrent downloads of backups and zone files."""
    login_attempts: LoginAttempts = field(default_factory=LoginAttempts)
    local_sessions: LocalSessions = field(default_factory=LocalSessions)
    order: NameOrder = field(default_factory=NameOrder)
    zone_checks: ZoneChecks = field(default_factory=ZoneChecks)
    requests: RequestCounts = field(default_factory=RequestCounts)
    keyring: Keyring = NO_KEYRING
    signing_problem: Callable[..., str] = lambda **_: ""
    """``Cluster.signing_problem``."""
    signed_by_file: Collection[Name] = ()
    """Zones that the configuration of this node signs."""
    replication_history: ReplicationHistory = field(default_factory=ReplicationHistory)
    query_history: QueryHistory = field(default_factory=QueryHistory)
    status_page: StatusPage = field(default_factory=StatusPage)
    form_key: bytes = field(default_factory=lambda: secrets.token_bytes(32))
    """Key for the CSRF tokens of the dashboard."""
    ask_peers: Callable[..., Awaitable[Mapping[str, PeerAnswer]]] = _SET_BY_DISPATCHER
    """``Peers.ask``: the answers of the other voters and learners, and of ``replicas``; by default their status."""
    wait_for_change: Callable[[float], Awaitable[bool]] = _SET_BY_DISPATCHER
    """Waits so many seconds for the next State; False if there is none."""
    submit: "Callable[[Request, Command], Awaitable[Accepted | Refused]]" = _SET_BY_DISPATCHER
    """Proposes a command for a client. Raises ``Problem`` unless it is known to be committed."""
