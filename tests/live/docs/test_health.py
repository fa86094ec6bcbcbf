"""Run the commands of the reference for services, one block after another, with the demo's web servers as endpoints."""

from contextlib import ExitStack

import pytest

from tests.support.documents import ROOT, blocks
from tests.support.ports import free_port
from tests.support.servers import WebServer
from tests.support.shell import Shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

RESTART = "# Update and restart the servers here, and wait until they answer again."
EXPECTED = (
    ("Service shop.example.com created", "Service shop.example.com changed", "fall 5"),
    ("Service static.example.com saved", "its addresses remain as records"),
    ("shop.example.com/127.0.0.13 drained", "shop.example.com/127.0.0.12 forced up", "maintenance ended"),
    ("Drain scheduled from 2099-01-", "shop.example.com/tag:rack7", "power work", "cancelled"),
    ("maintenance ended",),
    ("Service api.example.com created", '"method": "POST"', "ping"),
    ("Service jobs.example.com created", '"lease_s":60'),
)


def test_commands(shell: Shell) -> None:
    shell("qdns zone create example.com --ns ns1.example.com")
    reference = ROOT / "docs" / "reference"
    examples = blocks(reference / "service-changes.md", "sh") + blocks(reference / "health.md", "sh")
    assert len(examples) == len(EXPECTED)
    for example, expected in zip(examples, EXPECTED, strict=True):
        script = example.replace("192.0.2.30", "127.0.0.12").replace("192.0.2.31", "127.0.0.13")
        output = shell(script.replace("{}:443", "{}:8778"))
        assert [text for text in expected if text not in output] == [], output


def test_script_ends_a_maintenance_without_an_alert(shell: Shell) -> None:
    service = "shop.demo.test"
    examples = blocks(ROOT / "docs" / "reference" / "service-changes.md", "sh")
    (script,) = (example for example in examples if RESTART in example)
    beginning, end = script.replace("shop.example.com", service).split(RESTART)
    port = free_port()
    addresses = ("127.0.0.30", "127.0.0.31")

    # With this rise, the verdicts lag for longer than a busy machine needs to start qdns.
    shell(f"qdns service create {service} {' '.join(addresses)} --check 'http://{{}}:{port}/' --rise 5")
    shell(beginning)
    wait_until(
        lambda: shell(f"qdns endpoint list {service} -o json").count('"verdict": "down"') == len(addresses),
        "both servers are down",
    )

    with ExitStack() as stack:
        for address in addresses:
            server = WebServer(address, port)
            server.start()
            stack.callback(server.stop)
        shell(end)
        events = shell(f"qdns event list --service {service} -o json")

    assert "maintenance.ended" in events
    assert '"cause": "maintenance_ended"' not in events
