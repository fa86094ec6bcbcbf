"""The status document: rows of nodes, what is a problem, and the one word for all of it."""

from dataclasses import replace
from typing import Any

import pytest

from node.cluster.peers import PeerAnswer
from node.metrics.counters import ProbeSummary
from node.notify.settings import ReceiverStatus
from node.state.apply.push_targets import TARGET, PushProgress
from node.state.model.command_types import ReportPush, WithdrawnVote, WithdrawVotes
from node.state.node_tags import NodeTags
from node.state.notification import PARTLY_DELIVERED
from node.state.state import ReceiverProgress
from node.util.faults import Fault, faults
from node.util.fields import to_data
from raft.consensus.halt import Halt
from tests.support.api.fake_cluster import NOW_MS, WWW, Api, FakeCluster, Peer
from tests.support.api.status import codes, decided, peers, read_status


def test_healthy(cluster: FakeCluster) -> None:
    """A cluster at peace has one row a node and no problems."""
    decided(cluster)
    status = read_status(cluster.context(), peers(cluster))
    assert status["health"] == "healthy"
    assert status["problems"] == []
    assert [(row["name"], row["site"], row["role"], row["lag_entries"]) for row in status["nodes"]] == [
        ("ns1", "fra", "leader", 0),
        ("ns2", "ams", "follower", 0),
        ("ns3", "lhr", "follower", 0),
    ]
    assert status["zones"] == [{"zone": "example.org", "serial": 2, "rrsets": 4, "is_served": True}]
    assert len(status["services"]) == 1
    assert status["pushes"][0]["name"] == "knot"
    assert status["pushes"][0]["state"] == "behind"


def test_unreachable_node(cluster: FakeCluster) -> None:
    """A node that does not answer is a row with the reason, what the leader knows, and since when."""
    decided(cluster)
    lost = Peer("ns3", connected=False, last_contact_s=130.0, match_index=2)
    cluster.replica = replace(cluster.replica, peers=(Peer("ns2"), lost))
    answers = peers(cluster) | {"ns3": PeerAnswer(error="connection refused 127.0.0.3:7380")}
    status = read_status(cluster.context(), answers)
    row = status["nodes"][2]
    assert row["state"] == "unreachable"
    assert row["role"] is None
    assert row["commit_index"] == 2
    assert cluster.state.index - 2 == row["lag_entries"]
    problem = status["problems"][0]
    assert problem["text"] == "ns3 has been unreachable since 22:11:10 UTC (connection refused 127.0.0.3:7380)"
    assert status["health"] == "degraded"
    assert problem["next"] == ["qdns", "node", "show", "ns3"]


def test_raft_connection_decides_unreachable(cluster: FakeCluster) -> None:
    """A refused status request makes no node unreachable, and an answered one makes none reachable."""
    tags = NodeTags("2.0", 7).encode()
    cut_off = Peer("ns3", connected=False, last_contact_s=5.0)
    cluster.replica = replace(cluster.replica, peers=(Peer("ns2", tags=tags), cut_off))
    answers = peers(cluster) | {"ns2": PeerAnswer(error="127.0.0.2:7380: it asks for a token")}
    _, second, third = read_status(cluster.context(), answers)["nodes"]
    assert second["state"] == "connected"
    assert second["version"] == "2.0"
    assert second["reads_format"] == 7
    assert second["error"] == "its status is unknown: 127.0.0.2:7380: it asks for a token"
    assert third["state"] == "unreachable"
    assert third["role"] == "follower"
    assert third["error"] == "it runs, but there is no Raft connection with 127.0.0.2:7300"


def test_peer_tokens(cluster: FakeCluster) -> None:
    """The token comes over the Raft connection; with a secret all nodes derive the same one. None shows its own."""
    cluster.replica = replace(
        cluster.replica, peers=(Peer("ns2", tags=NodeTags(api_token="theirs").encode()), Peer("ns3"))
    )
    assert cluster.context(shared_token="derived").directory.tokens() == {"ns2": "theirs", "ns3": "derived"}
    assert cluster.context(node_token="own").directory.tokens() == {"ns2": "theirs", "ns3": ""}


def test_differing_digests(cluster: FakeCluster) -> None:
    """Two states at one index are critical and stand first."""
    decided(cluster)
    cluster.vote("192.0.2.10", False)
    status = read_status(cluster.context(), peers(cluster, state_digest="0000"))
    assert status["health"] == "critical"
    assert codes(status)[0] == "digest_mismatch"
    assert "digest_mismatch" not in codes(
        read_status(cluster.context(), peers(cluster, state_digest="0000", applied_index=1))
    )


@pytest.mark.parametrize(
    ("fields", "code", "sentence"),
    [
        ({"has_quorum": False, "leader": None}, "no_quorum", "this node reaches 1 of 3 nodes"),
        ({"leader": None, "role": "follower"}, "no_leader", "election in progress"),
    ],
)
def test_without_a_leader(cluster: FakeCluster, fields: Any, code: str, sentence: str) -> None:
    """Without quorum or leader the status is critical and says what still works."""
    lonely = tuple(replace(peer, connected=False) for peer in cluster.replica.peers)
    cluster.replica = replace(cluster.replica, peers=lonely, **fields)
    status = read_status(cluster.context(), {})
    problem = status["problems"][0]
    assert status["health"] == "critical"
    assert problem["code"] == code
    assert sentence in problem["text"]
    assert "DNS queries are still answered" in problem["text"]


def test_endpoints_down(cluster: FakeCluster) -> None:
    """One endpoint down is told with its votes, and all down as critical."""
    decided(cluster)
    cluster.vote("2001:db8::12", False, "ns1", "ns2")
    status = read_status(cluster.context(), peers(cluster))
    assert status["problems"][0]["text"] == "www.example.org 2001:db8::12 is withdrawn: 2 of 3 nodes voted down"
    assert status["problems"][0]["next"] == ["qdns", "service", "show", "www.example.org"]
    cluster.vote("192.0.2.11", False)
    assert codes(read_status(cluster.context(), peers(cluster))) == ["endpoint_down", "endpoint_down"]
    cluster.vote("192.0.2.10", False)
    status = read_status(cluster.context(), peers(cluster))
    assert status["health"] == "critical"
    assert codes(status) == ["service_down"]
    published = "192.0.2.10, 192.0.2.11, 2001:db8::12 stay published"
    assert status["problems"][0]["text"] == f"www.example.org is down: every endpoint is down; {published}"


def test_undecided_endpoints(cluster: FakeCluster) -> None:
    """An endpoint without a majority is a problem once it should have had one."""
    assert codes(read_status(cluster.context(), peers(cluster))) == []
    cluster.now_ms = NOW_MS + 26_000
    status = read_status(cluster.context(), peers(cluster))
    assert codes(status) == ["undecided", "push_behind"]
    assert "192.0.2.10, 192.0.2.11, 2001:db8::12" in status["problems"][0]["text"]


def test_frozen_failover(cluster: FakeCluster) -> None:
    """A verdict that the remaining votes cannot change is a problem, until enough nodes vote again."""

    def withdraw(node: str) -> dict[str, Any]:
        cluster.do(WithdrawVotes(node, (WithdrawnVote(WWW, "192.0.2.10", "cannot read the password"),)))
        return read_status(cluster.context(), peers(cluster))

    decided(cluster)
    assert codes(withdraw("ns1")) == []
    status = withdraw("ns2")
    assert status["health"] == "critical"
    assert codes(status) == ["failover_frozen"]
    assert "192.0.2.10, so the last verdict stays (ns1: cannot read" in status["problems"][0]["text"]
    assert codes(withdraw("ns3")) == ["failover_frozen"]
    cluster.vote("192.0.2.10", True, "ns1", "ns2")
    assert codes(read_status(cluster.context(), peers(cluster))) == []


def test_failing_receivers(cluster: FakeCluster) -> None:
    """Who is to be told of events and fails is a problem with a next step; who is new, or takes them, is none."""
    decided(cluster)
    rows = (
        ReceiverStatus(
            "mail", "mail", "mx.test", ReceiverProgress(7, 9, failures=3, node="ns2", detail="HTTP 503")
        ),
        ReceiverStatus("new", "script", "/bin/page", None),
        ReceiverStatus("ops", "webhook", "hooks.test", ReceiverProgress(7, 9, delivered=3)),
    )
    faults.begin(Fault("receiver_failing", "warning", "notifications to mail fail: HTTP 503", "mail"), "mail")
    try:
        status = read_status(cluster.context(notifier__status=lambda: rows), peers(cluster))
    finally:
        faults.end("receiver_failing", "mail")
    (problem,) = status["problems"]
    assert status["health"] == "degraded"
    assert problem["code"] == "receiver_failing"
    assert problem["text"] == (
        "notifications to mail are failing: 3 failed attempts, the last from ns2: HTTP 503"
    )
    assert problem["next"] == ["qdns", "notify", "test", "mail"]


@pytest.mark.parametrize("detail", ["HTTP 200", f"{PARTLY_DELIVERED}: bob was rejected"])
def test_late_receiver(cluster: FakeCluster, detail: str) -> None:
    """The note about a lost alert does not hide the warning."""
    decided(cluster)
    progress = ReceiverProgress(7, 9, node="ns2", detail=detail, delivered=30)
    rows = (ReceiverStatus("ops", "mail", "mx.test", progress, is_late=True),)
    (problem,) = read_status(cluster.context(notifier__status=lambda: rows), peers(cluster))["problems"]
    assert problem["code"] == "receiver_failing"
    assert problem["severity"] == "warning"
    assert problem["text"].startswith("alerts to ops are more than a minute late: deliveries succeed")
    assert problem["next"] == ["qdns", "notify", "show", "ops"]


def test_failing_push(cluster: FakeCluster) -> None:
    """A push target that refuses is a problem, with what it said and where to look."""
    decided(cluster)
    cluster.do(ReportPush("knot", "ns2", 5, False, "NOTAUTH"))
    context = cluster.context(pusher__progress=lambda: [PushProgress("knot", 5)])
    (problem,) = read_status(context, peers(cluster))["problems"]
    assert problem["code"] == "push_failing"
    assert problem["text"] == "push target knot is failing: NOTAUTH"
    assert problem["next"] == ["qdns", "push", "show", "knot"]


def test_pushes(cluster: FakeCluster) -> None:
    """A push is idle, behind, failing or synced; the last failure says why."""
    decided(cluster)

    def state(wanted: int) -> tuple[str, str]:
        context = cluster.context(pusher__progress=lambda: [PushProgress("knot", wanted)])
        row = read_status(context, peers(cluster))["pushes"][0]
        return row["state"], row["detail"]

    assert state(0) == ("idle", "")
    assert state(5) == ("behind", "")
    cluster.do(ReportPush("knot", "ns2", 5, False, "NOTAUTH"))
    assert state(5) == ("failing", "NOTAUTH")
    assert "push target knot is failing: NOTAUTH" in [
        problem["text"]
        for problem in read_status(
            cluster.context(pusher__progress=lambda: [PushProgress("knot", 5)]), peers(cluster)
        )["problems"]
    ]
    cluster.do(ReportPush("knot", "ns1", 5, True))
    assert state(5) == ("synced", "")


def test_problems_of_other_nodes(cluster: FakeCluster) -> None:
    """Lag, late probes, a starting and a cut off node are told of."""
    decided(cluster)
    late = {"running": True, "endpoints": 3, "late": 2}
    status = read_status(
        cluster.context(),
        peers(cluster, applied_index=-500, probes=late, quorum=False),
    )
    assert codes(status) == ["node_isolated", "node_lags", "probes_late"]
    assert codes(read_status(cluster.context(), peers(cluster, state="starting"))) == ["node_starting"]


def test_status_in_another_form_is_a_problem(cluster: FakeCluster) -> None:
    status = read_status(decided(cluster).context(), peers(cluster, faults="none"))
    assert codes(status) == ["node_status_unknown"]
    assert "ns3 is connected; its status is unknown: its answer cannot be read" in status["problems"][0]["text"]


def test_endpoints_have_the_keys_of_the_file(cluster: FakeCluster) -> None:
    """A response has the stored values of an endpoint, so these must equal the written ones."""
    (stored,) = cluster.state.services.values()
    (service,) = read_status(cluster.context(), peers(cluster))["services"]
    for endpoint, row in zip(stored.service.endpoints, service["endpoints"], strict=True):
        written = to_data(endpoint)
        assert {key: row[key] for key in written} == written


def test_probe_problems(cluster: FakeCluster) -> None:
    """The status reports late probes with their share, their delay and the cause.

    It also reports a node that is isolated or cannot probe.
    """
    decided(cluster)
    behind = ProbeSummary(endpoints=3, late_percent=12.5, schedule_delay_ms=340, load_factor=1.25)
    (problem,) = read_status(cluster.context(prober__summary=lambda: behind), peers(cluster))["problems"]
    expected = (
        "12.5% of the probes of ns1 start late, by up to 340 ms, because it has too many probes; "
        "its health votes are delayed"
    )
    assert problem["code"] == "probes_late"
    assert problem["severity"] == "warning"
    assert problem["text"] == expected
    now_and_then = ProbeSummary(endpoints=3, late_percent=0.5, schedule_delay_ms=200, load_factor=0.1)
    assert codes(read_status(cluster.context(prober__summary=lambda: now_and_then), peers(cluster))) == []
    isolated = read_status(
        cluster.context(prober__summary=lambda: ProbeSummary(is_isolated=True)), peers(cluster)
    )
    assert codes(isolated) == ["probes_isolated"]
    barred = ProbeSummary(stale=3, why_stale="it may not ping")
    (stale,) = read_status(cluster.context(prober__summary=lambda: barred), peers(cluster))["problems"]
    expected = "ns1 does not vote on 3 endpoints that it cannot check: it may not ping"
    assert stale["code"] == "probes_stale"
    assert stale["text"] == expected


def test_over_http(api: Api) -> None:
    """The document comes over HTTP; scope=local is this node's own row only."""
    status = api.get("/v1/status").json()
    assert status["cluster"] == "prod"
    assert status["leader"] == "ns1"
    assert status["term"] == 3
    assert status["commit_index"] == 1
    assert [row["name"] for row in status["nodes"] if row["state"] == "connected"] == ["ns2", "ns3"]
    local = api.get("/v1/status?scope=local").json()
    assert local["name"] == "ns1"
    assert local["role"] == "leader"
    assert local["dns"] == ["127.0.0.1:9000"]
    assert api.get("/v1/status?scope=galaxy").status_code == 400


def test_index_of_a_status_is_that_of_its_content(cluster: FakeCluster) -> None:
    """Entries are applied while a thread builds the document. Blocking queries would miss them with a newer index."""
    index = cluster.state.index

    def apply_entry() -> tuple[ReceiverStatus, ...]:
        cluster.do(TARGET.delete("knot"))
        return ()

    answer = Api(cluster, notifier__status=apply_entry).get("/v1/status")
    assert answer.headers["Qdns-Index"] == str(index)
    assert [each["name"] for each in answer.json()["pushes"]] == ["knot"]


def test_readiness(api: Api) -> None:
    """/readyz says part by part what is missing; DNS answers need no leader."""
    assert api.get("/readyz").status_code == 200
    assert api.get("/readyz").text == "[+]node ok\n[+]leader ok\n[+]store ok\n"
    api.cluster.replica = replace(api.cluster.replica, leader=None, has_quorum=False)
    assert api.get("/readyz").status_code == 503
    assert api.get("/readyz").text == "[+]node ok\n[-]leader not ok: no leader is known\n[+]store ok\n"
    assert api.get("/readyz?noleader").status_code == 200
    assert api.get("/healthz").status_code == 200
    assert api.get("/healthz").text == "[+]raft ok\n[+]dns ok\n"


@pytest.mark.parametrize(
    ("sick", "worth_keeping", "ready", "well"),
    [
        ("raft", "[-]raft not ok: why\n[+]dns ok\n", "[+]node ok\n[+]leader ok\n[-]store not ok: why\n", 503),
        ("dns", "[+]raft ok\n[-]dns not ok: why\n", "[-]node not ok: why\n[+]leader ok\n[+]store ok\n", 503),
        ("probes", "[+]raft ok\n[+]dns ok\n", "[+]node ok\n[+]leader ok\n[+]store ok\n", 503),
    ],
)
def test_health_of_components(
    cluster: FakeCluster, sick: str, worth_keeping: str, ready: str, well: int
) -> None:
    """A stalled component fails only the health endpoints for which it matters.

    For example, late probes are no reason to restart a node or to take traffic away from it.
    """

    async def liveness(**_options: bool) -> dict[str, str]:
        return {part: "why" if part == sick else "" for part in ("raft", "dns", "probes")}

    api = Api(cluster, liveness__check=liveness)
    for path, text in (("/healthz", worth_keeping), ("/readyz", ready)):
        reply = api.get(path)
        assert reply.status_code == (503 if "[-]" in text else 200)
        assert reply.text == text
    health = api.get("/health")
    assert health.status_code == well
    assert f"[-]{sick} not ok: why\n" in health.text
    as_json = api.get("/health", headers={"Accept": "application/json"})
    assert as_json.status_code == well
    assert as_json.json() == {"health": "false", "reason": f"{sick}: why"}


@pytest.mark.parametrize(("problem", "status"), [("", 200), ("no answer from 192.0.2.1:53", 503)])
def test_only_answers_count_without_a_leader(cluster: FakeCluster, problem: str, status: int) -> None:
    async def check(**_options: bool) -> dict[str, str]:
        return {"raft": "blocked", "dns": "the TCP worker hangs", "probes": "overdue"}

    async def answer_problem() -> str:
        return problem

    reply = Api(cluster, liveness__check=check, liveness__answer_problem=answer_problem).get("/readyz?noleader")
    assert reply.status_code == status
    assert reply.text == (f"[-]dns not ok: {problem}\n" if problem else "[+]dns ok\n")


def test_node_is_not_ready_while_its_udp_workers_have_former_answers(cluster: FakeCluster) -> None:
    api = Api(cluster, dns__has_former_answers=lambda: True)
    assert tuple(api.get(path).status_code for path in ("/healthz", "/readyz?noleader")) == (200, 503)


def test_starting_node_without_a_leader_blames_no_slow_nodes(cluster: FakeCluster) -> None:
    cluster.replica = replace(cluster.replica, ready=False, leader=None, has_quorum=False)
    problems = read_status(cluster.context(), peers(cluster))["problems"]
    (text,) = (problem["text"] for problem in problems if problem["code"] == "no_quorum")
    assert text.startswith("no quorum: this node has found no leader; ")


def test_starting_node_is_live_but_not_ready(cluster: FakeCluster) -> None:
    """Nobody should restart it, and nobody should ask it."""
    cluster.replica = replace(cluster.replica, ready=False)
    api = Api(cluster)
    assert tuple(api.get(path).status_code for path in ("/healthz", "/readyz", "/health")) == (200, 503, 503)
    reason = "catching up with the leader, 8 changes to go"
    assert f"[-]store not ok: {reason}\n" in api.get("/readyz").text
    (problem,) = (each for each in api.get("/v1/status").json()["problems"] if each["code"] == "node_starting")
    assert problem["text"] == f"ns1 is starting and answers SERVFAIL: {reason}"


def test_node_that_is_behind_does_not_report_a_lost_quorum(cluster: FakeCluster) -> None:
    cluster.replica = replace(cluster.replica, has_quorum=False, leader=None, role="follower")
    status = read_status(cluster.context(dns__freshness__is_behind=True), peers(cluster))
    assert [problem["code"] for problem in status["problems"]] == ["data_outdated", "node_behind"]


@pytest.mark.parametrize(("is_behind", "health"), [(True, "degraded"), (False, "critical")])
def test_halted_node_is_critical_until_it_steps_back(
    cluster: FakeCluster, is_behind: bool, health: str
) -> None:
    cluster.replica = replace(cluster.replica, halt=Halt(1, "The disk is full."))
    status = read_status(cluster.context(dns__freshness__is_behind=is_behind), peers(cluster))
    assert status["health"] == health
    assert is_behind or status["problems"][0]["text"].endswith("The disk is full.")


@pytest.mark.parametrize(("refusal", "answers"), [("it is behind", "SERVFAIL"), ("", "from its old data")])
def test_halted_node_says_how_it_answers(cluster: FakeCluster, refusal: str, answers: str) -> None:
    healthy_peers = peers(cluster)
    cluster.replica = replace(cluster.replica, halt=Halt(1, "The disk is full."))
    status = read_status(cluster.context(dns__freshness__not_ready_reason=lambda: refusal), healthy_peers)
    texts = {problem["code"]: problem["text"] for problem in status["problems"]}
    assert texts["node_halted"].endswith(f"The disk is full. It now answers {answers}.")
