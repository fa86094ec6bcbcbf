"""The status of one node, as it tells it to clients and to the other nodes."""

from typing import Annotated, Any, Literal

from msgspec import UNSET, Struct, UnsetType

from node.api_types.field_types import Timestamp, doc
from node.api_types.problems import StatusProblem
from node.util.faults import ANSWERS_OUTDATED, Fault

NodeState = Literal[
    "ready",
    "starting",
    "outdated",
    "behind",
    "expired",
    "connected",
    "halted",
    "diverged",
    "unreachable",
    "unknown",
]


class ProberStatus(Struct):
    """State of a node's prober."""

    running: bool = False
    endpoints: int = 0
    late: int = 0
    late_percent: float = 0.0
    delay_ms: int = 0
    load: float = 0.0
    isolated: bool = False
    stale: Annotated[int, doc("endpoints that the node cannot check")] = 0
    why_stale: Annotated[str, doc("up to three reasons why endpoints cannot be checked")] = ""


class CertificateRow(Struct):
    """A node's own certificate."""

    ends_at: Timestamp
    days_left: int
    problem: str


class NatMapping(Struct):
    """The two IP addresses of a node behind NAT (RFC 4787)."""

    internal_address: Annotated[str, doc("the address on which it listens")]
    external_address: Annotated[str, doc("the address at which others reach it")]


class Consistency(Struct):
    """What a node knows from comparing digests with the others, and its own repairs."""

    differing: Annotated[dict[str, int], doc("nodes that differ from the majority, with the log index")]
    sides: Annotated[list[list[str]], doc("the voters by digest, if they differ and none has a majority")]
    is_repairing: bool
    next_repair_s: Annotated[int, doc("seconds until another repair is allowed")]
    repair_error: Annotated[str, doc("why the latest repair failed")]
    repaired_s: Annotated[int | None, doc("seconds since the latest repair")]
    skipped_index: Annotated[int | None, doc("a log entry that it could not apply in the last hour")]
    is_other_program: Annotated[
        bool, doc("true if the node is not repaired because a different version may be the cause")
    ]


class ReplicaReport(Struct):
    """What a voter knows of a replica from their Raft connection."""

    api: Annotated[str, doc("the API URL that it announced; empty if unknown")]
    connected: bool
    last_contact_s: float | None
    index: Annotated[int | None, doc("the last log entry that it is known to have")]
    lag_entries: int | None
    version: str | None
    reads_format: int | None
    is_empty: Annotated[bool, doc("true if the replica has confirmed no data to this leader")]
    halt_reason: Annotated[str | None, doc("why it has stopped applying the log")]


class NodeStatus(Struct):
    """Status of a node; unknown values are null.

    For a replica that was not asked, the values come from the leader.

    Every field but the name has a default, as a node of another version may not send it.
    """

    name: str
    member_role: Literal["voter", "learner", "replica"] = "voter"
    site: str = ""
    raft: Annotated[str, doc("Raft address in the list of members")] = ""
    configured_raft: Annotated[str | None, doc("Raft address in its own configuration")] = None
    has_shared_config: Annotated[bool | None, doc("whether its configuration must list all voters")] = None
    renews_api_certificate: Annotated[bool | None, doc("true with an online CA")] = None
    api: str = ""
    role: str | None = None
    leader: str | None = None
    quorum: bool | None = None
    state: Annotated[
        NodeState,
        doc(
            "outdated: it answers DNS from old data, because it is cut off from a leader or has not caught up; "
            "behind: it answers SERVFAIL because a majority works without it; "
            "expired: it answers SERVFAIL because of serve_stale_for; "
            "connected: its Raft connection works, its status is unknown; "
            "unreachable: that connection is down; "
            "halted: its disk has failed, or it is a replica that cannot apply the log; "
            "it answers SERVFAIL while a majority works without it, and else from its old data; "
            "diverged: its data differs from that of the majority; "
            "unknown: no voter has reported on this replica, or an internal error hides the state"
        ),
    ] = "unreachable"
    has_caught_up: Annotated[bool | None, doc("whether it has caught up with a leader since its start")] = None
    term: int | None = None
    commit_index: int | None = None
    applied_index: int | None = None
    lag_entries: int | None = None
    state_digest: str | None = None
    consistency: Consistency | None = None
    version: str | None = None
    started_at: Timestamp = None
    dns: Annotated[list[str], doc("the addresses on which it listens for DNS queries")] = []
    nat: Annotated[NatMapping | None, doc("null unless the node is behind NAT")] = None
    format: int | None = None
    reads_format: int | None = None
    config_hashes: Annotated[dict[str, str], doc("hashes of the settings that must be equal on all nodes")] = {}
    probes: ProberStatus | None = None
    answers: Annotated[dict[str, Any], doc("counts of DNS answers since the start")] = {}
    stale_s: Annotated[float | None, doc("seconds since the node last heard from a leader")] = None
    election_timeout_ms: Annotated[
        int | None, doc("the minimum election timeout; it grows with the round-trip time")
    ] = None
    heartbeat_ms: Annotated[int | None, doc("heartbeat interval while it is the leader")] = None
    disk_write_ms: Annotated[int | None, doc("the median duration of the node's latest disk writes")] = None
    stalled_s: Annotated[float | None, doc("seconds for which this leader has been unable to commit")] = None
    lost_entries: Annotated[
        dict[str, int], doc("by node: acknowledged changes that it lacked in the last 5 minutes")
    ] = {}
    error: Annotated[str | None, doc("why it is not ready, and what to do")] = None
    worker_problem: Annotated[str | None, doc("which UDP or TCP workers do not answer, and why")] = None
    certificate: CertificateRow | None = None
    refusals: Annotated[dict[str, str], doc("by node: why there is no connection")] = {}
    secondary_warnings: Annotated[list[str], doc("problems that the leader has found on secondaries")] = []
    unreadable: Annotated[
        list[str], doc("receivers and TSIG keys of the cluster that it cannot use, and why")
    ] = []
    faults: list[Fault] = []
    replica_problems: Annotated[
        list[StatusProblem], doc("problems found by replicas; only replicas and the leader report them")
    ] = []
    alarms: Annotated[
        list[dict[str, Any]] | UnsetType, doc("the alarms that the node knows of; only with scope=monitor")
    ] = UNSET
    unreadable_receivers: Annotated[
        list[str] | UnsetType, doc("the receivers whose secrets it cannot read; only with scope=monitor")
    ] = UNSET
    public_url: Annotated[
        str | UnsetType, doc("its URL by the name in its public certificate, if any; only with scope=monitor")
    ] = UNSET
    delays: Annotated[
        list[tuple[int, int, int]] | UnsetType,
        doc(
            "changes that it got late: after which log index, up to which, and when (ms since 1970); "
            "only with scope=monitor"
        ),
    ] = UNSET
    transfer_clients: Annotated[
        list[tuple[str, str, str, int, bool]] | UnsetType,
        doc(
            "who has transferred with a key: the zone (empty for many), the address, the key, until when it is "
            "notified (seconds since 1970), and whether it has answered for the zone; only with scope=monitor"
        ),
    ] = UNSET
    clock_offset_s: Annotated[float | None, doc("how far its clock is ahead of the cluster's time")] = None
    round_trip_ms: Annotated[
        float | None, doc("the round-trip time between this node and the node that answers the request")
    ] = None
    clock_ms: int | UnsetType = UNSET
    replicas: Annotated[
        dict[str, ReplicaReport] | UnsetType, doc("reports on the replicas, by name; only with scope=local")
    ] = UNSET
    since_at: Timestamp = None

    @property
    def own_faults(self) -> list[Fault]:
        """The faults without those about other nodes, whose advice "stop it" must not seem to mean this one."""
        return [fault for fault in self.faults if fault.code != ANSWERS_OUTDATED]
