"""Formats that ``qdns import`` reads."""

import json
import os
import sqlite3
import zipfile
from pathlib import Path

import pytest

from node.cli.errors import Failure
from node.migrate.import_preview import Preview, read_zones
from node.migrate.sources import source as sources
from node.migrate.sources.detect import read_source
from node.migrate.sources.source import SIGNED, Skipped, SourceOptions
from node.migrate.sources.technitium import read_technitium

ZONE = "@ 3600 IN SOA ns1 host 7 3600 600 604800 60\n@ 3600 IN NS ns1\nns1 60 IN A 192.0.2.53\n"
SOA = "example.org\tSOA\tns1.example.org host.example.org 7 3600 600 604800 60\t3600\t0\t0\n"
PG_DUMP = f"""\
--
-- PostgreSQL database dump
--
CREATE TABLE public.domains (
    id integer NOT NULL,
    name character varying(255) NOT NULL,
    CONSTRAINT c_lowercase_name CHECK (true)
);
COPY public.domains (id, name, type) FROM stdin;
1\texample.org\tNATIVE
2\texample.net\tSLAVE
\\.

COPY public.records (domain_id, name, type, content, ttl, prio, disabled) FROM stdin;
1\t{SOA.strip()[:-1]}f
1\texample.org\tMX\tmail.example.org\t\\N\t10\tf
1\tt.example.org\tTXT\t"a\\\\;b"\t60\t\\N\tt
\\.
"""
MYSQL_DUMP = r"""-- MySQL dump 10.13  Distrib 8.0.36
CREATE TABLE `domains` (
  `id` int NOT NULL AUTO_INCREMENT,
  `name` varchar(255) NOT NULL,
  `type` varchar(8) NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB;
INSERT INTO `domains` VALUES (1,'example.org','MASTER');
CREATE TABLE `records` (
  `id` bigint NOT NULL,
  `domain_id` int DEFAULT NULL,
  `name` varchar(255) DEFAULT NULL,
  `type` varchar(10) DEFAULT NULL,
  `content` varchar(64000) DEFAULT NULL,
  `ttl` int DEFAULT NULL,
  `prio` int DEFAULT NULL,
  `disabled` tinyint(1) DEFAULT '0',
  KEY `domain_id` (`domain_id`)
) ENGINE=InnoDB;
INSERT INTO `records` VALUES (1,1,'example.org','SOA','ns1.example.org host.example.org 7 3600 600 604800 60',3600,0,0),(2,1,'example.org','MX','mail.example.org',NULL,10,0),
(3,1,'t.example.org','TXT','\"a\\;b\"',60,NULL,1),(4,1,'empty.example.org',NULL,NULL,NULL,NULL,0);
"""
ROUTE53 = {
    "ResourceRecordSets": [
        {"Name": "example.org.", "Type": "SOA", "TTL": 3600, "ResourceRecords": [{"Value": "ns1. host. 7 3600 600 604800 60"}]},
        {"Name": "\\052.example.org.", "Type": "A", "TTL": 60, "ResourceRecords": [{"Value": "192.0.2.1"}, {"Value": "192.0.2.2"}]},
        {"Name": "example.org.", "Type": "A", "AliasTarget": {"DNSName": "lb.example.net."}},
    ]
}  # fmt: skip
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
"""
OCTODNS = """\
---
'':
  - {type: MX, value: {exchange: mail.example.org., preference: 10}}
  - {type: CAA, ttl: 60, values: [{flags: 0, tag: issue, value: ca.example.net}]}
www: {type: TXT, values: ['v=spf1\\; -all', 'say "hi"']}
bad: {type: A}
"""
TINYDNS = """\
# comment
.example.org::ns1.example.org:259200
=www.example.org:192.0.2.1:60
@example.org:192.0.2.2:a::300
'example.org:v=x\\072 y:60
:example.org:257:\\000\\005issueca.example:60
Cftp.example.org:www.example.org
+other.example:192.0.2.1
+soon.example.org:192.0.2.1:60:4000000038af1379
-off.example.org:192.0.2.1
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
    "dump.sql": (PG_DUMP, ["@ 3600 IN MX 10 mail", '; qdns-disabled: t 60 IN TXT "a;b"'], ["example.net: secondary zone"]),
    "mysql.sql": (MYSQL_DUMP, ["@ 3600 IN MX 10 mail", '; qdns-disabled: t 60 IN TXT "a;b"'], []),
    "route53.json": (json.dumps(ROUTE53), ["* 60 IN A 192.0.2.1", "* 60 IN A 192.0.2.2"], []),
    "cloudflare.txt": (CLOUDFLARE, ["www 300 IN A 192.0.2.1 ; the shop"], ["line 9: example.org. CNAME hosting.example."]),
    "example.org.yaml": (OCTODNS, ["@ 3600 IN MX 10 mail", '@ 60 IN CAA 0 issue "ca.example.net"', 'www 3600 IN TXT "v=spf1; -all"', 'www 3600 IN TXT "say \\"hi\\""'], ["line 6: bad.example.org. A"]),
    "data": (TINYDNS, ["@ 259200 IN NS ns1", "www 60 IN A 192.0.2.1", "@ 300 IN MX 0 a.mx", "a.mx 300 IN A 192.0.2.2", '@ 60 IN TXT "v=x: y"', '@ 60 IN CAA 0 issue "ca.example"', "ftp 86400 IN CNAME www"], ["data, line 8: its name is not in any zone"]),
    "knot.conf": (KNOT, ["ns1 60 IN A 192.0.2.53"], ["knotc zone-flush", "example.net: secondary zone"]),
    "zone-read": ("[example.org.] example.org. 60 SOA ns1 host 7 1 1 1 1\n[example.org.] a.example.org. 60 A 192.0.2.1\n", ["a 60 IN A 192.0.2.1"], []),
}  # fmt: skip


def read(source: str) -> tuple[Preview, str]:
    """Return the preview before the cluster is asked, and all that is said of what is not imported."""
    preview = read_zones(read_source(source, SourceOptions()), ())
    lines = [*preview.notes, *(f"{zone.name}: {zone.reason}" for zone in preview.skipped)]
    for losses in preview.losses.values():
        lines += [f"loss: {loss.kind}: {loss.place}: {loss.detail}" for loss in losses]
    return preview, "\n".join(lines)


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("is_from_windows", [False, True])
def test_formats(name: str, is_from_windows: bool) -> None:
    text, expected, notes = CASES[name]
    if name.endswith(".yaml"):
        pytest.importorskip("yaml")
    Path("zones").mkdir()
    Path("zones/example.org.db").write_text(ZONE)
    encoding = "utf-16" if is_from_windows and name != "data" else "utf-8"  # tinydns has bytes
    Path(name).write_text(text, encoding, newline="\r\n" if is_from_windows else "\n")
    preview, told = read(name)
    assert ["example.org"] == [*preview.files], told
    assert {*expected} <= {*preview.files["example.org"].splitlines()}, preview.files["example.org"]
    for note in notes:
        assert note in told


SQLITE_DUMP = r"""CREATE TABLE domains (
  id INTEGER,
  name TEXT
);
INSERT INTO domains VALUES(1,'example.org');
INSERT INTO records (domain_id, name, type, content) VALUES(1,'example.org','SOA','ns1.example.org'),(1,'t.example.org','TXT','"\195\133 y \""');
"""
ESCAPED = {
    "dump.sql": (SQLITE_DUMP, r't 3600 IN TXT "\195\133 y \""'),
    "route53.json": (json.dumps(ROUTE53).replace("192.0.2.1", "192.0.2.\\\\061"), "* 60 IN A 192.0.2.1"),
    "data": (f"{TINYDNS}'t.example.org:\u00c5 y:60\n", r't 60 IN TXT "\195\133 y"'),
}


@pytest.mark.parametrize("name", ESCAPED)
def test_escapes(name: str) -> None:
    """Bytes that are not ASCII stay the same, however the format writes them."""
    text, expected = ESCAPED[name]
    Path(name).write_text(text, "utf-8")
    preview, told = read(name)
    assert expected in preview.files["example.org"].splitlines(), (preview, told)


def test_powerdns_sqlite() -> None:
    with sqlite3.connect("pdns.sqlite3") as database:
        database.executescript("""
            CREATE TABLE domains (id INTEGER, name TEXT, type TEXT); INSERT INTO domains VALUES (1, 'example.org', 'NATIVE');
            CREATE TABLE records (domain_id INTEGER, name TEXT, type TEXT, content TEXT, ttl INTEGER, prio INTEGER, disabled BOOLEAN);
            INSERT INTO records VALUES (1, 'example.org', 'SOA', 'ns1.example.org', 60, NULL, 0), (1, 'a.example.org', 'A', '192.0.2.1', 60, 0, 0),
                (1, 'example.org', 'ALIAS', 'x.example.net', 60, 0, 0);
            CREATE TABLE comments (domain_id INTEGER, name TEXT, type TEXT, comment TEXT); INSERT INTO comments VALUES (1, 'a.example.org', 'A', 'rack 4');
            CREATE TABLE cryptokeys (domain_id INTEGER); INSERT INTO cryptokeys VALUES (1);
        """)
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


def test_octodns_comments_and_missing_fields() -> None:
    pytest.importorskip("yaml")
    Path("example.org.yaml").write_text(
        "a:\n- type: TXT\n  value: 'a # b'\n- type: A  # rack 4\n  value: 192.0.2.1\n"
        "b: {type: CAA, value: {tag: issue, value: ca}}  # ours\nc: {type: MX, value: {preference: 1}}\n"
    )
    preview, told = read("example.org.yaml")
    expected = {'a 3600 IN TXT "a # b"', "a 3600 IN A 192.0.2.1 ; rack 4", 'b 3600 IN CAA 0 issue "ca" ; ours'}
    assert expected <= {*preview.files["example.org"].splitlines()}
    assert "line 7: c.example.org. MX" in told


def test_one_page_of_route53_is_refused() -> None:
    Path("zone.json").write_text(json.dumps(ROUTE53 | {"IsTruncated": True}))
    preview, told = read("zone.json")
    assert ({}, True) == (preview.files, "only part" in told)


def test_archive() -> None:
    with zipfile.ZipFile("backup.zip", "w") as archive:
        archive.writestr("zones/example.org.zone", ZONE)
        archive.writestr("zones/example.net.zone", b"DZ\4\0")
    preview, told = read("backup.zip")
    assert ["example.org"] == [*preview.files]
    assert "example.net: it is damaged or not from Technitium 13 to 15" in told


TECHNITIUM = Path(__file__).parent / "data" / "technitium-15.2.zip"
"""A backup of sample zones that this version wrote."""


def test_technitium_backup() -> None:
    preview, told = read(str(TECHNITIUM))
    assert {"example.org", "2.0.192.in-addr.arpa", "ecdsa.example", "rsa.example", "member.example"} == {
        *preview.files
    }
    assert {
        "www 300 IN A 192.0.2.80 ; Büro 4 rack 2",
        'www 300 IN HTTPS 1 . alpn="h2" ipv4hint="192.0.2.80"',
        "; qdns-disabled: old 300 IN A 192.0.2.9",
        "ns.sub 300 IN AAAA 2001:db8::54",
        "*.w 300 IN CNAME www",
    } <= {*preview.files["example.org"].splitlines()}
    assert " IN ALIAS " in preview.files["example.org"]
    assert ["ecdsa.example", "rsa.example"] == preview.notes[SIGNED]
    for note in (
        "off.example: it is disabled",
        "forwarder zone",
        "APP",
        "restricts queries",
        "expiring",
    ):
        assert note in told


def test_cut_technitium_zone_is_not_imported() -> None:
    with zipfile.ZipFile(TECHNITIUM) as archive:
        content = archive.read("zones/2.0.192.in-addr.arpa.zone")
    assert all(isinstance(read_technitium(Path("zone"), content[:end]), Skipped) for end in range(len(content)))


@pytest.mark.parametrize("order", [1, -1])
def test_partly_disabled_rrset(order: int) -> None:
    records = ["; qdns-disabled: www 5 A 192.0.2.1\n", "www 60 A 192.0.2.2\n"]
    Path("example.org.zone").write_text(ZONE + "".join(records[::order]))
    lines = read("example.org.zone")[0].files["example.org"].splitlines()
    assert {"www 60 IN A 192.0.2.2", "; qdns-disabled: www 60 IN A 192.0.2.1"} <= set(lines)


def test_folder_with_other_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """A file that cannot be read does not stop the others, and a file without records replaces no zone."""
    pytest.importorskip("yaml")
    files = {
        "example.org.yaml": "'': {type: NS, value: ns1.example.net.}\n0: {type: A, value: 192.0.2.1}\n",
        "compose.yml": "services: {web: {image: web}}\n",
        "date.test.yaml": "a: 2026-13-45\n",
    }
    Path("zones").mkdir()
    for name, text in files.items():
        Path("zones", name).write_text(text)
    Path("zones/large.jnl").write_bytes(bytes(1_001))
    monkeypatch.setattr(sources, "FILE_BYTES_MAX", 1_000)
    preview = read_zones(read_source("zones", SourceOptions()), ("ns1.example.org",))
    assert ["example.org"] == [*preview.files]
    assert "0 3600 IN A 192.0.2.1" in preview.files["example.org"]
    assert ["compose.yml", "date.test.yaml", "large.jnl"] == sorted(each.name for each in preview.skipped)


def test_damaged_archive() -> None:
    with zipfile.ZipFile("backup.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("example.org.zone", ZONE * 9)
    content = Path("backup.zip").read_bytes()
    Path("backup.zip").write_bytes(content[:60] + bytes(each ^ 255 for each in content[60:75]) + content[75:])
    with pytest.raises(Failure, match="cannot read backup"):
        read("backup.zip")


def test_pipe() -> None:
    """It can be read only once, but its format is found out first."""
    os.mkfifo("pipe")
    with pytest.raises(Failure, match="is not a regular file"):
        read("pipe")
