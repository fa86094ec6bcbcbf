"""One line for the servers that have failed in several services."""

import pytest

from node.api_types.shared_failures import merge_shared_failures
from node.monitoring.cluster_status import build_status
from node.state.model.command import PutService
from node.zone.name import from_text
from tests.support.api.fake_cluster import FakeCluster, service


@pytest.mark.parametrize(
    ("second_cause", "expected"),
    [
        ("refused", "192.0.2.1, 192.0.2.2 are down (refused)."),
        ("status 503", "192.0.2.1 (refused), 192.0.2.2 (status 503) are down."),
    ],
)
def test_each_server_has_its_own_cause(cluster: FakeCluster, second_cause: str, expected: str) -> None:
    for fqdn in map(from_text, ("a.example.org", "b.example.org")):
        cluster.do(PutService(service("192.0.2.1", "192.0.2.2", "192.0.2.3", fqdn=fqdn)))
        cluster.vote("192.0.2.3", True, fqdn=fqdn)
        cluster.vote("192.0.2.1", False, fqdn=fqdn, evidence="refused")
        cluster.vote("192.0.2.2", False, fqdn=fqdn, evidence=second_cause)
    status = build_status(cluster.context(), {})
    merged = merge_shared_failures(status.problems, status.services)
    assert expected in " ".join(problem.text for problem in merged)
