"""Problems that need an operator, and notes on overrides and maintenance.

The modules ``*_problems`` beside this one find them, by subject. Clients without the scope ``admin``
read these texts, so no text contains the name of a token.

Every node evaluates this list periodically (``node.daemon.problem_monitor``), so keep it cheap. Code and subject identify
a problem in log lines and notifications: they must stay the same while it lasts. Codes are labels of a metric.
"""

from collections import defaultdict
from collections.abc import Iterator

from node.api.context import ApiContext
from node.api.delivery_problems import find_push_problems, find_receiver_problems, find_transfer_problems
from node.api.node_problems import (
    find_clock_problems,
    find_config_problems,
    find_fault_problems,
    find_format_problems,
    find_node_problems,
)
from node.api.problem_rows import problem_row
from node.api.replica_rows import read_replica_problems
from node.api.replication_problems import (
    find_consistency_problems,
    find_digest_problems,
    find_quorum_problems,
    find_replication_problems,
    find_restore_problems,
)
from node.api.rows import Row, service_row
from node.api.service_problems import find_service_problems, unsettled_services
from node.api.signing_problems import find_signing_problems
from node.api.trust_problems import find_token_problems, find_trust_problems
from node.api.zone_problems import find_record_faults
from node.state.state import State, ZoneView
from node.text import DIVERGED_TEXT
from raft.status import RaftStatus

REPLICA_PROBLEMS_MAX = 3
"""If more replicas have the same problem, it is reported once."""
_SEVERITIES = ("critical", "warning", "note")


def find_problems(
    context: ApiContext, state: State, replica: RaftStatus, status: Row, *, is_for_people: bool = True
) -> list[Row]:
    """Return the problems: critical ones, warnings, then notes.

    ``status`` has the ``nodes`` and ``pushes`` of the status document. With ``is_for_people``, the list includes what
    replicas have found and notified themselves, and a problem of many replicas appears once.
    """
    now_ms, nodes = context.cluster.now_ms(), status["nodes"]
    own = next(row for row in nodes if row["name"] == context.node)
    of_zones = [
        *find_signing_problems(state, now_ms // 1000),
        *(
            problem_row(fault.code, fault.severity, fault.text, "qdns zone show", fault.subject)
            for fault in find_record_faults(context.zone_checks, state, now_ms // 1000)
        ),
        *(
            problem
            for known in unsettled_services(state)
            for problem in find_service_problems(state, service_row(known), known, now_ms)
        ),
    ]
    if isinstance(state, ZoneView):
        if replica.is_diverged:
            of_zones.append(problem_row("state_diverged", "critical", DIVERGED_TEXT, "qdns status"))
        return sorted([*find_quorum_problems(replica, own), *of_zones], key=_rank)
    of_nodes = [
        (row, problem | {"subject": row["name"]})
        for row in nodes
        for problem in find_node_problems(row, is_cut_off=row is not own and replica.has_quorum)
    ]
    of_replicas = [problem for row, problem in of_nodes if row["member_role"] == "replica"]
    problems = [
        *find_digest_problems(nodes),
        *find_consistency_problems(nodes),
        *find_restore_problems(state),
        *find_replication_problems(nodes),
        *find_quorum_problems(replica, own),
        *(problem for row, problem in of_nodes if row["member_role"] != "replica"),
        *(_summarize(of_replicas) if is_for_people else of_replicas),
        *(problem for row in nodes for problem in find_fault_problems(row)),
        *find_format_problems(state, nodes),
        *find_trust_problems(nodes),
        *find_clock_problems(replica),
        *find_token_problems(state, context.file.tokens, now_ms),
        *find_config_problems(context, state, nodes),
        *of_zones,
        *(each for row in status["pushes"] for each in find_push_problems(state, row, now_ms)),
        *find_receiver_problems(context),
        *find_transfer_problems(state, nodes),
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
