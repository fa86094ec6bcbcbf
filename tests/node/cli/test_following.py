"""``--watch`` and ``--follow``."""

import json
from dataclasses import replace
from typing import Any

import pytest

from node.api_types.status import ClusterStatus
from node.cli import status_view
from node.cli.decoding import decode
from node.cli.output import Printer
from node.cli.terminal import Terminal
from node.cli.watch import watch
from tests.node.cli.fake import FakeNode, Serve, problem, scene
from tests.support.cli.results import Qdns
from tests.support.sleeps import replace_sleep


@pytest.fixture(name="steps")
def fixture_steps(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Functions to call in the pauses of a watch. After the last one there is a KeyboardInterrupt."""
    steps: list[Any] = []

    def pause(_seconds: float) -> None:
        if not steps:
            raise KeyboardInterrupt
        steps.pop(0)()

    replace_sleep(monkeypatch, pause)
    return steps


def change(node: FakeNode, **answers: Any) -> None:
    node.answers["GET /v1/status"] = {"body": scene("healthy")["GET /v1/status"]["body"] | answers}


def test_watch_in_pipe_prints_changes(qdns: Qdns, serve: Serve, steps: list[Any]) -> None:
    node = serve("healthy")
    steps += [
        lambda: change(node, leader="ns2", term=13),
        lambda: node.answers.update({"GET /v1/status": problem(503, "not_ready", "it is starting")}),
        lambda: change(node, services=[]),
    ]
    result = qdns("status", "-w")
    assert result.code == 130
    expected = [
        "14:12:03  cluster  healthy  leader ns1",
        "14:12:03  node ns1  ● ready",
        "14:12:03  node ns2  ● ready",
        "14:12:03  node ns3  ● ready",
        "14:12:03  service api.example.com  2 of 3 in DNS  ● 2 up  ◌ 1 standby",
        "14:12:03  push knot-eu  ● synced",
        "14:12:03  cluster  healthy  leader ns2",
        "14:12:03  cluster  no node is ready",
        "14:12:03  cluster  healthy  leader ns1",
        "14:12:03  service api.example.com  gone",
    ]
    assert result.out.splitlines() == expected


def test_watch_as_json_lines(qdns: Qdns, serve: Serve, steps: list[Any]) -> None:
    assert steps == []
    serve("healthy")
    result = qdns("services", "-w", "1s", "-o", "jsonl")
    expected = {
        "at": "2026-11-22T14:12:03.000Z",
        "about": "service api.example.com",
        "is": "2 of 3 in DNS  ● 2 up  ◌ 1 standby",
    }
    assert [json.loads(line) for line in result.out.splitlines()] == [expected]


def test_watch_on_terminal_redraws_screen(steps: list[Any]) -> None:
    status = decode(ClusterStatus, scene("degraded")["GET /v1/status"]["body"])
    written: list[str] = []
    terminal = Terminal(is_terminal=True, width=80)
    out = replace(Printer(terminal), write=written.append)
    steps.append(lambda: None)
    with pytest.raises(KeyboardInterrupt):
        watch(out, 1.0, lambda: status, status_view.show, status_view.parts)
    clear, first, second = written
    assert clear == "\x1b[2J"
    assert first == second
    assert first.startswith("\x1b[Hwww.example.com is degraded. Cluster prod is degraded")
    assert first.endswith("\x1b[K\x1b[J")
    assert first.count("\n") < 24


def events_page(events: list[Any], index: int, *, gap: bool = False) -> dict[str, Any]:
    return {"body": {"items": events, "next": None, "gap": gap}, "headers": {"Qdns-Index": str(index)}}


def test_follow_events(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    events = scene("degraded")["GET /v1/events"]["items"]
    after = "GET /v1/events?after={}&limit=1000&index={}&wait=2500ms"
    serve(
        {
            "GET /v1/events": events_page(events[:3], 48190),
            after.format("48190.0", 48190): events_page(events[3:5], 48194),
            after.format("48190.2", 48194): events_page([], 48194, gap=True),
        }
    )
    remaining = iter(range(2))
    flush = Printer.flush

    def flush_(out: Printer) -> None:
        flush(out)
        if next(remaining, None) is None:
            raise KeyboardInterrupt

    monkeypatch.setattr(Printer, "flush", flush_)
    result = qdns("event", "list", "--follow", "--verbose")
    *lines, last = result.out.splitlines()
    expected = "14:08:02    48190  vote.cast         www.example.com. 2001:db8::12  ns2 voted down: HTTP 503"
    assert result.code == 130
    assert lines[2] == expected
    assert [each["kind"] for each in events[:5]] == [line.split()[2] for line in lines]
    assert last.startswith("(some events are missing")


def test_follow_events_after_outage(qdns: Qdns, serve: Serve, steps: list[Any]) -> None:
    events = scene("degraded")["GET /v1/events"]["items"]
    after_first = "GET /v1/events?after=48190.0&limit=1000&index=48190&wait=2500ms"
    not_ready = problem(503, "not_ready", "it is starting")
    node = serve({"GET /v1/events": events_page(events[:3], 48190), after_first: not_ready})
    later = "GET /v1/events?after=48190.2&limit=1000&index=48194&wait=2500ms"
    steps += [
        lambda: None,
        lambda: node.answers.update({after_first: events_page(events[3:5], 48194), later: not_ready}),
    ]
    result = qdns("event", "list", "--follow", "--verbose")
    lines = result.out.splitlines()
    assert result.code == 130
    assert lines[3] == "(no node is ready; waiting for a node)"
    assert [each["kind"] for each in events[:5]] == [line.split()[2] for line in (*lines[:3], *lines[4:6])]
    assert lines[6:] == ["(no node is ready; waiting for a node)"]
