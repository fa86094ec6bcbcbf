"""No message that can reach a page has a path of the manual, or an option for something that a page can do."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.dashboard.page_wording import MANUAL_PAGES, word_for_page
from tests.support.advice import ROOT
from tests.support.api.pages import find_terminal_wording

PACKAGES = (
    "api",
    "api_types",
    "dns",
    "health",
    "imports",
    "monitoring",
    "notify",
    "probe",
    "push",
    "state",
    "zone",
)
NEVER_ON_PAGES = (
    "api/review/other_cluster.py",
    "api/v1/configuration.py",
    "api/v1/join.py",
    "state/apply/join_tokens.py",
    "state/changes/plan.py",
)
"""They are about files and machines, which only ``qdns`` handles."""
ONLY_IN_TERMINAL = re.compile(
    r"qdns (quota|node|backup|config|status|zone refresh) |token create admin|--credentials|--nsec3"
)
"""No page does the same. The status is the command of a banner, which Home replaces with a button."""
FRAGMENTS = (
    "add --zone ZONE",
    "use qdns import SOURCE",
    "qdns record delete",
    "qdns zone delete",
    "qdns service delete X",
    "set --help",
    " --replace",
    " --ns ",
    "X; run X, with --keep-records",
    "to keep it, first",
)
"""The beginnings of texts that are only a part of a message, or that only ``qdns`` gets."""


def iter_texts(path: Path) -> Iterator[str]:
    """Yield the strings of a module without its docstrings. X stands for each inserted value."""
    skipped = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Expr):
            skipped.add(node.value)
        elif isinstance(node, ast.JoinedStr):
            skipped.update(node.values)
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else "X" for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in skipped:
            yield node.value


def test_messages_are_worded_for_pages() -> None:
    found = []
    for path in (path for package in PACKAGES for path in (ROOT / "node" / package).rglob("*.py")):
        if str(path).endswith(NEVER_ON_PAGES) or not re.search(r" --[a-z]|docs/", path.read_text()):
            continue
        for text in iter_texts(path):
            shown = word_for_page(text)
            is_excused = " " not in text or text.startswith(FRAGMENTS) or ONLY_IN_TERMINAL.search(shown)
            if "docs/" in shown or (find_terminal_wording(shown) and not is_excused):
                found.append(f"{path.name}: {shown}")
    assert not found, "\n".join(found)


@pytest.mark.parametrize(("path", "title"), MANUAL_PAGES.items())
def test_manual_has_the_named_pages(path: str, title: str) -> None:
    assert (ROOT / path).read_text().startswith(f"# {title}\n")


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ("on hold until 2027-01-09T22:24:41.123Z; wait", "on hold until 2027-01-09 22:24:41 UTC; wait"),
        (
            "say so once: qdns service set eu.a.test --pool",
            'say so once: set "Nobody visits this name" in the advanced settings of eu.a.test',
        ),
        ("to change it: qdns zone set ZONE --retry TIME", "to change it: use the zone's Settings tab"),
        (
            "change them, with qdns zone set ZONE --ns NAME and at the registrar, and wait",
            "change them, with the zone's Settings tab and at the registrar, and wait",
        ),
        (
            (
                "to keep it, first run: qdns record set a.b.test NS ns.test. --zone b.test --comment moved; "
                "to delete it too: qdns zone delete a.b.test --accept-loss"
            ),
            "to keep it, first use the Records tab of b.test",
        ),
        (
            "it has visitors; run qdns service delete a.test, with --keep-records to keep its addresses",
            "it has visitors; delete it in its settings, where you can keep its addresses",
        ),
        (
            "wait; to do it on purpose: qdns service delete a --keep-records && qdns record delete a A --accept-loss",
            "wait",
        ),
        ("qdns node set ns2 --raft 192.0.2.2:7300", "qdns node set ns2 --raft 192.0.2.2:7300"),
        ("xn--bcher-kva.example is not signed", "xn--bcher-kva.example is not signed"),
    ],
)
def test_wording(message: str, shown: str) -> None:
    assert word_for_page(message) == shown


@pytest.mark.parametrize(
    "message",
    [
        'a.test has TXT "valid until 2027-01-09T22:24:41Z"',
        "'2027-01-09T22:24:41Z' is not a valid name",
        "since=2027-13-09T22:24:41Z is not a time, such as 2026-11-22T14:00:00Z",
    ],
)
def test_times_of_users_and_examples_stay(message: str) -> None:
    assert word_for_page(message) == message
