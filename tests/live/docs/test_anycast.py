"""Follow docs/guides/anycast.md with ExaBGP and BIRD. `python -m scripts.bench anycast` measures the times."""

import shutil
import signal
import subprocess
from collections.abc import Iterator

import pytest

from tests.support.anycast import ADDRESS, Anycast, anycast_cluster, missing
from tests.support.nodes import ENDPOINT, ask
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("anycast"),
    pytest.mark.skipif(missing() is not None, reason=f"{missing()}"),
]


@pytest.fixture(name="cluster", scope="module")
def _cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Anycast]:
    with anycast_cluster(tmp_path_factory.mktemp("anycast")) as anycast:
        yield anycast


@pytest.fixture(name="anycast")
def _anycast(cluster: Anycast) -> Anycast:
    cluster.nodes.wait_ready()
    expect_routes(cluster, 1, 2, 3)
    return cluster


def expect_routes(anycast: Anycast, *numbers: int) -> None:
    wait_until(lambda: anycast.routes() == set(numbers), f"the router has routes to {numbers}", every_s=0.1)


def expect_kept_route(anycast: Anycast, number: int) -> None:
    """Check that a node is still willing to announce its route.

    An existing route proves nothing, because its withdrawal may be on the way. So withdraw all routes by hand,
    and let this one return first.
    """
    for other in anycast.nodes.numbers:
        assert anycast.run(other, "withdraw")
    expect_routes(anycast)
    assert anycast.run(number, "announce")
    expect_routes(anycast, number)
    wait_until(lambda: ask(ADDRESS, 53, "www.example.org") == {ENDPOINT}, "the anycast address answers")
    for other in set(anycast.nodes.numbers) - {number}:
        assert anycast.run(other, "announce")


def test_node_without_quorum_keeps_its_route(anycast: Anycast) -> None:
    nodes = anycast.nodes
    anycast.lab.isolate(1)
    wait_until(lambda: "[-]leader" in nodes.api("GET", 1, "/readyz").text, "ns1 has lost the quorum")
    assert nodes.api("GET", 1, "/readyz?noleader").ok
    expect_kept_route(anycast, 1)
    anycast.lab.rejoin(1)


def test_workers_keep_the_route_until_they_know_that_they_are_behind(anycast: Anycast) -> None:
    anycast.lab.isolate(1)
    anycast.nodes.kill(1)
    expect_kept_route(anycast, 1)
    anycast.lab.rejoin(1)
    expect_routes(anycast, 2, 3)
    anycast.nodes.start(1)


def test_broken_zone_withdraws_no_route(anycast: Anycast) -> None:
    """The query of the check fails, as in a flood, and the node's own verdict counts."""
    script = anycast.folder / "exabgp1" / "check-dns"
    script.write_text(anycast.block(1, "check-dns").replace("example.org", "deleted.example"))
    expect_kept_route(anycast, 1)
    script.write_text(anycast.block(1, "check-dns"))


def test_nodes_without_answers_are_withdrawn(anycast: Anycast) -> None:
    nodes = anycast.nodes
    nodes.signal(1, signal.SIGSTOP)
    anycast.signal_workers(1, signal.SIGSTOP)
    nodes.kill(2)
    anycast.signal_workers(2, signal.SIGKILL)
    expect_routes(anycast, 3)
    # dig ignores a response that does not come from the anycast address.
    assert '("ns3")' in subprocess.check_output(anycast.block(3, "which-node").split(), text=True)
    anycast.signal_workers(1, signal.SIGCONT)
    nodes.signal(1, signal.SIGCONT)
    nodes.start(2)
    expect_routes(anycast, 1, 2, 3)


def test_expired_node_is_withdrawn(anycast: Anycast) -> None:
    nodes = anycast.nodes
    anycast.lab.isolate(1)
    anycast.configure("[dns]\n", '[dns]\nserve_stale_for = "1s"\n')
    nodes.signal(1, signal.SIGHUP)
    wait_until(lambda: "serve_stale_for" in nodes.api("GET", 1, "/readyz?noleader").text, "ns1 has expired")
    expect_routes(anycast, 2, 3)
    anycast.configure('serve_stale_for = "1s"\n', "")
    nodes.signal(1, signal.SIGHUP)
    expect_routes(anycast, 1, 2, 3)
    anycast.lab.rejoin(1)


def test_empty_node_is_not_announced(anycast: Anycast) -> None:
    nodes = anycast.nodes
    anycast.lab.isolate(1)
    nodes.signal(1, signal.SIGTERM)
    nodes.wait_ended(1)
    expect_routes(anycast, 2, 3)
    shutil.rmtree(anycast.data_dir(1))
    nodes.start(1)
    wait_until(lambda: nodes.status(1) and nodes.answer(1) == set(), "ns1 responds, but without records")
    assert not anycast.run(1, "check-dns")
    assert 1 not in anycast.routes()
