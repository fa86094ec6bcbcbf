"""One node is cut off, or has an old, different or full disk."""

from tests.live.failures.incident import ADDRESS, Incident
from tests.live.failures.scenario import Steps, scenario
from tests.live.processes import program_with_bug
from tests.support.repeatable_failures import excuse_crashes


@scenario("a node is cut off")
def node_cut_off(incident: Incident) -> None:
    incident.write("before-cut")
    incident.nodes.lab.isolate(3)
    incident.write("during-cut", 1, 2)
    incident.confirm("", by=3)
    incident.confirm("ns3", by=1)
    incident.expect_answer("before-cut", ADDRESS, 3)
    incident.expect_answer("during-cut", "NXDOMAIN", 3)
    incident.nodes.lab.rejoin(3)
    incident.expect_answer("during-cut", ADDRESS, 3)


@scenario("a disk is full")
def disk_full(incident: Incident) -> None:
    incident.write("before-full")
    ballast = incident.cluster.disks.fill(incident.nodes.folder / "data" / "ns2")
    # The last page of the journal still has room for some entries.
    for number in range(5):
        path = f"/v1/zones/example.org/rrsets/filler-{number}.example.org/TXT"
        incident.put(1, path, {"rdatas": [f'"{letter * 250}"' for letter in "abcd"]})
    incident.write("while-full", 1, 3)
    incident.confirm("ns2", by=1)
    incident.expect_answer("before-full", "SERVFAIL", 2)
    incident.terminate(3)
    incident.expect_answer("before-full", ADDRESS, 1, 2)
    incident.nodes.start(3)
    ballast.unlink()
    incident.expect_answer("while-full", ADDRESS, 2)


@scenario("a node comes back with an older disk")
def older_disk(incident: Incident) -> None:
    """Only the leader that got the confirmations can notice, so an election on a busy machine needs a new attempt."""
    assert any(_roll_back_follower(incident, f"lost-{attempt}") for attempt in range(3))


def _roll_back_follower(incident: Incident, label: str) -> bool:
    nodes = incident.nodes
    nodes.wait_ready()
    rows = {
        number: nodes.api("GET", number, "/v1/status?scope=local", timeout_s=60).json()
        for number in nodes.numbers
    }
    follower, *_, leader = sorted(rows, key=lambda number: rows[number]["role"] == "leader")
    path = incident.cluster.data(follower) / "journal"
    journal = path.read_bytes()
    for number in range(3):
        incident.write(f"{label}-{number}")
    incident.terminate(follower)
    path.write_bytes(journal)
    nodes.start(follower)
    incident.expect_answer(f"{label}-2", ADDRESS)

    def is_leader_gone() -> bool:
        row = nodes.status(leader)
        return row is not None and (row["role"], row["term"]) != ("leader", rows[leader]["term"])

    return incident.confirm(f"ns{follower}", by=leader, unless=is_leader_gone)


@scenario("the data of one node differs")
def data_differs(incident: Incident) -> None:
    hold = incident.folder / "no-repair"
    hold.touch()
    incident.terminate(3)
    incident.nodes.start(3, program=program_with_bug(hold))
    incident.write("before-bug")
    incident.write("poison", 1, 2)
    incident.confirm("ns3", by=1)
    incident.expect_answer("before-bug", ADDRESS, 3)
    incident.expect_answer("poison", "NXDOMAIN", 3)
    hold.unlink()
    incident.expect_answer("poison", ADDRESS, 3)
    for node in incident.nodes.numbers:
        excuse_crashes(incident.nodes.folder / f"ns{node}.log")
    incident.confirm("ns3", by=1)


STEPS: Steps = [[node_cut_off], [older_disk], [data_differs], [disk_full]]
