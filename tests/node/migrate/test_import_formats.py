"""Formats that ``qdns import`` reads."""

import json
import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from node.cli.errors import Failure
from node.migrate.import_preview import Preview, read_zones
from node.migrate.sources import source as sources
from node.migrate.sources.detect import read_source
from node.migrate.sources.source import SIGNED, SourceOptions
from tests.support.import_sources import write

ZONE = "@ 3600 IN SOA ns1 host 7 3600 600 604800 60\n@ 3600 IN NS ns1\nns1 60 IN A 192.0.2.53\n"
ROUTE53 = {
    "ResourceRecordSets": [
        {
            "Name": "example.org.",
            "Type": "SOA",
            "TTL": 3600,
            "ResourceRecords": [{"Value": "ns1. host. 7 3600 600 604800 60"}],
        },
        {
            "Name": "\\052.example.org.",
            "Type": "A",
            "TTL": 60,
            "ResourceRecords": [{"Value": "192.0.2.1"}, {"Value": "192.0.2.2"}],
        },
        {"Name": "example.org.", "Type": "A", "AliasTarget": {"DNSName": "lb.example.net."}},
    ]
}
CLOUDFLARE = """\
;;
;; Domain:     example.org.
;; Exported:   2026-11-05 23:01:03
;;
;; SOA Record
example.org\t3600\tIN\tSOA\tns1.cloudflare.example. dns.cloudflare.example. 7 10000 2400 604800 3600

;; CNAME Records
example.org.\t1\tIN\tCNAME\thosting.example. ; cf_tags=cf-proxied:true
www.example.org.\t1\tIN\tA\t192.0.2.1 ; the shop cf_tags=cf-proxied:false
www.example.org.\t1\tIN\tA\t192.0.2.2 ; spare cf_tags=cf-proxied:false
"""
KNOT = """\
template:
  - id: default
    storage: "zones"    # relative for once
    file: "%s.db"
zone:
  - domain: example.org
    zonefile-sync: -1
  - domain: example.net.
    master: [ns1, ns2]
"""

CASES = {
    "route53.json": (json.dumps(ROUTE53), ["* 60 IN A 192.0.2.1", "* 60 IN A 192.0.2.2"], []),
    "cloudflare.txt": (
        CLOUDFLARE,
        ["www 300 IN A 192.0.2.1 ; the shop", "www 300 IN A 192.0.2.2 ; spare"],
        ["line 9: example.org. CNAME hosting.example."],
    ),
    "knot.conf": (KNOT, ["ns1 60 IN A 192.0.2.53"], ["knotc zone-flush", "example.net: secondary zone"]),
    "zone-read": (
        "[example.org.] example.org. 60 SOA ns1 host 7 1 1 1 1\n[example.org.] a.example.org. 60 A 192.0.2.1\n",
        ["a 60 IN A 192.0.2.1"],
        [],
    ),
}


def read(source: str) -> tuple[Preview, str]:
    """Read a source without a cluster; return the preview, and its notes, skips and losses as text."""
    preview = read_zones(read_source(source, SourceOptions()), ())
    lines = [*preview.notes, *(f"{zone.name}: {zone.reason}" for zone in preview.skipped)]
    for losses in preview.losses.values():
        lines += [f"loss: {loss.kind}: {loss.place}: {loss.detail}" for loss in losses]
    return preview, "\n".join(lines)


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("is_from_windows", [False, True])
def test_formats(name: str, is_from_windows: bool) -> None:
    text, expected, notes = CASES[name]
    Path("zones").mkdir()
    Path("zones/example.org.db").write_text(ZONE)
    encoding = "utf-16" if is_from_windows else "utf-8"
    Path(name).write_text(text, encoding, newline="\r\n" if is_from_windows else "\n")
    preview, told = read(name)
    assert [*preview.files] == ["example.org"], told
    assert {*expected} <= {*preview.files["example.org"].splitlines()}, preview.files["example.org"]
    for note in notes:
        assert note in told


def read_database(*rows: tuple[str, str, str | bytes | None, int | None, int | None, int]) -> list[str]:
    """Return the lines of a zone of PowerDNS with these names, types, contents, TTLs, priorities and disabled flags."""
    with closing(sqlite3.connect("pdns.sqlite3")) as database:
        database.executescript("""
            CREATE TABLE domains (id, name, type);
            INSERT INTO domains VALUES (1, 'example.org', 'NATIVE'), (2, 'example.net', 'SLAVE');
            CREATE TABLE records (domain_id, name, type, content, ttl, prio, disabled);
        """)
        soa = ("example.org", "SOA", "ns1.example.org", 60, 0, 0)
        database.executemany("INSERT INTO records VALUES (1, ?, ?, ?, ?, ?, ?)", (soa, *rows))
        database.commit()
    preview, told = read("pdns.sqlite3")
    assert preview.losses == {}
    assert "example.net: secondary zone" in told
    return preview.files["example.org"].splitlines()


def test_rows_of_powerdns() -> None:
    lines = read_database(
        ("example.org", "MX", "mail.example.org", None, 10, 0),
        ("empty.example.org", "", None, None, None, 0),
        ("off.example.org", "TXT", r'"a\;b"', 60, None, 1),
        ("UPPER.example.org", "TXT", "not found", 60, None, 0),
        ("escapes.example.org", "TXT", r'"\195\133 y \""', 60, None, 0),
        ("lines.example.org", "TXT", "a;\nb", 60, None, 0),
        ("bytes.example.org", "TXT", b"\xfc", 60, None, 0),
    )
    assert set(lines[2:]) == {
        "@ 3600 IN MX 10 mail",
        '; qdns-disabled: off 60 IN TXT "a;b"',
        '; qdns-disabled: upper 60 IN TXT "not found"',
        r'escapes 60 IN TXT "\195\133 y \""',
        r'lines 60 IN TXT "a;\010b"',
        r'bytes 60 IN TXT "\252"',
    }


def test_powerdns_sqlite() -> None:
    with sqlite3.connect("pdns.sqlite3") as database:
        database.executescript("""
            CREATE TABLE domains (id INTEGER, name TEXT, type TEXT); INSERT INTO domains VALUES (1, 'example.org', 'NATIVE');
            CREATE TABLE records (domain_id INTEGER, name TEXT, type TEXT, content TEXT, ttl INTEGER, prio INTEGER, disabled BOOLEAN);
            INSERT INTO records VALUES (1, 'example.org', 'SOA', 'ns1.example.org', 60, NULL, 0), (1, 'a.example.org', 'A', '192.0.2.1', 60, 0, 0),
                (1, 'example.org', 'ALIAS', 'x.example.net', 60, 0, 0);
            CREATE TABLE comments (domain_id INTEGER, name TEXT, type TEXT, comment TEXT); INSERT INTO comments VALUES (1, 'a.example.org', 'A', 'rack 4');
            CREATE TABLE cryptokeys (domain_id INTEGER); INSERT INTO cryptokeys VALUES (1);
        """)  # noqa: E501
    preview, told = read("pdns.sqlite3")
    assert "a 60 IN A 192.0.2.1 ; rack 4" in preview.files["example.org"]
    assert "@ 60 IN ALIAS x.example.net." in preview.files["example.org"]
    assert "@ 60 IN SOA ns1 hostmaster 1 10800 3600 604800 3600" in preview.files["example.org"]
    assert SIGNED in told
    Path("broken.sqlite3").write_bytes(Path("pdns.sqlite3").read_bytes()[:5000])
    with pytest.raises(Failure, match="is not a PowerDNS database"):
        read("broken.sqlite3")


def test_signed_zone() -> None:
    """A transferred zone has signatures that nobody renews."""
    signature = "@ 60 IN RRSIG SOA 13 2 60 20300101000000 20200101000000 1 @ AAAA\n"
    Path("example.org.zone").write_text(ZONE + signature)
    assert SIGNED in read("example.org.zone")[1]


def test_one_page_of_route53_is_refused() -> None:
    Path("zone.json").write_text(json.dumps(ROUTE53 | {"IsTruncated": True}))
    preview, told = read("zone.json")
    assert preview.files == {}
    assert "only part" in told


@pytest.mark.parametrize("order", [1, -1])
def test_partly_disabled_rrset(order: int) -> None:
    records = ["; qdns-disabled: www 5 A 192.0.2.1\n", "www 60 A 192.0.2.2\n"]
    Path("example.org.zone").write_text(ZONE + "".join(records[::order]))
    lines = read("example.org.zone")[0].files["example.org"].splitlines()
    assert {"www 60 IN A 192.0.2.2", "; qdns-disabled: www 60 IN A 192.0.2.1"} <= set(lines)


def test_folder_with_other_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """A file that cannot be read does not stop the others."""
    write({"zones/example.org.zone": ZONE, "zones/compose.yml": "services: {web: {image: web}}\n"})
    Path("zones/large.jnl").write_bytes(bytes(1_001))
    monkeypatch.setattr(sources, "FILE_BYTES_MAX", 1_000)
    preview = read_zones(read_source("zones", SourceOptions()), ("ns1.example.org",))
    assert [*preview.files] == ["example.org"]
    assert sorted(each.name for each in preview.skipped) == ["compose.yml", "large.jnl"]


def test_pipe() -> None:
    """It can be read only once, but its format is found out first."""
    os.mkfifo("pipe")
    with pytest.raises(Failure, match="is not a regular file"):
        read("pipe")
