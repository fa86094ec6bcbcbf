"""``/v1/probe-history``: this node's own measurements, by endpoint."""

from node.probe.history import LATENCY_SPANS, Cell
from tests.support.api.fake_cluster import Api, FakeCluster


def test_series(cluster: FakeCluster) -> None:
    """Each endpoint has as many cells as the span; null is no probe."""

    def series(_fqdn: bytes, address: str, span: str) -> list[Cell | None]:
        count = LATENCY_SPANS[span].slots
        return [None] * (count - 1) + [Cell(30, 29, 1, 70) if address == "192.0.2.10" else None]

    api = Api(cluster, prober__history__cells=series)
    row = api.get("/v1/probe-history?service=www.example.org").json()
    assert row["name"] == "ns1"
    assert row["step_s"] == 60
    assert len(row["endpoints"]["192.0.2.10"]) == 60
    last = {"probes": 30, "good": 29, "mean_ms": 1, "longest_ms": 70}
    assert row["endpoints"]["192.0.2.10"][-2:] == [None, last]
    assert row["endpoints"]["2001:db8::12"] == [None] * 60
    day = api.get("/v1/probe-history?service=www.example.org&span=24h").json()
    assert day["step_s"] == 900
    assert len(day["endpoints"]["192.0.2.10"]) == 96


def test_refusals(api: Api) -> None:
    """Without a service, with an unknown one or another span there is a sentence, not a guess."""
    for path, status in (
        ("/v1/probe-history", 400),
        ("/v1/probe-history?service=no.example.org", 404),
        ("/v1/probe-history?service=www.example.org&span=2h", 400),
    ):
        assert api.get(path).status_code == status
