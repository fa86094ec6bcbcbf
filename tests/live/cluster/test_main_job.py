"""End-to-end test: three nodes, three web servers, Knot DNS and BIND."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import Nodes, ask
from tests.support.servers import Knot, Named, WebServer
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(Knot.missing(), reason="knotd is not installed"),
    pytest.mark.skipif(Named.missing(), reason="named is not installed"),
]
WWW = "www.example.org"
SHOP = "shop.example.org"
FALLBACK = "192.0.2.200"


class Setup:
    def __init__(self, folder: Path) -> None:
        self.knot = Knot(folder / "knot", Lab.extra(5), 5301, "example.org")  # first what may be missing here
        self.named = Named(folder / "named", Lab.extra(6), 5302, "example.org")
        self.lab = Lab(3)
        self.lab.start()
        self._entered = self.lab.entered()
        self._entered.__enter__()
        self.addresses = [Lab.extra(number) for number in (1, 2, 3)]
        self.webs = [WebServer(address, 8080) for address in self.addresses]
        targets = {each.program: f"{each.address}:{each.port}" for each in (self.knot, self.named)}
        self.nodes = Nodes(self.lab, folder / "cluster", self.addresses, targets)

    def start(self) -> None:
        for each in (*self.webs, self.knot, self.named, self.nodes):
            each.start()
        self.nodes.wait_ready()
        self.wait_everywhere(set(self.addresses))

    def stop(self) -> None:
        for each in (self.nodes, self.knot, self.named, *self.webs):
            each.stop()
        self._entered.__exit__(None, None, None)
        self.lab.stop()

    def seen(self, name: str, *numbers: int) -> dict[str, set[str] | None]:
        """Return the answers of every node and both name servers."""
        answers = {f"ns{number}": self.nodes.answer(number, name) for number in numbers or self.nodes.numbers}
        for each in (self.knot, self.named):
            answers[each.program] = ask(each.address, each.port, name)
        return answers

    def wait_everywhere(self, expected: set[str], *numbers: int, name: str = WWW) -> None:
        """Wait for this answer of all servers."""
        seen: dict[str, set[str] | None] = {}

        def all_agree() -> bool:
            seen.update(self.seen(name, *numbers))
            return all(answer == expected for answer in seen.values())

        try:
            wait_until(all_agree, f"all answer {sorted(expected)}")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{seen}") from None


@pytest.fixture(name="setup")
def _setup(tmp_path: Path) -> Iterator[Setup]:
    tmp_path.chmod(0o755)
    setup = Setup(tmp_path)
    try:
        setup.start()
        yield setup
    finally:
        setup.stop()


def test_end_to_end(setup: Setup) -> None:
    check_endpoint_failure(setup)
    check_single_down_vote(setup)
    check_leader_failure(setup)
    check_name_server_restart(setup)
    check_record_after_restart(setup)
    check_drain_of_most_servers(setup)
    check_fallback(setup)


def check_endpoint_failure(setup: Setup) -> None:
    one, two, three = setup.addresses
    setup.webs[0].stop()
    setup.wait_everywhere({two, three})
    setup.webs[0].start()
    setup.wait_everywhere({one, two, three})


def check_single_down_vote(setup: Setup) -> None:
    nodes = setup.nodes
    two = setup.addresses[1]
    setup.lab.cut(1, two)
    wait_until(lambda: _vote(nodes, 2, two, "ns1") is False, "ns1 votes down")
    assert nodes.everywhere(set(setup.addresses))
    setup.lab.mend(1, two)
    wait_until(lambda: _vote(nodes, 2, two, "ns1") is True, "ns1 votes up again")


def check_leader_failure(setup: Setup) -> None:
    nodes = setup.nodes
    one, two, _ = setup.addresses
    leader = nodes.leader()
    others = [number for number in nodes.numbers if number != leader]
    nodes.kill(leader)
    setup.webs[2].stop()
    setup.wait_everywhere({one, two}, *others)
    nodes.start(leader)
    nodes.wait_ready(leader)
    setup.wait_everywhere({one, two})
    wait_until(lambda: _digests_agree(nodes), "all nodes have one digest")


def check_name_server_restart(setup: Setup) -> None:
    nodes = setup.nodes
    everything = set(setup.addresses)
    setup.knot.stop()
    setup.webs[2].start()
    wait_until(lambda: nodes.everywhere(everything), "all nodes answer with three")
    setup.knot.start()
    setup.wait_everywhere(everything)


def check_record_after_restart(setup: Setup) -> None:
    nodes = setup.nodes
    follower = nodes.followers()[0]
    body = {"ttl": 30, "rdatas": ["192.0.2.99"]}
    written = nodes.api("PUT", follower, "/v1/zones/example.org/rrsets/new.example.org./A", json=body)
    assert written.status_code == 200, written.text
    index = written.json()["index"]
    for number in nodes.numbers:
        assert nodes.api("GET", number, f"/v1/zones/example.org?min_index={index}").status_code == 200
        assert nodes.answer(number, "new.example.org") == {"192.0.2.99"}
    nodes.kill()
    nodes.start()
    nodes.wait_ready()
    assert nodes.everywhere({"192.0.2.99"}, name="new.example.org")
    wait_until(lambda: _digests_agree(nodes), "all nodes have one digest")


def check_drain_of_most_servers(setup: Setup) -> None:
    """Four of the zone's six addresses leave DNS in one change."""
    nodes = setup.nodes
    (one, two, three) = setup.addresses
    shop = {"healthcheck": "http://{}:8080/", "endpoints": setup.addresses, "fallback": [FALLBACK]}
    nodes.api("PUT", 1, f"/v1/services/{SHOP}", json=shop).raise_for_status()
    setup.wait_everywhere({one, two, three}, name=SHOP)
    endpoints = [f"*/{one}", f"*/{two}"]
    for action, expected in (("drain", {three}), ("release", {one, two, three})):
        nodes.api(
            "POST", 1, "/v1/overrides", json={"endpoints": endpoints, "action": action}
        ).raise_for_status()
        setup.wait_everywhere(expected, name=WWW)
        setup.wait_everywhere(expected, name=SHOP)


def check_fallback(setup: Setup) -> None:
    for web in setup.webs:
        web.stop()
    setup.wait_everywhere({FALLBACK}, name=SHOP)


def _vote(nodes: Nodes, asked: int, address: str, voter: str) -> bool | None:
    service = nodes.api("GET", asked, "/v1/services/www.example.org").json()
    endpoint = next(each for each in service["endpoints"] if each["address"] == address)
    return next((vote["up"] for vote in endpoint["votes"] if vote["node"] == voter), None)


def _digests_agree(nodes: Nodes) -> bool:
    rows = [nodes.status(number) for number in nodes.numbers]
    seen = {(row["applied_index"], row["state_digest"]) for row in rows if row is not None}
    return len(seen) == 1 and None not in rows
