"""Problems that need an operator, and notes on overrides and maintenance.

Clients without the scope ``admin`` read these texts, so no text contains the name of a token.

Every node evaluates this list periodically (``node.daemon.problem_monitor``), so keep it cheap. Code and subject identify
a problem in log lines and notifications: they must stay the same while it lasts. Codes are labels of a metric.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Literal

from node.api.cancellation import until_cancelled
from node.api.context import ApiContext, Token
from node.api.replica_rows import read_replica_problems
from node.api.rows import DAY_MS, Row, format_time, service_row
from node.api.signed_zones import describe_step
from node.api.zone_problems import DAY_S, SIGNATURE_DAYS, find_record_faults
from node.health.combinations import find_idle_settings
from node.state.command_formats import newest_read, nodes_blocking_upgrade
from node.state.state import ServiceState, State, ZoneSigning, entry_time_ms
from node.state.token_scopes import Need, allows
from node.state.tokens import has_administrator, is_administrator
from node.state.zone_view import ZoneView
from node.text import DIVERGED_TEXT, describe_halt, pluralize
from node.times import is_in_future
from node.zone.name import plain
from node.zone.signer import CLOCK_ERROR_S
from node.zone.zone import sort_names
from raft.clocks import OFFSET_S_MAX
from raft.status import RaftStatus

DISK_WRITE_MS_MAX = 250
LAG_ENTRIES_MAX = 100
"""A node further behind is a problem."""
UNDECIDED_INTERVALS = 5
LATE_PERCENT_MAX = 1.0
"""A greater share of late probes is a problem."""
STALE_S_MAX = 10.0
"""A replica without contact to a leader for longer is a problem."""
REPLICA_PROBLEMS_MAX = 3
"""If more replicas have the same problem, it is reported once."""
PUSH_DELAY_MS_MAX = 5_000
REPAIRED_WARNING_S = 60
"""A repair may take less than a second. It stays a warning for so long, so that monitoring sees it."""
EXPIRY_DAYS = 30
"""A certificate that expires sooner is a problem. An earlier expiry of the last admin token is a warning, not a note."""
_SEVERITIES = ("critical", "warning", "note")
_OVERRIDES = {
    "drain": ("drained", "is drained", "qdns endpoint undrain {}"),
    "up": ("forced", "is forced up", "qdns endpoint force {} auto"),
    "down": ("forced", "is forced down", "qdns endpoint force {} auto"),
}


def _problem(
    code: str,
    severity: Literal["critical", "warning", "note"],
    text: str,
    command: str,
    subject: str = "",
    *,
    since_at: str | None = None,
) -> Row:
    """Return a problem with the command to go on with, and what that command is about."""
    next_ = command.split() + ([subject] if subject else [])
    return {
        "code": code,
        "subject": subject,
        "severity": severity,
        "text": text,
        "since_at": since_at,
        "next": next_,
    }


def find_problems(
    context: ApiContext, state: State, replica: RaftStatus, status: Row, *, is_for_people: bool = True
) -> list[Row]:
    """Return the problems: critical ones, warnings, then notes.

    ``status`` has the ``nodes`` and ``pushes`` of the status document. With ``is_for_people``, the list includes what
    replicas have found and notified themselves, and a problem of many replicas appears once.
    """
    now_ms, nodes = context.now_ms(), status["nodes"]
    own = next(row for row in nodes if row["name"] == context.node)
    of_zones = [
        *_signing_problems(state, now_ms // 1000),
        *(
            _problem(fault.code, fault.severity, fault.text, "qdns zone show", fault.subject)
            for fault in find_record_faults(context.zone_checks, state, now_ms // 1000)
        ),
        *(
            problem
            for known in _unsettled_services(state)
            for problem in _service_problems(state, service_row(known), known, now_ms)
        ),
    ]
    if isinstance(state, ZoneView):
        if replica.is_diverged:
            of_zones.append(_problem("state_diverged", "critical", DIVERGED_TEXT, "qdns status"))
        return sorted([*_quorum_problems(replica, own), *of_zones], key=_rank)
    of_nodes = [
        (row, problem | {"subject": row["name"]})
        for row in nodes
        for problem in _node_problems(row, is_cut_off=row is not own and replica.has_quorum)
    ]
    of_replicas = [problem for row, problem in of_nodes if row["member_role"] == "replica"]
    problems = [
        *_digest_problems(nodes),
        *_consistency_problems(nodes),
        *_restore_problems(state),
        *_replication_problems(nodes),
        *_quorum_problems(replica, own),
        *(problem for row, problem in of_nodes if row["member_role"] != "replica"),
        *(_summarize(of_replicas) if is_for_people else of_replicas),
        *(problem for row in nodes for problem in _fault_problems(row)),
        *_format_problems(state, nodes),
        *find_trust_problems(nodes),
        *find_clock_problems(replica),
        *find_token_problems(state, context.tokens, now_ms),
        *_config_problems(context, state, nodes),
        *of_zones,
        *(each for row in status["pushes"] for each in _push_problems(state, row, now_ms)),
        *_receiver_problems(context),
        *_transfer_problems(state, nodes),
    ]
    if is_for_people:
        listed = {(problem["code"], problem["subject"]) for problem in (*problems, *of_replicas)}
        relayed = (
            problem for row in nodes if row["role"] == "leader" for problem in read_replica_problems(row)
        )
        problems += _summarize(
            [problem for problem in relayed if (problem["code"], problem["subject"]) not in listed]
        )
    return sorted(problems, key=_rank)


def _summarize(of_replicas: list[Row]) -> Iterator[Row]:
    """Yield the problems of replicas; one that many have appears once, with their number."""
    by_code: dict[str, list[Row]] = defaultdict(list)
    for problem in of_replicas:
        by_code[problem["code"]].append(problem)
    for problems in by_code.values():
        if len(problems) <= REPLICA_PROBLEMS_MAX:
            yield from problems
        else:
            text = f"{len(problems)} replicas have this problem: {problems[0]['text']}"
            yield problems[0] | {"subject": "", "text": text, "next": ["qdns", "node", "list"]}


def _rank(problem: Row) -> int:
    return _SEVERITIES.index(problem["severity"])


def health_of(problems: list[Row]) -> str:
    """Return healthy, degraded or critical."""
    severities = {each["severity"] for each in problems}
    return "critical" if "critical" in severities else "degraded" if "warning" in severities else "healthy"


def _digest_problems(nodes: list[Row]) -> Iterator[Row]:
    """Report a difference that the rows show, before the nodes have found it with their next comparison."""
    if any(
        row["consistency"] and (row["consistency"]["differing"] or row["consistency"]["sides"]) for row in nodes
    ):
        return
    by_index: dict[int, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for row in nodes:
        if row["state_digest"] and row["applied_index"] is not None:
            by_index[row["applied_index"]][row["state_digest"]].append(row["name"])
    for index, digests in by_index.items():
        if len(digests) > 1:
            sides = " and ".join(", ".join(names) for names in digests.values())
            text = f"the states of {sides} differ at index {index}; a node that differs from the majority repairs itself"
            yield _problem("digest_mismatch", "critical", text, "qdns status -o wide")


def _consistency_problems(nodes: list[Row]) -> Iterator[Row]:
    """Report what the nodes have found by comparing their digests, and entries that they could not apply."""
    reports = {row["name"]: row["consistency"] for row in nodes if row["consistency"]}
    differing = {name: index for report in reports.values() for name, index in report["differing"].items()}
    for name, index in sorted(differing.items()):
        if name in reports and name not in reports[name]["differing"] and _is_just_repaired(reports[name]):
            continue  # the others learn of the repair with the next comparison
        text = f"the data of {name} differs from that of the majority at log index {index}, so its answers may be wrong"
        yield _problem(
            "state_diverged", "critical", text + _repair_text(reports.get(name)), "qdns node show", name
        )
    sides = next((report["sides"] for report in reports.values() if report["sides"]), None)
    if sides:
        text = (
            f"the data of {' and '.join(', '.join(side) for side in sides)} differs, and no version has a majority, "
            "so no node repairs itself; start all voters, or create a new cluster from a node with the right data"
        )
        yield _problem("states_split", "critical", text, "qdns status -o wide")
    skipped_by: dict[int, list[str]] = defaultdict(list)
    for name, report in reports.items():
        if report["skipped_index"] is not None:
            skipped_by[report["skipped_index"]].append(name)
        if report["repaired_s"] is not None and report["repaired_s"] < DAY_S:
            text = f"{name} had other data than the majority, and has repaired itself; please report this bug"
            severity: Literal["warning", "note"] = "warning" if _is_just_repaired(report) else "note"
            yield _problem("state_repaired", severity, text, "qdns bugreport")
    for index, names in skipped_by.items():
        text = f"{', '.join(names)} skipped the change at log index {index} because of an internal error; please report this bug"
        yield _problem("entry_skipped", "warning", text, "qdns bugreport")


def _is_just_repaired(report: Row) -> bool:
    return report["repaired_s"] is not None and report["repaired_s"] < REPAIRED_WARNING_S


def _repair_text(report: Row | None) -> str:
    """Return what a diverged node does about it, as the end of a sentence."""
    if report is None:
        return ""
    if report["is_repairing"]:
        return "; it is repairing itself"
    if not report["next_repair_s"]:
        return "; it repairs itself as soon as it reaches a node of the majority"
    why = report["repair_error"] or "the fault came back"
    return f"; its last repair did not help ({why}), the next is in {report['next_repair_s']} s"


def _transfer_problems(state: State, nodes: list[Row]) -> Iterator[Row]:
    """One lost primary may have thousands of zones, so each kind of problem names only the first."""
    troubled = [(name, each) for name, each in state.secondary_zones.items() if each.problem]
    for code, what, found in (
        ("zone_expired", "expired", [name for name, each in troubled if each.status == "expired"]),
        (
            "refresh_failed",
            "not refreshed",
            [name for name, each in troubled if each.failures and each.status != "expired"],
        ),
        ("members_left_out", "followed in part", [name for name, each in troubled if not each.failures]),
    ):
        if found:
            first = min(found)
            more = f" and {len(found) - 1} more are" if len(found) > 1 else " is"
            text = f"the secondary zone {plain(first)}{more} {what}: {state.secondary_zones[first].problem}"
            command = f"qdns zone show {plain(first)}"
            yield _problem(code, "critical" if what == "expired" else "warning", text, command)
    for row in nodes:
        for text in row["secondary_warnings"]:
            yield _problem("secondary_behind", "warning", f"the secondary {text}", "qdns zone secondaries")


def _restore_problems(state: State) -> Iterator[Row]:
    if state.restoring is not None:
        pieces = pluralize(state.restoring.next, "piece")
        text = f"restoring the backup {state.restoring.source}: {pieces} done; DNS starts afterwards"
        yield _problem("restoring", "critical", text, "qdns status --watch")


def _replication_problems(nodes: list[Row]) -> Iterator[Row]:
    """Yield what the leader knows: that it cannot commit, and which nodes have lost acknowledged entries."""
    lags = {row["name"]: row["lag_entries"] for row in nodes}
    for row in nodes:
        if row["stalled_s"]:
            text = (
                f"the leader {row['name']} has been unable to commit for {row['stalled_s']:.0f} s, because too few nodes "
                "are up to date; writes fail, and failed endpoints stay in DNS"
            )
            yield _problem("cannot_commit", "critical", text, "qdns node list")
        for name, count in row["lost_entries"].items():
            has_caught_up = lags.get(name) is not None and lags[name] < count
            text = (
                f"{name} came back without {pluralize(count, 'change')} that it had confirmed, as after a rollback of "
                f"its disk; {'it has caught up' if has_caught_up else 'it is catching up'}. Such a node can lose "
                "confirmed changes of the whole cluster: next time, use qdns node replace"
            )
            yield _problem("entries_lost", "note" if has_caught_up else "warning", text, "qdns node show", name)


def _quorum_problems(replica: RaftStatus, own: Row) -> Iterator[Row]:
    answers = f"DNS queries are answered from log index {own['applied_index']}, writes are refused"
    if own["state"] in ("starting", "expired"):
        answers = "DNS queries get SERVFAIL, writes are refused"
    if replica.halt is not None:  # it hears no leader, so it cannot tell whether there is a quorum
        text = "this node has halted; what it shows of zones and services is outdated"
        yield _problem("data_outdated", "critical", text, "qdns node show", replica.node)
    elif not replica.has_quorum and not replica.stalled_s:
        reached, count = replica.reached_voters, len(replica.voters)
        is_late = 2 * reached > count
        why = "the other nodes reply too late" if is_late else f"this node reaches {reached} of {count} nodes"
        text = f"no quorum: {why}; {answers}"
        yield _problem("no_quorum", "critical", text, "qdns node list")
    elif replica.leader is None:
        text = f"no leader: election in progress; {answers}"
        yield _problem("no_leader", "critical", text, "qdns status --watch")


def _node_problems(row: Row, *, is_cut_off: bool) -> Iterator[Row]:
    """``is_cut_off`` says whether the node is isolated if it has no quorum."""
    name, show = row["name"], ("qdns node show", row["name"])
    if row["state"] == "unreachable":
        since = f" since {row['since_at'][11:19]} UTC" if row.get("since_at") else ""
        text = f"{name} is unreachable{since} ({row['error']})"
        yield _problem("node_unreachable", "warning", text, *show, since_at=row.get("since_at"))
        return
    if row["state"] == "halted":
        yield _problem("node_halted", "warning", describe_halt(name, row["applied_index"], row["error"]), *show)
        return
    if row["state"] == "unknown":
        yield _problem("replica_unknown", "warning", f"the state of {name} is unknown: {row['error']}", *show)
    if row["state"] == "starting":
        text = f"{name} is starting and answers SERVFAIL: {row['error'] or 'catching up with the log'}"
        yield _problem("node_starting", "warning", text, *show)
    yield from _answering_problems(row)
    if row["state"] == "connected" and row["error"]:  # a replica that was not asked has no error
        yield _problem("node_status_unknown", "warning", f"{name} is connected; {row['error']}", *show)
    if is_cut_off and row["quorum"] is False and not row["stalled_s"]:
        yield _problem("node_isolated", "warning", f"{name} is not connected to the other nodes", *show)
    if (row["lag_entries"] or 0) > LAG_ENTRIES_MAX:
        yield _problem("node_lags", "warning", f"{name} is {row['lag_entries']} entries behind", *show)
    if row["member_role"] == "replica" and (row["stale_s"] or 0) > STALE_S_MAX:
        text = (
            f"{name} has had no contact with a leader for {row['stale_s']:.0f} s; its DNS data may be outdated"
        )
        yield _problem("replica_stale", "warning", text, *show)
    if (row["disk_write_ms"] or 0) > DISK_WRITE_MS_MAX:
        text = (
            f"the disk of {name} needs {row['disk_write_ms']} ms for a write; changes and failover may be slow"
        )
        yield _problem("disk_slow", "warning", text, *show)
    if row["unreadable"]:
        more = f" ({len(row['unreadable']) - 1} more)" if len(row["unreadable"]) > 1 else ""
        text = f"{name} cannot use the {row['unreadable'][0]}{more}"
        yield _problem("table_unreadable", "warning", text, "qdns config show")
    yield from _probe_problems(name, row["probes"] or {})


def _answering_problems(row: Row) -> Iterator[Row]:
    name, show = row["name"], ("qdns node show", row["name"])
    if row["state"] == "outdated":
        text = f"{name} has not caught up since its start: {row['error']}"
        yield _problem("node_outdated", "warning", text, *show)
    if row["state"] == "expired":
        yield _problem("data_expired", "critical", f"{name} answers SERVFAIL: {row['error']}", *show)
    if row.get("worker_problem"):
        text = f"{name} leaves DNS queries unanswered: {row['worker_problem']}"
        yield _problem("worker_failed", "critical", text, *show)


def _fault_problems(row: Row) -> Iterator[Row]:
    """Yield what the components of a node have reported to ``node.faults``."""
    name = row["name"]
    for fault in row["faults"]:
        problem = _problem(fault["code"], fault["severity"], f"{name}: {fault['text']}", "qdns node show", name)
        yield problem | {"subject": fault["subject"] or name}


def _probe_problems(name: str, probes: Mapping[str, Any]) -> Iterator[Row]:
    late, percent = probes.get("late", 0), probes.get("late_percent", 0.0)
    if late or percent > LATE_PERCENT_MAX:
        text = f"{percent:g} % of the probes of {name} start late"
        if late:
            are = "is" if late == 1 else "are"
            text = f"{pluralize(late, 'probe')} of {name} {are} overdue, {percent:g} % start late"
        is_full = probes.get("load", 0) >= 1
        why = "it has too many probes" if is_full else "other processes keep its machine busy"
        text += f", by up to {probes.get('delay_ms', 0)} ms, because {why}: its health votes are delayed"
        yield _problem("probes_late", "warning", text, "qdns node show", name)
    if probes.get("isolated"):
        text = f"{name} reaches no endpoint and does not vote; check its network"
        yield _problem("probes_isolated", "warning", text, "qdns node show", name)
    if probes.get("stale"):
        why = f": {probes['why_stale']}" if probes.get("why_stale") else ""
        text = f"{name} cannot check {pluralize(probes['stale'], 'endpoint')} and does not vote on them{why}"
        yield _problem("probes_stale", "warning", text, "qdns node show", name)


def _format_problems(state: State, nodes: list[Row]) -> Iterator[Row]:
    """New log formats wait until all voters and learners are upgraded."""
    newest = newest_read(nodes)
    holders = nodes_blocking_upgrade(newest, nodes) if newest > state.format else ()
    if holders:
        text = f"log format {newest} is blocked by {', '.join(holders)}; upgrade these nodes (present format: {state.format})"
        yield _problem("format_blocked", "warning", text, "qdns nodes -o wide")


def find_trust_problems(rows: Sequence[Row]) -> Iterator[Row]:
    """Yield problems with certificates and connections."""
    for row in rows:
        yield from _certificate_problems(row["name"], row.get("certificate"))
    seen_by: dict[tuple[str, str], list[str]] = defaultdict(list)
    for row in rows:
        for name, reason in (row.get("refusals") or {}).items():
            seen_by[name, reason].append(row["name"])
    for (name, reason), observers in seen_by.items():
        text = f"{', '.join(observers)}: no connection to {name}: it {reason}"
        yield _problem("node_refused", "warning", text, "qdns node show", name)


def _certificate_problems(name: str, certificate: Mapping[str, Any] | None) -> Iterator[Row]:
    if not certificate:
        return
    days, day = certificate["days_left"], str(certificate["ends_at"])[:10]
    if days < 0:
        text = f"the certificate of {name} expired on {day}; other nodes refuse new connections"
        yield _problem("certificate_expired", "critical", text, "qdns init --renew", name)
    elif days < EXPIRY_DAYS:
        text = f"the certificate of {name} expires in {pluralize(days, 'day')}, on {day}"
        yield _problem("certificate_ends_soon", "warning", text, "qdns init --renew", name)
    if certificate["problem"]:
        text = f"{name} still uses its old certificate: {certificate['problem']}"
        yield _problem("certificate_unusable", "warning", text, "qdns config check --node", name)


def find_clock_problems(status: RaftStatus) -> Iterator[Row]:
    """Report the nodes whose clocks are wrong, or that the voters do not agree on the time."""
    clock = status.clock
    if clock.is_disputed:
        voters_s = {name: offset_s for name, offset_s in clock.offsets_s.items() if name in status.voters}
        earliest = min(voters_s, key=voters_s.__getitem__)
        differences = ", ".join(
            f"{name} is {_offset_text(offset_s - voters_s[earliest])} {earliest}"
            for name, offset_s in voters_s.items()
            if name != earliest
        )
        text = (
            f"no majority agrees on the time: {differences}; signatures are not renewed, and drains, holds and "
            "maintenance do not start or end by time; synchronize the clocks with NTP"
        )
        yield _problem("clocks_disagree", "warning", text, "qdns doctor")
        return
    for name, offset_s in clock.offsets_s.items():
        if abs(offset_s) > OFFSET_S_MAX:
            text = (
                f"the clock of {name} is {_offset_text(offset_s)} the cluster's time; synchronize it with NTP"
            )
            yield _problem("clock_off", "warning", text, "qdns node show", name)


def _offset_text(offset_s: float) -> str:
    return f"{abs(offset_s):.1f} s {'ahead of' if offset_s > 0 else 'behind'}"


def find_token_problems(state: State, in_file: Sequence[Token], now_ms: int) -> Iterator[Row]:
    """Warn if every admin token expires and the configuration of this node has none.

    A cluster without admin tokens is administered over the Unix socket.
    """
    ends = [each.token.expires_ms for each in state.tokens.values() if is_administrator(each.token)]
    in_file_too = any(allows(each.scopes, Need("cluster:admin")) for each in in_file)
    if not ends or has_administrator(state) or in_file_too:
        return
    last_ms, command = max(ends), "qdns token create NAME --scope admin"
    day = (format_time(last_ms) or "")[:10]
    if last_ms <= now_ms:
        text = f"all admin tokens have expired, the last on {day}; create a new one over the Unix socket"
        yield _problem("no_administrator", "warning", text, command)
        return
    text = f"the last admin token expires on {day}; create one without an expiry date"
    severity: Literal["warning", "note"] = "warning" if last_ms - now_ms < EXPIRY_DAYS * DAY_MS else "note"
    yield _problem("administrator_ends", severity, text, command)


def _config_problems(context: ApiContext, state: State, nodes: list[Row]) -> Iterator[Row]:
    """Report nodes whose configurations differ from each other, or from the members, which count."""
    by_hash: dict[frozenset[tuple[str, str]], list[str]] = defaultdict(list)
    for row in nodes:
        if row.get("config_hashes"):
            by_hash[frozenset(row["config_hashes"].items())].append(row["name"])
    if len(by_hash) > 1:
        sides = " and ".join(", ".join(each) for each in sorted(by_hash.values(), key=len))
        not_shared = frozenset.union(*by_hash) - frozenset.intersection(*by_hash)
        settings = ", ".join(sorted({setting for setting, _ in not_shared}))
        text = f"the configuration files of {sides} differ in settings that must be equal: {settings}"
        yield _problem("config_drift", "warning", text, "qdns config show")
    if not context.configured or not state.members:
        return
    voters = {member.name: member.raft for member in state.members}
    known = voters | {each.member.name: each.member.raft for each in state.learners}
    differences = [
        *(f"{name} is in the file but not a member" for name in context.configured if name not in known),
        *(f"{name} is a member but not in the file" for name in voters if name not in context.configured),
        *(
            f"{name} is at {known[name]}, not at {address} as in the file"
            for name, address in context.configured.items()
            if known.get(name, "") not in ("", address)
        ),
    ]
    if differences:
        text = f"the configuration of {context.node} differs from the cluster: {'; '.join(differences)}"
        yield _problem("config_differs", "warning", text, "qdns node list")


def _signing_time_problems(zone: str, signing: ZoneSigning, now_s: int) -> Iterator[Row]:
    """Report signatures from the future until all are replaced, and afterwards that the clock went back."""
    latest_s = signing.time_s if signing.valid_until_s else max(signing.time_s, signing.ahead_s)
    if latest_s - CLOCK_ERROR_S > now_s and signing.step != "unsign":
        text = (
            f"{zone} was signed at {format_time(latest_s * 1000)}, which is in the future; "
            "resolvers refuse these signatures until the leader has replaced them"
        )
        yield _problem("signatures_ahead", "critical", text, "qdns dnssec status", zone)
    elif signing.ahead_s > now_s:
        text = (
            f"the clock went back after {zone} was signed at {format_time(signing.ahead_s * 1000)}; "
            f"check that it is {format_time(now_s * 1000)} now"
        )
        yield _problem("clock_went_back", "note", text, "qdns doctor")


def _signing_problems(state: State, now_s: int) -> Iterator[Row]:
    """Report what makes resolvers refuse signed zones, now or soon, and what waits for a person."""
    for zone, signing in state.signing.items():
        name, left_s = plain(zone), signing.valid_until_s - now_s
        if signing.valid_until_s and left_s < SIGNATURE_DAYS * DAY_S:
            day = (format_time(signing.valid_until_s * 1000) or "")[:10]
            text = f"the signatures of {name} {'end' if left_s > 0 else 'ended'} on {day} and are not renewed"
            severity: Literal["critical", "warning"] = "critical" if left_s < 3 * DAY_S else "warning"
            yield _problem("signatures_end", severity, text, "qdns dnssec status", name)
        yield from _signing_time_problems(name, signing, now_s)
        active = signing.keys[signing.active].tag
        if signing.ds_tags and active not in signing.ds_tags:
            text = f"resolvers refuse {name}: the parent zone has no DS for its key {active}"
            yield _problem("ds_missing", "critical", text, "qdns dnssec ds", name)
        elif signing.step in ("replace-ds", "withdraw-ds") and not signing.next_s:
            yield _problem("ds_outdated", "note", f"{name}: {describe_step(signing)}", "qdns dnssec ds", name)


def _unsettled_services(state: State) -> Iterator[ServiceState]:
    """Yield, by name, the services of which there may be something to say; rows for all would take long.

    A new problem of a service whose endpoints are all up needs its condition here, too.
    """
    names = [
        fqdn
        for fqdn, known in state.services.items()
        if known.maintenance is not None
        or known.overrides
        or known.is_down
        or any(endpoint.verdict != "up" or endpoint.hold is not None for _, endpoint in known.endpoints)
        or any(find_idle_settings(known.service, len(state.members)))
    ]
    return (state.services[fqdn] for fqdn in until_cancelled(sort_names(names)))


def _service_problems(state: State, row: Row, known: ServiceState, now_ms: int) -> Iterator[Row]:
    fqdn, maintenance = row["fqdn"], row["maintenance"]
    if maintenance is not None:
        yield _maintenance_note(row, maintenance)
    for endpoint in row["endpoints"]:
        yield from _endpoint_notes(fqdn, endpoint)
    for conflict in find_idle_settings(known.service, len(state.members)):
        yield _problem(
            "setting_without_effect", "warning", f"{fqdn}: {conflict.message}", "qdns service edit", fqdn
        )
    if maintenance is not None and maintenance["active"]:
        return
    judged = [each for each in row["endpoints"] if each["override"] is None]
    down = [each for each in judged if each["verdict"] == "down"]
    since_at = max((each["since_at"] for each in down if each["since_at"]), default=None)
    if known.is_down:
        text = f"{fqdn} is down: all {len(judged)} endpoints are down; {_published_text(row)}"
        yield _problem("service_down", "critical", text, "qdns service show", fqdn, since_at=since_at)
    elif row["fail_open"]:
        text = f"{fqdn}: {len(down)} of {len(judged)} endpoints are down; all stay published (fail-open)"
        yield _problem("fail_open", "warning", text, "qdns service show", fqdn, since_at=since_at)
    else:
        for each in down:
            against = sum(not vote["up"] for vote in each["votes"])
            voters = len(each["probe_from"]) or len(state.members)
            text = f"{fqdn} {each['address']} is withdrawn: {against} of {voters} nodes voted down"
            yield _problem(
                "endpoint_down", "warning", text, "qdns service show", fqdn, since_at=each["since_at"]
            )
    undecided = [each["address"] for each in judged if each["verdict"] == "undecided"]
    patience_ms = UNDECIDED_INTERVALS * max(known.service.interval_ms, known.service.timeout_ms)
    defined_ms = entry_time_ms(state, known.index)
    if undecided and (now_ms - defined_ms >= patience_ms or is_in_future(defined_ms, now_ms)):
        text = f"{fqdn}: no majority yet for {', '.join(undecided)}; they stay published until then"
        since_at = format_time(defined_ms)
        yield _problem("undecided", "warning", text, "qdns service show", fqdn, since_at=since_at)


def _maintenance_note(row: Row, maintenance: Row) -> Row:
    fqdn, command = row["fqdn"], f"qdns service maintenance {row['fqdn']} off"
    if not maintenance["active"]:
        text = f"{fqdn} will be in maintenance from {maintenance['from_at']}{_author_text(maintenance)}"
        return _problem("maintenance_planned", "note", text, command)
    down = sum(each["verdict"] == "down" for each in row["endpoints"])
    meanwhile = f"; {down} of {len(row['endpoints'])} endpoints are down" if down else ""
    text = f"{fqdn} is in maintenance{_author_text(maintenance)}; its records are frozen{meanwhile}"
    return _problem("maintenance", "note", text, command, since_at=maintenance["from_at"])


def _endpoint_notes(fqdn: str, endpoint: Row) -> Iterator[Row]:
    """Report the override of an endpoint, else its hold."""
    place, command_place = f"{fqdn} {endpoint['address']}", f"{fqdn}/{endpoint['address']}"
    override, hold, is_down = endpoint["override"], endpoint["hold"], endpoint["verdict"] == "down"
    if override is not None:
        code, words, command = _OVERRIDES[override["kind"]]
        against = "; verdict by votes: down" if override["kind"] == "up" and is_down else ""
        text = f"{place} {words}{_author_text(override)}{against}"
        yield _problem(code, "note", text, command.format(command_place), since_at=override["since_at"])
    elif hold is not None and not is_down:
        until = f" until {hold['until_at'][:19]}Z" if hold["until_at"] else ""
        code, text = "held", f"{place} is flapping and on hold{until}"
        if hold["kind"] != "flapping":
            code, text = "failback", f"{place} has recovered and is on hold{until or ' until failback'}"
        command = f"qdns endpoint failback {command_place}"
        yield _problem(code, "note", text, command, since_at=hold["since_at"])


def _author_text(row: Row) -> str:
    """Return author, reason and end of an override as text."""
    by = f" by {row['author']}" if row["author"] else ""
    why = f" ({row['reason']})" if row["reason"] else ""
    until = f" until {row['until_at'][:19]}Z" if row["until_at"] else ""
    return f"{by}{why}{until}"


def _published_text(row: Row) -> str:
    """Return which addresses of a service that is down are published, as text."""
    addresses = {each["address"] for each in row["endpoints"]}
    if not row["published"]:
        return "no address is published"
    if not addresses.issuperset(row["published"]):
        return "its fallback addresses are published"
    whole = len(row["published"]) == len(addresses)
    return "all stay published" if whole else f"{len(row['published'])} of them stay published"


def _push_problems(state: State, row: Row, now_ms: int) -> Iterator[Row]:
    name, since_ms = row["target"], entry_time_ms(state, row["desired_index"])
    show, since_at = ("qdns push show", name), format_time(since_ms)
    if row["state"] == "held":
        text = f"push target {name} is held: {row['held']}; check it first: qdns push diff {name}"
        yield _problem("push_held", "critical", text, "qdns push release", name, since_at=since_at)
    elif row["state"] == "partial":
        text = f"push target {name}: {row['detail']}"
        yield _problem("push_partial", "warning", text, *show, since_at=row["done_at"])
    elif row["state"] == "failing":
        text = f"push target {name} fails: {row['detail']}"
        yield _problem("push_failing", "warning", text, *show, since_at=since_at)
    elif row["state"] == "behind" and (now_ms - since_ms > PUSH_DELAY_MS_MAX or is_in_future(since_ms, now_ms)):
        text = f"push target {name} is behind: index {row['applied_index']} of {row['desired_index']}"
        yield _problem("push_behind", "warning", text, *show, since_at=since_at)


def _receiver_problems(context: ApiContext) -> Iterator[Row]:
    for each in context.receivers():
        progress = each.progress
        if progress is not None and progress.failures:
            tries = pluralize(progress.failures, "failed attempt")
            text = (
                f"notifications to {each.name} fail: {tries}, the last from {progress.node}: {progress.detail}"
            )
            yield _problem("receiver_failing", "warning", text, "qdns notify test", each.name)
