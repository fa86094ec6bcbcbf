"""The time within which a failed server must be withdrawn.

This is the formula of docs/reference/health.md, written independently of the product's code.
"""

from collections.abc import Collection

from tests.failover.cluster import FailoverCluster, Failure, Row

LOG_S = 0.4
"""For the log entries of two rounds of votes."""
_PLACES_OF_A_SERVER = 80
"""Connections that a zone of limited clients may have open to one server."""


def limit_s(cluster: FailoverCluster, row: Row, failure: Failure, missing: Collection[str]) -> float:
    """Return the seconds from a failure to the verdict "down", while the nodes in ``missing`` do not help."""
    service = row.service
    interval_s = service.interval_ms / 1000
    recheck_s = min(service.recheck_ms / 1000, interval_s)
    probe_s = cluster.probe_duration_s(failure, service.timeout_s) + wait_for_place_s(
        cluster, row.server, failure
    )

    one_vote_s = (service.fall - 1) * max(recheck_s, probe_s) + probe_s
    response_s = cluster.settings.response_s
    if failure == "power cut" and response_s >= 1:
        one_vote_s += 2 * response_s + probe_s
    empty_turns = len(set(row.voters) & set(missing))
    # The limit counts from the end of a probe that is still running.
    return response_s + (1 + empty_turns) * interval_s + 2 * one_vote_s + LOG_S


def wait_for_place_s(cluster: FailoverCluster, server: str, failure: Failure) -> float:
    """Return how long a probe of a failed server may wait for the other probes of that server."""
    services = [
        stored.service for stored in cluster.state.services.values() if server in dict(stored.endpoints)
    ]
    if not cluster.settings.is_limited or len(services) <= _PLACES_OF_A_SERVER:
        return 0
    longest_s = max(cluster.probe_duration_s(failure, service.timeout_s) for service in services)
    return len(services) * longest_s / _PLACES_OF_A_SERVER
