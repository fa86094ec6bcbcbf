"""``qdns quota``, and commands that meet a quota."""

import hashlib
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.state.apply.quotas import QUOTA
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.model.quota_types import Quota
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands


def test_set_show_and_reset(run_commands: RunCommands) -> None:
    results = run_commands(
        "quota set --zone example.org --records 2",
        "quota set --zone example.org --bytes 1MB",
        "zone show example.org",
        "quota list",
        "record add a.example.org A 192.0.2.1",
        "quota set --zone example.org --writes-per-s 5",
        "quota delete --zone example.org",
        "record add a.example.org A 192.0.2.1",
    )
    assert [result.code == 0 for result in results] == [True] * 4 + [False] * 2 + [True] * 2
    assert "5 of 2 records (exceeded)" in results[2].out
    assert "1.0 MB; 2 records" in results[3].out
    assert "quota set --zone example.org --records NUMBER" in results[4].err


def test_writes_wait_for_the_quota(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    pauses: list[int] = []
    monkeypatch.setattr("node.cli.client.time", SimpleNamespace(sleep=pauses.append))
    monkeypatch.setattr("node.api.dispatch.time", SimpleNamespace(monotonic=lambda: sum(pauses)))
    cluster.do(TOKEN.put(ApiToken("ci", hashlib.sha256(b"secret").digest(), ("write",)), force=True))
    cluster.do(QUOTA.put(Quota("client", "ci", (("writes_per_s", 1),))))
    (tmp_path / "token").write_text("secret")
    (tmp_path / "token").chmod(0o600)
    (tmp_path / "zone").write_text("@ SOA ns1 host 9 1 1 1 1\n@ NS ns1\nnew A 192.0.2.1\n")
    lines = [f"record add a{number}.example.org A 192.0.2.1" for number in range(11)]
    lines.append(f"zone import example.org {tmp_path}/zone --yes")
    results = run_commands(*(f"{line} --token-file {tmp_path}/token" for line in lines))
    assert [result.code for result in results] == [0] * 12, results[-1].err
    assert "waiting 1 second" in results[-1].err
