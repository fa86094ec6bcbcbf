"""Run the examples of docs/reference/zones.md."""

import pytest

from tests.docs.commands import ROOT, blocks
from tests.live.conftest import Shell

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]


def test_the_examples(shell: Shell) -> None:
    output = "".join(shell(block) for block in blocks(ROOT / "docs" / "reference" / "zones.md", "sh"))
    for expected in (
        "+ www 300 IN A 192.0.2.80",
        "Zone example.org imported",
        "192.0.2.2\n",
        "lease 90 s",
    ):
        assert expected in output
