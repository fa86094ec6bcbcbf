"""Refuses a start that would create a second cluster, or seed one instead of finishing a restore."""

import dataclasses
from pathlib import Path

import structlog

from node.cluster.restore import RESTORE_MARK, CannotRestore, claim_data_dir, read_backup
from node.config.machine import created_mark
from node.config.model import Config
from node.daemon.settings import NodeSettings, StartError
from node.util.files import replace_file
from node.util.paths import exists
from raft.errors import EXIT_TRY_AGAIN

logger = structlog.get_logger()


def refuse_unfinished_restore(config: Config) -> None:
    """Raise ``StartError`` after an interrupted restore: the node could seed the cluster from the file instead."""
    mark = config.data_dir / RESTORE_MARK
    if exists(mark):
        raise StartError(
            f"a restore into {config.data_dir} was interrupted: run `qdns restore FILE` again, with the same backup. "
            f"To start the node without it, delete the file {mark}"
        )


def refuse_second_cluster(config: Config) -> None:
    """Raise ``StartError`` if the first node has lost its data.

    If that node started, it would create an empty cluster beside the real one.
    """
    mark = created_mark(config)
    if mark is not None and exists(mark) and not exists(config.data_dir / "journal"):
        raise StartError(
            f"{config.node.name} has lost its data in {config.data_dir}, unless its volume is not mounted yet. "
            f"If the data is lost, run `qdns node replace {config.node.name}` on another node, and follow the steps "
            "that it prints. If no other node is left, use `qdns restore`",
            EXIT_TRY_AGAIN,
        )


def mark_created(settings: NodeSettings) -> None:
    """Write the file for ``refuse_second_cluster``, once the first node has a journal."""
    mark = created_mark(settings.config)
    if mark is None or not settings.raft.may_bootstrap or exists(mark):
        return
    text = b"This node has created its cluster. While this file exists, it does not start without its data.\n"
    try:
        replace_file(mark, text)
    except OSError as error:  # the renewal reports a folder that the node cannot write to
        logger.warning("config.note", detail=f"cannot write {mark}: {error.strerror}")


def with_backup(
    settings: NodeSettings, path: Path, cluster: str | None, descriptor: int | None
) -> NodeSettings:
    """Check the backup and claim the data directory for it. Raises ``StartError``."""
    if settings.raft.role == "replica":
        raise StartError(
            f"{settings.config.node.name} is a replica and cannot restore a backup; run qdns restore on a voter, "
            "and start this node with qdns run"
        )
    if not settings.raft.may_bootstrap:
        raise StartError(
            f"{settings.config.node.name} has joined a cluster; to restore a backup here, remove the other [[nodes]] "
            f"from {settings.config.path}, and let those machines join again afterwards"
        )
    try:
        backup = read_backup(path, settings.config.cluster.name, cluster, settings.keyring, descriptor)
        if settings.raft.data_dir is not None:
            claim_data_dir(settings.raft.data_dir, backup)
    except CannotRestore as error:
        raise StartError(str(error)) from None
    # The operator asks for a new cluster, and a machine may be lost for good.
    raft = dataclasses.replace(settings.raft, is_bootstrap_forced=True)
    return dataclasses.replace(settings, raft=raft, restore=backup)
