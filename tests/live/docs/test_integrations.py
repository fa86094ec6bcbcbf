"""Run the examples of docs/integrations.md with octoDNS, lego and certbot against one node."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docs.commands import ROOT, blocks, titled
from tests.live.conftest import Shell, user_shell
from tests.support.pebble import is_open, pebble_config
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "integrations.md"
CONFIG = """
[dns]
listen         = ["127.0.0.1:53"]
allow_transfer = ["key:octodns"]

[[tsig]]
name   = "certbot"
secret = "file:tsig"
grant  = ["_acme-challenge.**.example.com TXT", "_acme-challenge.example.com TXT"]

[[tsig]]
name   = "octodns"
secret = "file:tsig"
grant  = ["**.example.com"]
"""
UPDATES = """
    class: octodns_bind.Rfc2136Provider
    host: 127.0.0.1
    port: 53
    key_name: octodns
    key_secret: env/SECRET
    key_algorithm: hmac-sha256
"""
ADMIN = "export QDNS_TOKEN_FILE=admin-token\n"


def needs(*programs: str) -> pytest.MarkDecorator:
    missing = [program for program in programs if not shutil.which(program)]
    return pytest.mark.skipif(bool(missing), reason=f"not installed: {', '.join(missing)}")


@pytest.fixture(name="folder", scope="module")
def _folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Start a node on the ports of the page; return its folder."""
    folder = tmp_path_factory.mktemp("integrations")
    (secret,) = [line.split()[-1] for line in titled(PAGE, "rfc2136.ini").splitlines() if "_secret" in line]
    node = Process(folder, "", {"tsig": secret})
    node.api = 7380
    node.write(CONFIG)
    with node:
        yield folder


@pytest.fixture(name="shell", scope="module")
def _shell(folder: Path) -> Shell:
    return user_shell(folder)


@pytest.fixture(name="tokens", scope="module")
def _tokens(shell: Shell) -> None:
    """Create the page's tokens, after the administrator's, and the zone that they are for."""
    shell("qdns zone create example.com --ns ns1.example.com || test $? = 7")
    shell("(umask 077; qdns token create admin --scope admin > admin-token)")
    shell(ADMIN + blocks(PAGE, "sh")[0])


@pytest.fixture(name="authority", scope="module")
def _authority(folder: Path) -> Iterator[str]:
    """Run an ACME server that validates names with the node's DNS; return the URL of its directory."""
    port = free_port()
    command = ["pebble", "-config", str(pebble_config(folder, port)), "-dnsserver", "127.0.0.1:53"]
    environ = {**os.environ, "PEBBLE_VA_NOSLEEP": "1"}
    with subprocess.Popen(command, env=environ, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as pebble:
        try:
            wait_until(lambda: is_open(port), "pebble listens")
            yield f"https://127.0.0.1:{port}/dir"
        finally:
            pebble.terminate()


def test_helixdns(shell: Shell) -> None:
    """Records come from a dump of etcd and by its API."""
    load, write = blocks(PAGE, "sh", heading="Migration from HelixDNS")
    output = shell(load)
    assert "/helix/net/example/bad/A" in output
    assert "leased  foo.example.net. A for 300 s" in output
    assert "192.0.2.1\n" == shell("dig +short foo.example.net @127.0.0.1")
    assert '"ttl":30' in shell(write)
    assert "192.0.2.8\n" == shell("dig +short foo.example.com @127.0.0.1")


@needs("octodns-sync")
@pytest.mark.usefixtures("tokens")
def test_octodns(folder: Path, shell: Shell) -> None:
    """The second run has nothing to change."""
    (folder / "octodns.yaml").write_text(titled(PAGE, "octodns.yaml"))
    (folder / "zones").mkdir(exist_ok=True)
    (folder / "zones" / "example.com.yaml").write_text(
        "'':\n- {ttl: 60, type: ALIAS, value: www.example.com.}\n- {ttl: 3600, type: NS, values: [ns1.example.com.]}\n"
        "www: {ttl: 60, type: A, values: [192.0.2.1]}\n"
    )
    (sync,) = blocks(PAGE, "sh", heading="octoDNS")
    shell(sync)
    assert "192.0.2.1\n" == shell("dig +short www.example.com @127.0.0.1")
    assert "192.0.2.1\n" == shell("dig +short example.com @127.0.0.1")
    assert "No changes were planned" in shell(f"({sync.strip()}) 2>&1")
    # The next test reads the zone by transfer, and would try to delete the addresses of the ALIAS.
    shell(ADMIN + "qdns record remove example.com ALIAS www.example.com.")


@needs("octodns-sync")
@pytest.mark.usefixtures("tokens")
def test_octodns_with_updates(folder: Path, shell: Shell) -> None:
    """The other provider that the page names reads the zone by transfer and writes it by updates."""
    head, _, rest = titled(PAGE, "octodns.yaml").partition("\n    class: octodns_powerdns.PowerDnsProvider\n")
    (folder / "bind.yaml").write_text(head + UPDATES + rest[rest.index("zones:") :])
    (folder / "zones").mkdir(exist_ok=True)
    (folder / "zones" / "example.com.yaml").write_text("www: {ttl: 60, type: A, values: [192.0.2.2]}\n")
    sync = "SECRET=$(cat tsig) octodns-sync --config-file bind.yaml --doit 2>&1"
    shell(sync)
    assert "192.0.2.2\n" == shell("dig +short www.example.com @127.0.0.1")
    assert "No changes were planned" in shell(sync)


@needs("lego", "pebble")
@pytest.mark.usefixtures("tokens")
def test_lego(folder: Path, shell: Shell, authority: str) -> None:
    (script, _) = blocks(PAGE, "sh", heading="ACME clients")
    options = f"--server {authority} --dns.resolvers 127.0.0.1:53 --dns.disable-cp"
    shell(f"export LEGO_CA_CERTIFICATES=cert.pem\n{script.replace('lego --email', f'lego {options} --email')}")
    assert (folder / ".lego" / "certificates" / "example.com.crt").exists()


@needs("certbot", "pebble")
def test_certbot(folder: Path, shell: Shell, authority: str) -> None:
    if "dns-rfc2136" not in shell("certbot plugins --config-dir c --work-dir w --logs-dir l"):
        pytest.skip("certbot's plug-in dns-rfc2136 is not installed")
    ini = folder / "rfc2136.ini"
    ini.write_text(titled(PAGE, "rfc2136.ini").replace("198.51.100.1", "127.0.0.1"))
    ini.chmod(0o600)
    options = "--config-dir c --work-dir w --logs-dir l --no-verify-ssl -n --agree-tos -m a@example.org"
    waiting = "--dns-rfc2136-propagation-seconds 1"
    shell(f"{titled(PAGE, 'certbot').strip()} {options} {waiting} --server {authority}")
    assert (folder / "c" / "live" / "example.com" / "cert.pem").exists()
