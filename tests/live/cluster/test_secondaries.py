"""BIND, Knot DNS and NSD as secondaries during dynamic updates."""

import contextlib
import itertools
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import dns.exception
import dns.message
import dns.query
import dns.rcode
import dns.tsigkeyring
import dns.update
import dns.zone
import pytest

from tests.live.cluster.secondaries import KINDS, Secondary
from tests.support.dns.zone_transfers import KEYRING, ZONE, serial, transfer
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import DNS_PORT, Nodes, ask, three_nodes
from tests.support.servers import TSIG_NAME, TSIG_SECRET
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.xdist_group("secondaries"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(any(kind.missing() for kind in KINDS), reason="named, knotd and nsd are needed"),
]

CHANGES = 200
PORT = 5303


@dataclass
class ClusterWithSecondaries:
    nodes: Nodes
    secondaries: list[Secondary]

    def update(self, number: int, change: dns.update.UpdateMessage) -> bool:
        """Send an update to one node; return whether it was accepted."""
        with contextlib.suppress(OSError, EOFError, dns.exception.DNSException):
            answer = dns.query.tcp(change, Lab.address(number), port=DNS_PORT, timeout=3)
            return answer.rcode() == dns.rcode.NOERROR
        return False


@pytest.fixture(name="cluster", scope="module")
def _cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWithSecondaries]:
    folder = tmp_path_factory.mktemp("secondaries")
    addresses = [Lab.extra(number) for number in (5, 6, 7)]
    listed = ", ".join(f'"{address}:{PORT}"' for address in addresses)
    dns_lines = f'allow_transfer = ["key:{TSIG_NAME}"]\n[settings]\nalso_notify = [{listed}]\n'
    grant = '"**.dyn.example.org", "_acme-challenge.*.example.org TXT", "*.host.example.org A"'
    with three_nodes(folder, dns=dns_lines, grant=grant) as nodes:
        primaries = [(Lab.address(number), DNS_PORT) for number in nodes.numbers]
        secondaries = [
            kind(folder / kind.program, address, PORT, "example.org", primaries)
            for kind, address in zip(KINDS, addresses, strict=True)
        ]
        try:
            for each in secondaries:
                each.start()
            yield ClusterWithSecondaries(nodes, secondaries)
        finally:
            for each in secondaries:
                each.stop()
                print(f"--- {each.program}", *each.log().splitlines()[-15:], sep="\n")


def is_in_sync(cluster: ClusterWithSecondaries, *numbers: int) -> bool:
    """Return whether these nodes and all secondaries have the same serial."""
    seen = {serial(Lab.address(number), DNS_PORT) for number in numbers or cluster.nodes.numbers}
    return len(seen | {serial(each.address, each.port) for each in cluster.secondaries}) == 1


def change(number: int) -> dns.update.UpdateMessage:
    """Return an update that replaces, adds and deletes records."""
    message = dns.update.UpdateMessage(ZONE, keyring=KEYRING, keyname=TSIG_NAME)
    message.replace(f"h{number % 50}.dyn", 60, "A", f"192.0.2.{number % 250}")
    message.add(f"t{number}.dyn", 5, "TXT", f"number {number}")
    message.delete(f"t{number - 5}.dyn", "TXT")
    return message


def test_secondaries_have_the_same_zone_after_a_leader_failure(cluster: ClusterWithSecondaries) -> None:
    nodes = cluster.nodes
    wait_until(lambda: is_in_sync(cluster), "the first transfer")
    here = set(nodes.numbers)
    killed: int | None = None
    turns = itertools.cycle(nodes.numbers)
    for number in range(CHANGES):
        if number == CHANGES // 2:
            killed = nodes.leader()
            nodes.kill(killed)
            here.discard(killed)
        if number == CHANGES * 3 // 4:
            assert killed is not None
            nodes.start(killed)
            here.add(killed)
        message = change(number)
        wait_until(lambda m=message: cluster.update(next(n for n in turns if n in here), m), f"update {number}")
    assert killed is not None
    nodes.wait_ready(killed)
    wait_until(lambda: is_in_sync(cluster), "one serial everywhere", 60, every_s=0.2)
    expected = transfer(Lab.address(1), DNS_PORT)
    assert len(expected.nodes) >= 55 + 3
    for each in cluster.secondaries:
        assert transfer(each.address, each.port) == expected, each.program
    for each in nodes.numbers:
        assert transfer(Lab.address(each), DNS_PORT) == expected
    assert all("IXFR" in each.log() for each in cluster.secondaries if each.program == "knotd")


def test_new_leader_notifies_secondaries(cluster: ClusterWithSecondaries) -> None:
    nodes = cluster.nodes
    wait_until(lambda: is_in_sync(cluster), "one serial", 60, every_s=0.2)
    leader = nodes.leader()
    others = [number for number in nodes.numbers if number != leader]
    message = change(5000)
    wait_until(lambda: cluster.update(others[0], message), "the update")
    nodes.kill(leader)
    wait_until(lambda: is_in_sync(cluster, *others), "one serial", every_s=0.1)
    nodes.start(leader)
    nodes.wait_ready(leader)


def test_wait_for_all_servers(cluster: ClusterWithSecondaries) -> None:
    nodes = cluster.nodes
    leader = nodes.leader()
    follower = next(number for number in nodes.numbers if number != leader)

    def write(address: str) -> dict[str, Any]:
        path = "/v1/zones/example.org/rrsets/waited.example.org/A?wait=all"
        return dict(nodes.api("PUT", leader, path, json={"rdatas": [address]}, timeout_s=60).json())

    wait_until(
        lambda: write("192.0.2.1").keys() & {"confirmed", "unconfirmed"} == {"confirmed"}, "all confirm", 60
    )
    for secondary in cluster.secondaries:
        assert ask(secondary.address, secondary.port, "waited.example.org") == {"192.0.2.1"}, secondary.program
    assert len(write("192.0.2.1")["confirmed"]["secondaries"]) == 3
    nodes.kill(follower)  # its UDP workers go on, after ten seconds with SERVFAIL
    first_answer = nodes.answer_or_error(follower, "waited.example.org")
    assert first_answer == {"192.0.2.1"} or (first_answer == {"SERVFAIL"} and nodes.may_be_behind(follower))

    reason = ""

    def has_reached_workers() -> bool:
        """Write a record, and return whether the leader reached the follower's workers.

        The leader sends them only one query, and waits less than a second for the response.
        """
        nonlocal reason
        reason = write("192.0.2.2")["unconfirmed"][f"ns{follower}"]
        return "cannot be reached" not in reason

    wait_until(has_reached_workers, "the workers of the killed node respond in time")
    answer = nodes.answer_or_error(follower, "waited.example.org")
    if answer == {"SERVFAIL"}:
        assert nodes.may_be_behind(follower)
        assert "still answers DNS queries" in reason
    else:
        assert answer == {"192.0.2.1"}
        assert "still answers DNS queries with serial" in reason

    nodes.start(follower)
    nodes.wait_ready(follower)


@pytest.mark.parametrize("program", ["nsupdate", "knsupdate"])
def test_update_through_a_follower(program: str, cluster: ClusterWithSecondaries) -> None:
    nodes = cluster.nodes
    leader = nodes.leader()
    follower = next(number for number in nodes.numbers if number != leader)
    name = f"{program}.host.example.org"
    key = f"hmac-sha256:{TSIG_NAME}:{TSIG_SECRET}"
    server = f"server {Lab.address(follower)} {DNS_PORT}\nzone {ZONE}\n"

    def run(lines: str) -> "subprocess.CompletedProcess[str]":
        words = [program, *(["-t", "10"] if program == "nsupdate" else ["-t", "5"]), "-y", key]
        text = server + lines + "send\n"
        return subprocess.run(words, input=text, check=False, capture_output=True, text=True, timeout=60)

    made = run(f"update add {name}. 60 A 192.0.2.77\n")
    assert made.returncode == 0, made.stderr
    wait_until(lambda: nodes.everywhere({"192.0.2.77"}, name=name), "all nodes answer it")
    refused = run(f"update add {name}. 60 A 192.0.2.78\nupdate add x.{name}. 60 A 192.0.2.78\n")
    assert refused.returncode != 0
    assert "REFUSED" in refused.stderr + refused.stdout
    assert nodes.everywhere({"192.0.2.77"}, name=name)
    sentence = f"no grant of the key {TSIG_NAME} covers x.{name}. A"
    wait_until(lambda: sentence in nodes.log(follower), "the refusal is logged")
    protected = run("update delete www.example.org. A\n")
    assert "REFUSED" in protected.stderr + protected.stdout
