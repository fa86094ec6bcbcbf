"""The keys of members, and machines that come back with a removed one."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from cryptography import x509

from node.certificates.issuing import create_ca
from raft.consensus.membership_changes import MembershipChanges
from raft.errors import Refusal
from raft.identity import LocalIdentity, NodeIdentity, Role
from raft.membership import (
    JOINS_PER_NAME_MAX,
    Membership,
    MembershipChange,
    RaftMember,
    RefusedChange,
    apply_change,
    encode_membership,
)
from raft.network.certificates import key_id
from raft.network.handshake import Handshake
from raft.proposal import Committed
from raft.settings import RaftSettings, TlsFiles
from raft.storage.force_new_cluster import force_new_cluster
from tests.raft.nodes import RaftCluster
from tests.raft.single_core import Clock, CoreHarness
from tests.support.raft.certificates import files_of
from tests.support.wait import wait_until

ADDRESS = "127.0.0.1:7300"


class ClusterWithCertificates(RaftCluster):
    """The voter n1, and machines for n2. Each machine has a key and a data directory of its own."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.role: Role = "replica"
        self.machine = "old"
        self._ca = create_ca("test")
        self._files: dict[tuple[str, str], TlsFiles] = {}

    def files(self, name: str) -> TlsFiles:
        machine, role = ("first", "voter") if name == "n1" else (self.machine, self.role)
        if (name, machine) not in self._files:
            (self.folder / machine).mkdir(exist_ok=True)
            self._files[name, machine] = files_of(
                self.folder / machine, name, self._ca, cluster="test", role=role
            )
        return self._files[name, machine]

    def key(self, name: str) -> str:
        return key_id(x509.load_pem_x509_certificate(self.files(name).certificate.read_bytes()).public_key())

    def new_key(self, name: str) -> None:
        self._files = {key: files for key, files in self._files.items() if files != self.files(name)}

    def settings(self, name: str, known: tuple[str, ...], unreachable: str = "") -> RaftSettings:
        files = self.files(name)
        return replace(
            super().settings(name, known), secret=None, tls=files, data_dir=files.key.parent / "data"
        )

    def commit(self, change: MembershipChange) -> None:
        assert isinstance(self.change("n1", change), Committed)

    def add_second(self, key: str = "") -> None:
        role = "replica" if self.role == "replica" else "learner"
        self.commit(MembershipChange("add", "n2", self.addresses["n2"], role, key_id=key))

    def start_second(self, machine: str) -> None:
        self.machine = machine
        self.start("n2", "n1", replica="n2" if self.role == "replica" else "")

    def run_second(self, machine: str) -> None:
        """Let a machine get a new entry, and stop it."""
        self.start_second(machine)
        text = f"for {machine} {self.nodes['n1'].status().last_index}"
        assert isinstance(self.propose("n1", text), Committed)
        wait_until(lambda: text.encode() in self.state_machines["n2"].commands, "n2 has the entry")
        wait_until(lambda: self.key("n2") in self.recorded_keys("n2"), "its key is recorded")
        self.stop("n2")

    def recorded_keys(self, name: str) -> tuple[str, ...]:
        committed = self.nodes["n1"].status().committed
        member = committed and committed.member(name)
        return member.key_ids if member and not member.is_key_pinned else ()

    def refusal_of_second(self, machine: str) -> str:
        """Start a machine that claims a far later membership; return why it cannot connect."""
        assert isinstance(self.propose("n1", "secret"), Committed)
        with patch("raft.consensus.member_tracker.MemberTracker.members_index", 2**40):
            self.start_second(machine)
            second = self.nodes["n2"]
            commands = self.state_machines["n2"].commands
            wait_until(lambda: second.status().refusals or b"secret" in commands, "an answer")
            assert b"secret" not in commands
            wait_until(lambda: dict(self.nodes["n1"].status().refusals).get("n2"), "the reason")
            reason = dict(self.nodes["n1"].status().refusals)["n2"]
            self.stop("n2")
        return reason


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[ClusterWithCertificates]:
    cluster = ClusterWithCertificates(tmp_path)
    cluster.bootstrap("n1")
    yield cluster
    for name in list(cluster.nodes):
        cluster.stop(name)


def test_replaced_replica_cannot_claim_a_later_membership(cluster: ClusterWithCertificates) -> None:
    cluster.add_second()
    cluster.run_second("old")
    cluster.commit(MembershipChange("replace", "n2"))
    cluster.run_second("new")
    assert "removed or replaced" in cluster.refusal_of_second("old")


def test_replica_with_its_key_and_an_old_directory_cannot_claim_it(cluster: ClusterWithCertificates) -> None:
    cluster.add_second()
    cluster.run_second("old")
    cluster.commit(MembershipChange("replace", "n2"))
    data = cluster.folder / "old/data"
    data.rename(cluster.folder / "copy")
    cluster.run_second("old")  # the recovery from a lost data directory keeps the key
    data.rename(cluster.folder / "present")
    (cluster.folder / "copy").rename(data)
    assert "lost its data" in cluster.refusal_of_second("old")


def test_all_keys_of_a_removed_node_stay_out_of_a_new_cluster(cluster: ClusterWithCertificates) -> None:
    cluster.add_second()
    cluster.run_second("old")
    first_key = cluster.key("n2")
    cluster.new_key("n2")
    cluster.run_second("old")
    keys = (first_key, cluster.key("n2"))
    assert cluster.recorded_keys("n2") == keys
    cluster.commit(MembershipChange("remove", "n2"))
    cluster.stop("n1")
    force_new_cluster(cluster.settings("n1", ()))
    cluster.bootstrap("n1")
    cluster.add_second()
    (cluster.folder / "old/data").rename(cluster.folder / "set-aside")
    assert "removed or replaced" in cluster.refusal_of_second("old")
    assert all(cluster.nodes["n1"].status().refuses_key("n2", key) for key in keys)
    cluster.new_key("n2")
    cluster.run_second("old")


def test_no_other_key_takes_the_place_of_a_machine_that_joins(cluster: ClusterWithCertificates) -> None:
    """After a restore, the cluster knows no removed keys."""
    cluster.role = "voter"
    cluster.machine = "new"
    cluster.add_second(cluster.key("n2"))
    assert "removed or replaced" in cluster.refusal_of_second("old")
    cluster.run_second("new")


def test_removed_node_can_create_a_new_cluster(cluster: ClusterWithCertificates) -> None:
    """It may have the only data that is left."""
    cluster.role = "voter"
    cluster.add_second()
    cluster.start_second("old")
    wait_until(lambda: "n2" in cluster.nodes["n1"].status().voters, "n2 is a voter")
    assert isinstance(cluster.propose("n1", "needs both"), Committed)
    # A node that learns of the commit ends, and that would fail this test.
    with patch("raft.driver.Driver._require_member"):
        cluster.commit(MembershipChange("remove", "n2"))
        wait_until(lambda: cluster.nodes["n2"].status().refuses_key("n2", cluster.key("n2")), "n2 knows")
        cluster.stop("n2")
    cluster.stop("n1")
    force_new_cluster(cluster.settings("n2", ()))
    cluster.bootstrap("n2")
    assert not cluster.nodes["n2"].status().refuses_key("n2", cluster.key("n2"))


def test_leader_records_its_own_new_key(cluster: ClusterWithCertificates) -> None:
    first_key = cluster.key("n1")
    cluster.new_key("n1")
    keys = (first_key, cluster.key("n1"))
    wait_until(lambda: cluster.recorded_keys("n1") == keys, "both keys")


def test_removed_key_gets_no_hello() -> None:
    """The hello has the token for the API."""
    local = LocalIdentity("c1", "a", "voter", refuses_key=lambda name, key: (name, key) == ("b", "old"))
    certified = NodeIdentity("c1", "b", "replica")

    def dial(key: str) -> bytes:
        return Handshake(
            local, dialled="b", role_of=lambda _: "replica", certified=certified, key_id=key
        ).start()

    assert dial("new")
    with pytest.raises(Refusal, match="removed-key"):
        dial("old")


def test_repeated_joins_cannot_push_out_removed_keys() -> None:
    membership = Membership("c", (RaftMember("n1", ADDRESS, "voter"), RaftMember("n2", "h:1", "replica")))
    for number in range(JOINS_PER_NAME_MAX + 1):
        membership = apply_change(membership, MembershipChange("replace", "n2", key_id=f"key {number}"))
    with pytest.raises(RefusedChange, match="was removed"):
        apply_change(membership, MembershipChange("replace", "n2", key_id="key 0"))
    with pytest.raises(RefusedChange, match="choose another name"):
        apply_change(membership, MembershipChange("replace", "n2", key_id="one more"))


THREE_VOTERS = Membership(
    "c",
    tuple(
        RaftMember(name, ADDRESS, "voter", f"data of {name}", (f"key of {name}",))
        for name in ("n1", "n2", "n3")
    ),
)
N2_JOINS_AGAIN = apply_change(THREE_VOTERS, MembershipChange("replace", "n2", key_id="new"))


@pytest.fixture(name="harness")
def _harness() -> Iterator[CoreHarness]:
    with Clock().installed() as clock:
        yield CoreHarness(clock)


def test_lagging_voter_accepts_a_later_key_of_a_node_that_was_joining(harness: CoreHarness) -> None:
    """n2 has become a voter and got another key while n1 was down. Without n3, they need each other."""
    harness.append("n3", 1, (1, 0), (encode_membership(N2_JOINS_AGAIN), 2, 1), commit=2)
    assert harness.core.members.refuses_key("n2", "key of n2")
    assert not harness.core.members.refuses_key("n2", "newer")


def test_leader_never_records_a_refused_key(harness: CoreHarness) -> None:
    """The old machine is connected until the leader has applied the change. Its record would remove the new key."""
    core = harness.core
    core.members.data_dir_id = "data of n1"
    with patch.object(core.members, "first_membership", return_value=THREE_VOTERS):
        harness.win_election()
    index, _ = core.leadership.append_membership(N2_JOINS_AGAIN)
    harness.transport._onNodeConnected(harness.peers["n2"])
    with (
        patch.object(harness.transport, "key_id_of", lambda node: f"key of {node.id}"),
        patch.object(harness.transport, "data_dir_id_of", lambda node: f"data of {node.id}"),
        patch.object(core.members, "reconfigure"),
    ):
        harness.acknowledge("n3", index)
        changes = MembershipChanges(core)
        assert not changes.is_pending
        changes.run()
    assert core.members.log.current.members == N2_JOINS_AGAIN.members


def test_forged_members_end_with_the_removal_of_their_sender(harness: CoreHarness) -> None:
    members = harness.core.members
    harness.append("n3", 1, (1, 0), (encode_membership(THREE_VOTERS), 2, 1), commit=2)
    with patch.object(harness.transport, "key_id_of", lambda node: f"key of {node.id}"):
        harness.receive("n2", type="members", index=2**40, membership=encode_membership(THREE_VOTERS))
        without_n2 = apply_change(THREE_VOTERS, MembershipChange("remove", "n2"))
        harness.append("n3", 1, (2, 1), (encode_membership(without_n2), 3, 1), commit=3)
    assert members.refuses_key("n2", "key of n2")
    assert not members.may_be_voter(harness.peers["n2"])
