"""``qdns service history`` and ``uptime``, and the filters of ``qdns event list``."""

import csv
import json

import pytest
from msgspec.structs import replace

from node.api_types.times import format_time
from node.cli.terminal import Terminal
from node.state.model.command import PutZone
from node.state.model.command_types import ReportProblem
from node.zone.name import from_text
from tests.support.api.fake_cluster import SETTINGS, FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.state.hosts import alias, pool

SHOP = "the-shop-of-a-customer.example.org"
ONE = "192.0.2.1"
REASON = "=1+1 is what the server said, in a sentence that is too long for a narrow terminal"


@pytest.fixture(autouse=True)
def _have_an_outage(cluster: FakeCluster) -> None:
    cluster.do(PutZone(from_text("example.com"), SETTINGS))
    cluster.do(pool(SHOP, ONE))
    for up in (False, True):
        cluster.now_ms += 90_000
        cluster.vote(ONE, up, fqdn=from_text(SHOP), evidence=REASON)


def kinds(text: str) -> list[str]:
    return [row["kind"] for row in json.loads(text)]


def test_history(run_commands: RunCommands) -> None:
    table, other_zone, document = run_commands(
        f"service history {SHOP}", "service history --zone example.com", "service history --json"
    )
    assert f"1m 30s  {SHOP}  {ONE} ({REASON})  {ONE} (failed)" in table.out
    assert "the list reaches back to" in table.err
    assert other_zone.out == "No outages found.\n"
    assert [row["duration_s"] for row in json.loads(document.out)] == [90]


def test_history_reads_all_pages(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cli.commands.service_history._PAGE_ITEMS", 1)
    cluster.vote(ONE, False, fqdn=from_text(SHOP))
    (result,) = run_commands("service history")
    assert result.out.count(SHOP) == 2
    assert "ongoing" in result.out


def test_csv_has_no_formula(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.do(pool("-1-1.example.org", ONE))
    cluster.vote(ONE, False, fqdn=from_text("-1-1.example.org"))
    (result,) = run_commands("service history -o csv")
    ended, lasting = csv.DictReader(result.out.splitlines())
    assert (ended["duration"], ended["endpoints"]) == ("90.0", f"{ONE} ({REASON})")
    assert (lasting["end"], lasting["outcome"]) == ("", "ongoing")
    assert not lasting["service"].startswith("-")


@pytest.mark.parametrize(
    "command", ["service history", "event list", "event list -o wide --kind endpoint.down"]
)
def test_narrow_terminal_loses_no_text(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr("node.cli.terminal.detect", lambda *_, **__: Terminal(width=80))
    (result,) = run_commands(command)
    assert max(map(len, result.out.splitlines())) <= 80
    assert REASON in " ".join(result.out.split())
    assert SHOP in result.out


def test_events_of_a_zone_until_a_time(run_commands: RunCommands, cluster: FakeCluster) -> None:
    until = format_time(cluster.now_ms - 1)
    zone, period = run_commands(
        "event list --zone example.com --json",
        f"event list --kind service.down,service.up --until {until} --json",
    )
    assert kinds(zone.out) == ["zone.created"]
    assert kinds(period.out) == ["service.down"]


def test_names_of_notifications_are_kinds(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.do(ReportProblem("no_quorum", "", detail="no quorum", from_ms=1, until_ms=2))
    down, quorum, problem = run_commands(
        *(f"event list --json --kind {kind}" for kind in ("endpoint.down", "quorum.lost", "problem.started"))
    )
    assert [row["data"]["after"] for row in json.loads(down.out)] == ["down"]
    assert kinds(quorum.out) == ["problem.ended"]
    assert kinds(problem.out) == []


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("event list --kind service.up,endpoint.dwon", "similar kinds: endpoint.down"),
        ("event list --follow --kind nothing.*", "no kind of stored event matches nothing.*"),
        ("event list --service typo.example.org", "there is no service typo.example.org"),
        ("event list --zone typo.test", "there is no zone typo.test"),
        ("event list --follow --until 1h", "cannot be combined"),
        ("event list --since 1h --until 2h", "is later than"),
        ("service history typo.example.org", "there is no service typo.example.org"),
        ("service history --until soon", "is not a time"),
    ],
)
def test_mistakes_are_errors(run_commands: RunCommands, command: str, message: str) -> None:
    (result,) = run_commands(command)
    assert result.code != 0
    assert message in result.err


def test_events_of_a_deleted_service(run_commands: RunCommands) -> None:
    _, events = run_commands(f"service delete {SHOP} --yes", f"event list --service {SHOP} --json")
    assert "service.down" in kinds(events.out)


@pytest.mark.parametrize("format_", [4, 5])
def test_alias_event_names_its_cause(run_commands: RunCommands, cluster: FakeCluster, format_: int) -> None:
    cluster.state = replace(cluster.state, format=format_)
    cluster.do(alias("example.com", "www.example.org"))
    cluster.vote("192.0.2.10", False)
    (result,) = run_commands("event list --service example.com")
    assert "service.records_changed" in result.out
    assert ("the ALIAS follows a change of www.example.org" in result.out) == (format_ == 5)


def test_uptime(run_commands: RunCommands) -> None:
    table, sheet, none, mistake = run_commands(
        f"service uptime {SHOP}",
        f"service uptime {SHOP} --since 2023-11-01 --until 2023-11-02 -o csv",
        "service uptime --zone example.com",
        "service uptime --since 2023-11-31",
    )
    assert table.out.split()[:6] == ["NAME", "UPTIME", "SERVED", "DOWN", "MAINTENANCE", "UNKNOWN"]
    assert "the history of ns2 is left out" in table.err
    assert sheet.out.splitlines() == [
        "name,uptime,served,down,maintenance,unknown,zone,first_day,last_day",
        f"{SHOP},,0,0,0,172800,example.org,2023-11-01,2023-11-02",
    ]
    assert "the whole UTC days from 2023-11-01 to 2023-11-02" in sheet.err
    assert none.out == "No services or ALIAS records found.\n"
    assert mistake.code == 2
