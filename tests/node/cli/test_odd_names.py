"""Names with characters that also mean something on the command line."""

from node.cli.errors import ExitCode
from tests.support.cli.results import RunCommands

SLASHED = "a/b.example.org"


def test_explain_takes_a_name_with_a_slash(run_commands: RunCommands) -> None:
    _, explained = run_commands(f"record set {SLASHED} A 192.0.2.1", f"explain {SLASHED}")
    assert f"{SLASHED}. A 192.0.2.1" in explained.out


def test_endpoint_of_a_service_with_a_slash_can_be_selected(run_commands: RunCommands) -> None:
    created, drained, explained = run_commands(
        f"service create {SLASHED} 192.0.2.1 192.0.2.2 --check none",
        f"endpoint drain {SLASHED}/192.0.2.2/32",
        f"explain {SLASHED}/192.0.2.2",
    )
    assert created.code == ExitCode.DONE, created.err
    assert f"{SLASHED}/192.0.2.2 drained" in drained.out
    assert "drained" in explained.out


def test_wait_takes_any_target_of_a_record(run_commands: RunCommands) -> None:
    _, waited = run_commands("record set old.example.org CNAME a/b.example.net.", "wait a/b.example.net")
    assert waited.code == ExitCode.CONFLICT
    assert "old.example.org" in waited.err


def test_hint_for_a_name_with_a_leading_dash(run_commands: RunCommands) -> None:
    (refused,) = run_commands("explain -a.example.org")
    assert "put -- between" in refused.err


def test_replacing_a_part_of_a_text_advises_word(run_commands: RunCommands) -> None:
    _, replaced = run_commands(
        "record set t.example.org TXT ip4:192.0.2.1", "record replace TXT 192.0.2.1 192.0.2.2"
    )
    assert "add --word" in replaced.err
