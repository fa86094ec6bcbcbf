"""The API and the database give the answers of PowerDNS."""

import contextlib
import sqlite3
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.live.imports.old_servers import (
    TREE_NAMES,
    Address,
    find_differences,
    needs,
    questions_for,
    random_tree,
    run_import,
    running,
)
from tests.support.pebble import is_open
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.wait import wait_until

SCHEMA = Path("/usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql")
pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("imports of PowerDNS"),
    needs("pdns_server"),
    pytest.mark.skipif(not SCHEMA.exists(), reason="needs PowerDNS with SQLite"),
]
Row = dict[str, Any]


def row(name: str, type_: str | None, content: str | None, **columns: object) -> Row:
    return {"name": name, "type": type_, "content": content, "ttl": 60, "prio": 0, **columns}


TEXTS = [r"v=DMARC1\; p=none", 'a" "b', "", "a\nb", "é\\195", "x" * 300, "it's (a) $1"]
EXACT = [
    *(row(f"t{number}", "TXT", f'"{text}"') for number, text in enumerate(TEXTS)),
    row("words", "TXT", '"a""b" c'),
    row("zero", "A", "192.0.2.1", ttl=0),
    row("default", "a", " 192.0.2.1 ", ttl=None),
    row("@", "MX", "mail.example.net", prio=10),
    row("@", "MX", "20 mail.example.org.", prio=None),
    row("null", "MX", "."),
    row("srv", "SRV", "1 2 x.example", prio=4),
    row("@", "CAA", '0 issue "a;b=c"'),
    row("@", "HTTPS", "1 . alpn=h2,h3"),
    row("@", "NAPTR", r'1 1 "u" "E2U" "!^(.*)$!\\1!" .'),
    row("@", "TYPE65280", r"\# 2 abcd"),
    row("at", "CNAME", "@"),
    row("marks", "CNAME", "a;(b).é.example"),
    row(r"es\032c", "A", "192.0.2.1"),
    row("shop", "A", "192.0.2.3", disabled=1),
    row("shop", "CNAME", "shops.example.net"),
    row("half", "A", "192.0.2.1", disabled=1, ttl=5),
    row("half", "A", "192.0.2.2"),
    row("half", "CNAME", "old.example.net", disabled=1),
    row("*.w", "A", "192.0.2.4"),
    row("off.w", "A", "192.0.2.5", disabled=1),
    row("a.off2.w", "A", "192.0.2.5", disabled=1),
    row("sub", "NS", "ns.example.net", auth=0),
    row("sub", "DS", f"1 13 2 {'ab' * 32}"),
]
ONLY_IN_DATABASE = [
    *(row(f"bare{number}", "TXT", text) for number, text in enumerate(TEXTS)),
    row("UPPER", "A", "192.0.2.1"),
    row("unset", "A", "192.0.2.1", disabled=None),
    row("gone", "ALIAS", "example.net", disabled=1),
    row("a.unrectified.w", "TXT", "a"),
    row("stale", None, None),
]
"""The API fails on these rows, or hides how PowerDNS treats them."""
LABELS = " ".join(
    {*(str(record["name"]).lower() for record in EXACT + ONLY_IN_DATABASE), "x.w", "x.off.w", "off2.w"}
)
TYPES = "SOA A MX TXT SRV CAA HTTPS NAPTR DS TYPE65280"
LOSSES = {
    "alias": [row("@", "ALIAS", "example.net"), row("@", "A", "192.0.2.1")],
    "lua": [row("www", "LUA", "A \"pickrandom({'192.0.2.1'})\"")],
    "prio": [row("@", "MX", "10 mail.example.net")],
    "quotes": [row("@", "TXT", 'a "b" c')],
    "comment": [row("@", "A", "192.0.2.1 ; old")],
    "lines": [row("@", "A", "192.0.2.1\nwww 60 A 192.0.2.2")],
    "cname": [row("www", "CNAME", "example.net"), row("www", "A", "192.0.2.1")],
    "auth": [row("www", "A", "192.0.2.1", auth=0)],
    "stale": [row("old", None, None), row("*", "A", "192.0.2.1")],
    "serial": [],
}


@dataclass(frozen=True, slots=True)
class PowerDns:
    address: Address
    sources: dict[str, list[str]]
    """The arguments of ``qdns import`` for each way."""


def write_database(path: Path, zones: dict[str, list[Row]]) -> None:
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript(f"PRAGMA synchronous = OFF; {SCHEMA.read_text()}")
        for id_, (zone, records) in enumerate(zones.items()):
            database.execute("INSERT INTO domains (id, name, type) VALUES (?, ?, 'NATIVE')", (id_ + 1, zone))
            apex = [row("@", "SOA", "ns.example.net a@example.net 5 1 2 3 4"), row("@", "NS", "ns.example.net")]
            for record in apex + records:
                values = {**record, "name": f"{record['name']}.{zone}".removeprefix("@."), "domain_id": id_ + 1}
                statement = f"INSERT INTO records ({', '.join(values)}) VALUES ({', '.join('?' * len(values))})"
                database.execute(statement, list(values.values()))
        database.execute(
            "INSERT INTO domainmetadata (domain_id, kind, content) "
            "SELECT id, 'SOA-EDIT', 'INCEPTION-INCREMENT' FROM domains WHERE name LIKE 'serial.%'"
        )
        database.commit()


@contextlib.contextmanager
def powerdns(folder: Path, zones: dict[str, list[Row]], rectified: list[str]) -> Iterator[PowerDns]:
    port = free_port()
    api = free_port()
    write_database(folder / "db", zones)
    (folder / "key").write_text("secret")
    (folder / "pdns.conf").write_text(
        f"launch=gsqlite3\ngsqlite3-database={folder}/db\ngsqlite3-dnssec=yes\nsocket-dir=.\nsetuid=\nsetgid=\n"
        f"local-address=127.0.0.1\nlocal-port={port}\nsecurity-poll-suffix=\n"
        f"api=yes\napi-key=secret\nwebserver=yes\nwebserver-port={api}\n"
    )
    if rectified:
        subprocess.run(["pdnsutil", f"--config-dir={folder}", "rectify-zone", *rectified], check=True)
    sources = {
        "database": [str(folder / "db")],
        "api": [f"http://127.0.0.1:{api}", "--key", str(folder / "key")],
    }
    with running(f"pdns_server --config-dir={folder}", folder, ("127.0.0.1", port), [next(iter(zones))]):
        wait_until(lambda: is_open(api), "the API listens")
        yield PowerDns(("127.0.0.1", port), sources)


@pytest.mark.parametrize("way", ["database", "api"])
def test_all_kinds_of_rows(node: Process, tmp_path: Path, way: str) -> None:
    zones = {f"{way}.test": EXACT if way == "api" else EXACT + ONLY_IN_DATABASE}
    if way == "api":
        zones["serial.api.example"] = []
    with powerdns(tmp_path, zones, []) as old:
        done = run_import(node, *old.sources[way])
        assert done.code == 0, done
        assert done.zones == zones.keys(), done
        questions = questions_for([f"{way}.test"], f"{LABELS} unrectified.w", TYPES)
        questions = [question for question in questions if not question[0].startswith("stale.")]
        assert find_differences(old.address, node, questions + questions_for(zones, "@", "SOA")) == []


@pytest.mark.safety
@pytest.mark.parametrize("way", ["database", "api"])
def test_generated_zones(node: Process, tmp_path: Path, way: str) -> None:
    """Without the rows of a rectified zone, wildcards also cover empty non-terminals."""
    zones: dict[str, list[Row]] = {}
    for seed in range(8):
        records = zones[f"tree{seed}.{way}.example"] = []
        for number, (name, type_, ttl) in enumerate(random_tree(seed)):
            content = {"A": f"192.0.2.{number}", "TXT": f'"{number}"'}.get(type_, f"{number}.example")
            records.append(row(name, type_, content, ttl=ttl, disabled=number == seed))
    with powerdns(tmp_path, zones, list(zones)[:: 1 if way == "api" else 4]) as old:
        done = run_import(node, *old.sources[way])
        assert done.code == 0, done
        assert done.zones == zones.keys(), done
        assert find_differences(old.address, node, questions_for(zones, TREE_NAMES, "A TXT")) == []


def test_losses_refuse_their_zones(node: Process, tmp_path: Path) -> None:
    zones = {f"{name}.test": records for name, records in LOSSES.items()}
    with powerdns(tmp_path, {"fine.test": [], **zones}, []) as old:
        done = run_import(node, *old.sources["database"])
        assert done.code == 3
        assert done.zones == {"fine.test"}
        assert done.losses.keys() == zones.keys()
        assert done.losses["alias.test"].startswith(f"{tmp_path}/db, table records, id 5: ")
        done = run_import(node, *old.sources["api"])
        assert done.code == 3, done
        assert done.zones == {"fine.test", "serial.test", "auth.test", "stale.test"}, done
