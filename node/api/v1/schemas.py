"""Types of the JSON answers of /v1."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

import msgspec

from node.health.service import Endpoint as EndpointSpec
from node.state.service_explanation import EndpointExplanation, Line
from node.state.state import SigningStep
from node.util.fields import Spec

Index = Annotated[int, msgspec.Meta(description="index of the log", ge=0)]
Timestamp = Annotated[str | None, msgspec.Meta(description="RFC 3339 in UTC, null for none")]


class Written(TypedDict):
    """Result of a write."""

    index: Index
    serial: Annotated[int | None, msgspec.Meta(description="the zone's serial")]
    changed: Annotated[bool, msgspec.Meta(description="whether it made a difference")]


class ZoneSigned(Written):
    """Result of signing a zone."""

    warnings: Annotated[list[str], msgspec.Meta(description="times in the SOA that do not suit a signed zone")]


class RRsetWritten(Written):
    """Result of a change of records."""

    rdatas: NotRequired[
        Annotated[list[str], msgspec.Meta(description="the records of the request, as they were understood")]
    ]


class NodesChanged(TypedDict):
    """Result of a change of the nodes."""

    index: Index
    changed: bool


class NodeAdded(NodesChanged):
    """The result of adding a node."""

    is_new: Annotated[bool, msgspec.Meta(description="false if it was a member already")]


class LogLevel(TypedDict):
    """Log level of a node."""

    node: str
    level: str


class Event(TypedDict):
    """A committed event."""

    index: Index
    number: Annotated[int, msgspec.Meta(description="among the events of its index")]
    at: Timestamp
    kind: str
    subject: str
    text: str
    actor: str
    reason: str
    data: dict[str, str]


class EventPage(TypedDict):
    """Events, oldest first."""

    items: list[Event]
    next: Annotated[str | None, msgspec.Meta(description="send it as after for the next page")]
    gap: NotRequired[
        Annotated[bool, msgspec.Meta(description="events after that index may be forgotten already")]
    ]


class ZoneSummary(TypedDict):
    """A zone in the status."""

    zone: str
    serial: int
    rrsets: Annotated[int, msgspec.Meta(description="how many there are")]
    is_served: Annotated[bool, msgspec.Meta(description="false for catalogs, and secondary zones without data")]


class ZoneSource(TypedDict):
    """Where a secondary zone comes from, and its last refresh."""

    primaries: list[str]
    tsig: str
    tls: str
    is_catalog: bool
    catalog: Annotated[str | None, msgspec.Meta(description="the catalog that added the zone")]
    status: Literal["empty", "loaded", "expired"]
    is_pending: Annotated[bool, msgspec.Meta(description="a refresh was requested and has not ended")]
    refreshed_at: str | None
    next_at: str | None
    expires_at: str | None
    failures: int
    problem: str
    index: Index


class Zone(ZoneSummary):
    """A zone with its settings."""

    index: Index
    nameservers: list[str]
    contact: str
    default_ttl: int
    negative_ttl: int
    refresh_s: int
    retry_s: int
    expire_s: int
    serial_policy: str
    kind: Literal["primary", "secondary", "catalog"]
    source: ZoneSource | None
    catalog: Annotated[str | None, msgspec.Meta(description="the catalog of this cluster that lists it")]


class ZoneDetails(Zone):
    """A zone with its settings and its quota."""

    quota: dict[str, int]
    usage: Annotated[dict[str, int], msgspec.Meta(description="how much of each limit of the quota it uses")]


class Quota(TypedDict):
    """The quota of a zone or client; the name * stands for the default."""

    id: str
    kind: Literal["zone", "client"]
    name: str
    limits: Annotated[dict[str, int], msgspec.Meta(description="all limits that apply")]
    own: Annotated[dict[str, int], msgspec.Meta(description="those that were set for this name")]


class DnssecKey(TypedDict):
    """A key of a signed zone."""

    tag: int
    algorithm: Literal["p256", "ed25519"]
    dnskey: str


class SignedZone(TypedDict):
    """How the cluster signs a zone."""

    zone: str
    step: SigningStep
    text: Annotated[str, msgspec.Meta(description="what happens now and what to do")]
    since_at: Timestamp
    next_at: Annotated[Timestamp, msgspec.Meta(description="earliest time of the next step")]
    nsec3: bool
    keys: Annotated[list[DnssecKey], msgspec.Meta(description="during a roll-over the new one, too")]
    ds: Annotated[list[str], msgspec.Meta(description="DS records that the parent zone should have")]
    ds_seen: Annotated[list[int], msgspec.Meta(description="key tags of the DS records that it has")]
    ds_seen_at: Timestamp
    signatures_end_at: Annotated[Timestamp, msgspec.Meta(description="no signature ends earlier")]
    warnings: Annotated[list[str], msgspec.Meta(description="replicas whose answers the DS makes bogus")]
    index: Index


class PrivateKey(TypedDict):
    """A key in the format of BIND."""

    name: Annotated[str, msgspec.Meta(description="of the files, without .key and .private")]
    tag: int
    public_key: str
    private_key: str


class PrivateKeys(TypedDict):
    """The keys of a zone with their private parts."""

    zone: str
    keys: list[PrivateKey]


class RecordLease(TypedDict):
    """The lease of a record."""

    rdata: str
    lease_s: int
    lease_left_s: float


class RRset(TypedDict):
    """All records of one name and type."""

    name: str
    type: str
    ttl: int
    rdatas: Annotated[list[str], msgspec.Meta(description="in zone file format")]
    comment: str
    disabled: bool
    managed_by: Annotated[str | None, msgspec.Meta(description="the service whose verdicts decide it")]
    index: Index
    lease_s: int | None
    lease_left_s: float | None
    record_leases: list[RecordLease]


class Finding(TypedDict):
    """A problem of a zone."""

    level: str
    name: str
    type: str | None
    text: str


class ZoneCheck(TypedDict):
    """Problems of a zone."""

    items: list[Finding]
    serial: int


class Match(TypedDict):
    """A zone, a record or an endpoint that a search found."""

    kind: Literal["endpoint", "zone", "record"]
    zone: str
    name: str
    type: Annotated[str, msgspec.Meta(description="empty for a zone")]
    ttl: int | None
    data: str
    note: Annotated[str, msgspec.Meta(description="comment, and whether DNS has it")]


class SearchResult(TypedDict):
    """The first matches of a search."""

    items: list[Match]
    more: Annotated[bool, msgspec.Meta(description="whether there are more: add a word or raise the limit")]


class ZoneImport(TypedDict):
    """The changes of a zone file, or of a dry run."""

    zone: str
    is_new: bool
    base_serial: int | None
    records: int
    rrsets_added: int
    rrsets_changed: int
    rrsets_removed: int
    diff: list[str]
    diff_is_cut: bool
    findings: list[str]
    index: NotRequired[Index]
    serial: NotRequired[int | None]
    changed: NotRequired[bool]


class ZoneImports(TypedDict):
    """The changes of several zone files, or of a dry run."""

    zones: list[ZoneImport]
    refused: dict[str, str]
    """Of a dry run: zones that cannot be imported, and why."""
    index: NotRequired[Index]
    changed: NotRequired[bool]


class Explanation(TypedDict):
    """Explanation of a DNS answer."""

    index: Index
    node: str
    name: str
    type: str
    kind: str
    rcode: int
    ttls: list[int]
    records: list[str]
    lines: list[Line]
    endpoints: list[EndpointExplanation]


class ServiceChange(TypedDict):
    """The addresses of a service in DNS before and after a log entry."""

    service: str
    before: Annotated[list[str] | None, msgspec.Meta(description="null if it is not known any more")]
    after: list[str]
    lines: list[Line]


class RecordChange(TypedDict):
    """The records that were added to a zone and removed."""

    zone: str
    serial_from: int
    serial_to: int
    removed: list[str]
    added: list[str]
    more: Annotated[int, msgspec.Meta(description="records that are not shown")]


class LogEntry(TypedDict):
    """The changes of a log entry."""

    index: Index
    node: str
    at: Timestamp
    actor: str
    reason: str
    events: list[Event]
    services: list[ServiceChange]
    records: list[RecordChange]
    notes: Annotated[list[str], msgspec.Meta(description="missing information")]


class PlanChange(TypedDict):
    """A difference between the cluster and what is wanted."""

    change: Literal["added", "changed", "removed", "left"]
    kind: Annotated[str, msgspec.Meta(description="zone, record, service, endpoint, target, class and so on")]
    name: str
    before: Annotated[dict[str, Any] | None, msgspec.Meta(description="in the cluster")]
    after: Annotated[dict[str, Any] | None, msgspec.Meta(description="as wanted")]
    text: Annotated[str, msgspec.Meta(description="for people")]


class AuditEvent(TypedDict):
    """A committed event of an entry."""

    kind: str
    subject: str
    text: str


class AuditEntry(TypedDict):
    """A change: who, what, when and why."""

    number: Annotated[int, msgspec.Meta(description="counts the entries, also across a restore")]
    index: Index
    at: Timestamp
    actor: str
    reason: str
    events: Annotated[list[AuditEvent], msgspec.Meta(description="the first 20")]
    changes: list[PlanChange]
    can_undo: bool
    hash: Annotated[
        str, msgspec.Meta(description="covers this entry and the earlier ones, back to a dropped one")
    ]


class AuditSummary(TypedDict):
    """Entries of one actor and day that were dropped before they were 30 days old."""

    actor: str
    entries: int
    first: Timestamp
    last: Timestamp
    kinds: list[str]
    zones: Annotated[list[str], msgspec.Meta(description="the first 16")]


class AuditVerification(TypedDict):
    """Result of a verification of the audit log."""

    entries: int
    oldest: Annotated[int, msgspec.Meta(description="number of the oldest entry")]
    hash: Annotated[str, msgspec.Meta(description="hash of the newest entry")]
    problem: Annotated[str, msgspec.Meta(description="what was changed; empty if nothing was")]
    chained: Annotated[int, msgspec.Meta(description="entries that the given hash covers, or else the newest")]
    dropped: Annotated[int, msgspec.Meta(description="entries that are no longer kept")]
    without_undo: Annotated[int, msgspec.Meta(description="entries whose former values are no longer kept")]
    dropped_early: list[AuditSummary]


class PlanCounts(TypedDict):
    """Number of changes by kind."""

    added: int
    changed: int
    removed: int
    left: int


class Plan(TypedDict):
    """Changes that a request would make."""

    index: Index
    plan: Annotated[str, msgspec.Meta(description="equal for plans that do the same")]
    changes: list[PlanChange]
    counts: PlanCounts


class Applied(Plan):
    """Changes that a request made."""

    changed: bool


Verdict = Literal["up", "down", "undecided"]


class Vote(TypedDict):
    """Health vote of a node."""

    node: str
    up: bool
    latency_ms: Annotated[int, msgspec.Meta(description="of the probe that changed the vote, not the latest")]
    evidence: str
    at: Timestamp


class Override(TypedDict):
    """Drain or forced verdict of an endpoint."""

    kind: Literal["drain", "up", "down"]
    author: str
    reason: str
    since_at: Timestamp
    until_at: Timestamp
    automated: bool
    index: Index


class Hold(TypedDict):
    """Why an endpoint that is up is not published yet."""

    kind: str
    since_at: Timestamp
    until_at: Timestamp
    index: Index


class Maintenance(TypedDict):
    """An active or planned maintenance."""

    active: bool
    author: str
    reason: str
    from_at: Timestamp
    until_at: Timestamp
    index: Index


class WithdrawnVote(TypedDict):
    """Why a node cannot check an endpoint, and so does not vote on it."""

    node: str
    evidence: str
    at: Timestamp


class Endpoint(TypedDict):
    """An endpoint: the keys of its definition, and health votes, verdict and publication."""

    verdict: Verdict
    published: bool
    reason: Annotated[str, msgspec.Meta(description="one word for why it is published or not")]
    since_at: Timestamp
    votes: list[Vote]
    withdrawn_votes: list[WithdrawnVote]
    override: Override | None
    hold: Hold | None


SPEC_IN_ROW: dict[type, type[Spec]] = {Endpoint: EndpointSpec}
"""Rows that have the keys of a ``Spec`` beside their own."""


class ServiceSummary(TypedDict):
    """A service in the status."""

    fqdn: str
    zone: str
    types: list[str]
    ttl: int
    ttl_now: int
    mode: Literal["active-active", "active-standby"]
    fail_open: bool
    published: Annotated[list[str], msgspec.Meta(description="the addresses that are in DNS")]
    changed_at: Timestamp
    endpoints: list[Endpoint]
    maintenance: Maintenance | None


class Service(ServiceSummary):
    """A service with its definition."""

    definition: Annotated[
        dict[str, Any], msgspec.Meta(extra_json_schema={"$ref": "#/components/schemas/ServiceSpec"})
    ]
    check_text: Annotated[str, msgspec.Meta(description="the health check in one line")]
    index: Index


class ChangedEndpoint(TypedDict):
    """An endpoint after a change of its override."""

    service: str
    address: str
    published: bool
    ttl: int | None
    override: Override | None


class OverridesChanged(TypedDict):
    """Result of draining, forcing or releasing endpoints."""

    index: Index
    serial: int | None
    changed: bool
    endpoints: list[ChangedEndpoint]


class MaintenanceChanged(TypedDict):
    """Result of starting, planning or ending a maintenance."""

    index: Index
    serial: int | None
    changed: bool
    service: str
    maintenance: Maintenance | None
    published: NotRequired[int]
    endpoints: NotRequired[int]


class RefreshedTargets(TypedDict):
    """Push targets of a service that are compared now."""

    service: str
    targets: list[str]


class Heartbeat(TypedDict):
    """A received heartbeat, its lease, and the endpoint."""

    service: str
    address: str
    node: str
    lease_s: int
    verdict: Verdict
    published: bool
    index: Index


class Withdrawal(TypedDict):
    """A period in which an endpoint was withdrawn."""

    out_at: Timestamp
    back_at: Timestamp
    reason: str


class SimulatedWithdrawal(TypedDict):
    """A withdrawal under the present settings and under the others."""

    endpoint: str
    change: Literal["same", "gone", "new"]
    present: Withdrawal | None
    other: Withdrawal | None


class Simulation(TypedDict):
    """Withdrawals under the present and under other settings."""

    service: str
    index: Index
    begins_at: Timestamp
    votes: int
    withdrawals: int
    would_be: int
    rows: list[SimulatedWithdrawal]
    notes: list[str]


class ProbeInterval(TypedDict):
    """Probes in a period."""

    probes: int
    good: int
    mean_ms: float | None
    longest_ms: float | None


class ProbeHistory(TypedDict):
    """Probes of a service by one node, oldest first."""

    name: Annotated[str, msgspec.Meta(description="the node")]
    service: str
    span: str
    step_s: int
    endpoints: dict[str, list[ProbeInterval | None]]


class Probes(TypedDict):
    """State of a node's prober."""

    running: bool
    endpoints: int
    late: int
    late_percent: float
    delay_ms: int
    load: float
    isolated: bool
    stale: Annotated[int, msgspec.Meta(description="endpoints that the node cannot check")]
    why_stale: Annotated[str, msgspec.Meta(description="the reasons, three at most")]


class Certificate(TypedDict):
    """A node's own certificate."""

    ends_at: Timestamp
    days_left: int
    problem: str


class ReplicaReport(TypedDict):
    """What a voter knows of a replica from their Raft connection."""

    api: Annotated[str, msgspec.Meta(description="the API URL that it announced; empty if unknown")]
    connected: bool
    last_contact_s: float | None
    index: Annotated[int | None, msgspec.Meta(description="the last log entry that it is known to have")]
    lag_entries: int | None
    version: str | None
    reads_format: int | None
    is_empty: Annotated[bool, msgspec.Meta(description="it has confirmed no data to this leader")]
    halt_reason: Annotated[str | None, msgspec.Meta(description="why it has stopped applying the log")]


class Consistency(TypedDict):
    """What a node knows from comparing digests with the others, and its own repairs."""

    differing: Annotated[
        dict[str, int], msgspec.Meta(description="nodes that differ from the majority, with the log index")
    ]
    sides: Annotated[
        list[list[str]],
        msgspec.Meta(description="the voters by digest, if they differ and none has a majority"),
    ]
    is_repairing: bool
    next_repair_s: Annotated[int, msgspec.Meta(description="seconds until another repair is allowed")]
    repair_error: Annotated[str, msgspec.Meta(description="why the latest repair failed")]
    repaired_s: Annotated[int | None, msgspec.Meta(description="seconds since the latest repair")]
    skipped_index: Annotated[
        int | None, msgspec.Meta(description="a log entry that it could not apply in the last hour")
    ]


class StatusProblem(TypedDict):
    """Something that needs attention, or a note on overrides and maintenance."""

    code: Annotated[str, msgspec.Meta(description="one word for programs")]
    subject: Annotated[
        str, msgspec.Meta(description="the node, zone, service, push target or receiver, if any")
    ]
    severity: Literal["critical", "warning", "note"]
    text: str
    since_at: Timestamp
    next: Annotated[list[str], msgspec.Meta(description="the command to go on with")]


class NodeFault(TypedDict):
    """A problem that only one node knows of, such as a fallback that is in use."""

    code: str
    severity: Literal["critical", "warning", "note"]
    text: str
    subject: Annotated[str, msgspec.Meta(description="a zone or receiver; empty if it is about the node")]


class Node(TypedDict):
    """Status of a node; unknown values are null. Of a replica that was not asked, it has what the leader knows."""

    name: str
    member_role: Literal["voter", "learner", "replica"]
    site: str
    api: str
    role: str | None
    leader: str | None
    quorum: bool | None
    state: Annotated[
        Literal[
            "ready",
            "starting",
            "outdated",
            "expired",
            "connected",
            "halted",
            "diverged",
            "unreachable",
            "unknown",
        ],
        msgspec.Meta(
            description="outdated: it answers DNS from its disk, and has not caught up since its start; "
            "expired: it answers SERVFAIL because of serve_stale_for; "
            "connected: its Raft connection works, its status is unknown; unreachable: that connection is down; "
            "halted: its disk has failed, or it is a replica that cannot apply the log; it answers DNS from its old data, or SERVFAIL without any; "
            "diverged: its data differs from that of the majority; "
            "unknown: no voter has reported on this replica"
        ),
    ]
    term: int | None
    commit_index: int | None
    applied_index: int | None
    lag_entries: int | None
    state_digest: str | None
    consistency: Consistency | None
    version: str | None
    started_at: Timestamp
    dns: list[str]
    format: int | None
    reads_format: int | None
    config_hashes: Annotated[dict[str, str], msgspec.Meta(description="of the settings that must be equal")]
    probes: Probes | None
    answers: Annotated[dict[str, Any], msgspec.Meta(description="counts of DNS answers since the start")]
    stale_s: Annotated[float | None, msgspec.Meta(description="since it heard a leader")]
    election_timeout_ms: Annotated[
        int | None, msgspec.Meta(description="minimum; grows with the round-trip time")
    ]
    heartbeat_ms: Annotated[int | None, msgspec.Meta(description="heartbeat interval while it is the leader")]
    disk_write_ms: Annotated[int | None, msgspec.Meta(description="median of its latest writes to disk")]
    stalled_s: Annotated[float | None, msgspec.Meta(description="for how long this leader cannot commit")]
    lost_entries: Annotated[
        dict[str, int],
        msgspec.Meta(description="by node: acknowledged changes that it lacked in the last 5 minutes"),
    ]
    error: Annotated[str | None, msgspec.Meta(description="why it is not ready, and what to do")]
    worker_problem: NotRequired[
        Annotated[str | None, msgspec.Meta(description="which UDP or TCP workers do not answer, and why")]
    ]
    certificate: Certificate | None
    refusals: Annotated[dict[str, str], msgspec.Meta(description="by node: why there is no connection")]
    secondary_warnings: Annotated[list[str], msgspec.Meta(description="what the leader finds at secondaries")]
    unreadable: Annotated[
        list[str],
        msgspec.Meta(description="receivers and TSIG keys of the cluster that it cannot use, and why"),
    ]
    faults: list[NodeFault]
    replica_problems: Annotated[
        list[StatusProblem], msgspec.Meta(description="found by replicas; only on them and on the leader")
    ]
    alarms: NotRequired[
        Annotated[list[dict[str, Any]], msgspec.Meta(description="what was notified; only with scope=monitor")]
    ]
    clock_offset_s: NotRequired[
        Annotated[float | None, msgspec.Meta(description="how far its clock is ahead of the cluster's time")]
    ]
    round_trip_ms: NotRequired[
        Annotated[float | None, msgspec.Meta(description="between it and the node that answers")]
    ]
    clock_ms: NotRequired[int]
    replicas: NotRequired[
        Annotated[dict[str, ReplicaReport], msgspec.Meta(description="by name; only with scope=local")]
    ]
    since_at: NotRequired[Timestamp]


class LeaderTerm(TypedDict):
    """The leader of a term."""

    term: int
    leader: str
    at: Timestamp
    began: Annotated[bool, msgspec.Meta(description="whether the node saw the term begin")]


class ReplicationHistory(TypedDict):
    """Recent replication lag and leaders, as one node saw them."""

    name: Annotated[str, msgspec.Meta(description="the node that saw it")]
    step_s: int
    step: Annotated[int, msgspec.Meta(description="number of the last step")]
    lag_entries: Annotated[
        dict[str, list[int | None]], msgspec.Meta(description="by node, oldest first; null where unknown")
    ]
    leaders: list[LeaderTerm]


class QueryHistory(TypedDict):
    """DNS responses of one node in the last quarter of an hour."""

    name: Annotated[str, msgspec.Meta(description="the node that sent them")]
    step_s: int
    step: Annotated[int, msgspec.Meta(description="number of the last step")]
    responses: Annotated[
        dict[str, list[int | None]], msgspec.Meta(description="in each step, oldest first; null where unknown")
    ]
    rcodes: dict[str, int]
    types: dict[str, int]
    names: Annotated[
        dict[str, int],
        msgspec.Meta(description="the most frequent names in a sample of the latest UDP queries"),
    ]


class Format(TypedDict):
    """Log format in use, newest format that a node reads, and nodes that block the upgrade."""

    present: int
    newest: int
    blocked_by: list[str]


class Status(TypedDict):
    """Status of the cluster as one node sees it."""

    cluster: str
    health: Literal["healthy", "degraded", "critical"]
    node: str
    leader: str | None
    term: int
    quorum: bool
    commit_index: Index
    applied_index: Index
    state_digest: str
    format: Format
    nodes: list[Node]
    services: list[ServiceSummary]
    pushes: list[
        Annotated[dict[str, Any], msgspec.Meta(extra_json_schema={"$ref": "#/components/schemas/PushTarget"})]
    ]
    zones: list[ZoneSummary]
    problems: list[StatusProblem]
