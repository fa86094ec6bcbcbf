"""The addresses at which a new node answers DNS queries."""

from pathlib import Path

import pytest

from node.cli.machine import installation, local_cluster
from node.config.machine import LocalMachine

PRIVATE = "10.0.0.1"
PUBLIC = "11.0.0.1"
IPV6 = "2a00::1"


@pytest.mark.parametrize(
    ("host", "bind", "own", "expected"),
    [
        (PRIVATE, None, [PRIVATE, PUBLIC, IPV6], [f"{PUBLIC}:53", f"[{IPV6}]:53"]),
        ("10.1.0.1", None, [PRIVATE, "10.1.0.1", "172.17.0.1"], [f"{PRIVATE}:53"]),
        (PUBLIC, PRIVATE, [PRIVATE, IPV6, "fe80::1"], [f"[{IPV6}]:53"]),
        (PUBLIC, None, [PRIVATE, PUBLIC, "11.0.0.2"], []),
        ("ns1.example.net", None, [PRIVATE, PUBLIC, IPV6], [f"[{IPV6}]:53"]),
        ("127.0.0.1", None, [PUBLIC, IPV6], []),
        (PRIVATE, None, [PRIVATE, "11.0.0.53"], []),
        ("10.1.0.1", "10.1.0.1", [PRIVATE, "10.1.0.1", PUBLIC, IPV6], []),
        ("ns1.example.net", PRIVATE, [PRIVATE, IPV6], [f"[{IPV6}]:53"]),
    ],
)
def test_more_addresses(
    monkeypatch: pytest.MonkeyPatch, host: str, bind: str | None, own: list[str], expected: list[str]
) -> None:
    def in_use(_name: str, listens: list[tuple[str, str]]) -> list[str]:
        return [address for _, address in listens if address == "11.0.0.53:53"]

    monkeypatch.setattr(installation, "_machine_addresses", lambda: ["127.0.0.1", *own])
    monkeypatch.setattr(installation, "source_address", lambda _destination: PRIVATE)
    monkeypatch.setattr(local_cluster, "unavailable_addresses", in_use)
    machine = LocalMachine("ns1", f"{host}:7300", 7380, bind, "", Path(), has_runtime_directory=False)
    assert installation.more_dns_addresses(machine, 53) == expected
