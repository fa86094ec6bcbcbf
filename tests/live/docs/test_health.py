"""Run the commands of the reference for services, one block after another, with the demo's web servers as endpoints."""

import pytest

from tests.docs.commands import ROOT, blocks
from tests.live.conftest import Shell

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

EXPECTED = (
    ("Service shop.example.com created", "Service shop.example.com changed", "fall 5"),
    ("Service static.example.com saved", "its addresses remain as records"),
    ("shop.example.com/127.0.0.13 drained", "shop.example.com/127.0.0.12 forced up", "maintenance ended"),
    ("Service api.example.com created", '"method": "POST"', "ping"),
    ("Service jobs.example.com created", '"lease_s":60'),
)


def test_commands(shell: Shell) -> None:
    shell("qdns zone create example.com --ns ns1.example.com")
    reference = ROOT / "docs" / "reference"
    examples = blocks(reference / "service-changes.md", "sh") + blocks(reference / "health.md", "sh")
    assert len(EXPECTED) == len(examples)
    for example, expected in zip(examples, EXPECTED, strict=True):
        script = example.replace("192.0.2.30", "127.0.0.12").replace("192.0.2.31", "127.0.0.13")
        output = shell(script.replace("{}:443", "{}:8778"))
        assert [text for text in expected if text not in output] == [], output
