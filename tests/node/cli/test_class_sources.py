"""Maps from MMDB, CSV and geofeed files."""

import gzip
import ipaddress
from pathlib import Path

import pytest
from mmdb_writer import MMDBWriter
from netaddr import IPSet

from node.cli.class_sources import compile_map
from node.zone.class_map import decompress_layer, find_class, make_stack

ADDRESSES = ("192.0.2.1", "192.0.2.200", "2001:db8::1")
FEED = "# geofeed\n192.0.2.0/24,US,US-CA,Fresno,\n\n192.0.2.200,de,,, # one host\n2001:db8::/32,US,US-NY,,\n"
LONDON = {
    "continent": {"code": "EU"},
    "country": {"iso_code": "GB"},
    "subdivisions": [{"iso_code": "ENG"}, {"iso_code": "LND"}],
}


def classes(path: Path, by: str, *groups: str) -> str:
    compiled = compile_map(path, by, groups)
    stack = make_stack([decompress_layer(compiled.data)])
    return " ".join(
        ["-", *compiled.classes][find_class(stack, ipaddress.ip_address(each).packed)[0]] for each in ADDRESSES
    )


def mmdb(folder: Path, record: object, kind: str = "Country", padding_mib: int = 0) -> Path:
    writer = MMDBWriter(6, kind, ipv4_compatible=True)
    writer.insert_network(IPSet(["192.0.2.0/25", "2001:db8::/32"]), record)
    for number in range(padding_mib):
        writer.insert_network(IPSet([f"10.{number}.0.0/16"]), {"text": str(number).ljust(2**20)})
    writer.to_db_file(str(folder / "world.mmdb"))
    return folder / "world.mmdb"


@pytest.mark.parametrize(
    ("record", "by", "value"),
    [
        ({"country": {"iso_code": "DE"}}, "country", "de,FR"),
        ({"country_code": "DE", "country": "Germany"}, "country", "DE"),
        ({"continent": {"code": "EU"}}, "continent", "EU"),
        ({"autonomous_system_number": 64496}, "asn", "AS64496"),
        ({"asn": "AS64496"}, "asn", "64496"),
        (LONDON, "country", "gb"),
        (LONDON, "region", "GB-ENG"),
        (LONDON, "region", "GB-LND"),
        ({"country_code": "US", "region_code": "CA"}, "region", "US-CA"),
    ],
)
def test_mmdb(tmp_path: Path, record: object, by: str, value: str) -> None:
    assert classes(mmdb(tmp_path, record), by, f"near={value}") == "near - near"


def test_mmdb_with_records_of_28_bits(tmp_path: Path) -> None:
    assert classes(mmdb(tmp_path, {"country_code": "DE"}, padding_mib=17), "country") == "de - de"


def test_regions_without_networks(tmp_path: Path) -> None:
    path = mmdb(tmp_path, LONDON, "GeoLite2-City")
    groups = ["city=GB-LND", "land=GB-ENG,GB-XXX"]
    assert classes(path, "region", *groups) == "land - land"
    assert compile_map(path, "region", groups).unused_regions == ["GB-LND", "GB-XXX"]


def test_unfit_mmdb(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="its type is GeoIP2-Anonymous-IP"):
        classes(mmdb(tmp_path, {"country_code": "DE"}, "GeoIP2-Anonymous-IP"), "country")
    path = mmdb(tmp_path, {"country_code": "DE"})
    with pytest.raises(ValueError, match="no region codes"):
        classes(path, "region", "south=DE-BY")
    for size, text in (
        (path.stat().st_size, "no values for --by asn"),
        (100, "not a complete MMDB"),
        (3 * 10**8, "300 MB"),
    ):
        with path.open("r+b") as file:
            file.truncate(size)
        with pytest.raises(ValueError, match=text):
            classes(path, "asn")


@pytest.mark.parametrize(
    ("text", "words", "expected"),
    [
        (FEED, "country", "us de us"),
        (FEED, "country na=US", "na - na"),
        (FEED, "region west=US-CA rest=*", "west - rest"),
        ('first,last,asn\n192.0.2.0,192.0.2.199,64496,"A, Inc."\n', "asn", "as64496 - -"),
        ("2001:db8::/32,office", "class", "- - office"),
    ],
)
def test_csv(tmp_path: Path, text: str, words: str, expected: str) -> None:
    (tmp_path / "file").write_text(text)
    assert classes(tmp_path / "file", *words.split()) == expected


@pytest.mark.parametrize(
    ("line", "groups", "message"),
    [
        ("", "eu=DE,UK", "UK is not a country code"),
        ("", "a=DE b=de", "DE is in both groups"),
        ("", "eu", "not a group"),
        ("", "eu=FR", "none of its networks"),
        ("192.0.2.0/24,FR", "", "192.0.2.0 on are in two classes"),
        ("192.0.2.9,192.0.2.1,FR", "", "line 6: .* not an address range"),
        ("10.0.0.0/8,France", "", "line 6: France does not match"),
    ],
)
def test_bad_input(tmp_path: Path, line: str, groups: str, message: str) -> None:
    (tmp_path / "file").write_text(FEED + line)
    with pytest.raises(ValueError, match=message):
        classes(tmp_path / "file", "country", *groups.split())


IPINFO = """\
network,country,country_code,continent,continent_code,asn,as_name,as_domain
192.0.2.0/26,"Korea, South",KR,Asia,AS,AS64496,"A #1, Inc.",a.example
192.0.2.64/26,"Korea, South",KR,Asia,AS,,,
192.0.2.200,,,,,AS64497,B,b.example
2001:db8::/32,Germany,DE,Europe,EU,AS64496,A,a.example
"""
OLD_IPINFO = (
    "start_ip,end_ip,country,country_name,continent,continent_name\n192.0.2.0,192.0.2.9,NA,Namibia,AF,Africa\n"
)
IP2LOCATION = '"0","3221225983","-","-"\n"3221225984","3221226111","US","United States of America"\n'
_MAPPED = int(ipaddress.ip_address("::ffff:192.0.2.0"))
_IPV6 = int(ipaddress.ip_address("2001:db8::"))
IP2LOCATION_IPV6 = (
    f'"0","{_MAPPED - 1}","-","-"\n"{_MAPPED}","{_MAPPED + 9}","US","USA"\n'
    f'"{_IPV6}","{_IPV6 + 9}","DE","Germany"\n'
)


@pytest.mark.parametrize(
    ("text", "by", "expected"),
    [
        (IPINFO, "country", "kr - de"),
        (IPINFO, "continent", "as - eu"),
        (IPINFO, "asn", "as64496 as64497 as64496"),
        ("network,region_code,country_code,as_domain\n192.0.2.0/25,CA,US,\n::/0,,US,\n", "region", "us-ca - -"),
        (OLD_IPINFO, "country", "na - -"),
        (OLD_IPINFO, "continent", "af - -"),
        (IP2LOCATION, "country", "us - -"),
        (IP2LOCATION_IPV6, "country", "us - de"),
        ('"3221225984","3221226239","192.0.2.0/24","64496","A"\n', "asn", "as64496 as64496 -"),
    ],
)
def test_csv_of_databases(tmp_path: Path, text: str, by: str, expected: str) -> None:
    (tmp_path / "file.csv").write_text(text)
    (tmp_path / "file.csv.gz").write_bytes(gzip.compress(text.encode()))
    assert expected == classes(tmp_path / "file.csv", by) == classes(tmp_path / "file.csv.gz", by)


def test_cut_gzip_file(tmp_path: Path) -> None:
    (tmp_path / "file.csv.gz").write_bytes(gzip.compress(IPINFO.encode())[:-9])
    with pytest.raises(ValueError, match="not a complete gzip file"):
        classes(tmp_path / "file.csv.gz", "country")


def test_csv_of_geolite2(tmp_path: Path) -> None:
    heading = "network,geoname_id,registered_country_geoname_id,represented_country_geoname_id,is_anycast\n"
    blocks = tmp_path / "GeoLite2-Country-Blocks-IPv4.csv"
    blocks.write_text(f"{heading}192.0.2.0/25,1,2,,\n192.0.2.128/25,3,2,,\n10.0.0.0/8,,2,,\n")
    (tmp_path / "GeoLite2-Country-Blocks-IPv6.csv").write_text(f"{heading}2001:db8::/32,2,2,,\n")
    with pytest.raises(ValueError, match=r"GeoLite2-Country-Locations-en\.csv"):
        classes(blocks, "country")
    locations = "geoname_id,locale_code,continent_code,continent_name,country_iso_code,country_name\n"
    locations += '1,en,EU,Europe,DE,Germany\n2,en,NA,"North America",US,"United States"\n'
    (tmp_path / "GeoLite2-Country-Locations-en.csv").write_text(locations)
    with pytest.raises(ValueError, match=r"IPv4\.csv, line 3: 3 is not in the locations file"):
        classes(blocks, "country")
    (tmp_path / "GeoLite2-Country-Locations-en.csv").write_text(f"{locations}3,en,EU,Europe,,\n")
    assert classes(blocks, "country") == "de - us"
    assert classes(blocks, "continent") == "eu eu na"
    with pytest.raises(ValueError, match="no region codes"):
        classes(blocks, "region")
    (tmp_path / "GeoLite2-Country-Locations-en.csv").write_text(
        "geoname_id,continent_code,country_iso_code,subdivision_1_iso_code,subdivision_2_iso_code\n"
        "1,EU,GB,ENG,LND\n2,NA,US,CA,\n3,NA,US,,\n"
    )
    assert classes(blocks, "region", "a=GB-LND", "b=US-CA") == "a - b"
    with pytest.raises(ValueError, match="keep the original"):
        classes(blocks.rename(tmp_path / "blocks.csv"), "country")


@pytest.mark.parametrize("heading", ["", "network,class\n"])
@pytest.mark.parametrize(("separator", "name"), [(";", "semicolons"), ("\t", "tabs")])
def test_other_separator_is_named(tmp_path: Path, heading: str, separator: str, name: str) -> None:
    path = tmp_path / "offices.csv"
    path.write_text(f"{heading}192.0.2.0/24,office\n".replace(",", separator))
    with pytest.raises(ValueError, match=f"line 1: its values are separated by {name}"):
        compile_map(path, "country", ())
