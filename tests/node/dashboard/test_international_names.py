"""Searches and forms take an international name wherever they take its ASCII form."""

import pytest
from msgspec.structs import replace

from node.api.record_index import RecordIndexes
from node.api.v1 import search
from node.config.schema import ServicePattern
from node.health.service import Endpoint, parse_endpoint
from node.state.endpoint_patterns import matches_endpoint
from node.state.model.command import ChangeZone, PutService, PutZone
from node.state.model.command_types import PutRRset
from node.state.model.settings_types import OidcRole
from node.util.validation import DocumentErrors, read, read_value, readers_of
from node.zone.name import from_text
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import SETTINGS, Api, FakeCluster, service
from tests.support.api.forms import SERVICE, fields, send
from tests.support.api.pages import text
from tests.support.api.rrsets import rrset

ZONE = "xn--mller-kva.test"
SCOPE = "records:write zone=müller.test name=_acme-challenge.*.müller.test type=TXT"
ASCII_SCOPE = f"records:write zone={ZONE} name=_acme-challenge.*.{ZONE} type=TXT"


@pytest.fixture(autouse=True)
def _zone(api: Api) -> None:
    apex = from_text(ZONE)
    api.cluster.do(PutZone(apex, SETTINGS))
    records = (rrset(f"bücher.{ZONE}", "A", "192.0.2.71"), rrset(f"shop.{ZONE}", "A", "192.0.2.72", "Bücher"))
    api.cluster.do(ChangeZone(apex, tuple(map(PutRRset, records))))
    api.cluster.do(PutService(replace(service("192.0.2.1"), fqdn=from_text("www", apex), zone=apex)))


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/zones?q=Müller", ZONE),
        ("/services?q=müller.test", f"www.{ZONE}"),
        ("/activity?q=www.müller.test", f"www.{ZONE}"),
        ("/activity/events?q=www.müller.test", f"www.{ZONE}"),
        ("/zones/müller.test?q=bücher.müller.test", "192.0.2.71"),
        ("/v1/zones?name=müller.*", ZONE),
        ("/v1/services?name=*.müller.test", f"www.{ZONE}"),
    ],
)
def test_filter(api: Api, path: str, expected: str) -> None:
    assert expected in text(api.get(path).text)
    assert expected not in text(api.get(path.replace("ü", "ö")).text)


@pytest.mark.parametrize("has_index", [False, True])
@pytest.mark.parametrize("path", ["/search", f"/zones/{ZONE}"])
def test_word_is_found_in_names_and_comments(
    api: Api, path: str, has_index: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search, "LARGE_ZONE_RRSETS", 0)
    monkeypatch.setattr(RecordIndexes, "has_index", lambda *_: has_index)
    shown = text(api.get(f"{path}?q=bücher").text)
    assert "192.0.2.71" in shown
    assert "192.0.2.72" in shown


@pytest.mark.parametrize("pattern", ["*.müller.test", "Süd.1a", "süd*"])
def test_endpoint_is_found_by_host_name_and_display_name(pattern: str) -> None:
    assert matches_endpoint(Endpoint(parse_endpoint(f"lb.{ZONE}"), "Süd.1a"), pattern)


def test_scope_in_the_api(api: Api) -> None:
    api.put("/v1/tokens/ci", json={"sha256": "0" * 64, "scopes": ["admin", SCOPE]})
    assert api.cluster.state.tokens["ci"].spec.scopes == ("admin", ASCII_SCOPE)


def test_scope_in_a_form(api: Api) -> None:
    sent = fields(api.get(SERVICE), name="ci", role="custom", scopes=f"admin\n{SCOPE}")
    preview = api.call("POST", "/settings/tokens", data=sent)
    assert ASCII_SCOPE in text(preview.text)


def test_scope_of_a_role() -> None:
    role = read(OidcRole, {"value": "staff", "scopes": [SCOPE]}, DocumentErrors())
    assert role == OidcRole("staff", (ASCII_SCOPE,))


def test_tsig_key(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    created = send(api, "/settings/tsig", action="add", name="key.müller.test", grant="*.müller.test A")
    assert f"Key key.{ZONE} added" in text(created.text)
    path = "/v1/tsig/key.müller.test"
    assert api.get(path).status_code == 200
    assert api.call("PATCH", path, json={"transfer": True}).status_code == 200
    assert api.call("DELETE", path).status_code == 200


def test_service_filter_of_a_receiver() -> None:
    assert read_value(readers_of(ServicePattern), "*.Müller.test.", (), DocumentErrors()) == f"*.{ZONE}"
