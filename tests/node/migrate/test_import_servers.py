"""Readers of other servers' files. ``tests/live/imports`` compares them with these servers."""

from pathlib import Path

import pytest

from node.cli.errors import Failure
from node.migrate.sources.detect import read_source
from node.migrate.sources.source import RESTRICTED, SIGNED, UNREAD_SETTINGS, Skipped, SourceOptions, SourceZone
from tests.support.cli.results import RunCommands
from tests.support.import_sources import HEAD, write

ZONE = "@ 3600 IN SOA ns1 host 7 3600 600 604800 60\n@ 3600 IN NS ns1\n"
PRIMARY = 'zone a.test { type master; file "db"; };\n'


def read(name: str, text: str, view: str | None = None) -> list[SourceZone | Skipped]:
    Path("db").write_text(ZONE)
    Path(name).write_text(text)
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
        ("options { allow-query { ::/0; 10.0.0.0/8; }; };", RESTRICTED),
        ("options { allow-query { ::/0; !10/8; any; }; };", RESTRICTED),
        ("options { allow-query { ::/0; 0.0.0.0/0; }; };", None),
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
    assert [(str(loss) in actual.kind, actual.place) for actual in zone.losses] == expected


def test_zones_inherit_settings_of_bind() -> None:
    text = f"options {{ dnssec-policy default; allow-transfer {{ none; }}; }};\nview all {{ {PRIMARY}"
    zones = read("named.conf", text + 'zone b.test { type master; file "db"; dnssec-policy none; }; };')
    assert [zone.notes for zone in zones if isinstance(zone, SourceZone)] == [(SIGNED,), ()]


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
    ],
)
def test_zones_that_cannot_be_read(name: str, text: str, reason: str) -> None:
    Path("_default.nzd").touch()
    (error,) = [zone.reason for zone in read(name, text) if isinstance(zone, Skipped) and zone.is_error]
    assert reason in error


def test_updates_in_the_journal_of_knot() -> None:
    acl = "acl:\n  - id: dhcp\n    action: [transfer, update]\n"
    text = f"{acl}zone:\n  - domain: a.test\n    file: db\n    acl: dhcp\n    zonefile-sync: -1\n"
    assert [loss.place for loss in read_zone("knot.conf", text).losses] == ["knot.conf, line 8"]


@pytest.mark.parametrize(("zones", "code"), [("", 3), ("zone:\n  name: a.test\n  zonefile: a\n", 0)])
def test_nsd_without_its_zone_list(run_commands: RunCommands, zones: str, code: int) -> None:
    write({"nsd.conf": f"server:\n  zonelistfile: gone\npattern:\n  name: all\n{zones}", "a": HEAD})
    (result,) = run_commands("import nsd.conf --yes")
    assert result.code == code, result
    assert "it is missing" in result.out, result


@pytest.mark.parametrize(
    ("pattern", "labels"),
    [
        ("{b,a}.conf", "ba"),
        ("{{c,a},missing,b}.conf", "cab"),
        ("{[ab],c}.{conf,old}", "abc"),
        ("{a}.conf", "a"),
        ("{x,y}.conf", ""),
    ],
)
def test_braces_in_includes_of_nsd(pattern: str, labels: str) -> None:
    for label in "abc":
        Path(f"{label}.conf").write_text(f"zone: name: {label}.test zonefile: db")
    found = read("nsd.conf", f'server:\n  zonesdir: .\ninclude: "{pattern}"')
    assert [zone.name for zone in found] == [f"{label}.test" for label in labels]


@pytest.mark.parametrize("pattern", ["{.,gone}/a.conf", "{a,b.conf"])
def test_include_of_nsd_that_may_not_have_been_copied(pattern: str) -> None:
    (skipped,) = read("nsd.conf", f'server:\n  zonesdir: .\ninclude: "{pattern}"')
    assert not isinstance(skipped, SourceZone)
    assert skipped.is_error


@pytest.mark.parametrize("pattern", ["{a,b}" * 100, "{" + "a," * 1000 + "}"], ids=["product", "list"])
def test_braces_of_nsd_are_limited(pattern: str) -> None:
    with pytest.raises(Failure, match="too many alternatives"):
        read("nsd.conf", f'server:\n  zonesdir: .\ninclude: "{pattern}"')
