"""Endpoints that fail in different ways, checked by three nodes."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.live.cluster.health_cluster import (
    CALM,
    DARK,
    PATIENCE_S,
    PORTS,
    SECURE,
    WWW,
    AnswerRecorder,
    HealthCluster,
    addresses,
)
from tests.support.netns import namespace_problem
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("health"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

ALL = set(addresses(WWW))
ONE, TWO, THREE, FOUR = addresses(WWW)


@pytest.fixture(scope="module", name="cluster")
def _cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[HealthCluster]:
    folder: Path = tmp_path_factory.mktemp("cluster")
    folder.chmod(0o755)
    cluster = HealthCluster(folder)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()


@contextlib.contextmanager
def only_expected_answers(cluster: HealthCluster, **allowed: list[set[str]]) -> Iterator[None]:
    """Check that the nodes give only expected DNS answers during the block.

    The recording continues until all endpoints are up again. A service may always answer with all its
    addresses; ``allowed`` lists further answers by the first label of the service.
    """
    may = {fqdn: [set(addresses(fqdn)), *allowed.get(fqdn.partition(".")[0], [])] for fqdn in PORTS}
    with AnswerRecorder(cluster).recording() as seen:
        yield
        cluster.wait_healthy()
    for fqdn, answers in seen.items():
        wrong = [sorted(each) for each in answers if set(each) not in may[fqdn]]
        assert wrong == [], f"{fqdn} was answered so meanwhile"
    assert set(seen) == set(PORTS)


def evidence(cluster: HealthCluster, fqdn: str, address: str, asked: int = 2) -> set[str]:
    """Return the reasons of the down votes on an endpoint."""
    return {each["evidence"] for each in cluster.votes(fqdn, address, asked).values() if not each["up"]}


def wait_evidence(cluster: HealthCluster, fqdn: str, address: str, reason: str) -> None:
    """Wait until all down votes give this reason.

    If the web server was slow, a vote may report a timeout until the next probe.
    """
    wait_until(lambda: evidence(cluster, fqdn, address) == {reason}, f"{address} is down: {reason}", PATIENCE_S)


def test_refused_connection_and_http_error(cluster: HealthCluster) -> None:
    refused = cluster.endpoint(WWW, 0)
    failing = cluster.endpoint(WWW, 1)
    with only_expected_answers(cluster, www=[ALL - {ONE}, ALL - {TWO}, {THREE, FOUR}], dark=[{TWO}]):
        failing.mode = "error"
        refused.stop()
        cluster.wait_answers({THREE, FOUR})
        wait_evidence(cluster, WWW, ONE, "connection refused")
        wait_evidence(cluster, WWW, TWO, "HTTP 500")
        refused.start()
        failing.mode = "good"


def test_timeouts(cluster: HealthCluster) -> None:
    dripping = cluster.endpoint(WWW, 3)
    with only_expected_answers(cluster, www=[ALL - {THREE}, ALL - {FOUR}, {ONE, TWO}]):
        for number in cluster.nodes.numbers:
            cluster.lab.silence(number, THREE)
        dripping.mode = "slow"
        cluster.wait_answers({ONE, TWO})
        wait_evidence(cluster, WWW, THREE, "no connection within 900 ms")
        wait_evidence(cluster, WWW, FOUR, "no complete answer within 900 ms")
        for number in cluster.nodes.numbers:
            cluster.lab.unsilence(number, THREE)
        dripping.mode = "good"


def test_wrong_certificate(cluster: HealthCluster) -> None:
    impostor = cluster.endpoint(SECURE, 0)
    right = impostor.tls
    with only_expected_answers(
        cluster, secure=[{impostor.address}, set(addresses(SECURE)) - {impostor.address}]
    ):
        impostor.tls = cluster.certificate("other.example.org")
        cluster.wait_answers({cluster.endpoint(SECURE, 1).address}, fqdn=SECURE)
        wait_evidence(cluster, SECURE, impostor.address, f"certificate is not for {SECURE}")
        impostor.tls = right


@pytest.mark.safety
def test_one_down_vote_is_not_enough(cluster: HealthCluster) -> None:
    """All nodes give the same explanation."""
    before = cluster.index()
    with only_expected_answers(cluster, www=[ALL - {THREE}]):
        cluster.lab.silence(1, THREE)
        wait_vote(cluster, WWW, THREE, 1, is_up=False)
        assert cluster.nodes.everywhere(ALL)
        cluster.lab.silence(2, THREE)
        cluster.wait_answers(ALL - {THREE})
        cluster.lab.unsilence(1, THREE)
        cluster.lab.unsilence(2, THREE)
    (down, up) = verdicts(cluster, before, THREE)
    assert down["text"].startswith("up -> down (2 of 3 nodes: no connection")
    assert up["text"].partition(" (")[0] == "down -> up"
    votes = [each for each in cluster.events(1, before, "vote.cast") if each["index"] <= down["index"]]
    assert {each["data"]["node"] for each in votes if each["data"]["vote"] == "down"} == {"ns1", "ns2"}
    why = same_response(cluster, f"/v1/events/{down['index']}")
    assert b"verdict.changed" in why
    assert b"no connection within 900 ms" in why


def test_isolated_node_does_not_vote(cluster: HealthCluster) -> None:
    everywhere = sorted({address for fqdn in PORTS for address in addresses(fqdn)})
    alone = cluster.nodes.followers()[0]
    name = f"ns{alone}"
    before = cluster.index()
    with only_expected_answers(cluster):
        for address in everywhere:
            cluster.lab.silence(alone, address)
        wait_until(lambda: name not in cluster.votes(CALM, addresses(CALM)[0], 2), "it abstains", PATIENCE_S)
        row = cluster.nodes.status(alone)
        assert row is not None
        assert row["probes"]["isolated"]
        codes = {each["code"] for each in cluster.nodes.api("GET", alone, "/v1/status").json()["problems"]}
        assert "probes_isolated" in codes
        for address in everywhere:
            cluster.lab.unsilence(alone, address)
    assert cluster.events(alone, before, "verdict.changed") == []
    assert [each["data"]["node"] for each in cluster.events(alone, before, "node.votes_cleared")] == [name]


def test_endpoint_that_fails_every_second_request_is_withdrawn(cluster: HealthCluster) -> None:
    balancer = cluster.endpoint(WWW, 1)
    with only_expected_answers(cluster, www=[ALL - {TWO}]):
        balancer.mode = "alternates"
        cluster.wait_answers(ALL - {TWO})
        balancer.mode = "good"


def test_fail_open(cluster: HealthCluster) -> None:
    before = cluster.index()
    fewer = [ALL - {each} for each in ALL] + [{a, b} for a in ALL for b in ALL]
    both = set(addresses(DARK))
    with only_expected_answers(cluster, www=fewer, dark=[set(), *({each} for each in both)]):
        endpoints = [cluster.endpoint(WWW, place) for place in range(4)] + [
            cluster.endpoint(DARK, place) for place in (0, 1)
        ]
        for each in endpoints:
            each.stop()
        cluster.wait_answers(set(), fqdn=DARK)
        wait_until(
            lambda: all(row["verdict"] == "down" for row in cluster.service(WWW, 1)["endpoints"]),
            "all of www are down",
            PATIENCE_S,
        )
        cluster.wait_answers(ALL)
        for each in endpoints:
            each.start()
    events = [(each["kind"], each["subject"]) for each in cluster.events(1, before, "service.*")]
    for fqdn in (WWW, DARK):
        assert events.count(("service.down", f"{fqdn}.")) == 1
        assert events.count(("service.up", f"{fqdn}.")) == 1
    assert events.count(("service.fail_open_started", f"{WWW}.")) == 1
    assert events.count(("service.fail_open_ended", f"{WWW}.")) == 1
    assert ("service.fail_open_started", f"{DARK}.") not in events


@pytest.mark.safety
def test_leader_killed_between_votes(cluster: HealthCluster) -> None:
    nodes = cluster.nodes
    dying = cluster.endpoint(WWW, 3)
    before = cluster.index()
    leader = nodes.leader()
    others = [number for number in nodes.numbers if number != leader]
    with only_expected_answers(cluster, www=[ALL - {FOUR}]):
        dying.stop()
        wait_until(lambda: evidence(cluster, WWW, FOUR, others[0]), "the first vote", PATIENCE_S, 0.002)
        nodes.kill(leader)
        cluster.wait_answers(ALL - {FOUR}, *others)
        dying.start()
        cluster.wait_answers(ALL, *others)
        nodes.start(leader)
        nodes.wait_ready(leader)
    found = [verdicts(cluster, before, FOUR, asked) for asked in nodes.numbers]
    assert [each["data"]["after"] for each in found[0]] == ["down", "up"]
    assert found[0] == found[1] == found[2]


def test_partitioned_node_votes_by_new_probes(cluster: HealthCluster) -> None:
    nodes = cluster.nodes
    ailing = cluster.endpoint(CALM, 0)
    alone = nodes.followers()[0]
    others = [number for number in nodes.numbers if number != alone]
    before = cluster.index()
    with only_expected_answers(cluster, calm=[{cluster.endpoint(CALM, 1).address}]):
        nodes.lab.isolate(alone)
        ailing.stop()
        cluster.wait_answers({cluster.endpoint(CALM, 1).address}, *others, fqdn=CALM)
        wait_until(
            lambda: cluster.events(others[0], before, "node.votes_cleared"), "its lease ends", PATIENCE_S
        )
        ailing.start()
        cluster.wait_answers(set(addresses(CALM)), *others, fqdn=CALM)
        ailing.asked.clear()
        wait_until(lambda: ailing.asked[nodes.lab.address(alone)] >= 3, "it sees that all is well", PATIENCE_S)
        nodes.lab.rejoin(alone)

    def cast() -> set[str]:
        said = [each["data"] for each in cluster.events(alone, before, "vote.cast")]
        return {each["vote"] for each in said if each["node"] == f"ns{alone}"}

    wait_until(cast, "it votes again", PATIENCE_S)
    assert cast() == {"up"}
    changes = [each["data"]["after"] for each in cluster.events(alone, before, "verdict.changed")]
    assert changes == ["down", "up"]


@pytest.mark.safety
def test_event_follower_survives_restarts(cluster: HealthCluster) -> None:
    nodes = cluster.nodes
    flipping = cluster.endpoint(CALM, 0)
    with (
        only_expected_answers(cluster, calm=[{cluster.endpoint(CALM, 1).address}]),
        cluster.follow_events("verdict.*") as shown,
    ):
        before = cluster.index()
        for _ in range(2):
            leader = nodes.leader()
            others = [number for number in nodes.numbers if number != leader]
            flipping.stop()
            nodes.kill(leader)
            cluster.wait_answers({cluster.endpoint(CALM, 1).address}, *others, fqdn=CALM)
            flipping.start()
            nodes.start(leader)
            nodes.wait_ready(leader)
            cluster.wait_answers(set(addresses(CALM)), fqdn=CALM)
        cluster.wait_healthy()
        expected = [(each["index"], each["number"]) for each in cluster.events(1, before, "verdict.changed")]
        last = expected[-1]
        wait_until(lambda: shown() and shown()[-1] == last, "the follower has shown the last one", PATIENCE_S)
    seen = [place for place in shown() if place[0] > before]
    assert seen == expected
    assert len(seen) >= 4


def verdicts(cluster: HealthCluster, after: int, address: str, asked: int = 1) -> list[dict[str, Any]]:
    """Return the verdict changes of an endpoint after an index."""
    return [
        each for each in cluster.events(asked, after, "verdict.changed") if each["data"]["endpoint"] == address
    ]


def same_response(cluster: HealthCluster, path: str) -> bytes:
    """Return the response, which must be the same from every node."""
    said = {
        cluster.nodes.api("GET", number, path).content.replace(f'"node":"ns{number}"'.encode(), b"", 1)
        for number in cluster.nodes.numbers
    }
    (found,) = said
    return found


def wait_vote(cluster: HealthCluster, fqdn: str, address: str, node: int, *, is_up: bool) -> None:
    other = node % 3 + 1

    def is_so() -> bool:
        vote = cluster.votes(fqdn, address, other).get(f"ns{node}")
        return vote is not None and vote["up"] == is_up

    wait_until(is_so, f"ns{node} votes {'up' if is_up else 'down'} on {address}", PATIENCE_S)
