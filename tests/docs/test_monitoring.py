"""The reference lists all metrics, alerts, problems and events.

tests/live/docs/test_monitoring.py runs its commands.
"""

import re
import time
from pathlib import Path
from typing import Any

import pytest

from node.notify.webhook import signature
from node.state.notification import NAMES, event_severity
from node.state.state import Event
from node.util.faults import ANSWERS_SLOW
from tests.docs.metrics import table
from tests.node.config.helpers import MINIMAL, accepted
from tests.support.documents import ROOT, blocks

PAGE = ROOT / "docs" / "reference" / "monitoring.md"
EVENTS_PAGE = PAGE.with_name("events.md")
PROBLEMS_PAGE = ROOT / "docs" / "guides" / "troubleshooting.md"
TEXT = "".join(page.read_text() for page in (PROBLEMS_PAGE, EVENTS_PAGE, PAGE))


def section(heading: str) -> str:
    return TEXT.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def test_every_metric_is_listed() -> None:
    assert TEXT.endswith("\n" + table()), "run: python scripts/make_metrics_table.py"


def test_every_alert_is_listed() -> None:
    rules = re.findall(r"alert: (\w+)", (ROOT / "deploy" / "alerts.yml").read_text())
    assert sorted(rules) == sorted(re.findall(r"`(Quorumdns\w+)`", section("Alerts")))


def test_every_problem_is_listed() -> None:
    modules = "".join(path.read_text() for path in (ROOT / "node").rglob("*.py"))
    faults = set(re.findall(r'\bFault\(\s*"(\w+)"', modules))
    problems = set(re.findall(r'\bproblem_row\(\s*"(\w+)"', modules))
    assert "worker_replaced" in faults
    assert "probes_stale" in problems

    # A problem that is not a fault may have its row in the table of failures instead.
    failure_rows = "".join(re.findall(r"^\|.*", section("Failures"), re.MULTILINE))
    codes = faults | {ANSWERS_SLOW} | (problems - set(re.findall(r"`(\w+)`", failure_rows)))
    assert codes - set(re.findall(r"^\| `(\w+)` \|", section("Problems"), re.MULTILINE)) == set()


def event(name: str) -> Event:
    noun, _, verb = name.partition(".")
    if noun == "endpoint" and verb in ("up", "down", "undecided"):
        return Event(1, 0, 0, "verdict.changed", "", data={"after": verb})
    return Event(1, 0, 0, name, "")


def test_every_event_is_listed_with_its_severity() -> None:
    text = section("Events")
    rows = dict(re.findall(r"^\| `(\w+\.\w+)` \| (\w+) \|", text, re.MULTILINE))
    listed = set(re.findall(r"`([a-z-]+\.[a-z_]+)`", text)) - {"verdict.changed"}
    assert listed == set(NAMES)
    assert rows == {name: event_severity(event(name)) for name in rows}
    ends = {
        "incident.resolved",
        "endpoint.up",
        "endpoint.resolved",
        "endpoint.left",
        "service.up",
        "service.fail_open_ended",
        "dnssec.ds_seen",
        "zone.refreshed",
        "node.up",
        "quorum.restored",
        "problem.ended",
    }
    assert ends == {name for name in listed - set(rows) if event_severity(event(name)) != "info"}


def test_every_event_of_the_state_machine_has_a_name() -> None:
    """Otherwise ``[[notify]] events`` would refuse it."""
    of_requests = ("audit_request.py", "sentences.py")
    modules = "".join(
        path.read_text() for path in (ROOT / "node" / "state").rglob("*.py") if path.name not in of_requests
    )
    nouns = {name.partition(".")[0] for name in NAMES}
    kinds = {kind for kind in re.findall(r'"([a-z]+\.[a-z_]+)"', modules) if kind.partition(".")[0] in nouns}
    assert kinds - {*NAMES, "verdict.changed"} == set()


def test_the_configurations_load(tmp_path: Path) -> None:
    notify, statsd = blocks(EVENTS_PAGE, "toml") + blocks(PAGE, "toml")
    for name in ("hook-url", "hook-secret", "slack-url", "mail-password"):
        (tmp_path / name).write_text("https://hooks.example.net/")
        (tmp_path / name).chmod(0o600)
    config = accepted(MINIMAL + notify + statsd, base=tmp_path)
    assert [receiver.name for receiver in config.notify] == ["ops", "pager", "chat", "mail"]
    assert config.statsd is not None


@pytest.mark.parametrize(
    ("secret", "age_s", "valid"), [(b"shared", 0, True), (b"other", 0, False), (b"shared", 10**6, False)]
)
def test_the_signature_is_verified(secret: bytes, age_s: int, valid: bool) -> None:
    scope: dict[str, Any] = {}
    exec(blocks(EVENTS_PAGE, "python")[0], scope)
    assert scope["is_valid"](secret, signature(b"shared", b"{}", int(time.time()) - age_s), b"{}") == valid
