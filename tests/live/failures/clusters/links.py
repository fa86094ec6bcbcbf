"""Some links of one node fail."""

from itertools import product

from tests.live.failures.incident import ADDRESS, Incident, wait_for
from tests.live.failures.scenario import Steps, scenario
from tests.live.faults import dropped
from tests.support.netns import Lab, run_ip
from tests.support.nodes import RAFT_PORT


@scenario("a node is cut off from the other nodes, but they reach its DNS port")
def raft_port_blocked(incident: Incident) -> None:
    def change_rules(action: str) -> None:
        # A rule stops only the packets that a machine sends, and the leader's alone could still deliver the write.
        for (sender, receiver), port in product(((3, 1), (3, 2), (1, 3), (2, 3)), ("sport", "dport")):
            way = ("to", Lab.address(receiver), "ipproto", "tcp", port, str(RAFT_PORT))
            run_ip("-n", incident.nodes.lab.namespace(sender), "rule", action, *way, "blackhole")

    change_rules("add")
    incident.write("while-blocked", 1, 2)
    incident.confirm("ns3", by=1)
    incident.expect_answer("while-blocked", "NXDOMAIN", 3)
    change_rules("del")
    incident.expect_answer("while-blocked", ADDRESS, 3)


@scenario("a node reaches only the other follower")
def leader_out_of_reach(incident: Incident) -> None:
    """An election on a busy machine may make the other follower the leader, which needs a new attempt."""
    assert any(_cut_from_leader(incident, f"cut-{attempt}") for attempt in range(3))


def _cut_from_leader(incident: Incident, label: str) -> bool:
    incident.write(label)
    leader, (behind, other) = incident.cluster.leader_and_others()

    def has_new_leader() -> bool:
        return (incident.nodes.status(other) or {}).get("role") == "leader"

    with dropped(incident.cluster, (leader, behind), (behind, leader)):
        wait_for(lambda: incident.answer(behind, label) == "SERVFAIL" or has_new_leader(), "it stops answering")
        is_confirmed = incident.confirm(f"ns{behind}", by=behind, unless=has_new_leader)
    incident.expect_answer(label, ADDRESS)
    return is_confirmed


STEPS: Steps = [[raft_port_blocked], [leader_out_of_reach]]
