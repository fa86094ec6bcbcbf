"""Readers of other servers' files. ``tests/live/imports`` compares them with these servers."""

from pathlib import Path

import pytest

from node.cli.errors import Failure
from node.migrate.sources.detect import read_source
from node.migrate.sources.source import RESTRICTED, SIGNED, UNREAD_SETTINGS, Skipped, SourceOptions, SourceZone

ZONE = "@ 3600 IN SOA ns1 host 7 3600 600 604800 60\n@ 3600 IN NS ns1\n"
PRIMARY = 'zone a.test { type master; file "db"; };\n'


def read(name: str, text: str, view: str | None = None) -> list[SourceZone | Skipped]:
    Path("db").write_text(ZONE)
    Path(name).write_bytes(text.encode(errors="surrogateescape"))
    return list(read_source(name, SourceOptions(view=view)))


def read_zone(name: str, text: str) -> SourceZone:
    (zone,) = [zone for zone in read(name, text) if isinstance(zone, SourceZone)]
    return zone


@pytest.mark.parametrize(
    ("settings", "loss"),
    [
        ("options { allow-query { !10/8; any; }; };", RESTRICTED),
        ("acl a { b; }; acl b { a; }; options { allow-query { a; }; };", RESTRICTED),
        ("options { allow-query { key any; }; };", RESTRICTED),
        ("options { allow-query { any; !10/8; }; };", None),
        ("options { dns64 64:ff9b::/96 { }; };", "BIND changes answers"),
        ("options { dns64 64:ff9b::/96 { recursive-only yes; }; };", None),
        ('options { response-policy { zone "rpz"; } recursive-only no; };', "BIND changes answers"),
        ('options { response-policy { zone "rpz"; }; };', None),
        ('plugin query "filter-aaaa.so" { filter-aaaa-on-v4 yes; };', "BIND changes answers"),
        ('include "gone";', UNREAD_SETTINGS),
        ('options { include "gone"; };', UNREAD_SETTINGS),
        ('include "gone"; options { notify no; };', None),
    ],
)
def test_settings_of_bind(settings: str, loss: str | None) -> None:
    zone = read_zone("named.conf", f"{PRIMARY}{settings}")
    expected = [] if loss is None else [(True, "named.conf, line 2")]
    assert expected == [(str(loss) in actual.kind, actual.place) for actual in zone.losses]


def test_zones_inherit_settings_of_bind() -> None:
    text = f"options {{ dnssec-policy default; allow-transfer {{ none; }}; }};\nview all {{ {PRIMARY}"
    zones = read("named.conf", text + 'zone b.test { type master; file "db"; dnssec-policy none; }; };')
    assert [(SIGNED,), ()] == [zone.notes for zone in zones if isinstance(zone, SourceZone)]


def test_part_of_named_conf_lacks_the_options() -> None:
    Path("named.conf").write_text('options { allow-query { 10/8; }; }; include "named.conf.local";')
    assert "import named.conf" in read_zone("named.conf.local", PRIMARY).losses[0].kind


def test_hint_names_the_public_view() -> None:
    views = f"view a {{ match-clients {{ 10/8; }}; {PRIMARY} }}; view b {{ {PRIMARY} }}; view c chaos {{ }};"
    with pytest.raises(Failure, match=r"choose one view: a, b$") as caught:
        read("named.conf", views)
    assert caught.value.hint.endswith("--view b")


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("named.conf", PRIMARY * 2, "defined twice"),
        ("named.conf", 'zone a.test { file "db"; };', "no valid type"),
        (
            "named.conf",
            'zone a.test { type master; file "db" allow-query { none; }; };',
            "a semicolon is missing",
        ),
        ("named.conf", 'options { }; dlz "sql" { database "x"; };', "have no zone files"),
        ("named.conf", "options { allow-new-zones yes; };", "rndc addzone"),
        ("knot.conf", "zone:\n  - domain: a.test\n    template: gone\n", "there is no template: gone"),
        ("knot.conf", "zone:\n  - domain: a.test\n    zonefile-load: none\n", "knotc zone-read"),
        ("nsd.conf", "zone:\n  name: a.test\n  zonefile: gone\n", "cannot read"),
        ("data", ".b.test::a\nZa.test:ns.a.test:host.a.test\n", "without NS records"),
        ("data", "+a.example:192.0.2.1\n", "it has no zone"),
        ("data", ".b.test::a\n%in:10\n&a.example::ns.b.test:::in\n", "cannot have a location"),
    ],
)
def test_zones_that_cannot_be_read(name: str, text: str, reason: str) -> None:
    Path("_default.nzd").touch()
    (error,) = [zone.reason for zone in read(name, text) if isinstance(zone, Skipped) and zone.is_error]
    assert reason in error


def test_updates_in_the_journal_of_knot() -> None:
    acl = "acl:\n  - id: dhcp\n    action: [transfer, update]\n"
    text = f"{acl}zone:\n  - domain: a.test\n    file: db\n    acl: dhcp\n    zonefile-sync: -1\n"
    assert ["knot.conf, line 8"] == [loss.place for loss in read_zone("knot.conf", text).losses]


SQLITE = """PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE domains (id INTEGER PRIMARY KEY, name TEXT);
CREATE TABLE records (domain_id, name TEXT COLLATE NOCASE, type, content, ttl);
INSERT INTO domains VALUES(1,'a.test');
INSERT INTO records VALUES(1,'a.test','SOA','ns host 1 2 3 4 5',60);
"""
ROWS = """INSERT INTO domains (name) VALUES ('a.test');
CREATE TABLE records (domain_id int, "name" varchar(255), type text, content text, ttl numeric(9, 0), PRIMARY KEY (name));
INSERT INTO records VALUES (1,'a.test','SOA','ns host 1 2 3 4 5',60);
"""
MYSQL = f"/*!40101 SET NAMES utf8 */;\n{ROWS}"
INSERT = "INSERT INTO records VALUES (1,'T.a.test','TXT',{},60);\n"
COPY = "COPY public.records (domain_id, name, type, content, ttl) FROM stdin;\n1\tt.a.test\tTXT\t{}\t60\n"


@pytest.mark.parametrize(
    ("dump", "data"),
    [
        (SQLITE + INSERT.format(r"replace('a;\nb','\n',char(10))") + "COMMIT;", r'"a;\010b"'),
        (SQLITE + INSERT.format(r"unistr('a\u000ab')") + "COMMIT;", r'"a\010b"'),
        (SQLITE + "CREATE TRIGGER t AFTER INSERT ON records BEGIN DELETE FROM records; END;\n" + INSERT.format("'a'") + "COMMIT;", '"a"'),
        (MYSQL + INSERT.format(r"'it\'s ''a'' \\; -- b),(\n'"), r'''"it's 'a' ; -- b),(\010"'''),
        (MYSQL + INSERT.format("_binary '\udcfc'"), r'"\252"'),
        (MYSQL + "# it's a comment\n/*\n" + INSERT.format("'b'") + "*/ " + INSERT.format("'a'").lower(), '"a"'),
        (MYSQL + "INSERT INTO log VALUES ('\nDELETE FROM records;');\n" + INSERT.format("'a'"), '"a"'),
        (ROWS + INSERT.format(r"'a\; ''b'"), '''"a; 'b"'''),
        (ROWS + INSERT.format(r"E'a\\;\tb'"), r'"a;\009b"'),
        (ROWS + "\\restrict key\nCREATE FUNCTION f() AS $x$ ; DELETE FROM records; ' $x$;\n" + INSERT.format("'a'"), '"a"'),
        (ROWS + "COPY log (a) FROM stdin;\nit's\n\\.\n" + COPY.format(r"''\\;\303\251") + "\\.\n", r'''"'';\195\169"'''),
    ],
)  # fmt: skip
def test_values_in_dumps(dump: str, data: str) -> None:
    zone = read_zone("dump.sql", dump)
    assert ((), [f"t.a.test. 60 IN TXT {data}"]) == (zone.losses, zone.text.splitlines()[1:])
    number = int(zone.line_places[1].removeprefix("dump.sql, line "))
    assert "t.a.test" in dump.split("\n")[number - 1].lower()


def test_names_are_found_as_by_the_database() -> None:
    row = INSERT.format("'a'")
    mysql = read_zone("dump.sql", MYSQL + row.replace("a.test", "a.test "))
    postgresql = read_zone("dump.sql", f"-- PostgreSQL database dump\n{ROWS}{row}")
    assert 't.a.test. 60 IN TXT "a"' == mysql.text.splitlines()[1]
    assert '; qdns-disabled: t.a.test. 60 IN TXT "a"' == postgresql.text.splitlines()[1]


@pytest.mark.parametrize(
    ("dump", "error"),
    [
        (SQLITE, "line 6: the dump ends here"),
        (f"{SQLITE}COMMIT;\nATTACH 'written' AS other;", "line 8: .*not authorized"),
        (f"{SQLITE}COMMIT;\nVACUUM INTO 'written';", "line 8: .*authoriz"),
        (SQLITE + INSERT.format("zeroblob(1e9)"), "line 7: .*not authorized"),
        (
            f"{SQLITE}WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i+1 FROM n) SELECT * FROM n;",
            "not authorized",
        ),
        (SQLITE + "INSERT INTO records SELECT a.* FROM records a, records b;\n" * 9, "interrupted"),
        (MYSQL + INSERT.format("'a'")[:-8], "line 5: ' is not closed"),
        (MYSQL + INSERT.format("'a'")[:-2], "line 5: the statement does not end"),
        (MYSQL + INSERT.format("concat('a', 'b')"), "line 5: concat .* is not a plain value"),
        (MYSQL + INSERT.format("'a',1"), "line 5: a row of records has 6 values for 5 columns"),
        (f"{MYSQL}UPDATE `records` SET ttl = 5;", "line 5: UPDATE changes the table records"),
        (f"{MYSQL}USE other;\nDROP TABLE IF EXISTS domains;", "line 6: DROP changes the table domains"),
        (f"-- MySQL dump\n-- Server version\t8.0\n{MYSQL}", "the dump is not complete"),
        (ROWS + COPY.format("a"), "line 4: the data of COPY does not end"),
    ],
)
def test_bad_dumps(dump: str, error: str) -> None:
    with pytest.raises(Failure, match=error):
        read("dump.sql", dump)
    assert not Path("written").exists()
