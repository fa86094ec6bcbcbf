"""Only the audited version of PySyncObj is accepted, and only its election and log code is used."""

import importlib.metadata
import re
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pysyncobj.syncobj
import pytest
from pysyncobj import SyncObj
from pysyncobj.dns_resolver import DnsCachingResolver
from pysyncobj.fast_queue import FastQueue
from pysyncobj.journal import FileJournal, MetaStorer, ResizableFile
from pysyncobj.serializer import Serializer
from pysyncobj.tcp_connection import TcpConnection
from pysyncobj.tcp_server import TcpServer

from raft.consensus import pysyncobj_adapter
from raft.errors import EXIT_WRONG_SETUP, RaftError
from raft.proposal import Committed
from tests.raft.nodes import ThreeNodes
from tests.sim.run import run_seed
from tests.support.wait import wait_until


def test_audited_version_is_accepted() -> None:
    pysyncobj_adapter.check_version()


def test_other_version_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importlib.metadata, "version", lambda _name: "0.3.18")
    with pytest.raises(RaftError, match=r"0\.3\.18 is installed") as refusal:
        pysyncobj_adapter.check_version()
    assert refusal.value.exit_code == EXIT_WRONG_SETUP


def test_changed_source_file_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = Path(pysyncobj.syncobj.__file__).parent
    for name in pysyncobj_adapter.DIGESTS:
        (tmp_path / f"{name}.py").write_bytes((folder / f"{name}.py").read_bytes())
    monkeypatch.setattr(pysyncobj.syncobj, "__file__", str(tmp_path / "syncobj.py"))
    pysyncobj_adapter.check_version()
    (tmp_path / "syncobj.py").write_bytes((folder / "syncobj.py").read_bytes() + b"\n")
    (tmp_path / "node.py").unlink()
    with pytest.raises(RaftError, match=r"node, syncobj in .* differ"):
        pysyncobj_adapter.check_version()


UNUSED: dict[str, list[tuple[Any, str]]] = {
    "journal": [(FileJournal, "__init__"), (ResizableFile, "__init__"), (MetaStorer, "__init__")],
    "snapshots": [
        (Serializer, name)
        for name in ("serialize", "deserialize", "getTransmissionData", "setTransmissionData")
    ],
    "fork": [("os", "fork")],
    "pickles": [("pysyncobj.pickle", "loads"), ("pysyncobj.pickle", "dumps"), ("pickle", "loads")],
    "connections": [(TcpConnection, "__init__"), (TcpServer, "__init__")],
    "names": [(DnsCachingResolver, "resolve"), ("socket", "getaddrinfo")],
    "queue": [(FastQueue, "put_nowait"), ("pysyncobj.pipe_notifier.PipeNotifier", "__init__")],
    "methods": [(SyncObj, "_applyCommand"), (SyncObj, "_SyncObj__doApplyCommand")],
    "membership": [
        (SyncObj, f"_SyncObj__{name}") for name in ("doChangeCluster", "updateClusterConfiguration")
    ],
}


def forbidden(part: str) -> ExitStack:
    """Patch an unused part of PySyncObj so that any call to it fails the test."""

    def fail(*_arguments: object, **_keywords: object) -> None:
        raise AssertionError(f"the library's {part} are used")

    stack = ExitStack()
    for owner, name in UNUSED[part]:
        if isinstance(owner, str):
            stack.enter_context(patch(f"{owner}.{name}", fail))
        else:
            stack.enter_context(patch.object(owner, name, fail))
    return stack


def test_unused_pysyncobj_code_is_not_called_in_a_real_cluster(tmp_path: Path) -> None:
    cluster = ThreeNodes(tmp_path)
    with ExitStack() as stack:
        for part in UNUSED:
            stack.enter_context(forbidden(part))
        try:
            cluster.start()
            for number, name in enumerate([cluster.leader(), *cluster.followers()]):
                assert isinstance(cluster.propose(name, str(number)), Committed)
            wait_until(
                lambda: all(len(each.commands) == 3 for each in cluster.state_machines.values()), "all three"
            )
        finally:
            cluster.stop()


def test_unused_pysyncobj_code_is_not_called_in_the_simulation() -> None:
    with ExitStack() as stack:
        for part in UNUSED:
            stack.enter_context(forbidden(part))
        assert run_seed(7, 3.0).messages > 0


USED = ("_onTick", "_SyncObj__onBecomeLeader", "_SyncObj__sendAppendEntries", "_SyncObj__onMessageReceived")


def test_pysyncobj_elects_replicates_and_commits_in_a_real_cluster(tmp_path: Path) -> None:
    cluster = ThreeNodes(tmp_path)
    with ExitStack() as stack:
        calls = {
            name: stack.enter_context(
                patch.object(SyncObj, name, autospec=True, side_effect=getattr(SyncObj, name))
            )
            for name in USED
        }
        stack.callback(cluster.stop)
        cluster.start()
        assert isinstance(cluster.propose(cluster.leader(), "by the library"), Committed)
    assert [name for name in USED if not calls[name].called] == []
    received = [call.args[2] for call in calls["_SyncObj__onMessageReceived"].call_args_list]
    assert {message["type"] for message in received} == {
        "request_vote",
        "response_vote",
        "append_entries",
        "next_node_idx",
    }
    commands = [entry[0] for message in received for entry in message.get("entries", ())]
    assert b"\0by the library" in commands


def test_only_the_adapter_uses_private_names_of_pysyncobj() -> None:
    private = {name for name in vars(SyncObj) if re.match(r"_[a-z]", name)}
    pattern = re.compile("|".join(["_SyncObj__", r"\._library\b", *(rf"\.{name}\(" for name in private)]))
    sources = Path(pysyncobj_adapter.__file__).parents[1].rglob("*.py")
    assert [path.name for path in sources if pattern.search(path.read_text())] == ["pysyncobj_adapter.py"]
