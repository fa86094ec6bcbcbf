"""Run the examples of docs/reference/zones.md and records.md."""

import re

import pytest

from tests.support.documents import ROOT, blocks
from tests.support.shell import Shell

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]


def test_the_examples(shell: Shell) -> None:
    pages = [ROOT / "docs" / "reference" / name for name in ("zones.md", "records.md")]
    scripts = [block for page in pages for block in blocks(page, "sh")]
    # The name servers of the example get NOTIFY messages, which must not leave this machine.
    output = "".join(shell(re.sub(r"[0-9.]+\.53\b", "127.0.0.53", script)) for script in scripts)
    output += shell("dig +short host2.example.org @127.0.0.1 -p 9000")
    for expected in (
        "+ www 300 IN A 192.0.2.80",
        "Zone example.org imported",
        "192.0.2.2\n",
        "lease 90 seconds",
    ):
        assert expected in output
