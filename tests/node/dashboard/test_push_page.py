"""The page of push targets."""

from msgspec.structs import replace

from node.state.apply.push_targets import TARGET, PushProgress
from node.state.model.command_types import RecordFailure
from node.state.state import Delivery, PushAttempt
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.api.fake_cluster import WWW, ZONE, Api, FakeCluster
from tests.support.api.pages import text

PATH = "/settings/push"


def put_zones(cluster: FakeCluster, *zones: str) -> None:
    cluster.do(TARGET.put(replace(cluster.state.targets["knot"].spec, zones=tuple(map(from_text, zones)))))


def test_mistyped_zone_is_named(cluster: FakeCluster) -> None:
    api = Api(cluster, pusher__progress=lambda: [PushProgress("knot", 0)])
    put_zones(cluster, "example.org")
    assert "Nothing to push" in api.get(PATH).text
    put_zones(cluster, "example.org", "exmaple.org")
    page = api.get(PATH).text
    assert '"badge warn">Unknown zone' in page
    assert "There is no zone or service for exmaple.org." in page


def test_long_list_of_zones_is_folded(api: Api) -> None:
    put_zones(api.cluster, *(f"zone{number}.example" for number in range(40)))
    assert "<summary>37 more</summary>" in api.get(PATH).text


def test_target_that_keeps_a_failed_address_is_red(api: Api) -> None:
    cluster = api.cluster
    cluster.vote("192.0.2.10", False)
    refusal = RecordFailure(zone=ZONE, name=WWW, type=A, code="refused", detail="no")
    delivery = Delivery(applied_index=cluster.state.index, failed=1, failures=(refusal,))
    attempt = PushAttempt(index=cluster.state.index, ok=True, at_ms=cluster.now_ms, detail="")
    deliveries = cluster.state.deliveries.set("knot", replace(delivery, attempts=(("ns1", attempt),)))
    cluster.state = replace(cluster.state, deliveries=deliveries)
    page = api.get(PATH).text
    assert '"badge bad">Partly in sync' in page
    assert "it still publishes www.example.org 192.0.2.10, which failed" in text(page)
