"""Follow docs/reference/imports.md with real name servers."""

import os
import signal
import sqlite3
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.imports.old_servers import running, write_files
from tests.support.documents import QDNS, ROOT, titled
from tests.support.nodes import ask
from tests.support.pebble import is_open
from tests.support.ports import free_port
from tests.support.servers import TSIG_SECRET, Named
from tests.support.shell import Shell, user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

SCHEMA = Path("/usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql")
PAGE = ROOT / "docs" / "reference" / "imports.md"
BIND_ZONES = [f"customer{number}.example" for number in range(5)]
ZONE = """\
$TTL 300
@ SOA ns1 host 2026010101 3600 600 604800 60
@ NS ns1
ns1 A 127.0.0.53
www A 192.0.2.80 ; rack 4
* CNAME www
sub NS ns.sub
ns.sub A 192.0.2.54
"""


@pytest.fixture(name="shell")
def _shell(tmp_path: Path) -> Iterator[Shell]:
    """Start a node without zones."""
    with (tmp_path / "node.log").open("wb") as log:
        node = subprocess.Popen([QDNS, "dev"], stdout=log, stderr=log, cwd=tmp_path)
    shell = user_shell(tmp_path)
    try:
        wait_until(
            lambda: "ready" in shell("curl -sf $QDNS_API/readyz >/dev/null && echo ready || true"),
            "the node is ready",
        )
        yield shell
    finally:
        node.send_signal(signal.SIGINT)
        node.wait(30)


class Bind(Named):
    """BIND as Debian sets it up, below a folder of its own."""

    def write(self) -> None:
        etc = self.folder / "etc" / "bind"
        zones = self.folder / "var" / "lib" / "bind"
        for folder in (etc, zones, self.folder / "var" / "cache" / "bind"):
            folder.mkdir(parents=True, exist_ok=True)
        (etc / "key").write_text(f'key "move" {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};\n')
        (etc / "named.conf").write_text(
            'include "/etc/bind/key";\ninclude "/etc/bind/named.conf.options";\ninclude "/etc/bind/named.conf.local";\n'
        )
        (etc / "named.conf.options").write_text(
            'options { directory "/var/cache/bind"; pid-file none; session-keyfile none; listen-on-v6 { none; };\n'
            "allow-transfer { key move; };\n"
            f"listen-on port {self.port} {{ {self.address}; }}; recursion no; "
            f"notify no; dnssec-validation no; }};\ncontrols {{ }};\n"
        )
        for name in BIND_ZONES:
            (zones / f"db.{name}").write_text(ZONE)
        (etc / "named.conf.local").write_text(
            "".join(
                f'zone "{name}" {{ type master; file "/var/lib/bind/db.{name}"; }};\n' for name in BIND_ZONES
            )
        )

    def command(self) -> list[str]:
        return ["/usr/sbin/named", "-g", "-t", str(self.folder), "-c", "/etc/bind/named.conf"]


class PowerDns(Named):
    """PowerDNS with a database of its own."""

    program = "pdns_server"

    def write(self) -> None:
        self.api = free_port()
        (self.folder / "pdns.conf").write_text(
            f"launch=gsqlite3\ngsqlite3-database={self.folder}/db\nsocket-dir={self.folder}\nsetuid=\nsetgid=\n"
            f"local-address={self.address}\nlocal-port={self.port}\nallow-axfr-ips=127.0.0.0/8\n"
            f"api=yes\napi-key=secret\nwebserver=yes\nwebserver-address=127.0.0.1\nwebserver-port={self.api}\n"
        )
        with sqlite3.connect(self.folder / "db") as database:
            database.executescript(SCHEMA.read_text())
        (self.folder / "zone").write_text(ZONE)
        for zone in ("example.net", "example.edu"):
            subprocess.run(
                ["pdnsutil", f"--config-dir={self.folder}", "load-zone", zone, self.folder / "zone"], check=True
            )

    def command(self) -> list[str]:
        return ["/usr/sbin/pdns_server", f"--config-dir={self.folder}", "--guardian=no", "--daemon=no"]


@pytest.mark.skipif(PowerDns.missing() or not SCHEMA.exists(), reason="needs PowerDNS with SQLite")
def test_powerdns(tmp_path: Path, shell: Shell) -> None:
    """The API, the database and transfers have the same records."""
    server = PowerDns(tmp_path / "pdns", "127.0.0.1", free_port(), "")
    server.start()
    try:
        (tmp_path / "pdns-key").write_text("secret\n")
        script = titled(PAGE, "import from PowerDNS").replace("192.0.2.53:8081", f"127.0.0.1:{server.api}")
        wait_until(lambda: is_open(server.api), "the API listens")
        assert "2 zones imported" in shell(script)
        compare = f"qdns compare 127.0.0.1:{server.port}"
        assert "2 zones, 14 queries: no differences" in shell(compare)
        script = titled(PAGE, "import from the SQLite file").replace(
            "/var/lib/powerdns/pdns.sqlite3", "pdns/db"
        )
        assert "2 zones: 2 unchanged" in shell(script)
        assert "2 zones: 2 unchanged" in shell(f"qdns import 127.0.0.1:{server.port} --yes")
    finally:
        server.stop()


@pytest.mark.skipif(not Path("/usr/sbin/gdnsd").exists(), reason="needs gdnsd")
def test_weights_are_compared_with_gdnsd(tmp_path: Path, shell: Shell) -> None:
    folder = tmp_path / "gdnsd"
    address = ("127.0.0.1", free_port())
    config = (
        f'options => {{ listen => 127.0.0.1:{address[1]}, run_dir => "{folder}/run", state_dir => "{folder}/state" }}\n'
        "plugins => { weighted => { web => { a => [192.0.2.1, 3], b => [192.0.2.2, 1] } } }"
    )
    write_files(folder, {"config": config, "zones/example.org": f"{ZONE}web DYNA weighted!web\n"})
    with running(f"gdnsd -c {folder} start", tmp_path, address, ["example.org"]):
        assert "1 zone imported" in shell("qdns import gdnsd/zones --zone example.org --accept-loss --yes")
        shell(
            "qdns service create web.example.org 192.0.2.1 192.0.2.2 --check none --selection weighted --ttl 300"
        )
        shell("qdns endpoint set web.example.org/192.0.2.1 --weight 3")
        compare = f"qdns compare 127.0.0.1:{address[1]} --skip SOA"  # gdnsd lowers its TTL
        assert "no differences" in shell(compare)
        shell("qdns endpoint set web.example.org/192.0.2.2 --weight 9")
        assert ": 1 difference" in shell(f"{compare} || test $? = 12")


@pytest.mark.skipif(Named.missing() or os.geteuid() != 0, reason="needs BIND and root")
def test_bind(tmp_path: Path, shell: Shell) -> None:
    bind = Bind(tmp_path / "old", "127.0.0.1", free_port(), "")
    bind.start()
    try:
        wait_until(
            lambda: all(ask(bind.address, bind.port, zone, "SOA") for zone in BIND_ZONES), "BIND has its zones"
        )
        assert "5 zones imported" in shell("qdns import old/etc/bind/named.conf --root old --yes")
        compare = f"qdns compare 127.0.0.1:{bind.port}"
        assert "no zone transfer" in shell(compare)
        assert "35 records" in shell(f"qdns import 127.0.0.1:{bind.port} --key old/etc/bind/key --yes")
        compare = f"{compare} --key old/etc/bind/key"
        assert "5 zones, 35 queries: no differences" in shell(compare)
        shell(
            "qdns record set www.customer1.example A 192.0.2.81 && qdns record remove '*.customer2.example' CNAME"
        )
        found = shell(f"{compare} || test $? = 12")
        assert "www.customer1.example." in found
        assert ": 2 differences" in found
    finally:
        bind.stop()
    shell(f"{compare} || test $? = 4")
