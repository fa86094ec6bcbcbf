"""``/v1/search`` and the search page."""

import re
import time
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from node.api.record_index import RecordIndexes
from node.api.v1 import search
from node.state import exposure
from node.state.model.command import ChangeZone, PutService, PutZone
from node.state.model.command_types import PutRRset
from node.state.state import ServiceState
from node.zone.name import Name, from_text
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api, service
from tests.support.api.pages import text
from tests.support.api.rrsets import rrset

REVERSE = from_text("2.0.192.in-addr.arpa")


@pytest.fixture(name="filled")
def _filled(api: Api) -> Api:
    api.cluster.do(PutZone(REVERSE, SETTINGS))
    records = (
        rrset("mail.example.org", "A", "192.0.2.80", "Rack 4"),
        rrset("mail.example.org", "AAAA", "2001:db8::80"),
        rrset("example.org", "MX", "10 Mail.example.org."),
        rrset("example.org", "TXT", '"v=spf1 ip4:192.0.2.0/24 -all"'),
        rrset("example.org", "CAA", '0 issue "ca.example"'),
    )
    api.cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, records))))
    pointer = rrset("80.2.0.192.in-addr.arpa", "PTR", "mail.example.org.")
    api.cluster.do(ChangeZone(REVERSE, (PutRRset(pointer),)))
    return api


MAIL = "mail.example.org A"
MAIL6 = "mail.example.org AAAA"
MX = "example.org MX"
SPF = "example.org TXT"
PTR = "80.2.0.192.in-addr.arpa PTR"


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("192.0.2.80", [PTR, SPF, MAIL]),
        ("192.0.2.80/31", [PTR, SPF, MAIL]),
        ("192.0.2.10", ["www.example.org A", SPF]),
        ("192.0.2.8", [SPF]),
        ("2001:DB8:0::80", [MAIL6]),
        ("2001:db8::/64", ["www.example.org AAAA", MAIL6]),
        ("::ffff:192.0.2.80", [PTR, SPF, MAIL]),
        ("mail", [PTR, MX, MAIL, MAIL6]),
        ("10 MAIL.example.org.", [MX]),
        ("A mail", [MAIL]),
        ("rack", [MAIL]),
        ("ca.example issue", ["example.org CAA"]),
        ("2.80", [MAIL]),
        ("2.0.192", ["2.0.192.in-addr.arpa ", "2.0.192.in-addr.arpa SOA", "2.0.192.in-addr.arpa NS", PTR]),
        ("nowhere", []),
    ],
)
def test_search(filled: Api, query: str, expected: list[str]) -> None:
    found = filled.get("/v1/search", params={"q": query}).json()
    assert sorted(f"{each['name']} {each['type']}" for each in found["items"]) == sorted(expected)
    assert found["more"] is False


def test_index_changes_no_result(filled: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    more = (
        rrset("m10.example.org", "CNAME", "mail.example.org."),
        rrset("m9.example.example.org", "SSHFP", "1 1 " + "ab" * 20),
        replace(rrset("off.example.org", "A", "192.0.3.1"), disabled=True),
    )
    filled.cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, more))))
    queries = {"0.0.0.0/0", "192.0.2.0/23", "192.0.2.80", "2001:db8::/64", "MX", "A 192.0.2.0/24 rack"}
    for row in filled.get("/v1/search?q=.").json()["items"]:
        for word in f"{row['name']}. {row['data']} {row['note']}".split():
            for cut in range(1, len(word) + 1, 3):
                queries |= {word[:cut], word[-cut:], f"{row['name']} {word[-cut:]}"}

    def find_all() -> dict[str, object]:
        return {query: filled.get("/v1/search", params={"q": query}).json()["items"] for query in queries}

    scanned = find_all()
    assert sum(map(bool, scanned.values())) > 100
    monkeypatch.setattr(search, "LARGE_ZONE_RRSETS", 0)
    monkeypatch.setattr(RecordIndexes, "has_index", lambda *_: True)
    monkeypatch.delattr(search, "natural_key")  # only the scan sorts
    assert find_all() == scanned


def test_search_is_limited(filled: Api) -> None:
    found = filled.get("/v1/search?q=example.org&limit=2").json()
    assert len(found["items"]) == 2
    assert found["more"] is True
    assert "Only the first 2 matches" in text(filled.get("/search?q=example.org&limit=2").text)
    for query in ("", "%20", "x" * 256):
        assert filled.get(f"/v1/search?q={query}").status_code == 422


def test_search_page_links_to_matches(filled: Api) -> None:
    page = filled.get("/search?q=192.0.2.0/24").text
    for link in ("/zones/example.org?q=mail.example.org&amp;type=A", "/services/www.example.org"):
        assert f'<a href="{link}">' in page
        assert filled.get(link.replace("&amp;", "&")).status_code == 200
    assert 'value="192.0.2.0/24"' in page


def test_address_in_long_record(filled: Api) -> None:
    """The time grows with the length, not with its square: no other thread runs meanwhile."""
    long = rrset("x.example.org", "URI", f'1 1 "{"a" * 20_000}"')
    filled.cluster.do(ChangeZone(ZONE, (PutRRset(long),)))
    begin_s = time.process_time()
    assert "mail.example.org" in filled.get("/v1/search?q=192.0.2.80").text
    assert time.process_time() - begin_s < 1


def test_search_field_shows_the_search_only(filled: Api) -> None:
    for path, expected in (("/", ""), ("/search?q=www", "www")):
        (field,) = re.findall(r'<input id="search"[^>]*>', filled.get(path).text)
        value = re.search(' value="(.*?)"', field)
        assert (value and value[1]) == expected


@pytest.mark.parametrize("has_index", [False, True])
@pytest.mark.parametrize("words", ["include:Mailer.example", "198.51.100.77", "ktail"])
def test_text_across_two_strings_is_found(
    api: Api, monkeypatch: pytest.MonkeyPatch, words: str, has_index: bool
) -> None:
    rdatas = ['"v=spf1 include:mai" "ler.example ip4:198.51." "100.77"', f'"{"k" * 255}" "tail"']
    api.put("/v1/zones/example.org/rrsets/split.example.org/TXT", json={"rdatas": rdatas}).raise_for_status()
    if has_index:
        monkeypatch.setattr(search, "LARGE_ZONE_RRSETS", 0)
        assert "split" in text(api.get(f"/zones/example.org?q={words}").text)
    assert [row["name"] for row in api.get(f"/v1/search?q={words}").json()["items"]] == ["split.example.org"]


@pytest.mark.parametrize("address", ["192.0.2.10", "192.0.2.80", "203.0.113.99"])
def test_only_a_withdrawn_address_makes_a_search_read_all_records_again(
    filled: Api, monkeypatch: pytest.MonkeyPatch, address: str
) -> None:
    reading = Mock(wraps=exposure.find_publications)
    monkeypatch.setattr(exposure, "find_publications", reading)
    assert filled.get("/v1/search", params={"q": address}).json()["withdrawn"] is None
    assert reading.call_count == 0

    filled.cluster.vote("192.0.2.11", False, "ns1", "ns2")
    assert filled.get("/v1/search", params={"q": "192.0.2.11"}).json()["withdrawn"] is not None


def add_services(api: Api, count: int) -> None:
    for number in range(count):
        api.cluster.do(PutService(service("192.0.2.1", "192.0.2.2", fqdn=from_text(f"s{number}.example.org"))))


def test_search_parses_an_address_of_many_services_once(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    add_services(api, 30)
    parsing = Mock(wraps=search._read_network)
    monkeypatch.setattr(search, "_read_network", parsing)
    assert len(api.get("/v1/search", params={"q": "192.0.2.2"}).json()["items"]) == 30
    assert parsing.call_count < 10


def test_list_of_zones_visits_each_service_once(api: Api) -> None:
    for number in range(30):
        api.cluster.do(PutZone(from_text(f"z{number}.example"), SETTINGS))
    add_services(api, 30)
    visits = []

    class CountedServices(dict[Name, ServiceState]):
        def items(self) -> Any:
            visits.append(len(self))
            return super().items()

    api.cluster.state = replace(api.cluster.state, services=CountedServices(api.cluster.state.services))
    assert "z29.example" in api.get("/zones").text
    assert 0 < len(visits) < 5


def test_search_page_looks_for_the_use_of_a_failed_server_once(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    api.cluster.vote("192.0.2.11", False, "ns1", "ns2")
    reading = Mock(wraps=exposure.find_publications)
    monkeypatch.setattr(exposure, "find_publications", reading)
    assert api.get("/search?q=192.0.2.11").status_code == 200
    assert reading.call_count == 1
