"""Verdicts and charts as pure functions."""

from hypothesis import given
from hypothesis import strategies as st

from node.api.dashboard.charts import BOTTOM, HEIGHT, TOP, chart
from node.api.v1.service_rows import service_row
from node.state.changes.simulation import simulate
from node.state.service_explanation import explain_service
from tests.node.api.conftest import WWW, FakeCluster
from tests.support.state.restore import restore

ADDRESS = "192.0.2.10"


def test_verdict_after_restore(cluster: FakeCluster) -> None:
    """A restored verdict has lasted for an unknown time: no "since" is told of the past."""
    cluster.vote(ADDRESS, True)
    after = restore(cluster.state)
    restored_ms = max(event.at_ms for event in after.state.events.values())
    known = dict(after.state.services[WWW].endpoints)[ADDRESS]
    assert ("up", 0) == (known.verdict, known.at_ms)
    now_ms = restored_ms + 8 * 60_000
    assert service_row(after.state.services[WWW]).changed_at is None
    story = "\n".join(
        line.text for each in explain_service(after.state, after.state.services[WWW]) for line in each.lines
    )
    assert "verdict up: " in story
    service = after.state.services[WWW]
    assert restored_ms == simulate(after.state, service, service.service, 0, now_ms).begins_ms


@given(st.lists(st.none() | st.integers(0, 10**6), min_size=1, max_size=96))
def test_chart(values: list[int | None]) -> None:
    """Whatever was measured lies between the axes, a gap is not bridged, and the words tell the extremes."""
    drawn = chart({"ns1": values}, 60)
    known = [value for value in values if value is not None]
    path = drawn.lines[0].path
    points = [float(part.split()[1].split("h")[0]) for part in path.replace("L", "M").split("M") if part]
    assert len(known) == len(points)
    assert all(TOP <= y <= HEIGHT - BOTTOM for y in points)
    runs = sum(value is not None and (not at or values[at - 1] is None) for at, value in enumerate(values))
    assert runs == path.count("M")
    expected = f"now {known[-1]} ms, {min(known)} to {max(known)} ms" if known else "nothing measured"
    if len(set(known)) == 1:
        expected = f"{known[0]} ms throughout"
    assert expected == drawn.lines[0].text
    assert "now" == drawn.columns[-1][1]
