"""``set`` changes what is given, and keeps the rest."""

import json
from typing import Any

import pytest

from node.cli.errors import ExitCode
from tests.support.cli.results import RunCommands

WWW = "www.example.org"


@pytest.mark.parametrize(
    ("kind", "name", "first", "second", "expected"),
    [
        ("zone", "example.org", "--retry 7m", "--default-ttl 5m", {"retry_s": 420, "default_ttl": 300}),
        ("service", WWW, "--fall 4", "--rise 5", {"fall": 4, "rise": 5}),
        ("endpoint", f"{WWW}/192.0.2.10", "--name a", "--site fra", {"name": "a", "site": "fra"}),
    ],
)
def test_set_keeps_other_settings(
    run_commands: RunCommands, kind: str, name: str, first: str, second: str, expected: dict[str, Any]
) -> None:
    empty, *changed, shown = run_commands(
        f"{kind} set {name}",
        f"{kind} set {name} {first}",
        f"{kind} set {name} {second}",
        f"{kind} show {name} --json",
    )
    assert "nothing to change" in empty.err
    assert all(" changed\n" in result.out for result in changed), changed
    row = json.loads(shown.out)
    assert {key: row.get("definition", row)[key] for key in expected} == expected


def test_token_keeps_its_secret(run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    [created] = run_commands("token create ci --scope admin")
    monkeypatch.setenv("QDNS_TOKEN", created.out.strip())
    changed, shown = run_commands("token set ci --scope admin --scope read", "token show ci --json")
    assert json.loads(shown.out)["scopes"] == ["admin", "read"], changed


def test_create_refuses_what_exists(run_commands: RunCommands) -> None:
    for line in (
        f"endpoint create {WWW}/192.0.2.9",
        "class create eu",
    ):
        assert [result.code for result in run_commands(line, line)] == [ExitCode.DONE, ExitCode.CONFLICT], line
