"""The comparison of a guide with real output notices what matters, and every guide has a test."""

import re
from pathlib import Path

import pytest

from tests.docs.transcripts import read_commands, shows_output
from tests.support.documents import GUIDES, ROOT


@pytest.mark.parametrize(
    ("shown", "output", "is_shown"),
    [
        ("192.0.2.1\n192.0.2.2", "192.0.2.2\n192.0.2.1\n", True),
        ("up for 3s", "up   for 250ms", True),
        ("for 2 seconds more", "for 1 second more", True),
        ("in 1 day.", "in 23 hours 59 minutes 1 second.", True),
        ("2 seconds", "2 secondaries", False),
        ("in 1h.", "in 59m 59s.", True),
        ("token: ...\n...", "created\ntoken: abc", True),
        ("192.0.2.1", "192.0.2.2", False),
        ("192.0.2.1", "192.0.2.1\n192.0.2.2", False),
        ("up\n...", "down", False),
        ("www 300 IN A 192.0.2.1", "www 60 IN A 192.0.2.1", False),
        ("imported: 14 records", "imported: 13 records", False),
        ("9 service.created", "10 service.created", True),
        ("", "warning", False),
    ],
)
def test_comparison(shown: str, output: str, is_shown: bool) -> None:
    assert shows_output(shown.splitlines(), output) == is_shown


def test_a_comment_applies_to_the_next_block_only() -> None:
    page = "<!-- exit 7 -->\n```console\nns2$ cat <<EOF\n$ a\nEOF\nb\n```\n<!-- run true -->\n"
    commands = [(one.machine, one.text, one.shown_lines, one.exit_codes) for one in read_commands(page)]
    assert commands == [("ns2", "cat <<EOF\n$ a\nEOF", ["b"], (7,)), ("ns1", "true", None, (0,))]


@pytest.mark.parametrize("page", GUIDES, ids=lambda page: str(page.stem))
def test_every_guide_is_run(page: Path) -> None:
    """A guide has console blocks, or names the tests that read it."""
    text = page.read_text()
    tests = re.findall(r"<!-- tested by (\S+) -->", text)
    assert tests or list(read_commands(text))
    for test in tests:
        assert page.stem in (ROOT / test).read_text()
