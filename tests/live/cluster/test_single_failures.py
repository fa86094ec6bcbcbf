"""Each node, each server and each link between them fails in turn.

Either DNS stays correct, or the status has warned of that failure beforehand.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.live.cluster.faulty_endpoints import Endpoint
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import Nodes
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.release,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

PATIENCE_S = 90.0
GRACE_S = 2.0
"""Time for a service that may go wrong to follow the others."""
WWW, PAIR, BLOCKED = (f"{label}.example.org" for label in ("www", "pair", "blocked"))
ADDRESSES = {
    WWW: (Lab.extra(1), Lab.extra(2)),
    PAIR: (Lab.extra(3), Lab.extra(4)),
    BLOCKED: (Lab.extra(5), Lab.extra(6)),
}
PROBE_FROM = {PAIR: ["ns1", "ns2"], BLOCKED: []}


class Drill:
    """A cluster with two servers for each service. It records the services whose answers were wrong."""

    def __init__(self, nodes: Nodes, servers: dict[str, list[Endpoint]]) -> None:
        self.nodes = nodes
        self.servers = servers
        self.running = list(nodes.numbers)
        self.cut_links: set[tuple[int, str]] = set()
        self.announced: set[str] = set()
        self.wrong: set[str] = set()

    def read_problems(self) -> list[tuple[str, str]]:
        problems = self.nodes.api("GET", self.running[0], "/v1/status").json()["problems"]
        return sorted((problem["code"], problem["text"]) for problem in problems)

    def wait_for_problems(self, *codes: str) -> list[str]:
        """Wait until the status has just these codes; return the texts."""
        problems: list[tuple[str, str]] = []

        def has_codes() -> bool:
            problems[:] = self.read_problems()
            return tuple(code for code, _ in problems) == codes

        wait_until(has_codes, f"the status has only {codes}", PATIENCE_S, every_s=0.5)
        return [text for _, text in problems]

    def read_vote(self, number: int) -> bool | None:
        """Return a node's vote on the first server of ``WWW``."""
        endpoints = self.nodes.api("GET", self.running[0], f"/v1/services/{WWW}").json()["endpoints"]
        return {vote["node"]: vote["up"] for vote in endpoints[0]["votes"]}.get(f"ns{number}")

    def is_right(self, fqdn: str, dead_position: int | None) -> bool:
        alive = {address for position, address in enumerate(ADDRESSES[fqdn]) if position != dead_position}
        return self.nodes.everywhere(alive, *self.running, name=fqdn)

    def wait_right(self, fqdn: str, dead_position: int | None = None) -> None:
        wait_until(lambda: self.is_right(fqdn, dead_position), f"{fqdn} is right", PATIENCE_S, every_s=0.2)

    def check_answers(self, dead_position: int | None = None) -> None:
        for fqdn in self.servers.keys() - self.announced:
            self.wait_right(fqdn, dead_position)
        deadline_s = time.monotonic() + GRACE_S

        def list_wrong() -> list[str]:
            return [fqdn for fqdn in self.announced if not self.is_right(fqdn, dead_position)]

        wait_until(lambda: time.monotonic() > deadline_s or not list_wrong(), "the grace ends", every_s=0.2)
        self.wrong.update(list_wrong())

    def restart_servers(self, position: int) -> None:
        """Stop one server of each service, and start it again. DNS must follow both times."""
        for servers in self.servers.values():
            servers[position].stop()
        self.check_answers(position)
        for servers in self.servers.values():
            servers[position].start()
        self.check_answers()

    def wait_recovered(self, number: int) -> None:
        wait_until(lambda: self.read_vote(number), f"ns{number} votes up", PATIENCE_S, every_s=0.2)
        for fqdn in self.servers:
            self.wait_right(fqdn)

    @contextlib.contextmanager
    def node_off(self, number: int) -> Iterator[None]:
        self.nodes.kill(number)
        self.running.remove(number)
        if len(self.running) > 1:  # its last votes could hide a fault; without a quorum, they stay
            wait_until(lambda: self.read_vote(number) is None, "its votes are gone", PATIENCE_S, every_s=0.2)
        yield
        self.nodes.start(number)
        self.nodes.wait_ready()
        self.running.append(number)

    def cut(self, number: int, address: str) -> None:
        self.nodes.lab.silence(number, address)
        self.cut_links.add((number, address))

    @contextlib.contextmanager
    def links_off(self, number: int) -> Iterator[None]:
        """Cut a node off from the first server of each service."""
        links = {(number, servers[0].address) for servers in self.servers.values()} - self.cut_links
        for link in links:
            self.nodes.lab.silence(*link)
        wait_until(lambda: self.read_vote(number) is False, f"ns{number} votes down", PATIENCE_S, every_s=0.2)
        yield
        for link in links:
            self.nodes.lab.unsilence(*link)

    def fail_each_thing(self) -> None:
        for position in (0, 1):
            self.restart_servers(position)
        failures: list[Callable[[int], contextlib.AbstractContextManager[None]]] = [
            self.links_off,
            self.node_off,
        ]
        for fail in failures:
            for number in self.nodes.numbers:
                with fail(number):
                    self.restart_servers(0)
                self.wait_recovered(number)


def service_table(fqdn: str) -> str:
    endpoints = ", ".join(
        f'{{ address = "{address}", probe_from = {PROBE_FROM[fqdn]} }}' for address in ADDRESSES[fqdn]
    )
    return f'[[services]]\nfqdn = "{fqdn}"\nhealthcheck = "http://{{}}:8080/"\nendpoints = [{endpoints}]\n'


@contextlib.contextmanager
def start_drill(folder: Path, voters: int, *more_services: str) -> Iterator[Drill]:
    folder.chmod(0o755)
    lab = Lab(voters)
    tables = "".join(map(service_table, more_services))
    nodes = Nodes(
        lab, folder / "cluster", list(ADDRESSES[WWW]), {}, more=tables, interval="500ms", timeout="400ms"
    )
    servers = {fqdn: [Endpoint(address, 8080) for address in ADDRESSES[fqdn]] for fqdn in (WWW, *more_services)}
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        stack.enter_context(lab.entered())
        for pair in servers.values():
            for server in pair:
                server.start()
                stack.callback(server.stop)
        stack.callback(nodes.stop)
        nodes.start()
        nodes.wait_ready()
        drill = Drill(nodes, servers)
        drill.wait_right(WWW)
        for number in nodes.numbers:
            drill.wait_recovered(number)
        yield drill


def test_three_voters(tmp_path: Path) -> None:
    """One service is sound. Only two nodes check the second, and a firewall keeps one node from the third."""
    with start_drill(tmp_path, 3, PAIR, BLOCKED) as drill:
        drill.cut(3, ADDRESSES[BLOCKED][0])
        texts = drill.wait_for_problems("no_spare_voter", "node_votes_down")
        drill.announced = {fqdn for fqdn in ADDRESSES if any(fqdn in text for text in texts)}
        drill.fail_each_thing()
        assert drill.wrong == drill.announced == {PAIR, BLOCKED}


def test_two_voters(tmp_path: Path) -> None:
    with start_drill(tmp_path, 2) as drill:
        (text,) = drill.wait_for_problems("no_spare_voter")
        assert "one of the two voters" in text
        drill.announced = {WWW}
        drill.fail_each_thing()
        assert drill.wrong == {WWW}
