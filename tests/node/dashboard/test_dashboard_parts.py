"""Verdicts as the pages tell them."""

from node.api_types.builders.services import service_row
from node.state.service_explanation import explain_service
from tests.support.api.fake_cluster import WWW, FakeCluster
from tests.support.state.restore import restore

ADDRESS = "192.0.2.10"


def test_verdict_after_restore(cluster: FakeCluster) -> None:
    """A restored verdict has lasted for an unknown time: no "since" is told of the past."""
    cluster.vote(ADDRESS, True)
    after = restore(cluster.state)
    known = dict(after.state.services[WWW].endpoints)[ADDRESS]
    assert known.verdict == "up"
    assert known.at_ms == 0
    assert service_row(after.state, after.state.services[WWW]).changed_at is None
    story = "\n".join(
        line.text for each in explain_service(after.state, after.state.services[WWW]) for line in each.lines
    )
    assert "verdict up: " in story
