"""The health check of docs/guides/anycast.md, with recorded output in place of ``dig`` and ``curl``."""

import subprocess

import pytest

from tests.support.documents import ROOT, titled

SOA = """;; ->>HEADER<<- opcode: QUERY, status: NOERROR, id: 1
example.org. 5 IN SOA ns1.example.org. hostmaster.example.org. 1 3600 600 604800 5
"""
RRSIG = "example.org. 5 IN RRSIG SOA 13 2 5 {}0101000000 20000101000000 12345 example.org. c2ln"


@pytest.mark.parametrize(
    ("response", "is_ready", "keeps_route"),
    [
        (SOA, False, True),
        (SOA + RRSIG.format(2100), False, True),
        (SOA + RRSIG.format(2001), False, False),
        (SOA + RRSIG.format(2001), True, True),
        ("", False, False),
    ],
    ids=["unsigned", "signed", "expired", "wrong clock", "no response"],
)
def test_node_decides_if_signature_has_expired(response: str, is_ready: bool, keeps_route: bool) -> None:
    programs = f"timeout() {{ echo '{response}'; }}\ncurl() {{ return {int(not is_ready)}; }}\n"
    script = programs + titled(ROOT / "docs" / "guides" / "anycast.md", "check-dns")
    assert (subprocess.run(["sh", "-c", script], check=False).returncode == 0) == keeps_route
