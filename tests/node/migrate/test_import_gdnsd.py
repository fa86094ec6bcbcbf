"""What the reader of gdnsd refuses. ``tests/live/imports`` compares the rest with gdnsd."""

import re
from pathlib import Path

import pytest

from node.cli.errors import Failure
from node.migrate.sources.detect import read_source
from node.migrate.sources.source import Skipped, SourceOptions, SourceZone
from tests.node.cli.conftest import RunCommands
from tests.support.import_sources import HEAD, write

MONITORS = "service_types => { t => { plugin => tcp_connect, port => 80 }, x => { plugin => extmon } }\n"
SITES = "dcmap => { a => 192.0.2.1, b => 192.0.2.2 }"
TWO_MAPS = " ".join(
    (
        "geoip => { maps => {",
        "m => { datacenters => [a, b], geoip2_db => x, map => { EU => { GB => { ENG => b } } } }",
        "n => { datacenters => [a, b], geoip2_db => x, map => { EU => { GB => { LND => b } } } }",
        f"}} resources => {{ r => {{ map => m, {SITES} }} s => {{ map => n, {SITES} }} }} }}",
    )
)


def write_source(plugins: str, records: str) -> None:
    write({"old/config": f"{MONITORS}plugins => {{ {plugins} }}", "old/zones/a.test": f"{HEAD}{records}\n"})


def read(plugins: str, records: str) -> SourceZone:
    write_source(plugins, records)
    (zone,) = read_source("old", SourceOptions())
    assert isinstance(zone, SourceZone)
    return zone


def metafo(first: str, second: str = "192.0.2.9") -> str:
    resource = f"service_types => t, datacenters => [a, b], dcmap => {{ a => {first}, b => {second} }}"
    return f"metafo => {{ resources => {{ r => {{ {resource} }} }} }}"


def geoip(geo_map: str, resource: str = SITES) -> str:
    maps = f"maps => {{ m => {{ datacenters => [a, b], {geo_map} }} }}"
    return f"geoip => {{ {maps}, resources => {{ r => {{ map => m, {resource} }} }} }}"


@pytest.mark.parametrize(
    ("plugins", "loss"),
    [
        ("multifo => { r => { service_types => x, a => 192.0.2.1 } }", "no such monitor"),
        ("weighted => { r => { multi => true, a => [192.0.2.1, 1], b => [192.0.2.2, 2] } }", "random groups"),
        (
            "weighted => { r => { service_types => t, a => [192.0.2.1, 1], b => [192.0.2.2, 3] } }",
            "counts weights",
        ),
        (metafo("[192.0.2.1, 192.0.2.2, 192.0.2.3]"), "below its up_thresh"),
        (metafo("{ addrs_v4 => 192.0.2.1, addrs_v6 => ::1 }"), "IPv4 or IPv6 is down"),
        (metafo("{ ignore_health => true, a => 192.0.2.1, b => 192.0.2.2 }"), "ignore_health"),
        (metafo("192.0.2.1", "cdn.example.net."), "either addresses or a CNAME"),
        (geoip("geoip2_db => x, map => { EU => { DE => { Ulm => b } } }"), "not support cities"),
        (geoip("geoip2_db => x, map => { EU => { DE => { BERLIN => b } } }"), "not support cities"),
        (geoip("geoip2_db => x, map => { EU => { GB => { ENG => { LND => b } } } }"), "parts of regions"),
        (TWO_MAPS, "different regions"),
        (geoip("nets => { 10.0.0.0/8 => [] }"), "no address"),
        (geoip("nets => { 10.0.0.0/8 => b }", f"service_types => t, {SITES}"), "a client's list"),
        (geoip("", f"service_types => t, {SITES}"), "the client's first one"),
        (geoip("", "dcmap => { a => 192.0.2.1, b => ::1 }"), "lacks IPv4 or IPv6"),
        (geoip("", "dcmap => { a => 192.0.2.1, b => 192.0.2.1 }"), "one site"),
    ],
)
def test_inexact_resources_are_losses(plugins: str, loss: str) -> None:
    zone = read(plugins, f"www DYNC {plugins.split(maxsplit=1)[0]}!r")
    (place,) = {row.place for row in zone.losses if loss in row.kind}
    assert re.fullmatch("old/config, line [12]", place)


@pytest.mark.parametrize(
    "line",
    [
        "www DYNA reflect",
        "www DYNA static!missing",
        "www DYNA metafo!r",
        "$GENERATE 1-2 $ A 192.0.2.$",
        "$INCLUDE ../../secret",
    ],
)
def test_unusable_lines_are_losses(line: str) -> None:
    write({"secret": "www TXT secret\n"})
    zone = read(metafo("%metafo!r"), line)
    assert ["old/zones/a.test, line 4"] == [loss.place for loss in zone.losses]
    assert "www" not in zone.text


@pytest.mark.parametrize(
    ("plugins", "problem"),
    [
        ("$include{../secret}", "line 2: cannot read .* outside"),
        ("$include{config}", "includes itself"),
        ("a => " + "[" * 10_000, "levels"),
        ("a => {} a => {}", "already set"),
        ('a => "b', "line 2: a quote"),
        ("a b", "expected =, but found a string"),
    ],
    ids=range(6),
)
def test_invalid_configuration(plugins: str, problem: str) -> None:
    write({"secret": "a => b"})
    with pytest.raises(Failure, match=problem):
        read(plugins, "")


def test_zone_that_includes_itself() -> None:
    write_source("", "$INCLUDE a.test")
    assert [Skipped] == [type(zone) for zone in read_source("old/config", SourceOptions())]


def test_forced_states_are_losses() -> None:
    write_source("", "www DYNA null")
    write({"var/lib/gdnsd/admin_state": "# drained\n*/t => DOWN\n"})
    (zone,) = read_source("old", SourceOptions(root=Path()))
    assert isinstance(zone, SourceZone)
    assert ["var/lib/gdnsd/admin_state, line 2"] == [loss.place for loss in zone.losses]


def test_one_service_for_many_names() -> None:
    zone = read(metafo("192.0.2.1"), "* DYNA metafo!r\nwww DYNA metafo!r\n@ DYNA metafo!r")
    assert ["www.a.test"] == [service.table["fqdn"] for service in zone.services]
    assert 2 == zone.text.count("ALIAS www.a.test.")


def test_printed_commands_load_the_map(run_commands: RunCommands) -> None:
    zone = read(geoip("map => { EU => { default => [b, a], CH => [a] } }"), "www DYNA geoip!r")
    imported, status = run_commands("import old --yes", "status")
    assert (10, True) == (imported.code, "do not switch yet" in imported.err)
    assert "no networks are loaded" in status.out
    countries, continents, rest = re.findall("^    qdns (class load .*)", imported.out, re.MULTILINE)
    (printed_rows,) = re.findall("printf '(.*)' > elsewhere.csv", imported.out)
    write(
        {
            "elsewhere.csv": printed_rows.replace(r"\n", "\n"),
            "countries.csv": "network,country,continent\n198.51.100.0/25,CH,EU\n",
            "continents.csv": "198.51.100.0/24,EU\n",
        }
    )
    _, _, partly_loaded = run_commands(
        continents.replace("COUNTRIES.mmdb", "continents.csv"), rest, "import old --yes"
    )
    assert (10, True) == (partly_loaded.code, "until you load gdnsd-2;" in partly_loaded.err)
    clients = [f"class show {address}" for address in ("198.51.100.1", "198.51.100.200", "203.0.113.1")]
    results = run_commands(countries.replace("COUNTRIES.mmdb", "countries.csv"), "import old --yes", *clients)
    assert "no networks are loaded" not in run_commands("status")[0].out
    assert {0} == {result.code for result in results}
    sites = {table["name"]: table["sites"] for table in zone.classes}
    names = [re.findall("gdnsd-[0-9a-f]{8}", result.out)[0] for result in results[-3:]]
    assert [["a"], ["b", "a"], ["a", "b"]] == [sites[name] for name in names]


def test_class_of_an_earlier_import_does_not_keep_its_clients(run_commands: RunCommands) -> None:
    write_source(geoip("nets => { 10.0.0.0/8 => b }"), "www DYNA geoip!r")
    first, again = run_commands("import old --yes", "import old --yes")
    assert (0, True) == (first.code, "1 unchanged" in again.out)
    write_source(geoip(""), "www DYNA geoip!r")
    (refused,) = run_commands("import old --yes")
    assert 3 == refused.code
    (remedy,) = re.findall(r"qdns (class set \S+ --no-networks)", refused.out)
    assert [0, 0] == [result.code for result in run_commands(remedy, "import old --yes")]


def test_many_addresses_get_an_alias() -> None:
    addresses = ", ".join(f"a{number} => 192.0.2.{number}" for number in range(17))
    zone = read(
        f"multifo => {{ r => {{ service_types => t, {addresses} }} }}", "a DYNA multifo!r\nb DYNA multifo!r"
    )
    assert ["a.a.test"] == [service.table["fqdn"] for service in zone.services]


def test_file_name_with_nul() -> None:
    zone = read(geoip(r'nets => "a\000b"'), "www DYNA geoip!r")
    assert "NUL" in zone.losses[0].detail


def test_include_pattern_that_multiplies() -> None:
    write({f"old/{number}/file": "" for number in range(9)})
    with pytest.raises(Failure, match="too many"):
        read("$include{" + "*/../" * 12 + "none}", "")
