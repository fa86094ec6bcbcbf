"""What Prometheus scrapes: every number equals the status, the text is in order, and lists are bounded."""

import asyncio
import shutil
import subprocess
from dataclasses import replace
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from node.dns.server.counters import Counters, dns_metrics
from node.dns.worker.stats import LINE_WORDS
from node.metrics.counters import ProbeSummary
from node.monitoring import metrics
from node.monitoring.context import Token
from node.monitoring.metrics import expose
from node.state.apply.push_targets import PushProgress
from node.state.model.command import PutZone
from node.state.model.command_types import ReportPush
from node.zone.name import from_text
from raft.status import CertificateStatus
from tests.support.api.fake_cluster import NOW_MS, SETTINGS, Api, FakeCluster, Peer
from tests.support.api.status import read_node, read_status

Labels = frozenset[tuple[str, str]]


def read(text: str) -> dict[tuple[str, Labels], float]:
    """Return every sample of a text by name and labels; none may come twice."""
    samples = [each for family in text_string_to_metric_families(text) for each in family.samples]
    found = {(each.name, frozenset(each.labels.items())): each.value for each in samples}
    assert len(samples) == len(found)
    return found


def at(found: dict[tuple[str, Labels], float], name: str, **labels: str) -> float:
    """Return the value of the metric ``qdns_NAME`` with these labels."""
    return found[f"qdns_{name}", frozenset(labels.items())]


def answers() -> dict[str, Any]:
    """Return example counters of a DNS server."""
    counted = Counters()
    counted.queries.update({("udp", "A"): 7, ("tcp", "TXT"): 2})
    counted.responses.update({"NOERROR": 8, "NXDOMAIN": 1})
    counted.dropped["limited"] = 3
    counted.failures = 1
    return dns_metrics(counted, {"udp": [0] * LINE_WORDS}, 0)


@pytest.fixture(name="busy")
def _busy(cluster: FakeCluster) -> Api:
    """Return the API of a node that has data for every kind of metric."""
    cluster.vote("192.0.2.10", True)
    cluster.vote("192.0.2.11", False, "ns1", "ns2")
    cluster.do(ReportPush("knot", "ns2", 2, True))
    peers = (Peer("ns2", match_index=3), Peer("ns3", connected=False, last_contact_s=None))
    cluster.replica = replace(
        cluster.replica,
        peers=peers,
        stale_s=0.25,
        commit_index=cluster.state.index + 4,
        certificate=CertificateStatus(0, NOW_MS / 1000, ""),
    )
    return Api(
        cluster,
        dns__answer_counts=answers,
        prober__summary=lambda: ProbeSummary(endpoints=3, overdue=2),
        pusher__progress=lambda: [PushProgress("knot", 4)],
    )


def test_raft_metrics_equal_status(busy: Api) -> None:
    """Role, term, indexes, quorum and peers are those of the node's own row."""
    found = read(busy.get("/metrics").text)
    row = read_node(busy.context)
    for key in ("term", "commit_index", "applied_index", "lag_entries"):
        assert row[key] == at(found, f"raft_{key}")
    assert at(found, "raft_lag_entries") == 4
    assert [at(found, "raft_role", role=each) for each in ("leader", "follower", "candidate", "learner")] == [
        1,
        0,
        0,
        0,
    ]
    assert tuple(
        at(found, f"raft_{each}")
        for each in ("has_quorum", "has_leader", "ready", "leader_last_contact_seconds")
    ) == (1, 1, 1, 0.25)
    assert tuple(at(found, "raft_peer_connected", peer=each) for each in ("ns2", "ns3")) == (1, 0)
    assert at(found, "raft_peers") == 2
    assert at(found, "raft_connected_peers") == 1
    assert at(found, "raft_peer_last_contact_seconds", peer="ns2") == 0.01
    assert row["commit_index"] - 3 == at(found, "raft_peer_lag_entries", peer="ns2")
    assert not [key for key in found if "_peer_last" in key[0] and ("peer", "ns3") in key[1]]
    assert row["probes"]["endpoints"] == at(found, "probe_endpoints")
    assert row["probes"]["late"] == at(found, "probe_late_endpoints")
    assert at(found, "build_info", cluster="prod", node="ns1", version="1.0.0") == 1
    assert found["process_start_time_seconds", frozenset()] == (NOW_MS - 3_600_000) / 1000
    assert at(found, "certificate_expiry_timestamp_seconds") == NOW_MS / 1000


def test_state_metrics_equal_status(busy: Api) -> None:
    """Zones, verdicts, votes and pushes are those of the status document."""
    found = read(busy.get("/metrics").text)
    status = read_status(busy.context, {})
    (zone,) = status["zones"]
    (service,) = status["services"]
    (push,) = status["pushes"]
    assert zone["serial"] == at(found, "zone_serial", zone="example.org")
    assert zone["rrsets"] == at(found, "zone_rrsets", zone="example.org")
    assert tuple(at(found, each) for each in ("zones", "rrsets", "services", "endpoints", "push_targets")) == (
        1,
        zone["rrsets"],
        1,
        3,
        1,
    )
    assert {each["verdict"] for each in service["endpoints"]} == {"up", "down", "undecided"}
    for each in service["endpoints"]:
        one = {"service": service["fqdn"], "address": each["address"]}
        assert each["published"] == at(found, "endpoint_published", **one)
        for verdict in ("up", "down", "undecided"):
            assert (each["verdict"] == verdict) == at(found, "endpoint_verdict", **one, verdict=verdict)
        for vote in each["votes"]:
            assert vote["up"] == at(found, "endpoint_vote_up", **one, node=vote["node"])
            assert at(found, "endpoint_vote_probe_seconds", **one, node=vote["node"]) == 0.012
    assert len([name for name, _ in found if name == "qdns_endpoint_vote_up"]) == 5
    assert service["fail_open"] == at(found, "service_fail_open", service=service["fqdn"])
    assert push["state"] == "behind"
    assert push["desired_index"] == 4
    assert push["applied_index"] == 2
    assert at(found, "push_desired_index", target="knot") == 4
    assert at(found, "push_applied_index", target="knot") == 2
    assert at(found, "push_behind_entries", target="knot") == 2
    assert at(found, "push_state", target="knot", state="behind") == 1
    assert at(found, "push_state", target="knot", state="synced") == 0
    assert at(found, "push_last_success_timestamp_seconds", target="knot") == NOW_MS / 1000


def test_dns_metrics_equal_status(busy: Api) -> None:
    """What was answered is counted by transport, type and rcode, what was not by reason."""
    found = read(busy.get("/metrics").text)
    row = read_node(busy.context)["answers"]
    for key, name, label in (
        ("queries", "dns_queries_total", "transport"),
        ("types", "dns_queries_by_type_total", "type"),
        ("rcodes", "dns_responses_total", "rcode"),
        ("dropped", "dns_dropped_total", "reason"),
    ):
        assert row[key]
        assert row[key] == {dict(labels)[label]: v for (n, labels), v in found.items() if n == f"qdns_{name}"}
    assert at(found, "dns_internal_errors_total") == 1
    assert at(found, "dns_native_responses_total") == 0


def test_requests_are_counted(busy: Api) -> None:
    """Responses are counted by method and code; a method that nobody knows makes no label of its own."""
    busy.get("/healthz")
    busy.get("/v1/zones/nowhere.test")
    busy.call("BREW", "/healthz")
    found = read(busy.get("/metrics").text)
    assert {
        (dict(labels)["method"], dict(labels)["code"]): value
        for (name, labels), value in found.items()
        if name == "qdns_api_requests_total"
    } == {("GET", "200"): 1, ("GET", "404"): 1, ("other", "405"): 1}


def test_limits(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of many objects the first in canonical order have metrics, and the text says how many have not."""
    for number in (3, 1, 2):
        cluster.do(PutZone(from_text(f"z{number}.test"), SETTINGS))
    for name, limit in (("ZONES_MAX", 2), ("ENDPOINTS_MAX", 2), ("TARGETS_MAX", 0)):
        monkeypatch.setattr(metrics, name, limit)
    found = read(expose(cluster.context()).decode())
    assert {dict(labels)["zone"] for name, labels in found if name == "qdns_zone_serial"} == {
        "example.org",
        "z1.test",
    }
    assert {
        dict(labels)["kind"]: value for (name, labels), value in found.items() if name == "qdns_metrics_omitted"
    } == {"zone": 2, "service": 1, "endpoint": 3, "target": 1}
    assert at(found, "zones") == 4
    assert at(found, "endpoints") == 3
    assert not [name for name, _ in found if name.startswith(("qdns_endpoint_", "qdns_push_state"))]


def test_escaped_names(cluster: FakeCluster) -> None:
    """A zone whose name holds quotes and backslashes is read back as it is."""
    cluster.do(PutZone(from_text('a\\"b.test'), SETTINGS))
    zones = read_status(cluster.context(), {})["zones"]
    found = read(expose(cluster.context()).decode())
    for row in zones:
        assert row["serial"] == at(found, "zone_serial", zone=row["zone"])


def test_authentication(cluster: FakeCluster) -> None:
    """The rule is that of the status: everybody on this machine, or whoever has a token."""
    api = Api(cluster, tokens=(Token("prometheus", "0" * 64, ("read",)),), trusted_loopback=False)
    for path in ("/metrics", "/v1/status"):
        assert api.get(path).status_code == 401
    distant = Api(cluster)
    distant.client_address = "192.0.2.99"
    for path in ("/metrics", "/v1/status"):
        assert distant.get(path).status_code == 403
    assert Api(cluster).get("/metrics").status_code == 200


def test_head_and_content_type(busy: Api) -> None:
    """HEAD gives the headers; the content type names the format."""
    whole = busy.get("/metrics")
    head = busy.call("HEAD", "/metrics")
    assert whole.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert head.status_code == 200
    assert head.content == b""
    assert whole.headers["content-type"] == head.headers["content-type"]
    assert whole.text.endswith("\n")


def test_without_quorum(busy: Api) -> None:
    """Without quorum the metrics come as ever, and nothing is proposed."""
    proposed = len(busy.cluster.entries)

    async def never(_timeout_s: float) -> Any:
        await asyncio.Event().wait()

    busy.cluster.replica = replace(busy.cluster.replica, has_quorum=False, leader=None, role="candidate")
    api = Api(busy.cluster, cluster__read_index=never)
    found = read(api.get("/metrics").text)
    assert at(found, "raft_has_quorum") == 0
    assert at(found, "raft_has_leader") == 0
    assert at(found, "raft_role", role="candidate") == 1
    assert len(busy.cluster.entries) == proposed


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")
def test_promtool(busy: Api) -> None:
    """Names, units, types and help texts are as Prometheus wants them."""
    done = subprocess.run(
        ["promtool", "check", "metrics"],
        check=False,
        input=busy.get("/metrics").content,
        capture_output=True,
        timeout=60,
    )
    assert done.returncode == 0
    assert (done.stdout + done.stderr).decode() == ""
