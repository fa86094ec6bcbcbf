"""dig, kdig, nsupdate and knsupdate with our server."""

import base64
import re
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme

from node.dns.server.dns_server import DnsSettings
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.live.interop.quorumdns_server import ServerThread
from tests.live.interop.references import missing_programs
from tests.support.dns.log import ACCESS, KEYS, ZONE, Log
from tests.support.dns.zones import lines

pytestmark = pytest.mark.live
SECRETS = {name: base64.b64encode(KEYS[from_text(name)].secret).decode() for name in ("all", "acme")}


@pytest.fixture(name="world")
def _world(tmp_path: Path) -> Iterator[tuple[Log, ServerThread]]:
    missing = missing_programs("dig", "kdig", "nsupdate", "knsupdate")
    if missing:
        pytest.skip(f"not installed: {', '.join(missing)}")
    certificate = trustme.CA().issue_cert("ns1.example")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    certificate.configure_cert(context)
    log = Log(make_rrset(from_text("www.example"), A, 60, [bytes((192, 0, 2, 1))]), access=ACCESS)
    settings = DnsSettings(("127.0.0.1:0",), ("127.0.0.1:0",), context)
    with ServerThread(log.view, settings, log.propose) as ours:
        yield log, ours


def run(*words: str, stdin: str = "") -> tuple[int, str]:
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=30, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize("tool", ["dig", "kdig"])
@pytest.mark.parametrize("how", [(), ("+tcp",), ("+bufsize=4096", "+dnssec"), ("+noedns",)])
def test_query(tool: str, how: tuple[str, ...], world: tuple[Log, ServerThread]) -> None:
    _, ours = world
    code, text = run(tool, "@127.0.0.1", "-p", str(ours.port), "+norec", "www.example.", "A", *how)
    assert code == 0, text
    assert re.search(r"status: NOERROR", text), text
    assert re.search(r"www\.example\.\s+60\s+IN\s+A\s+192\.0\.2\.1", text), text
    assert "WARNING" not in text


def test_two_queries_over_one_tls_connection(world: tuple[Log, ServerThread]) -> None:
    _, ours = world
    assert ours.server is not None
    port = ours.server.tls_addresses[0].rpartition(":")[2]
    code, text = run(
        "kdig",
        "@127.0.0.1",
        "-p",
        port,
        "+tls",
        "+keepopen",
        "+padding",
        "www.example.",
        "A",
        "www.example.",
        "AAAA",
    )
    assert code == 0, text
    assert len(re.findall(r"status: NOERROR", text)) == 2, text
    assert sum(ours.server.counters.queries[("tls", type_)] for type_ in ("A", "AAAA")) == 2


def script(tool: str, port: int, *commands: str) -> str:
    """Return the input of a tool."""
    return "\n".join((f"server 127.0.0.1 {port}", "zone example.", *commands, "send", ""))


@pytest.mark.safety
@pytest.mark.parametrize("tool", ["nsupdate", "knsupdate"])
@pytest.mark.parametrize("transport", [(), ("-v",)])
def test_update(tool: str, transport: tuple[str, ...], world: tuple[Log, ServerThread]) -> None:
    log, ours = world
    key = f"hmac-sha256:all:{SECRETS['all']}"
    commands = (
        "prereq yxrrset www.example. A",
        "prereq nxdomain new.example.",
        "update add new.example. 60 A 192.0.2.7",
        'update add new.example. 60 TXT "one" "two"',
        "update delete www.example. A 192.0.2.1",
        "update add www.example. 60 A 192.0.2.8",
    )
    code, text = run(tool, "-y", key, *transport, stdin=script(tool, ours.port, *commands))
    assert code == 0, text
    zone = log.state.zones[ZONE]
    names = [zone.nodes[from_text(name)].rrsets for name in ("new.example", "www.example")]
    assert [lines(rrsets) for rrsets in names] == [
        ["new.example. A 192.0.2.7", 'new.example. TXT "one" "two"'],
        ["www.example. A 192.0.2.8"],
    ]


@pytest.mark.safety
@pytest.mark.parametrize("tool", ["nsupdate", "knsupdate"])
@pytest.mark.parametrize(
    ("key", "command", "expected"),
    [
        ("all", "prereq nxdomain www.example.\nupdate add x.example. 60 A 192.0.2.7", "YXDOMAIN"),
        ("acme", "update add x.example. 60 A 192.0.2.7", "REFUSED"),
    ],
)
def test_refused_update(
    tool: str, key: str, command: str, expected: str, world: tuple[Log, ServerThread]
) -> None:
    log, ours = world
    serial = log.state.zones[ZONE].serial
    code, text = run(tool, "-y", f"hmac-sha256:{key}:{SECRETS[key]}", stdin=script(tool, ours.port, command))
    assert code != 0
    assert expected in text
    assert log.state.zones[ZONE].serial == serial


@pytest.mark.safety
@pytest.mark.parametrize("tool", ["nsupdate", "knsupdate"])
def test_wrong_tsig_secret(tool: str, world: tuple[Log, ServerThread]) -> None:
    """RFC 8945 section 5.3.2"""
    _, ours = world
    wrong = base64.b64encode(b"wrong").decode()
    code, text = run(
        tool,
        "-y",
        f"hmac-sha256:all:{wrong}",
        stdin=script(tool, ours.port, "update add x.example. 60 A 192.0.2.7"),
    )
    assert code != 0
    assert re.search("BADSIG|NOTAUTH|not.verify|tsig", text, re.IGNORECASE), text
