"""The printed commands create and maintain the certificates of a cluster."""

import re
import shlex
from pathlib import Path

import pytest

from node.cli.main import main
from node.config.reader import load
from node.daemon.settings import tls_files
from raft.identity import NodeIdentity
from raft.network.tls import check_files
from tests.support.documents import ROOT, blocks


def run(line: str) -> None:
    program, *words = shlex.split(line)
    assert program == "qdns", line
    assert main(words) == 0, line


def test_operations(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After all steps of the section, in their order, every node accepts its files."""
    monkeypatch.chdir(tmp_path)
    page = ROOT / "docs" / "reference" / "certificates.md"
    (create,) = blocks(page, "", heading="Offline CA")
    run(create)
    section = page.read_text().partition("\n## Offline CA\n")[2].partition("\n## ")[0]
    steps = re.findall(r"`(qdns cert [^`]+)`", section)
    assert len(steps) == 6
    nodes = ("ns1", "ns2", "ns3")
    for step in steps:
        for node in (*nodes, "ns4") if "NODE" in step else ("",):
            run(step.replace("NODE", node))
    for node in nodes:
        tls = load("cluster.toml", {}, node).cluster.tls
        assert tls is not None
        check_files(tls_files(tls, {}), NodeIdentity("prod", node, "voter"))
