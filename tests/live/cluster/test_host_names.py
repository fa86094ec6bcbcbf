"""Three nodes whose only resolver is the cluster itself."""

from collections.abc import Iterator
from itertools import permutations
from pathlib import Path

import pytest

from tests.support.netns import PREFIX, Lab, namespace_problem, run_ip
from tests.support.nodes import ENDPOINT, START_S, Nodes
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]
NUMBERS = (1, 2, 3)


@pytest.fixture(name="nodes")
def _nodes(tmp_path: Path) -> Iterator[Nodes]:
    """The nodes are ``node1.example.org`` and so on, and their zone is in the configuration."""
    resolv_conf = tmp_path / "resolv.conf"
    resolv_conf.write_text("nameserver 127.0.0.1\n")
    with_resolver = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"']
    lab = Lab(3)
    nodes = Nodes(
        lab, tmp_path / "cluster", [ENDPOINT], {}, around=lambda _: [*with_resolver, str(resolv_conf)]
    )
    config = nodes.folder / "cluster.toml"
    text = config.read_text()
    for number in NUMBERS:
        text = text.replace(f'raft = "{lab.address(number)}:', f'raft = "node{number}.example.org:')
        text = text.replace("ns1 300 A", f"node{number} 300 A {lab.address(number)}\nns1 300 A")
    config.write_text(text)
    try:
        lab.start()
        with lab.entered():
            yield nodes
    finally:
        nodes.stop()
        lab.stop()


def set_address(nodes: Nodes, name: str, address: str) -> None:
    """Write an A record, and wait until all nodes answer with it."""
    path = f"/v1/zones/example.org/rrsets/{name}.example.org/A"
    body = {"ttl": 300, "rdatas": [address]}
    wait_until(lambda: nodes.api("PUT", 1, path, json=body, timeout_s=30).ok, "a write", START_S)
    wait_until(lambda: nodes.everywhere({address}, name=f"{name}.example.org"), "the new record", START_S)


def test_cluster_starts_moves_and_restarts(nodes: Nodes) -> None:
    lab = nodes.lab
    nodes.start()
    nodes.wait_ready()
    assert any("cannot be resolved" in nodes.log(number) for number in NUMBERS)

    for number in NUMBERS:
        namespace = lab.namespace(number)
        address = f"{PREFIX}.{number}.3"
        run_ip("-n", namespace, "addr", "add", f"{address}/24", "dev", f"v{number}")
        run_ip("-n", namespace, "route", "replace", "default", "via", f"{PREFIX}.{number}.1", "src", address)
        set_address(nodes, f"node{number}", address)
    for number, other in permutations(NUMBERS, 2):
        lab.cut(number, lab.address(other))
    set_address(nodes, "moved", "192.0.2.1")

    # The addresses in the configuration are outdated now.
    nodes.stop()
    nodes.start()
    nodes.wait_ready()
    set_address(nodes, "restarted", "192.0.2.2")
