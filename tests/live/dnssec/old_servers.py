"""Zones that BIND, Knot DNS and PowerDNS have signed, with their key files."""

import subprocess
from pathlib import Path
from typing import NamedTuple

from node.zone.dnssec.key_algorithms import BY_NUMBER, RSA_ALGORITHMS, RSASHA1, RSASHA1_NSEC3
from tests.support.push.servers import PowerDns, program_path

ZONE = "example.org"
TEXT = """$TTL 60
@ SOA ns1 host 1 3600 600 604800 60
@ NS ns1
ns1 A 127.0.0.53
*.wild A 192.0.2.2
insecure.empty NS ns.example.net.
"""
SALT = "0123456789abcdef"


class SignedZone(NamedTuple):
    """A zone with a KSK and a ZSK. It has NSEC3 with a salt and iterations, unless the algorithm cannot."""

    text: str
    key_files: list[Path]


def run(*words: str) -> str:
    done = subprocess.run(
        [program_path(words[0]), *words[1:]], check=False, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def bind(folder: Path, algorithm: int, zone: str = ZONE, text: str = TEXT) -> SignedZone:
    """Sign with opt-out, too."""
    (folder / "zone").write_text(text)
    files = []
    for role, bits in ((("-f", "KSK"), "2048"), ((), "1280")):
        size = ("-b", bits) if algorithm in RSA_ALGORITHMS else ()
        words = ("-q", *role, *size, "-a", BY_NUMBER[algorithm].mnemonic, "-K", str(folder), zone)
        files.append(folder / f"{run('dnssec-keygen', *words).strip()}.private")
    nsec3 = () if algorithm == RSASHA1 else ("-3", SALT, "-H", "5", "-A")
    options = ("-S", *nsec3, "-O", "full", "-K", str(folder), "-d", str(folder), "-o", zone)
    return SignedZone(run("dnssec-signzone", *options, "-f", "-", str(folder / "zone")), files)


def knot(folder: Path, algorithm: int) -> SignedZone:
    (folder / "zone").write_text(TEXT)
    nsec3 = "" if algorithm == RSASHA1 else "    nsec3: on\n    nsec3-iterations: 5\n"
    configuration = folder / "knot.conf"
    configuration.write_text(
        f'database:\n  storage: "{folder}"\npolicy:\n  - id: own\n    manual: on\n{nsec3}'
        f'zone:\n  - domain: {ZONE}\n    storage: "{folder}"\n    file: zone\n'
        "    dnssec-signing: on\n    dnssec-policy: own\n"
    )
    size = ("size=1024",) if algorithm in RSA_ALGORITHMS else ()
    for role in ("ksk=yes", "ksk=no"):
        run("keymgr", "-c", str(configuration), ZONE, "generate", f"algorithm={algorithm}", role, *size)
    run("kzonesign", "-c", str(configuration), "-o", str(folder / "signed"), ZONE)
    return SignedZone((folder / "signed" / "zone").read_text(), sorted(folder.glob("keys/keys/*.pem")))


def powerdns(folder: Path, algorithm: int) -> SignedZone:
    server = PowerDns(folder, TEXT)
    name = "rsasha1-nsec3-sha1" if algorithm == RSASHA1_NSEC3 else BY_NUMBER[algorithm].mnemonic.lower()
    size = ("1024",) if algorithm in RSA_ALGORITHMS else ()
    for role in ("ksk", "zsk"):
        server.tool("add-zone-key", ZONE, role, *size, "active", name)
    if algorithm != RSASHA1:
        server.tool("set-nsec3", ZONE, f"1 0 5 {SALT}")
    server.tool("rectify-zone", ZONE)
    server.start()
    try:
        text = run(
            "dig", "+noall", "+answer", "+onesoa", ZONE, "AXFR", f"@{server.host}", "-p", str(server.port)
        )
    finally:
        server.stop()
    files = [folder / "1", folder / "2"]
    for file in files:
        file.write_text(run("pdnsutil", f"--config-dir={folder}", "export-zone-key", ZONE, file.name))
    return SignedZone(text, files)
