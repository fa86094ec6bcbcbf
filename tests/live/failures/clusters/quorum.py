"""Slow disks, and nodes that go down one after the other."""

import contextlib
import os
import signal

from tests.live.failures.incident import ADDRESS, Incident
from tests.live.failures.scenario import Steps, scenario
from tests.live.processes import child_pids


@scenario("disks are slow")
def disks_slow(incident: Incident) -> None:
    incident.cluster.delay_syncs(500)
    for number in range(5):
        incident.write(f"slow-{number}")
    incident.confirm("ns1", by=1)
    incident.cluster.delay_syncs(0)


def _cut_power(incident: Incident, node: int) -> None:
    """Kill a node with its workers."""
    workers = child_pids(incident.nodes.pid(node))
    incident.nodes.kill(node)
    for pid in workers:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    incident.expect_answer("ns1", "", node)


@scenario("a node is down")
def node_down(incident: Incident) -> None:
    """Leaves ns3 down."""
    _cut_power(incident, 3)
    incident.write("without-ns3", 1, 2)
    incident.confirm("ns3", by=1)


@scenario("two of three nodes are down")
def two_nodes_down(incident: Incident) -> None:
    """Follows ``node_down``, and leaves only ns1 running."""
    incident.write("last-write", 1, 2)
    _cut_power(incident, 2)
    incident.confirm("", by=1)
    incident.expect_refused_write(1)
    incident.expect_answer("last-write", ADDRESS, 1)


@scenario("one node returns after a power cut")
def power_cut(incident: Incident) -> None:
    """Follows ``two_nodes_down``."""
    _cut_power(incident, 1)
    incident.nodes.start(1)
    incident.expect_answer("last-write", ADDRESS, 1)
    incident.expect_refused_write(1)
    incident.confirm("", by=1)
    incident.confirm("ns1", by=1)


@scenario("no leader for longer than `serve_stale_for`")
def data_expires(incident: Incident) -> None:
    """Follows ``power_cut``."""
    path = incident.nodes.folder / "cluster.toml"
    path.write_text(path.read_text().replace("[dns]\n", '[dns]\nserve_stale_for = "20s"\n'))
    incident.nodes.signal(1, signal.SIGHUP)
    incident.expect_answer("last-write", "SERVFAIL", 1)
    incident.confirm("ns1", by=1)
    incident.nodes.start(2)
    incident.expect_answer("last-write", ADDRESS, 1, 2)


STEPS: Steps = [[disks_slow], [node_down], [two_nodes_down], [power_cut], [data_expires]]
