"""``qdns zone create`` and ``qdns zone delete`` where they would take working names out of DNS."""

import re
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.cli.errors import ExitCode
from node.dns.lookup import lookup
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.documents import ROOT

CREATE = "zone create team.example.org --ns ns.example.net"
LOST = "with the zone team.example.org, 1 name in example.org stops resolving: wiki.team.example.org;"
DELETE = "zone delete team.example.org"
LOST_DELEGATION = "the delegation of team.example.org in example.org is deleted"
TEAM = from_text("team.example.org")


def wiki_resolves(cluster: FakeCluster) -> bool:
    return bool(lookup(cluster.state.zones, from_text("wiki.team.example.org"), A).answer)


@pytest.fixture(autouse=True)
def _wiki(run_commands: RunCommands) -> None:
    run_commands("record set wiki.team.example.org A 192.0.2.1")


def test_without_a_terminal_accept_loss_is_needed(run_commands: RunCommands, cluster: FakeCluster) -> None:
    refused, dry_run = run_commands(CREATE, f"{CREATE} --dry-run")
    assert refused.code == ExitCode.USAGE
    assert dry_run.code == ExitCode.DIFFERENT
    assert "add --accept-loss" in refused.err
    assert wiki_resolves(cluster)

    created, repeated = run_commands(f"{CREATE} --accept-loss", CREATE)
    assert [each.err.count(LOST) for each in (refused, dry_run, created)] == [1, 1, 1]
    assert not wiki_resolves(cluster)
    assert "already exists" in repeated.err


@pytest.mark.parametrize("agrees", [True, False])
def test_a_terminal_asks(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, agrees: bool
) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: agrees)
    assert run_commands(CREATE)[0].err.count(LOST) == 1
    assert (TEAM in cluster.state.zones) is agrees


def test_the_advice_keeps_the_names(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands("record set team.example.org CNAME wiki.team.example.org")
    advice = run_commands(f"{CREATE} --dry-run")[0].err
    ((heading, page),) = re.findall(r'the steps under "(.+)" in (\S+)', advice)
    section = (ROOT / page).read_text().partition(f"### {heading}\n")[2].partition("\n#")[0]
    steps = section.partition("\n1. ")[2].replace("example.com", "example.org")
    export, import_, delete_cname, delegate, delete = re.findall(r"`qdns ([^`]+)`", steps)

    run_commands(export)
    file = Path(export.split()[-1])
    kept = [line for line in file.read_text().splitlines() if "team" in line or line.startswith("$ORIGIN")]
    file.write_text("\n".join([*kept, "team NS ns1.example.net."]).replace("CNAME", "ALIAS"))
    results = run_commands(f"{import_} --yes", delete_cname, delegate, f"{delete} --yes")

    assert [result.code for result in results] == [0, 0, 0, 0]
    assert [result.err for result in results if "out of DNS" in result.err] == []
    assert TEAM in cluster.state.zones
    assert wiki_resolves(cluster)


def test_no_confirmation_hides_a_service(run_commands: RunCommands) -> None:
    create = "zone create www.example.org --ns ns.example.net --yes"
    refused, _, created = run_commands(create, "service delete www.example.org --yes", create)
    assert refused.code == ExitCode.CONFLICT
    assert "hint: delete the service www.example.org first" in refused.err
    assert created.code == ExitCode.DONE


@pytest.fixture(name="moved_subzone")
def _moved_subzone(run_commands: RunCommands) -> None:
    run_commands(
        "dnssec sign example.org", "zone create team.example.org --ns ns.provider.example --accept-loss"
    )


@pytest.fixture(name="format_4")
def _format_4(cluster: FakeCluster) -> None:
    """The upgrade is not finished, so the log refuses no loss of a parent's record, and ``qdns`` must warn."""
    cluster.state = replace(cluster.state, format=4)


@pytest.mark.usefixtures("moved_subzone")
def test_refused_deletion_says_how_to_keep_the_delegation(run_commands: RunCommands) -> None:
    (refused,) = run_commands(f"{DELETE} --yes")
    (keep,) = re.findall(r"record set [^;]*", refused.err)
    *_, shown = run_commands(keep, f"{DELETE} --yes", "record show team.example.org --zone example.org")
    assert "ns.provider.example" in shown.out


@pytest.mark.usefixtures("moved_subzone", "format_4")
def test_deletion_warns_once_before_the_question(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def answer(question: str, **_options: object) -> str:
        sys.stderr.write(question)
        return "team.example.org"

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.prompt", answer)
    before, after = run_commands(DELETE)[0].err.split("Type team.example.org")
    assert before.count(LOST_DELEGATION) == 1
    assert LOST_DELEGATION not in after
    assert TEAM not in cluster.state.zones


@pytest.mark.usefixtures("moved_subzone", "format_4")
@pytest.mark.parametrize(
    ("option", "code"), [("--yes", ExitCode.DONE), ("--dry-run", ExitCode.DIFFERENT), ("", ExitCode.USAGE)]
)
def test_deletion_warns_without_standard_input(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch, option: str, code: ExitCode
) -> None:
    monkeypatch.setattr("sys.stdin", None)
    (result,) = run_commands(f"{DELETE} {option}")
    assert result.code == code
    assert result.err.count(LOST_DELEGATION) == 1


@pytest.mark.usefixtures("moved_subzone")
def test_another_comment_keeps_the_delegation(run_commands: RunCommands) -> None:
    *_, deleted, shown = run_commands(
        f"record set team.example.org DS 4711 13 2 {'ab' * 32} --zone example.org --accept-loss",
        "record set team.example.org NS ns.provider.example. --zone example.org --comment moved",
        f"{DELETE} --yes",
        "record show team.example.org",
    )
    assert deleted.err == ""
    assert "ns.provider.example" in shown.out
    assert "4711 13 2" in shown.out


@pytest.mark.usefixtures("format_4")
def test_replacing_a_cname_needs_confirmation(run_commands: RunCommands) -> None:
    run_commands("dnssec sign example.org", "record set team.example.org CNAME pages.example.net.")
    (refused,) = run_commands(CREATE)
    assert refused.code == ExitCode.USAGE
    assert "the CNAME of team.example.org in example.org is deleted" in refused.err
