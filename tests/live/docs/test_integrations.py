"""Run the examples of docs/reference/integrations.md with octoDNS and ACME clients against one node."""

import os
import shutil
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import dns.query
import dns.tsig
import dns.update
import pytest
import yaml
from cryptography import x509

from tests.support.documents import ROOT, blocks, titled
from tests.support.pebble import run_pebble
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.servers import TSIG_SECRET
from tests.support.shell import Shell, user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "integrations.md"
CONFIG = """
[dns]
listen         = ["127.0.0.1:53"]
allow_transfer = ["key:octodns"]

[encryption]
secret = "file:tsig"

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
WILDCARD = {"example.com", "*.example.com"}
ADMIN = "export QDNS_TOKEN_FILE=admin-token\n"

WEB_SERVERS = ROOT / ".ci" / "web" / "bin"
"""The programs of a conda environment with traefik and caddy."""
ROUTERS = """
http:
  routers:
    www: { rule: "Host(`www.example.com`)", service: noop@internal }
"""

needs_web_servers = pytest.mark.skipif(not WEB_SERVERS.exists(), reason="needs Traefik and Caddy from .ci/run")


def octodns_config() -> str:
    """Return the configuration of the guide, adapted to the node of these tests."""
    config = titled(ROOT / "docs" / "guides" / "octodns.md", "octodns.yaml")
    return (
        config.replace("https", "http").replace("192.0.2.1", "127.0.0.1").replace("example.org", "example.com")
    )


def needs(*programs: str) -> pytest.MarkDecorator:
    missing = [program for program in programs if not shutil.which(program)]
    return pytest.mark.skipif(bool(missing), reason=f"not installed: {', '.join(missing)}")


@pytest.fixture(name="folder", scope="module")
def _folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Start a node on the ports of the page; return its folder."""
    folder = tmp_path_factory.mktemp("integrations")
    node = Process(folder, "", {"tsig": TSIG_SECRET})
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
    shell(ADMIN + titled(PAGE, "token for lego"))


@pytest.fixture(name="authority", scope="module")
def _authority(folder: Path) -> Iterator[str]:
    """Run an ACME server that validates names with the node's DNS; return the URL of its directory."""
    with run_pebble(folder, "127.0.0.1:53") as directory:
        yield directory


def test_helixdns(shell: Shell) -> None:
    """Records come from a dump of etcd and by its API."""
    load, write = blocks(PAGE, "sh", heading="Migration from HelixDNS")
    output = shell(load)
    assert "/helix/net/example/bad/A" in output
    assert "leased  foo.example.net. A for 300 seconds" in output
    assert shell("dig +short foo.example.net @127.0.0.1") == "192.0.2.1\n"
    assert '"ttl":30' in shell(write)
    assert shell("dig +short foo.example.com @127.0.0.1") == "192.0.2.8\n"


@needs("octodns-sync")
@pytest.mark.usefixtures("tokens")
def test_octodns(folder: Path, shell: Shell) -> None:
    """The second run has nothing to change."""
    (folder / "octodns.yaml").write_text(octodns_config())
    (folder / "zones").mkdir(exist_ok=True)
    (folder / "zones" / "example.com.yaml").write_text(
        "'':\n- {ttl: 60, type: ALIAS, value: www.example.com.}\n- {ttl: 3600, type: NS, values: [ns1.example.com.]}\n"
        "www: {ttl: 60, type: A, values: [192.0.2.1]}\n"
    )
    shell(ADMIN + 'qdns token create octodns --scope "records:write zone=example.com" > octodns-token')
    sync = "QDNS_TOKEN=$(cat octodns-token) octodns-sync --config-file octodns.yaml --doit"
    shell(sync)
    assert shell("dig +short www.example.com @127.0.0.1") == "192.0.2.1\n"
    assert shell("dig +short example.com @127.0.0.1") == "192.0.2.1\n"
    assert "No changes were planned" in shell(f"({sync}) 2>&1")
    # The next test reads the zone by transfer, and would try to delete the addresses of the ALIAS.
    shell(ADMIN + "qdns record remove example.com ALIAS www.example.com.")


@needs("octodns-sync")
@pytest.mark.usefixtures("tokens")
def test_octodns_with_updates(folder: Path, shell: Shell) -> None:
    """The other provider that the page names reads the zone by transfer and writes it by updates."""
    head, _, rest = octodns_config().partition("\n    class: octodns_powerdns.PowerDnsProvider\n")
    (folder / "bind.yaml").write_text(head + UPDATES + rest[rest.index("zones:") :])
    (folder / "zones").mkdir(exist_ok=True)
    (folder / "zones" / "example.com.yaml").write_text("www: {ttl: 60, type: A, values: [192.0.2.2]}\n")
    sync = "SECRET=$(cat tsig) octodns-sync --config-file bind.yaml --doit 2>&1"
    shell(sync)
    assert shell("dig +short www.example.com @127.0.0.1") == "192.0.2.2\n"
    assert "No changes were planned" in shell(sync)


@pytest.fixture(name="lego_certificate", scope="module")
def _lego_certificate(folder: Path, shell: Shell, authority: str, tokens: None) -> Path:
    options = f"--server {authority} --dns.resolvers 127.0.0.1:53 --dns.disable-cp"
    script = titled(PAGE, "lego").replace("lego --email", f"lego {options} --email")
    shell(f"export LEGO_CA_CERTIFICATES=cert.pem\n{script}")
    return folder / ".lego" / "certificates" / "example.com.crt"


def names_of(certificate_pem: str) -> set[str]:
    certificate = x509.load_pem_x509_certificate(certificate_pem.encode())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return set(names.get_values_for_type(x509.DNSName))


def served_names(port: int) -> set[str]:
    """Return the names in the certificate that a web server has for www.example.com; none if TLS fails."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        with (
            socket.create_connection(("127.0.0.1", port), 30) as plain,
            context.wrap_socket(plain, server_hostname="www.example.com") as connection,
        ):
            return names_of(ssl.DER_cert_to_PEM_cert(connection.getpeercert(binary_form=True)))
    except OSError:
        return set()


def expect_wildcard_certificate(folder: Path, script: str, port: int) -> None:
    """Start a web server with a script, and wait until it serves the certificate."""
    environ = {"PATH": f"{WEB_SERVERS}:{os.environ['PATH']}", "HOME": str(folder)}
    with subprocess.Popen(["bash", "-ec", script], cwd=folder, env=environ, start_new_session=True) as server:
        try:
            wait_until(lambda: served_names(port) == WILDCARD, "the certificate is served", every_s=0.2)
        finally:
            os.killpg(server.pid, signal.SIGKILL)


@needs("lego", "pebble")
def test_lego(lego_certificate: Path) -> None:
    assert names_of(lego_certificate.read_text()) == WILDCARD


@pytest.mark.safety
@needs("lego", "pebble")
@pytest.mark.usefixtures("tokens")
def test_lego_with_cnames(shell: Shell, authority: str) -> None:
    """A wildcard CNAME needs the variable that the refusal names; one to another challenge needs nothing."""
    options = f"--server {authority} --dns.resolvers 127.0.0.1:53 --dns.disable-cp --path cnames"
    recipe = titled(PAGE, "lego").replace("lego --email", f"lego {options} --email")
    script = "export LEGO_CA_CERTIFICATES=cert.pem\n" + recipe.replace(
        "example.com -d '*.example.com'", "$NAME"
    )
    shell(ADMIN + "qdns record set '*.wild.example.com' CNAME example.com")
    shell(ADMIN + "qdns record set _acme-challenge.at.example.com CNAME _acme-challenge.other.example.com")
    assert "followed a CNAME" in shell(f"NAME=wild.example.com\n! ({script}\n) 2>&1")
    shell(f"export NAME=wild.example.com LEGO_DISABLE_CNAME_SUPPORT=true\n{script}")
    shell(f"NAME=at.example.com\n{script}")


@needs("lego", "pebble")
@needs_web_servers
@pytest.mark.usefixtures("lego_certificate")
def test_caddy(folder: Path) -> None:
    port = free_port()
    options = f"{{\nadmin off\nhttp_port {free_port()}\nhttps_port {port}\ndefault_bind 127.0.0.1\n}}\n"
    (folder / "Caddyfile").write_text(options + titled(PAGE, "Caddyfile"))
    expect_wildcard_certificate(folder, "caddy run", port)


@needs("pebble")
@needs_web_servers
@pytest.mark.usefixtures("tokens")
def test_traefik(folder: Path, authority: str) -> None:
    port = free_port()
    config = yaml.safe_load(titled(PAGE, "traefik.yaml"))
    config["global"] = {"checkNewVersion": False}
    config["entryPoints"]["websecure"]["address"] = f"127.0.0.1:{port}"
    acme = config["certificatesResolvers"]["letsencrypt"]["acme"]
    acme["caServer"] = authority
    acme["dnsChallenge"] |= {"resolvers": ["127.0.0.1:53"], "propagation": {"disableANSChecks": True}}
    (folder / "traefik.yaml").write_text(yaml.safe_dump(config))
    (folder / "routers.yaml").write_text(ROUTERS)
    script = f"export LEGO_CA_CERTIFICATES=cert.pem\n{titled(PAGE, 'traefik')}"
    expect_wildcard_certificate(folder, script, port)


@pytest.mark.safety
@needs("nsupdate")
@pytest.mark.usefixtures("tokens")
def test_key_for_acme_sh(shell: Shell) -> None:
    """nsupdate reads the key, and its grant covers the challenges of the apex and of other names."""
    shell(ADMIN + titled(PAGE, "acme.sh").splitlines()[0])
    for name in ("_acme-challenge.example.com", "_acme-challenge.shop.example.com"):
        shell(f"printf 'server 127.0.0.1\\nupdate add {name} 60 TXT proof\\nsend\\n' | nsupdate -k acme.key")
        assert '"proof"' in shell(f"dig +short {name} TXT @127.0.0.1")


@pytest.mark.safety
@pytest.mark.usefixtures("tokens")
def test_updates_of_cert_manager(shell: Shell) -> None:
    """cert-manager adds and removes one TXT record with TTL 60, over UDP and without prerequisites."""
    issuer = yaml.safe_load(titled(ROOT / "docs" / "guides" / "lets-encrypt.md", "issuer.yaml"))
    solver = issuer["spec"]["acme"]["solvers"][0]["dns01"]["rfc2136"]
    name = solver["tsigKeyName"]
    algorithm = solver["tsigAlgorithm"].replace("HMAC", "hmac-")
    created = shell(ADMIN + f"qdns tsig create {name} --grant '_acme-challenge.**.example.com TXT'")
    key = dns.tsig.Key(name, created.partition('secret "')[2].partition('"')[0], algorithm)
    adding, removing = (dns.update.UpdateMessage("example.com", keyring=key) for _ in range(2))
    adding.add("_acme-challenge.k8s", 60, "TXT", "proof")
    removing.delete("_acme-challenge.k8s", "TXT", "proof")
    for update, answer in ((adding, '"proof"\n'), (removing, "")):
        assert dns.query.udp(update, "127.0.0.1", timeout=30).rcode() == 0
        assert shell("dig +short _acme-challenge.k8s.example.com TXT @127.0.0.1") == answer
