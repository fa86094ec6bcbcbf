"""Run the commands of docs/reference/dnssec.md."""

import pytest

from tests.docs.commands import ROOT, blocks
from tests.live.conftest import Shell

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]


def test_the_examples(shell: Shell) -> None:
    output = "".join(shell(block) for block in blocks(ROOT / "docs" / "reference" / "dnssec.md", "sh"))
    for expected in (
        "example.com. IN DS ",
        "Key rollover of example.com started",
        "signed (with K",
    ):
        assert expected in output
