"""The level of the log, over HTTP."""

import pytest
import structlog.testing

from tests.support.api.fake_cluster import Api, FakeCluster


def test_log_level(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The change is itself a line, with who wanted it; no other level than the four."""
    levels = ["info"]
    monkeypatch.setattr("node.util.logs.level", lambda: levels[-1])
    monkeypatch.setattr("node.util.logs.set_level", levels.append)
    api = Api(cluster)
    assert api.get("/v1/log").json() == {"node": "ns1", "level": "info"}
    with structlog.testing.capture_logs() as logs:
        assert api.put("/v1/log", json={"level": "debug"}).json() == {"node": "ns1", "level": "debug"}
    assert [(line["event"], line["before"], line["after"], line["actor"]) for line in logs] == [
        ("log.level_changed", "info", "debug", "local")
    ]
    assert 400 <= api.put("/v1/log", json={"level": "loud"}).status_code < 500
    assert levels == ["info", "debug"]
