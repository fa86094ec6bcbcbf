"""Only a node that waits for a new cluster takes the operator's request to create one."""

import fcntl
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.storage.bootstrap_mark import FILE_NAME, BootstrapMark


def empty_members() -> Mock:
    return Mock(cluster_id="", cluster_exists=False, is_bootstrap_forced=False)


@pytest.mark.parametrize(
    ("cluster_id", "cluster_exists", "is_taken"),
    [("", False, True), ("ours", False, False), ("", True, False)],
    ids=["it waits", "it has created a cluster meanwhile", "it has met a node with data"],
)
def test_node_takes_the_request_only_while_it_knows_no_cluster(
    tmp_path: Path, cluster_id: str, cluster_exists: bool, is_taken: bool
) -> None:
    members = empty_members()
    members.cluster_id = cluster_id
    members.cluster_exists = cluster_exists
    mark = BootstrapMark(tmp_path, members)
    (tmp_path / FILE_NAME).touch()
    mark.run()
    assert members.is_bootstrap_forced == is_taken
    assert (tmp_path / FILE_NAME).exists() != is_taken


@pytest.mark.parametrize("is_waiting", [True, False], ids=["the command waits", "it was killed"])
def test_request_from_before_the_start_counts_only_while_its_command_waits(
    tmp_path: Path, is_waiting: bool
) -> None:
    members = empty_members()
    with (tmp_path / FILE_NAME).open("xb") as file:
        if is_waiting:
            fcntl.flock(file, fcntl.LOCK_EX)
        BootstrapMark(tmp_path, members).run()
    assert members.is_bootstrap_forced == is_waiting
