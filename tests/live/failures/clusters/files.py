"""Files that are damaged or deleted under running nodes, a read-only disk, and another volume."""

import subprocess

from tests.live.disks import delete_contents
from tests.live.failures.incident import ADDRESS, Incident, wait_for
from tests.live.failures.scenario import Steps, scenario


def _damaged_files(incident: Incident, node: int) -> str:
    row = incident.nodes.status(node) or {}
    return " ".join(fault["text"] for fault in row.get("faults", ()) if "has written" in fault["text"])


def _write_snapshots(incident: Incident, *nodes: int) -> None:
    """Write until these nodes have a snapshot, which an idle node takes after 1 MiB of entries."""
    rdatas = [f'"{number:03}{"x" * 240}"' for number in range(200)]
    for number in range(25):
        incident.put(nodes[0], "/v1/zones/example.org/rrsets/big.example.org/TXT", {"rdatas": rdatas[number:]})
    incident.put(nodes[0], "/v1/zones/example.org/rrsets/big.example.org/TXT", {"rdatas": rdatas})
    for node in nodes:
        wait_for((incident.cluster.data(node) / "snapshot").exists, f"ns{node} has a snapshot")


@scenario("a snapshot is damaged under a running node")
def snapshot_damaged(incident: Incident) -> None:
    nodes = incident.nodes
    incident.write("in-snapshot")
    _write_snapshots(incident, *nodes.numbers)
    incident.terminate(3)
    for node in (1, 2):  # either may lead
        with (incident.cluster.data(node) / "snapshot").open("r+b") as file:
            file.seek(1000)
            file.write(b"damage")
    incident.write("after-damage", 1, 2)
    nodes.start(3)
    incident.expect_answer("after-damage", ADDRESS)
    incident.confirm("ns1", by=1)
    for node in (1, 2):
        wait_for(lambda n=node: "snapshot" in _damaged_files(incident, n), f"ns{node} has a new snapshot")
        (kept,) = incident.cluster.data(node).glob("set-aside/*-damaged/snapshot")
        assert b"damage" in kept.read_bytes()


@scenario("data directories are deleted under running nodes")
def directories_deleted(incident: Incident) -> None:
    nodes = incident.nodes
    incident.write("before-deletion")
    for node in nodes.numbers:
        delete_contents(incident.cluster.data(node))
    incident.write("after-deletion")
    incident.confirm("ns3", by=1)
    for node in nodes.numbers:
        wait_for(lambda n=node: "file journal in" in _damaged_files(incident, n), f"ns{node} has a new journal")
        wait_for((incident.cluster.data(node) / "udp_workers" / "workers.sock").exists, "the socket is back")
    nodes.kill(*nodes.numbers)
    nodes.start()
    nodes.wait_ready()
    incident.write("after-restart")
    for label in ("before-deletion", "after-deletion"):
        incident.expect_answer(label, ADDRESS)


@scenario("a disk is read-only")
def disk_read_only(incident: Incident) -> None:
    def remount(prefix: list[str], mode: str) -> bool:
        command = ["mount", "-o", f"remount,{mode}", str(incident.nodes.folder / "data" / "ns2")]
        return subprocess.run([*prefix, *command], check=False).returncode == 0

    disks = incident.cluster.disks.command_prefix()
    incident.write("before-read-only")
    incident.terminate(2)
    wait_for(lambda: remount(disks, "ro"), "no process has a file open for writing")
    incident.nodes.start(2)
    incident.write("while-read-only", 1, 3)
    incident.confirm("ns2", by=1)
    incident.expect_answer("before-read-only", "SERVFAIL", 2)
    assert remount(disks, "rw")
    assert remount(
        ["nsenter", "-t", str(incident.nodes.pid(2)), "-m"], "rw"
    )  # it has its own copy of the mount
    incident.expect_answer("while-read-only", ADDRESS, 2)
    wait_for((incident.cluster.data(2) / "udp_workers" / "workers.sock").exists, "the socket is back")


@scenario("a volume is mounted or unmounted under a running node")
def volume_changed(incident: Incident) -> None:
    nodes = incident.nodes
    data_dir = nodes.folder / "data" / "ns3"
    volume = incident.folder / "volume"
    in_node = ["nsenter", "-t", str(nodes.pid(3)), "-m"]  # it has its own copy of the mounts
    incident.write("before-mount")
    subprocess.run([*in_node, "mount", "-t", "tmpfs", "none", data_dir], check=True)
    incident.confirm("ns3", by=1)
    incident.write("while-mounted", 1, 2)
    incident.expect_answer("before-mount", "SERVFAIL", 3)
    subprocess.run([*in_node, "umount", "--lazy", data_dir], check=True)
    incident.expect_answer("while-mounted", ADDRESS, 3)

    volume.mkdir()
    for prefix in (incident.cluster.disks.command_prefix(), in_node):
        subprocess.run([*prefix, "mount", "--bind", volume, data_dir], check=True)
    wait_for((volume / "journal").exists, "ns3 has a journal on the new volume")
    incident.terminate(3)
    (volume / "other-volume").unlink()
    nodes.start(3)
    incident.write("on-new-volume")


STEPS: Steps = [[snapshot_damaged], [directories_deleted], [disk_read_only], [volume_changed]]
