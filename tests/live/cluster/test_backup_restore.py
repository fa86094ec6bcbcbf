"""Backups restored into new clusters of real nodes."""

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from node.state import snapshot
from node.state.backup import encode, make_header
from node.state.model.command import ChangeZone, Member, PutZone, Seed
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import make_rrset
from tests.live.cluster.versions import make_next_version
from tests.support.nodes import ask
from tests.support.ports import free_ports
from tests.support.repository import ROOT
from tests.support.single_node import Node
from tests.support.state.machine import SETTINGS, MemoryCluster
from tests.support.wait import wait_until

pytestmark = [pytest.mark.xdist_group("fixed ports"), pytest.mark.safety]
"""The demo's web servers listen where they always do."""

CONFIG = """
[cluster]
name = "{cluster}"

{nodes}
[raft]
data_dir = "{folder}/data/{{node}}"

[dns]
listen = ["127.0.0.1:{dns}"]

[[zones]]
name = "seed.test"
nameservers = ["ns1.seed.test"]
"""
WITH_HELD_RESTORE = """
import runpy
from pathlib import Path
from node.cluster.restore import Restorer

async def step(self, original=Restorer._step):
    restoring = self._cluster.state.restoring
    if restoring is not None and restoring.next >= 60 and Path({hold!r}).exists():
        return False
    return await original(self)

Restorer._step = step
runpy.run_module("node", run_name="__main__")
"""
"""A node that restores only two thirds of the large backup while the file ``hold`` exists."""


def qdns(node: Node, *words: str, code: Path = ROOT) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        [sys.executable, "-m", "node", *words],
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
        env={**os.environ, "QDNS_API": node.url, "NO_COLOR": "1", "PYTHONPATH": str(code)},
        cwd=code,
    )


RECORDS = {
    ("a.old.test", "A"): "192.0.2.1",
    ("*.b.old.test", "TXT"): '"wild"',
    ("old.test", "MX"): "10 mx.old.test.",
}


@pytest.fixture(name="backup", scope="module")
def _backup(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, Node]]:
    """Yields a backup and the running node it comes from."""
    folder = tmp_path_factory.mktemp("old")
    folder.chmod(0o755)
    api, dns = free_ports(2)
    old = Node(folder, "dev", ["dev", "--with-demo", "--api-port", str(api), "--dns-port", str(dns)], api, dns)
    try:
        old.wait_ready()
        assert qdns(old, "zone", "create", "old.test", "--ns", "ns1.old.test").returncode == 0
        for (name, type_), text in RECORDS.items():
            done = qdns(old, "record", "set", name, type_, text)
            assert done.returncode == 0, done.stderr
        path = folder / "dev.qdns"
        done = qdns(old, "backup", "create", str(path))
        assert done.returncode == 0, done.stderr
        yield path, old
    finally:
        old.stop()


class NewCluster:
    """Nodes with empty data directories."""

    def __init__(self, folder: Path, cluster: str, count: int) -> None:
        self.folder = folder
        self.names = [f"ns{number}" for number in range(1, count + 1)]
        ports = free_ports(3 * count)
        self.ports = {name: ports[3 * place : 3 * place + 3] for place, name in enumerate(self.names)}
        for name in self.names:
            self._write(cluster, name)
        self.nodes: dict[str, Node] = {}

    def _write(self, cluster: str, own: str) -> None:
        nodes = "".join(
            f'[[nodes]]\nname = "{name}"\nraft = "127.0.0.1:{raft}"\napi = "http://127.0.0.1:{api}"\n\n'
            for name, (raft, api, _) in self.ports.items()
        )
        text = CONFIG.format(cluster=cluster, nodes=nodes, folder=self.folder, dns=self.ports[own][2])
        (self.folder / f"{own}.toml").write_text(text)

    def start(
        self, name: str, *command: str, code: Path = ROOT, program: Sequence[str] = ("-m", "node")
    ) -> Node:
        words = [*(command or ["run"]), "-c", str(self.folder / f"{name}.toml"), "--node", name]
        _, api, dns = self.ports[name]
        self.nodes[name] = Node(self.folder, name, words, api, dns, code, program)
        return self.nodes[name]

    def stop(self) -> None:
        for node in self.nodes.values():
            node.stop()


@pytest.mark.live
def test_restore_into_a_single_node(backup: tuple[Path, Node], tmp_path: Path) -> None:
    path, old = backup
    tmp_path.chmod(0o755)
    new = NewCluster(tmp_path, "dev", 1)
    try:
        node = new.start("ns1", "restore", str(path))
        wait_until(lambda: "restore.finished" in node.log(), f"it is restored\n{node.log()}")
        node.wait_ready()
        for (name, type_), text in RECORDS.items():
            old.wait_answer(name, type_, {text})
            node.wait_answer(name, type_, {text})
        node.wait_answer("seed.test", "SOA", set())
        (before,) = ask("127.0.0.1", old.dns, "old.test", "SOA") or ()
        (after,) = ask("127.0.0.1", node.dns, "old.test", "SOA") or ()
        assert int(before.split()[2]) + 65_536 <= int(after.split()[2])
        same = qdns(node, "backup", "diff", str(path))
        assert same.returncode == 0, same.stdout + same.stderr
        assert "no difference" in same.stdout, same.stdout + same.stderr

        assert qdns(node, "record", "set", "later.old.test", "A", "192.0.2.9").returncode == 0
        other = qdns(node, "backup", "diff", str(path))
        assert other.returncode == 12
        assert "- later.old.test. A  " in other.stdout
        assert node.stop() == 0
        again = new.start("ns1", "restore", str(path))
        assert again.wait() == 3
        assert "a backup can only be restored into an empty cluster" in again.log()
        again = new.start("ns1")
        again.wait_ready()
        again.wait_answer("later.old.test", "A", {"192.0.2.9"})
    finally:
        new.stop()


@pytest.mark.live
def test_restore_needs_a_majority_and_one_copy_of_the_file(backup: tuple[Path, Node], tmp_path: Path) -> None:
    path, _ = backup
    tmp_path.chmod(0o755)
    new = NewCluster(tmp_path, "prod", 3)
    try:
        for name in new.names:
            if name == "ns1":
                new.start(name, "restore", str(path), "--cluster", "dev")
                wait_until(
                    lambda: "2 of 3 nodes must be" in (new.nodes["ns1"].status().get("error") or ""),
                    "ns1 waits",
                )
            else:
                new.start(name)
                wait_until(lambda: "restore.finished" in new.nodes["ns1"].log(), "ns1 has it")
        for node in new.nodes.values():
            node.wait_ready()
            for (name, type_), text in RECORDS.items():
                node.wait_answer(name, type_, {text})

        def digests() -> set[tuple[object, object]]:
            rows = [node.status() for node in new.nodes.values()]
            return {(status.get("applied_index"), status.get("state_digest")) for status in rows}

        wait_until(lambda: len(digests()) == 1, "all nodes have one digest")
    finally:
        new.stop()


def write_large_backup(path: Path) -> None:
    zone = from_text("write_large_backup.test")
    cluster = MemoryCluster()
    cluster.do(Seed((Member("dev"),), (PutZone(zone, SETTINGS),)))
    for first in range(0, 40_000, 8_000):
        names = (from_text(f"h{number}", zone) for number in range(first, first + 8_000))
        cluster.do(
            ChangeZone(zone, tuple(PutRRset(make_rrset(name, 1, 60, [b"\xc0\x00\x02\x01"])) for name in names))
        )
    header = make_header(cluster.state, "dev", "dev", "0", 1_700_000_000_000)
    path.write_bytes(b"".join(encode(header, snapshot.dump(cluster.state))))


@pytest.mark.live
def test_restore_continues_after_the_leader_fails(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    path = tmp_path / "write_large_backup.qdns"
    write_large_backup(path)
    hold = tmp_path / "hold"  # or the restore could finish before a slow test kills the leader
    hold.touch()
    new = NewCluster(tmp_path, "dev", 3)

    def leader() -> str:
        rows = {name: node.status() for name, node in new.nodes.items()}
        return next((name for name, status in rows.items() if status.get("role") == "leader"), "")

    def digests() -> set[tuple[object, object]]:
        rows = [node.status() for node in new.nodes.values()]
        return {(status.get("applied_index"), status.get("state_digest")) for status in rows}

    try:
        for name in new.names:
            new.start(name, "restore", str(path), program=("-c", WITH_HELD_RESTORE.format(hold=str(hold))))
        wait_until(
            lambda: any(node.status().get("applied_index", 0) > 6 for node in new.nodes.values()),
            "it comes",
            90,
        )
        died = leader() or "ns1"
        new.nodes[died].kill()
        left = [new.nodes[name] for name in new.names if name != died]
        assert not any("restore.finished" in node.log() for node in left)
        hold.unlink()
        refused = new.start(died)
        assert refused.wait() == 3
        assert "run `qdns restore FILE` again" in refused.log()
        again = new.start(died, "restore", str(path))
        for node in (*left, again):
            wait_until(lambda n=node: "restore.finished" in n.log(), f"it is restored\n{node.log()}", 120)
        wait_until(lambda: len(digests()) == 1, "all nodes have one digest")
        wait_until(lambda: not list((tmp_path / "data").glob("*/restoring")), "the marks are deleted")
    finally:
        new.stop()


@pytest.mark.live
def test_restore_into_a_seeded_cluster_is_refused(backup: tuple[Path, Node], tmp_path: Path) -> None:
    path, _ = backup
    tmp_path.chmod(0o755)
    new = NewCluster(tmp_path, "dev", 3)
    try:
        for name in ("ns1", "ns2"):
            new.start(name)
        wait_until(lambda: "waits for ns3," in (new.nodes["ns1"].status().get("error") or ""), "ns1 waits")
        done = qdns(
            new.nodes["ns1"], "node", "bootstrap", "-c", str(tmp_path / "ns1.toml"), "--node", "ns1", "--yes"
        )
        assert done.returncode == 0, done.stderr
        for name in ("ns1", "ns2"):
            new.nodes[name].wait_ready()
        wait_until(lambda: ask("127.0.0.1", new.nodes["ns1"].dns, "seed.test", "SOA"), "the seed is there")
        late = new.start("ns3", "restore", str(path))
        assert late.wait() == 3
        assert "the cluster has already been seeded" in late.log()
        new.start("ns3").wait_ready()
        new.stop()
        for name in new.names:
            done = qdns(late, "node", "set-aside", "-c", str(tmp_path / f"{name}.toml"), "--node", name)
            assert done.returncode == 0, done.stderr
        earlier = len(late.log())
        first = new.start("ns3", "restore", str(path))
        wait_until(lambda: "restore.waiting" in first.log()[earlier:], "it waits for the others")
        for node in (new.start("ns1"), new.start("ns2"), first):
            node.wait_ready()
            node.wait_answer("a.old.test", "A", {"192.0.2.1"})
    finally:
        new.stop()


@pytest.mark.live
def test_node_starts_without_an_interrupted_restore(backup: tuple[Path, Node], tmp_path: Path) -> None:
    path, _ = backup
    tmp_path.chmod(0o755)
    new = NewCluster(tmp_path, "dev", 2)
    try:
        node = new.start("ns1", "restore", str(path))
        wait_until(lambda: "restore.waiting" in node.log(), "it waits for the other node")
        node.stop()
        assert new.start("ns1").wait() == 3
        mark = tmp_path / "data/ns1/restoring"
        assert f"delete the file {mark}" in node.log()
        mark.unlink()
        new = NewCluster(tmp_path, "dev", 1)  # the other node never comes
        new.start("ns1").wait_answer("seed.test", "NS", {"ns1.seed.test."})
    finally:
        new.stop()


@pytest.mark.live
def test_old_version_restores_its_backup_after_a_finished_upgrade(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    next_version = make_next_version(tmp_path / "next")
    cluster = NewCluster(tmp_path, "dev", 1)
    before = str(tmp_path / "before.qdns")
    after = str(tmp_path / "after.qdns")
    config = ("-c", str(tmp_path / "ns1.toml"))

    def run(*words: str, code: Path = ROOT, exit_code: int = 0) -> str:
        done = qdns(node, *words, code=code)
        assert done.returncode == exit_code, done.stdout + done.stderr
        assert "Traceback" not in done.stderr, done.stdout + done.stderr
        return done.stdout + done.stderr

    try:
        node = cluster.start("ns1")
        node.wait_answer("seed.test", "NS", {"ns1.seed.test."})
        run("record", "set", "before.seed.test", "A", "192.0.2.1")
        run("backup", "create", before)
        node.stop()
        node = cluster.start("ns1", code=next_version)
        node.wait_ready()
        wait_until(
            lambda: qdns(node, "upgrade", "finish", "--yes", code=next_version).returncode == 0,
            "the upgrade is finished",
            every_s=1,
        )
        run("record", "set", "after.seed.test", "A", "192.0.2.2")
        node.stop()
        assert cluster.start("ns1").wait() == 3

        run("node", "set-aside", *config)
        node = cluster.start("ns1", "restore", before)
        node.wait_ready()
        node.wait_answer("before.seed.test", "A", {"192.0.2.1"})
        node.wait_answer("after.seed.test", "A", set())
        # Only the new version reads the later changes.
        (copy,) = tmp_path.glob("data/ns1/set-aside/*-manual")
        salvage = ("backup", "create", after, "--data", str(copy), *config)
        assert "reads formats up to" in run(*salvage, exit_code=3)
        run(*salvage, code=next_version)
        assert "after.seed.test" in run("backup", "diff", after, code=next_version, exit_code=12)
    finally:
        cluster.stop()


@pytest.mark.live
def test_invalid_backup_is_refused_before_the_start(backup: tuple[Path, Node], tmp_path: Path) -> None:
    path, _ = backup
    tmp_path.chmod(0o755)
    new = NewCluster(tmp_path, "prod", 1)
    cut = tmp_path / "cut.qdns"
    cut.write_bytes(path.read_bytes()[:-20])
    for options, expected in (
        (["restore", str(path)], "is from the cluster dev, but this is prod"),
        (["restore", str(cut), "--cluster", "dev"], "it is cut off after"),
        (["restore", str(tmp_path / "nothing")], "no such file"),
    ):
        node = new.start("ns1", *options)
        assert node.wait() == 3
        assert expected in node.log()
        assert "Traceback" not in node.log()
    assert not (tmp_path / "data").exists()
