"""``qdns user set --reset-totp``."""

import hashlib
from pathlib import Path

from node.state.apply.tokens import TOKEN
from node.state.model.command_types import AddUserToken, ApiToken, PutUser
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.users import password_hash
from tests.support.cli.results import RunCommands


def test_only_second_factor_and_sessions_end(cluster: FakeCluster, run_commands: RunCommands) -> None:
    Path("token").write_text("qdns_admin")
    cluster.do(TOKEN.put(ApiToken("admin", hashlib.sha256(b"qdns_admin").digest(), ("admin",))))
    password = password_hash()
    cluster.do(PutUser("alice", ("read",), password, totp=b"sealed"))
    cluster.do(AddUserToken("alice", ApiToken("session", bytes(32), (), cluster.now_ms + 60_000)))
    before = cluster.state.users["alice"]
    line = "user set alice --reset-totp --token-file token"
    assert before.totp is not None
    assert len(before.tokens) == 1
    (tried,) = run_commands(f"{line} --dry-run")
    assert tried.code == 12
    assert cluster.state.users["alice"] == before
    reset, again, unknown = run_commands(line, line, line.replace("alice", "bob"))
    after = cluster.state.users["alice"]
    assert after.totp is None
    assert after.tokens == ()
    assert after.scopes == ("read",)
    assert after.password == password
    assert reset.code == 0
    assert "unchanged" not in reset.out
    assert "unchanged" in again.out
    assert unknown.code != 0
    assert list(cluster.state.users) == ["alice"]
