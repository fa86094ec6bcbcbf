"""``-o csv``, which people open in spreadsheets."""

import csv
import io

import pytest

from node.api_types.stats import Statistics
from node.cli.output import Column, Printer
from node.cli.terminal import Terminal
from tests.node.cli.fake import Serve, complete
from tests.support.cli.results import Qdns, RunCommands


def read_rows(text: str) -> list[list[str]]:
    return list(csv.reader(io.StringIO(text, newline="")))


@pytest.mark.parametrize(
    ("value", "cell"),
    [
        *((text, f"'{text}") for text in ("=1+1", "+1", "-1+1", "-A1", "@SUM(A1)", "\t=1", "-1\n=1")),
        *((text, f"'{text}") for text in (" =1", "\n=1", "\u00a0@A1")),
        *((text, text) for text in (" a", "a=1", "a\r\n=1", "a\n=1", "a\n", "-", "-5")),
        ("\r=1", r"'\x0d=1"),
        ("a\r=1", r"a\x0d=1"),
        ("\x1b[2J \x9b", r"\x1b[2J \x9b"),
        (r'"C:\\build\\x86"', r'"C:\\build\\x86"'),
        (-5, "-5"),
        (-0.00001, "-1e-05"),
    ],
)
def test_cell_stays_one_text_or_number(value: object, cell: str) -> None:
    lines: list[str] = []
    Printer(Terminal(), "csv", write=lines.append).rows([value], [Column("NOTE", lambda row: row)], str)
    assert read_rows("\n".join(lines)) == [["note"], [cell]]


def test_audit_export_has_no_formula(run_commands: RunCommands) -> None:
    _, exported, as_json = run_commands(
        "record set a.example.org A 192.0.2.1 --reason =1+1", "event audit -o csv", "event audit -o json"
    )
    entry = list(csv.DictReader(io.StringIO(exported.out)))[-1]
    assert entry["why"] == "'=1+1"
    assert entry["change"].startswith("'+ record")
    assert '"=1+1"' in as_json.out


def test_statistics_have_a_row_for_each_key(qdns: Qdns, serve: Serve) -> None:
    reply = complete(Statistics, queries=2000, items=[{"key": "example.org", "queries": 1500}])
    serve({"GET /v1/stats": {"body": reply}})
    assert qdns("stats", "--by", "zone", "-o", "csv").out == "zone,queries,share\nexample.org,1500,75.0%\n"


@pytest.mark.parametrize(
    ("line", "row"),
    [
        ("service show www.example.org", ["fqdn", "www.example.org"]),
        ("record set a.example.org A 192.0.2.1", ["rdatas.0", "192.0.2.1"]),
    ],
)
def test_object_has_a_row_for_each_field(run_commands: RunCommands, line: str, row: list[str]) -> None:
    (result,) = run_commands(f"{line} -o csv")
    rows = read_rows(result.out)
    assert rows[0] == ["field", "value"]
    assert row in rows


def test_stream_has_its_titles_once() -> None:
    lines: list[str] = []
    out = Printer(Terminal(), "csv", write=lines.append)
    out.item({"about": "ns1", "is": "up"})
    out.item({"about": "ns2", "is": None})
    assert lines == ["about,is", "ns1,up", "ns2,"]


def test_followed_events_are_csv(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_arguments: object) -> None:
        raise KeyboardInterrupt

    serve("degraded")
    monkeypatch.setattr("node.cli.commands.event._request_until_answered", interrupt)
    assert qdns("event", "follow", "-o", "csv").out == qdns("events", "-n", "10", "-o", "csv").out
