"""New zones from a template, or with the nodes as name servers."""

import re
from typing import Any

import pytest
from msgspec.structs import replace

from node.state.model.command import Member
from tests.support.api.fake_cluster import Api
from tests.support.api.forms import send
from tests.support.api.pages import text

NAME = "/v1/zones/new.example"
TEMPLATE = "/v1/zones/customer.template"
RECORDS = {
    ("customer.template", "MX"): "10 mail.customer.template.",
    ("customer.template", "TXT"): "v=spf1 include:_spf.hoster.example -all",
    ("_dmarc.customer.template", "TXT"): "v=DMARC1; p=none; rua=mailto:dmarc@{zone}",
    ("mail.customer.template", "CNAME"): "{zone}.mail.hoster.example.",
}


@pytest.fixture(name="api")
def _api(api: Api) -> Api:
    settings = {"nameservers": ["ns1.hoster.example", "ns2.customer.template"], "default_ttl": 7200}
    api.put(TEMPLATE, json=settings)
    for (name, type_), data in RECORDS.items():
        assert api.put(f"{TEMPLATE}/rrsets/{name}/{type_}", json={"rdatas": [data]}).status_code == 200
    return api


def records(api: Api, zone: str) -> dict[tuple[str, str], tuple[int, list[str]]]:
    rows = api.get(f"/v1/zones/{zone}/rrsets").json()["items"]
    return {(row["name"], row["type"]): (row["ttl"], row["rdatas"]) for row in rows if row["type"] != "SOA"}


def test_zone_from_template(api: Api) -> None:
    assert api.put(NAME, json={"template": "customer.template", "negative_ttl": 30}).status_code == 200
    assert records(api, "new.example") == {
        ("new.example.", "NS"): (7200, ["ns1.hoster.example.", "ns2.new.example."]),
        ("new.example.", "MX"): (7200, ["10 mail.new.example."]),
        ("new.example.", "TXT"): (7200, ['"v=spf1 include:_spf.hoster.example -all"']),
        ("_dmarc.new.example.", "TXT"): (7200, ['"v=DMARC1; p=none; rua=mailto:dmarc@new.example"']),
        ("mail.new.example.", "CNAME"): (7200, ["new.example.mail.hoster.example."]),
    }
    row = api.get(NAME).json()
    assert row["contact"] == "hostmaster.new.example."
    assert row["default_ttl"] == 7200
    assert row["negative_ttl"] == 30


def test_leased_records_are_not_copied(api: Api) -> None:
    path = f"{TEMPLATE}/rrsets/customer.template/A"
    api.put(path, json={"rdatas": ["192.0.2.1"]})
    api.call("PATCH", path, json={"add": ["192.0.2.2"], "lease_s": 60})
    api.put(f"{TEMPLATE}/rrsets/_acme-challenge.customer.template/TXT", json={"rdatas": ["x"], "lease_s": 60})
    api.put(NAME, json={"template": "customer.template"})
    copied = records(api, "new.example")
    assert copied["new.example.", "A"][1] == ["192.0.2.1"]
    assert ("_acme-challenge.new.example.", "TXT") not in copied


def test_changed_name_servers_of_a_template(api: Api) -> None:
    """The new zone gets the present NS and SOA records, not those that the template was created with."""
    servers = ["ns3.hoster.example.", "ns4.hoster.example."]
    soa = "ns4.hoster.example. admin.customer.template. 99 3600 600 604800 30"
    for type_, rdatas in (("NS", servers), ("SOA", [soa])):
        path = f"{TEMPLATE}/rrsets/customer.template/{type_}"
        assert api.put(path, json={"rdatas": rdatas}).status_code == 200
    assert api.put(NAME, json={"template": "customer.template"}).status_code == 200
    assert records(api, "new.example")[("new.example.", "NS")] == (7200, servers)
    for path, contact in ((TEMPLATE, "admin.customer.template."), (NAME, "admin.new.example.")):
        row = api.get(path).json()
        assert servers[::-1] == row["nameservers"]
        assert row["contact"] == contact
        assert row["negative_ttl"] == 30


def test_new_zone_in_the_browser(api: Api) -> None:
    """The template has addresses of www. The new zone has a service with them, and all of it is one log entry."""
    api.put(f"{TEMPLATE}/rrsets/www.customer.template/A", json={"rdatas": ["192.0.2.80"]})
    index = api.cluster.state.index
    form = {"name": "new.example", "template": "customer.template", "check": "http://{}:80/"}
    created = send(api, "/new-zone", **form)
    assert created.headers["location"].startswith(f"/zones/new.example/delegation?done={index + 1}")
    assert "10 mail.new.example" in text(api.get("/zones/new.example").text)
    service = api.get("/v1/services/www.new.example").json()
    assert [each["address"] for each in service["endpoints"]] == ["192.0.2.80"]


@pytest.mark.parametrize(
    ("path", "body", "status", "sentence"),
    [
        (NAME, {"template": "none.template"}, 404, "there is no zone none.template"),
        (TEMPLATE, {}, 422, "enter at least one name server"),
        (TEMPLATE, {"nameservers": ["ns1.example.org"], "sign": True}, 409, "already exists"),
        ("/v1/zones/2.0.192.in-addr.arpa", {}, 422, "cannot be named after a reverse zone"),
        ("/v1/zones/example.org", {"template": "customer.template"}, 409, "example.org already exists"),
        (f"/v1/zones/{'.'.join(['a' * 60] * 4)}", {"template": "customer.template"}, 422, "does not fit"),
    ],
)
def test_bad_input(api: Api, path: str, body: dict[str, Any], status: int, sentence: str) -> None:
    refused = api.put(path, json=body)
    assert refused.status_code == status, refused.text
    assert sentence in refused.json()["detail"], refused.text


def test_long_template(api: Api) -> None:
    """An RRset can have a thousand records, and each takes time in the event loop."""
    addresses = [f"192.0.{number >> 8}.{number & 255}" for number in range(301)]
    api.put(f"{TEMPLATE}/rrsets/www.customer.template/A", json={"rdatas": addresses})
    refused = api.put(NAME, json={"template": "customer.template"})
    assert refused.status_code == 422
    assert "more than 300 records" in refused.json()["detail"]


def test_links_to_a_name_with_a_slash(api: Api) -> None:
    """RFC 2317 section 4 has such zones."""
    created = send(api, "/new-zone", name="0/25.2.0.192.in-addr.arpa", template="customer.template")
    links = re.findall('href="(/zones/0[^"]*)"', api.get("/zones").text + api.get("/search?q=0/25").text)
    assert len(links) > 2
    for link in (created.headers["location"], *links):
        assert api.get(link.replace("&amp;", "&")).status_code == 200, link


def set_nodes(api: Api, *addresses: str) -> None:
    members = tuple(Member(f"NS{number}", address) for number, address in enumerate(addresses, 1))
    api.cluster.state = replace(api.cluster.state, members=members)


def test_nodes_are_the_default_name_servers(api: Api) -> None:
    set_nodes(api, "192.0.2.1:7300", "[2001:db8::2]:7300", "dns.example.net:7300")
    assert api.put(NAME, json={}).json()["delegation"]["nameservers"] == [
        {"name": "dns.example.net", "glue": None},
        {"name": "ns1.new.example", "glue": ["192.0.2.1"]},
        {"name": "ns2.new.example", "glue": ["2001:db8::2"]},
    ]
    assert api.get(f"{NAME}/rrsets/ns2.new.example/AAAA").json()["rdatas"] == ["2001:db8::2"]


@pytest.mark.parametrize("host", ["ns1", "ns1.new.example"])
def test_node_without_a_usable_address(api: Api, host: str) -> None:
    set_nodes(api, f"{host}:7300")
    assert f"the node NS1 has the host name {host}" in api.put(NAME, json={}).json()["detail"]
    assert api.get(NAME).status_code == 404


def test_form_creates_a_signed_zone_in_one_entry(api: Api) -> None:
    index = api.cluster.state.index
    send(api, "/new-zone", name="new.example", sign="on", check="http://{}:80/", endpoints="192.0.2.80")
    assert api.cluster.state.index == index + 1
    assert api.get(f"{NAME}/dnssec").json()["step"] == "signed"
    assert api.get(f"{NAME}/rrsets/ns1.new.example/A").json()["rdatas"] == ["127.0.0.1"]
