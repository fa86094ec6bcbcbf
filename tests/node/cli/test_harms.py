"""How ``qdns`` asks about the harms of a write, with and without a terminal."""

from pathlib import Path

import pytest
import requests

from node.api.dispatch import WARNINGS_MAX
from node.cli.api_errors import value_of
from node.cli.errors import ExitCode, Failure
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import ZONE, FakeCluster
from tests.support.cli.results import RunCommands

TEAM = from_text("team.example.org")
CREATE = "zone create team.example.org --ns ns.example.net"
COMMANDS = pytest.mark.parametrize(
    "command", [CREATE, "apply -f dns.toml", "zone import team.example.org team.zone", "import team.zone"]
)


def add_address(cluster: FakeCluster, name: str) -> None:
    cluster.do(ChangeZone(ZONE, (PutRRset(make_rrset(from_text(name), A, 60, [bytes([192, 0, 2, 1])])),)))


def zone_table(name: str) -> str:
    return f'[[zones]]\nname = "{name}"\nnameservers = ["ns.example.net"]\n'


@pytest.fixture(autouse=True)
def _hidden_name(cluster: FakeCluster, fixed_environment: None) -> None:
    add_address(cluster, "wiki.team.example.org")
    Path("dns.toml").write_text(zone_table("team.example.org"))
    Path("team.zone").write_text(
        "$ORIGIN team.example.org.\n@ 60 SOA ns.example.net. host 1 3600 600 604800 60\n@ 60 NS ns.example.net.\n"
    )


@pytest.fixture(name="questions")
def _questions(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Give the command a terminal at which the user answers yes, and return the questions."""
    questions: list[str] = []

    def agree(question: str, **_options: object) -> bool:
        questions.append(question)
        return True

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", agree)
    return questions


@COMMANDS
def test_yes_of_a_pipeline_accepts_no_harm(
    cluster: FakeCluster, run_commands: RunCommands, questions: list[str], command: str
) -> None:
    (result,) = run_commands(f"{command} --yes")
    assert result.code == ExitCode.USAGE
    assert result.err.count("wiki.team.example.org") == 1
    assert "add --accept-loss" in result.err
    assert questions == []
    assert TEAM not in cluster.state.zones


@COMMANDS
def test_accept_loss_does(cluster: FakeCluster, run_commands: RunCommands, command: str) -> None:
    (result,) = run_commands(f"{command} --yes --accept-loss")
    assert "wiki.team.example.org" in result.err
    assert TEAM in cluster.state.zones


def test_undo_deletes_dnssec_keys_only_on_purpose(cluster: FakeCluster, run_commands: RunCommands) -> None:
    Path("dns.toml").write_text(zone_table("shop.test") + "dnssec = true\n")
    run_commands("apply -f dns.toml --yes")
    undo = f"undo {cluster.state.index} --yes"
    (refused,) = run_commands(undo)
    assert "with its DNSSEC keys" in refused.err
    assert from_text("shop.test") in cluster.state.signing
    run_commands(f"{undo} --accept-loss")
    assert from_text("shop.test") not in cluster.state.zones


def test_retry_after_a_lost_response_reports_the_accepted_write(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    lost: list[requests.Response] = []

    def lose_first_success(method: str, response: requests.Response) -> object:
        if method == "PUT" and response.ok and not lost:
            lost.append(response)
            raise Failure("outcome unknown", ExitCode.UNKNOWN)
        return value_of(method, response)

    monkeypatch.setattr("node.cli.client.value_of", lose_first_success)
    (result,) = run_commands(f"{CREATE} --accept-loss")
    assert lost
    assert result.code == ExitCode.DONE


def test_import_with_a_known_harm_stages_nothing(cluster: FakeCluster, run_commands: RunCommands) -> None:
    entry_count = len(cluster.entries)
    run_commands("import team.zone --yes")
    assert len(cluster.entries) == entry_count


@COMMANDS
def test_terminal_asks_once(
    cluster: FakeCluster, run_commands: RunCommands, questions: list[str], command: str
) -> None:
    (result,) = run_commands(command)
    assert result.err.count("wiki.team.example.org") == 1
    assert len(questions) == 1
    assert TEAM in cluster.state.zones


@pytest.mark.parametrize(
    "command",
    [
        "plan -f dns.toml",
        f"{CREATE} --dry-run",
        "zone diff team.example.org team.zone",
        "import team.zone --dry-run",
    ],
)
def test_preview_says_that_the_change_needs_consent(run_commands: RunCommands, command: str) -> None:
    (result,) = run_commands(command)
    assert result.code == ExitCode.DIFFERENT
    assert "--accept-loss" in result.out


def test_question_shows_more_harms_than_a_header_holds(
    cluster: FakeCluster, run_commands: RunCommands, questions: list[str]
) -> None:
    zones = [f"z{number}.example.org" for number in range(WARNINGS_MAX + 2)]
    for zone in zones:
        add_address(cluster, f"wiki.{zone}")
    Path("dns.toml").write_text("".join(map(zone_table, zones)))
    (result,) = run_commands("apply -f dns.toml")
    assert [zone for zone in zones if f"wiki.{zone}" not in result.err] == []
    assert len(questions) == 1


@pytest.mark.parametrize("command", [CREATE, "zone import team.example.org team.zone", "import team.zone"])
def test_yes_counts_only_for_the_harms_that_were_shown(
    cluster: FakeCluster, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    answers = iter([True, False])

    def answer_while_a_colleague_writes(_question: str, **_options: object) -> bool:
        add_address(cluster, "chat.team.example.org")
        return next(answers)

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", answer_while_a_colleague_writes)
    (result,) = run_commands(command)
    assert result.code == ExitCode.USAGE
    assert "chat.team.example.org" in result.err
    assert TEAM not in cluster.state.zones


def test_import_that_is_too_large_to_try_is_judged_as_a_whole(
    cluster: FakeCluster, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Alone, the subzone would hide a name. But the file of its parent deletes that name."""
    monkeypatch.setattr("node.api.v1.zone_imports.TRIED_CHANGES_MAX", 2)
    Path("zones").mkdir()
    Path("team.zone").rename("zones/team.example.org.zone")
    (export,) = run_commands("zone export example.org")
    kept = [line for line in export.out.splitlines() if "wiki" not in line]
    Path("zones/example.org.zone").write_text("\n".join(kept) + "\n")
    (result,) = run_commands("import zones --yes")
    assert result.code == ExitCode.DONE
    assert TEAM in cluster.state.zones


@pytest.mark.usefixtures("questions")
def test_confirmed_import_is_staged_once(cluster: FakeCluster, run_commands: RunCommands) -> None:
    run_commands("import team.zone")
    assert TEAM in cluster.state.zones
    assert not cluster.state.imports


def test_harm_of_a_zone_that_is_left_out_does_not_stop_the_others(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    Path("zones").mkdir()
    Path("zones/other.test.zone").write_text(
        Path("team.zone").read_text().replace("team.example.org", "other.test")
    )
    # This serial is a conflict, which only the node finds.
    serial = cluster.state.zones[ZONE].serial + 2**31 - 1
    Path("zones/example.org.zone").write_text(
        f"$ORIGIN example.org.\n@ 60 SOA ns1 host {serial} 3600 600 604800 60\n@ 60 NS ns1\nns1 60 A 192.0.2.53\n"
        "wiki.team 60 A 192.0.2.1\nteam 60 NS ns.example.net.\n"
    )
    (result,) = run_commands("import zones --yes")
    assert result.code == ExitCode.CONFIG
    assert from_text("other.test") in cluster.state.zones
