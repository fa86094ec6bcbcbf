"""Dynamic updates in both directions, with nsupdate and BIND.

The tests follow the README and docs/reference/imports.md.
"""

from pathlib import Path

import pytest

from tests.support.documents import README, ROOT, titled
from tests.support.nodes import ask
from tests.support.ports import free_port
from tests.support.servers import TSIG_SECRET, Named
from tests.support.shell import Shell
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("fixed ports"),
    pytest.mark.skipif(Named.missing(), reason="needs BIND"),
]

MIGRATION = ROOT / "docs" / "reference" / "imports.md"


def write_key(shell: Shell, name: str) -> None:
    clause = f'key "{name}" {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};'
    shell(f"umask 077; echo '{clause}' > {name}.key")


def expect_push(shell: Shell, bind: Named, name: str, addresses: set[str]) -> None:
    """Run the page's commands for a push target, and wait until BIND has the addresses."""
    write_key(shell, "push")
    bind.start()
    try:
        shell(titled(MIGRATION, "send updates").replace("192.0.2.53", f"{bind.address}:{bind.port}"))
        wait_until(lambda: addresses == ask(bind.address, bind.port, name), f"BIND has {name}")
    finally:
        bind.stop()
    shell("qdns push delete old --yes; qdns tsig delete push --yes; qdns tsig delete dhcp --yes")


def test_readme(shell: Shell) -> None:
    shell(titled(README, "accept updates"))
    assert ask("127.0.0.1", 9000, "pc.lan.demo.test") == {"192.0.2.7"}
    shell("qdns tsig delete dhcp --yes")


def test_migration(shell: Shell, tmp_path: Path) -> None:
    """An update goes from nsupdate to the cluster, and from there to the old server."""
    shell("qdns zone create example.org --ns ns1.example.net")
    write_key(shell, "dhcp")
    shell(titled(MIGRATION, "accept updates").replace("198.51.100.1 53", "127.0.0.1 9000"))
    bind = Named(tmp_path, "127.0.0.1", free_port(), "example.org")
    expect_push(shell, bind, "pc.lan.example.org", {"192.0.2.7"})
