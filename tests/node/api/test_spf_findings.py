"""The zone check warns if a service leaves out servers that an SPF record is meant to allow."""

import re
from typing import Any

import pytest
from msgspec.structs import replace

from node.api import spf_findings
from node.health.service import Endpoint, parse_endpoint
from node.state.model.command import ChangeZone, PutService
from node.state.model.command_types import EndpointKey, PutRRset, SetOverrides
from node.state.state import Accepted
from node.zone.name import from_text
from tests.support.api.fake_cluster import ZONE, Api, service
from tests.support.api.rrsets import rrset

MAIL = from_text("mail.example.org")
PRIMARY = "192.0.2.1"
STANDBY = "192.0.2.2"


def put_service(api: Api, *addresses: str, **fields: Any) -> None:
    """Create a service in which each address has a worse priority than the one before."""
    endpoints = tuple(Endpoint(parse_endpoint(text), priority=rank) for rank, text in enumerate(addresses, 1))
    definition = replace(service(**{"fqdn": MAIL} | fields), endpoints=endpoints)
    assert isinstance(api.cluster.do(PutService(definition)), Accepted)


def findings(api: Api, terms: str) -> str:
    records = (
        rrset("example.org", "MX", "10 mail.example.org."),
        rrset("example.org", "TXT", f'"v=spf1 {terms}"'),
        rrset("smtp.example.org", "CNAME", "mail.example.org."),
        rrset("alias.example.org", "ALIAS", "mail.example.org."),
        rrset("standby.example.org", "A", STANDBY),
    )
    assert isinstance(api.cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, records)))), Accepted)
    return "\n".join(row["text"] for row in api.get("/v1/zones/example.org/check").json()["items"])


def failing(api: Api, terms: str) -> str:
    return "; ".join(re.findall("mail from (.*) can fail SPF", findings(api, terms)))


@pytest.mark.parametrize(
    ("terms", "expected"),
    [
        ("mx -all", STANDBY),
        ("+MX:Example.org.", STANDBY),
        ("a:mail.example.org ~all", STANDBY),
        ("a:smtp.example.org -all", STANDBY),
        ("a:alias.example.org -all", STANDBY),
        ("mx/31 -all", STANDBY),
        ("mx//24 -all", STANDBY),
        ("mx ip4:192.0.2.1 ip6:::/0 -all", STANDBY),
        ("mx -all ip4:192.0.2.2", STANDBY),
        ("a:a..example.org ip4:bad exp=a.example mx", STANDBY),
        ("mx ip4:192.0.2.2 -all", ""),
        ("mx ip4:192.0.2.9/24 -all", ""),
        ("-ip4:192.0.2.2 mx -all", ""),
        ("mx a:standby.example.org -all", ""),
        ("mx/30//64 -all", ""),
        ("mx +all", ""),
        ("?mx ~mx -mx -all", ""),
        ("-all mx", ""),
        ("a mx:mail.example.org mx:example.net a:example.net -all", ""),
    ],
)
def test_standby(api: Api, terms: str, expected: str) -> None:
    put_service(api, PRIMARY, STANDBY, mode="active-standby")
    assert failing(api, terms) == expected


@pytest.mark.parametrize(
    ("fields", "terms", "expected"),
    [
        ({}, "mx", ""),
        ({"max_answers": 1}, "mx", STANDBY),
        ({"selection": "weighted"}, "mx", f"{PRIMARY}, {STANDBY}"),
        ({"selection": "weighted"}, "mx/24", ""),
    ],
)
def test_selection(api: Api, fields: dict[str, Any], terms: str, expected: str) -> None:
    put_service(api, PRIMARY, STANDBY, **fields)
    assert failing(api, terms) == expected


@pytest.mark.parametrize(
    ("terms", "expected"), [("mx/0", "2001:db8::2"), ("mx//64", ""), ("mx ip6:2001:db8::/32", "")]
)
def test_ipv6(api: Api, terms: str, expected: str) -> None:
    put_service(api, "2001:db8::1", "2001:db8::2", mode="active-standby")
    assert failing(api, terms) == expected


def test_standby_of_a_pool(api: Api) -> None:
    put_service(api, PRIMARY, STANDBY, mode="active-standby", fqdn=from_text("pool.example.org"))
    put_service(api, "pool.example.org")
    assert failing(api, "mx") == STANDBY


def test_drained_server_counts_until_it_is_down(api: Api) -> None:
    put_service(api, PRIMARY, STANDBY)
    api.cluster.do(SetOverrides((EndpointKey(MAIL, STANDBY),), "drain"))
    assert failing(api, "mx") == STANDBY

    state = api.cluster.state
    stored = state.services[MAIL]
    rows = tuple((key, replace(row, verdict="down")) for key, row in stored.endpoints)
    api.cluster.state = replace(state, services=state.services.set(MAIL, replace(stored, endpoints=rows)))
    assert failing(api, "mx") == ""


def test_servers_behind_a_fallback_do_not_count(api: Api) -> None:
    put_service(api, "192.0.2.80", fqdn=from_text("sorry.example.org"))
    fallback = (parse_endpoint("sorry.example.org"),)
    put_service(api, PRIMARY, STANDBY, mode="active-standby", fallback=fallback, when_down="fallback")
    assert failing(api, "mx") == STANDBY


def test_work_is_limited_for_a_host_without_addresses(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(spf_findings, "STEPS_MAX", 200)
    put_service(api, PRIMARY, STANDBY)
    state = api.cluster.state
    empty = replace(state.services[MAIL], published=())
    api.cluster.state = replace(state, services=state.services.set(MAIL, empty))
    assert "too many SPF records and servers" in findings(api, "mx" + " a:mail.example.org" * 9)


def test_work_is_limited(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(spf_findings, "STEPS_MAX", 200)
    put_service(api, PRIMARY, STANDBY, mode="active-standby")
    assert failing(api, "mx") == STANDBY
    assert "too many SPF records and servers" in findings(api, "mx" + " ip4:10.0.0.1" * 15)
