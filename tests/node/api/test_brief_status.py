"""The status with many services on one dead server."""

import time
from unittest.mock import Mock

import msgspec
import pytest

from node.api_types.problem_summary import merge_problems
from node.api_types.status import ClusterStatus
from node.state import snapshot
from node.state.model.command import PutService
from node.util import cancellation, stable_msgpack
from node.zone.name import from_text
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import Api, service

NAMES = [from_text(f"s{number}.example.org") for number in range(20)]


@pytest.fixture(autouse=True)
def _dead_server(api: Api) -> None:
    for fqdn in NAMES:
        api.cluster.do(PutService(service("192.0.2.1", "192.0.2.2", fqdn=fqdn)))
        api.cluster.vote("192.0.2.2", True, "ns1", "ns2", fqdn=fqdn)
        api.cluster.vote("192.0.2.1", False, "ns1", "ns2", fqdn=fqdn)


def test_brief_status_has_the_same_problems_without_the_services(api: Api) -> None:
    full = msgspec.convert(api.get("/v1/status").json(), ClusterStatus)
    brief = msgspec.convert(api.get("/v1/status?brief=true").json(), ClusterStatus)
    assert brief.services == []
    assert brief.problems == full.problems
    assert brief.merged_problems == merge_problems(full)
    assert any("and 19 names are still served" in problem.text for problem in merge_problems(full))


@pytest.mark.parametrize(("query", "gives_way"), [("", True), ("?brief=true", False)])
def test_only_the_brief_status_goes_on_while_entries_are_applied(
    api: Api, monkeypatch: pytest.MonkeyPatch, query: str, gives_way: bool
) -> None:
    clock = Mock(wraps=time)
    monkeypatch.setattr(cancellation, "time", clock)
    monkeypatch.setattr(cancellation, "SLICE_S", 0.0)
    with cancellation.urgent_work():
        api.get(f"/v1/status{query}")
    assert clock.sleep.called is gives_way


def test_digest_encodes_only_the_services_that_have_changed(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    before = snapshot.digest(api.cluster.state)
    api.cluster.vote("192.0.2.1", False, "ns3", fqdn=NAMES[0])
    encoding = Mock(wraps=stable_msgpack.encode)
    monkeypatch.setattr(stable_msgpack, "encode", encoding)
    assert snapshot.digest(api.cluster.state) != before
    assert sum(call.args[0][0] == "services" for call in encoding.call_args_list) == 1


def test_status_of_a_customer_gives_way_to_entries(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    customer = with_token(api.cluster, "write zone=example.org")
    clock = Mock(wraps=time)
    monkeypatch.setattr(cancellation, "time", clock)
    monkeypatch.setattr(cancellation, "SLICE_S", 0.0)
    with cancellation.urgent_work():
        response = customer.get("/v1/status?brief=true", headers=bearer())
    assert response.status_code == 200
    assert clock.sleep.called
