"""Commands leave nothing out in silence."""

import json

import pytest

from node.api_types.records import RRsetRow
from node.cli.commands import doctor
from node.cli.commands.record import COLUMNS, ListedRecord
from node.cli.decoding import decode
from node.cli.output import table_lines
from node.cli.terminal import Terminal
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import ZONE, FakeCluster
from tests.support.cli.results import Qdns, RunCommands
from tests.support.state.machine import rrset

SINCE = "--since 2000-01-01T00:00:00Z"
FINDING = "the DS record in the parent zone matches no key-signing key of the zone, so resolvers refuse it"
ADVICE = "delete the DS record at your registrar, and wait until it has expired from the caches of resolvers"


def write_records(cluster: FakeCluster, count: int) -> list[int]:
    first = cluster.state.index + 1
    for number in range(count):
        cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", f"192.0.2.{number}")),)))
    return list(range(first, first + count))


@pytest.mark.parametrize(("command", "usual_count"), [("list", 50), ("audit", 20)])
def test_since_lists_all_pages(
    run_commands: RunCommands,
    cluster: FakeCluster,
    monkeypatch: pytest.MonkeyPatch,
    command: str,
    usual_count: int,
) -> None:
    monkeypatch.setattr("node.cli.commands.event.LIMIT_MAX", 25)
    indexes = write_records(cluster, 70)
    whole, newest = run_commands(f"event {command} {SINCE} -o json", f"event {command} -o json")

    assert [row["index"] for row in json.loads(whole.out) if row["index"] >= indexes[0]] == indexes
    assert whole.err == ""
    assert [row["index"] for row in json.loads(newest.out)] == indexes[-usual_count:]
    assert "there are earlier" in newest.err


def test_deleted_events_are_mentioned(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 20)
    write_records(cluster, 30)
    old, recent = run_commands(f"event list {SINCE}", "event list --since 2100-01-01T00:00:00Z")
    assert "are no longer kept" in old.err
    assert recent.err == ""


@pytest.mark.parametrize("width", [50, 80, 100])
def test_narrow_table_shows_that_a_record_is_disabled(run_commands: RunCommands, width: int) -> None:
    name = f"{'a' * 60}.example.org"
    _, shown = run_commands(
        f"record set {name} TXT {'b' * 200} --disabled --comment {'c' * 200}", f"record show {name} -o json"
    )
    row = decode(RRsetRow, json.loads(shown.out)[0])
    _, line = table_lines([ListedRecord(row, row.rdatas[0])], COLUMNS, Terminal(width=width))
    assert "disabled" in line
    assert len(line) == width


def test_comment_that_removes_records_is_warned_of(run_commands: RunCommands) -> None:
    command = "record set mail.example.org A 192.0.2.1"
    _, both, one = run_commands(
        f"{command} 192.0.2.2", f"{command} 192.0.2.2 --comment a", f"{command} --comment b"
    )
    assert both.err == ""
    assert "this removes 192.0.2.2, because" in one.err
    assert "qdns record add --comment" in one.err


def test_subzone_needs_no_registrar(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("lab", "NS", "ns1.example.org.")),)))
    names = ("lab.example.org", "shop.example.org", "example.com")
    delegated, below, other = run_commands(*(f"zone create {name} --ns ns.example.net" for name in names))
    assert "no registrar: your zone example.org delegates it" in delegated.out
    assert "add NS records for it to your zone example.org" in below.out
    assert "at your registrar" in other.out


@pytest.fixture(name="narrow_terminal")
def _narrow_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.cli.terminal.detect", lambda *_, **__: Terminal(is_terminal=True, width=80))


@pytest.mark.usefixtures("narrow_terminal")
@pytest.mark.parametrize(("verdict", "hint"), [("warning", ADVICE), ("ok", ADVICE), ("warning", "")])
def test_terminal_shows_the_advice_of_doctor(
    qdns: Qdns, monkeypatch: pytest.MonkeyPatch, verdict: doctor.Verdict, hint: str
) -> None:
    monkeypatch.setattr(doctor, "run_checks", lambda _: [doctor.CheckResult("zone", verdict, FINDING, hint)])
    output = qdns("doctor").out
    words = " ".join(output.split())
    assert f"zone: {FINDING}" in words
    assert (f"next: {ADVICE}" in words) == bool(hint)
    assert max(map(len, output.splitlines())) <= 80


@pytest.mark.usefixtures("narrow_terminal")
def test_csv_of_doctor_keeps_its_last_column_on_a_terminal(qdns: Qdns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "run_checks", lambda _: [doctor.CheckResult("zone", "warning", "text", "hint")])
    assert qdns("doctor", "-o", "csv").out.splitlines()[1:] == ["zone,warning,text,hint"]


@pytest.mark.usefixtures("narrow_terminal")
def test_terminal_shows_the_state_of_a_signed_zone(run_commands: RunCommands, cluster: FakeCluster) -> None:
    sign(cluster)
    table, document = run_commands("dnssec status", "dnssec status -o json")
    assert f"example.org: {json.loads(document.out)[0]['text']}" in " ".join(table.out.split())


@pytest.mark.usefixtures("narrow_terminal")
def test_terminal_shows_the_reason_for_the_state_of_a_delegation(run_commands: RunCommands) -> None:
    table, document = run_commands("zone list -o wide", "zone list -o json")
    assert json.loads(document.out)[0]["delegation"]["detail"] in " ".join(table.out.split())
