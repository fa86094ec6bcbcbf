"""PowerDNS' API: what its clients rely on, each quirk by itself, then octodns and lego for real."""

import asyncio
import hashlib
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import httpx
import pytest

from node.api.server import ApiServer
from node.health.service import Endpoint, HostName
from node.monitoring.context import Token
from node.state.model.command import ChangeZone, Command, DeleteZone, PutEndpoint, PutZone, ZoneSettings
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import make_rrset
from tests.support.api.fake_cluster import WWW, ZONE, Api, FakeCluster
from tests.support.api.powerdns import SERVER, ZONE_PATH, change, patch, records
from tests.support.api.server import serve

NEW = from_text("new.example")


def test_many_changes(api: Api) -> None:
    """Thousands of changes in one request are all made; of wrong ones the position is told."""
    many = [change("REPLACE", f"n{each}.example.org.", "A", "192.0.2.1") for each in range(1_200)]
    assert patch(api, *many).status_code == 204
    assert records(api, "n1199.example.org.", "A") == ["192.0.2.1"]
    refused = patch(api, *many[:1_100], {"name": 5, "type": "A"})
    assert refused.status_code == 422
    assert "/rrsets/1100/name" in refused.json()["error"]


def test_versions(api: Api) -> None:
    """Clients find version 1 and a server of release 4.9 named localhost."""
    assert api.get("/api").json() == [{"url": "/api/v1", "version": 1}]
    assert api.get("/api/v1/servers").json()[0]["id"] == "localhost"
    assert api.get(SERVER).json()["version"] == "4.9.12"
    assert api.get(f"{SERVER}/config").json() == []
    assert api.get(f"{SERVER}/statistics").json()[0]["name"] == "uptime"
    assert api.get(f"{ZONE_PATH}/cryptokeys").json() == []


def test_kinds_of_values(api: Api) -> None:
    """Lists are lists and texts are texts, as clients in Go insist."""
    zone = api.get(ZONE_PATH).json()
    assert zone["id"] == "example.org."
    assert zone["kind"] == "Native"
    assert zone["masters"] == []
    assert zone["account"] == ""
    rrset = next(each for each in zone["rrsets"] if each["type"] == "SOA")
    assert rrset["comments"] == []
    assert rrset["records"][0]["disabled"] is False


@pytest.mark.parametrize(
    ("type_", "content", "sentence"),
    [
        ("TXT", "v=spf1 a mx -all", "not in quotes"),
        ("TXT", '"a" b', "outside the quotes"),
        ("CNAME", "www.hosting.example", "has no final dot"),
        ("MX", "10 mail", "has no final dot"),
    ],
)
def test_content_format(api: Api, type_: str, content: str, sentence: str) -> None:
    """PowerDNS refuses texts without quotes and names without their final dot, and so do we."""
    refused = api.call(
        "PATCH", ZONE_PATH, json={"rrsets": [change("REPLACE", "a.example.org.", type_, content)]}
    )
    assert refused.status_code == 422
    assert sentence in refused.json()["error"]


@pytest.mark.parametrize(
    ("ttl", "status"), [("300", 204), ("soon", 422), ("-1", 422), ("9" * 5000, 422)], ids=range(4)
)
def test_ttl_in_quotes(api: Api, ttl: str, status: int) -> None:
    given = change("REPLACE", "a.example.org.", "A", "192.0.2.6") | {"ttl": ttl}
    assert api.call("PATCH", ZONE_PATH, json={"rrsets": [given]}).status_code == status
    if status == 204:
        assert api.get("/v1/zones/example.org/rrsets/a.example.org/A").json()["ttl"] == 300


def test_long_text(api: Api) -> None:
    """A DKIM key in one string is taken and shown as it was sent; in DNS it is cut into strings of 255 bytes."""
    for text in (f'"{"k" * 399}\\" "', '"one" "two"', f'"{"k" * 200}" "{"k" * 200}"'):
        given = change("REPLACE", "a.example.org.", "TXT", text)
        assert api.call("PATCH", ZONE_PATH, json={"rrsets": [given]}).status_code == 204
        assert records(api, "a.example.org.", "TXT") == [text]
    given = change("REPLACE", "a.example.org.", "TXT", f'"{"k" * 400}"')
    api.call("PATCH", ZONE_PATH, json={"rrsets": [given]})
    stored = api.get("/v1/zones/example.org/rrsets/a.example.org/TXT").json()["rdatas"]
    assert stored == [f'"{"k" * 255}" "{"k" * 145}"']


def test_zone_ids(api: Api) -> None:
    """A zone is found with and without the final dot; a missing one is 404."""
    for text in ("example.org.", "example.org", "EXAMPLE.org."):
        assert api.get(f"{SERVER}/zones/{text}").status_code == 200
    assert api.get(f"{SERVER}/zones/example.net.").status_code == 404
    assert api.get(f"{SERVER}/zones/example.net.").json() == {"error": "Not Found"}
    api.call("POST", f"{SERVER}/zones", json={"name": "0/25.2.0.192.in-addr.arpa.", "kind": "Native"})
    for text in ("0=2F25.2.0.192.in-addr.arpa.", "0%2F25.2.0.192.in-addr.arpa"):
        assert api.get(f"{SERVER}/zones/{text}").status_code == 200
    listed = api.get(f"{SERVER}/zones").json()
    assert "0=2F25.2.0.192.in-addr.arpa." in [zone["id"] for zone in listed]
    assert [zone["name"] for zone in api.get(f"{SERVER}/zones?zone=example.org").json()] == ["example.org."]
    assert api.get(f"{SERVER}/zones?zone=example.net").json() == []
    assert "rrsets" not in api.get(f"{ZONE_PATH}?rrsets=false").json()


def test_create_and_delete(api: Api) -> None:
    """A zone is created with records, once; then it is deleted."""
    body = {
        "name": "example.net.",
        "kind": "MASTER",
        "nameservers": ["ns1.example.com."],
        "soa_edit_api": "DEFAULT",
        "rrsets": [change("REPLACE", "www.example.net.", "A", "192.0.2.1")],
    }
    created = api.call("POST", f"{SERVER}/zones", json=body)
    assert created.status_code == 201
    assert {rrset["type"] for rrset in created.json()["rrsets"]} == {"SOA", "NS", "A"}
    again = api.call("POST", f"{SERVER}/zones", json=body)
    assert again.status_code == 409
    assert again.json() == {"error": "Conflict"}
    assert api.put(f"{SERVER}/zones/example.net.", json={"kind": "Native"}).status_code == 204
    for part in ("notify", "rectify"):
        assert api.put(f"{SERVER}/zones/example.net./{part}").status_code == 200
    exported = api.get(f"{SERVER}/zones/example.net./export").text
    assert "192.0.2.1" in exported
    assert api.call("DELETE", f"{SERVER}/zones/example.net.").status_code == 204
    assert api.get(f"{SERVER}/zones/example.net.").status_code == 404


def test_changes_are_atomic(api: Api) -> None:
    """A request is one entry of the log; one bad change and nothing happens."""
    index = api.cluster.state.index
    done = patch(
        api,
        change("REPLACE", "a.example.org.", "A", "192.0.2.1", "192.0.2.2"),
        change("REPLACE", "b.example.org.", "TXT", '"x"'),
    )
    assert done.status_code == 204
    assert done.content == b""
    assert api.cluster.state.index == index + 1
    assert records(api, "a.example.org.", "A") == ["192.0.2.1", "192.0.2.2"]
    bad = patch(
        api,
        change("DELETE", "a.example.org.", "A"),
        change("REPLACE", "c.example.org.", "A", "192.0.2.300"),
    )
    assert bad.status_code == 422
    assert "192.0.2.300 is not an IPv4 address" in bad.json()["error"]
    assert len(records(api, "a.example.org.", "A")) == 2
    outside = patch(api, change("REPLACE", "a.example.net.", "A", "192.0.2.1"))
    assert outside.status_code == 422
    assert "not inside the zone" in outside.json()["error"]
    assert patch(api, change("MERGE", "a.example.org.", "A", "192.0.2.1")).status_code == 422


def test_extend_and_prune(api: Api) -> None:
    """EXTEND and PRUNE change single records, so that two clients on one name lose nothing."""
    patch(api, change("EXTEND", "a.example.org.", "TXT", '"one"'))
    patch(api, change("EXTEND", "a.example.org.", "TXT", '"two"'))
    assert records(api, "a.example.org.", "TXT") == ['"one"', '"two"']
    patch(api, change("PRUNE", "a.example.org.", "TXT", '"one"'))
    assert records(api, "a.example.org.", "TXT") == ['"two"']
    patch(api, {"changetype": "DELETE", "name": "a.example.org.", "type": "TXT", "records": None})
    assert records(api, "a.example.org.", "TXT") == []


def test_disabled_and_comments(api: Api) -> None:
    """A disabled RRset is kept with its comment and not answered."""
    given = change("REPLACE", "a.example.org.", "A", comments=[{"content": "moving", "account": "jane"}])
    given["records"] = [{"content": "192.0.2.1", "disabled": True}]
    patch(api, given)
    rrset = api.get(f"{ZONE_PATH}?rrset_name=a.example.org.").json()["rrsets"][0]
    assert rrset["records"][0]["disabled"] is True
    assert rrset["comments"][0]["content"] == "moving"


def test_one_disabled_record(api: Api) -> None:
    """It is not served, and survives a zone file and changes of the other records."""
    name = "a.example.org."
    given = change("REPLACE", name, "TXT", r'"on\;"')
    given["records"].append({"content": '"off"', "disabled": True})
    assert patch(api, given).status_code == 204

    def stored() -> tuple[Any, ...]:
        row = api.get(f"/v1/zones/example.org/rrsets/{name}/TXT").json()
        return row["rdatas"], row["disabled"], row.get("disabled_rdatas")

    assert stored() == (['"on;"'], False, ['"off"'])
    serial = api.cluster.state.zones[ZONE].serial
    text = api.get(f"{ZONE_PATH}/export").text
    assert '; qdns-disabled: a 60 IN TXT "off"' in text
    assert api.put("/v1/zones/example.org/file", content=text, headers={"Content-Type": "text/dns"}).is_success
    assert api.cluster.state.zones[ZONE].serial == serial
    patch(api, change("EXTEND", name, "TXT", '"new"'))
    assert records(api, name, "TXT") == ['"new"', '"off"', r'"on\;"']
    patch(api, change("PRUNE", name, "TXT", '"new"', '"on;"'))
    assert stored() == (['"off"'], True, None)
    patch(api, change("EXTEND", name, "TXT", '"token"'))
    assert stored() == (['"token"'], False, ['"off"'])


@pytest.mark.parametrize(
    ("method", "body", "word"),
    [
        ("POST", {"colour": "red"}, "colour"),
        ("POST", {"catalog": "catalog.example."}, "catalog"),
        ("POST", {"masters": ["192.0.2.1"]}, "masters"),
        ("POST", {"presigned": True}, "presigned"),
        ("POST", {"nsec3param": "1 0 0 -"}, "dnssec"),
        ("POST", {"dnssec": True, "nsec3param": "1 0 5 ab"}, "nsec3param"),
        ("POST", {"zone": "www A 192.0.2.300"}, "line 1"),
        ("POST", {"zone": "$INCLUDE /etc/passwd"}, "INCLUDE"),
        ("POST", {"zone": "$GENERATE 1-60000 a$ A 192.0.2.1\n$GENERATE 1-60000 b$ A 192.0.2.1"}, "at most"),
        ("PUT", {"soa_edit": "EPOCH"}, "soa_edit"),
        ("PUT", {"soa_edit_api": "OTHER"}, "soa_edit_api"),
        ("PUT", {"master_tsig_key_ids": ["key."]}, "--transfer"),
        ("PUT", {"name": "other.example."}, "renamed"),
        ("PUT", {"rrsets": [change("DELETE", "a.example.org.", "A")]}, "PATCH"),
        ("PATCH", {"account": "acme", "rrsets": []}, "PUT"),
        (
            "PATCH",
            {
                "rrsets": [
                    change(
                        "REPLACE", "a.example.org.", "A", records=[{"content": "192.0.2.1", "set-ptr": True}]
                    )
                ]
            },
            "set-ptr",
        ),
        (
            "PATCH",
            {
                "rrsets": [
                    change(
                        "REPLACE",
                        "www.example.org.",
                        "A",
                        records=[{"content": "192.0.2.10", "disabled": True}],
                    )
                ]
            },
            "drain",
        ),
    ],
)
def test_fields_without_effect_are_refused(api: Api, method: str, body: dict[str, Any], word: str) -> None:
    index = api.cluster.state.index
    if method == "POST":
        refused = api.call(method, f"{SERVER}/zones", json={"name": "new.example.", **body})
    else:
        refused = api.call(method, ZONE_PATH, json=body)
    assert refused.status_code == 422
    assert api.cluster.state.index == index
    assert word in refused.json()["error"]


def test_zone_can_be_sent_back(api: Api) -> None:
    zone = api.get(f"{ZONE_PATH}?rrsets=false").json()
    index = api.cluster.state.index
    assert api.put(ZONE_PATH, json=zone).status_code == 204
    assert api.cluster.state.index == index


def test_soa_edit_api_is_the_serial_policy(api: Api) -> None:
    api.put(ZONE_PATH, json={"soa_edit_api": "EPOCH"})
    patch(api, change("REPLACE", "a.example.org.", "A", "192.0.2.1"))
    assert api.cluster.now_ms // 1000 == api.get(ZONE_PATH).json()["serial"]


def test_nsec3(api: Api) -> None:
    body = {"name": "new.example.", "nameservers": ["ns.example."], "dnssec": True, "nsec3param": "1 0 0 -"}
    assert api.call("POST", f"{SERVER}/zones", json=body).json()["nsec3param"] == "1 0 0 -"


@pytest.mark.parametrize(
    ("type_", "content"), [("NS", "ns.example.net."), ("SOA", "a.example. b.example. 99 1 2 3 4")]
)
def test_delete_then_replace_at_the_apex(api: Api, type_: str, content: str) -> None:
    """Between the two requests of Terraform, DNS still has the records."""
    assert patch(api, change("DELETE", "example.org.", type_)).status_code == 204
    assert records(api, "example.org.", type_) == []
    assert (
        "served until it is replaced"
        in api.get(f"/v1/zones/example.org/rrsets/example.org/{type_}").json()["comment"]
    )
    assert patch(api, change("REPLACE", "example.org.", type_, content)).status_code == 204
    assert records(api, "example.org.", type_) == [content]
    assert api.get(f"/v1/zones/example.org/rrsets/example.org/{type_}").json()["comment"] == ""


def test_name_servers_from_another_interface_end_the_deletion(api: Api) -> None:
    patch(api, change("DELETE", "example.org.", "NS"))
    api.cluster.do(PutZone(ZONE, ZoneSettings((NEW,), NEW)))
    (row,) = api.get(f"{ZONE_PATH}?rrset_name=example.org.&rrset_type=NS").json()["rrsets"]
    assert row["records"][0]["content"] == "new.example."
    assert row["comments"] == []


def test_metadata_is_limited_and_ends_with_its_zone(api: Api) -> None:
    path = f"{SERVER}/zones/new.example."
    api.call("POST", f"{SERVER}/zones", json={"name": "new.example."})
    assert api.put(f"{path}/metadata/X-A", json={"metadata": ["a" * 1500]}).status_code == 200
    assert "bytes of metadata" in api.put(f"{path}/metadata/X-B", json={"metadata": ["b" * 1500]}).text
    assert "allow_transfer" in api.put(f"{path}/metadata/ALLOW-AXFR-FROM", json={"metadata": ["::/0"]}).text
    api.call("DELETE", path)
    assert NEW not in api.cluster.state.zone_metadata


def test_token_of_one_zone_gains_nothing(cluster: FakeCluster) -> None:
    Api(cluster).call("POST", f"{SERVER}/zones", json={"name": "other.example."})
    scopes = ("write zone=example.org", "write zone=new.example")
    api = Api(
        cluster, tokens=(Token("own", hashlib.sha256(b"qdns_own").hexdigest(), scopes),), trusted_loopback=False
    )
    secondary = {"kind": "Slave", "masters": ["192.0.2.1"], "slave_tsig_key_ids": ["key."]}
    for status, method, path, body in (
        (200, "PUT", f"{ZONE_PATH}/metadata/X-A", {"metadata": ["a"]}),
        (200, "PUT", f"{SERVER}/cache/flush?domain=example.org.", None),
        (404, "PUT", f"{SERVER}/zones/other.example./metadata/X-A", {"metadata": ["a"]}),
        (404, "GET", f"{SERVER}/zones/other.example./metadata", None),
        (403, "GET", f"{SERVER}/tsigkeys", None),
        (403, "GET", f"{SERVER}/tsigkeys/key.", None),
        (403, "POST", f"{SERVER}/tsigkeys", {"name": "key", "algorithm": "hmac-sha256"}),
        (403, "POST", f"{SERVER}/zones", secondary | {"name": "new.example."}),
        (403, "PUT", ZONE_PATH, secondary),
        (403, "PUT", f"{ZONE_PATH}/axfr-retrieve", None),
    ):
        assert api.call(method, path, json=body, headers={"X-API-Key": "qdns_own"}).status_code == status, path


def test_rrset_of_service(api: Api) -> None:
    """A service's RRset lists withdrawn endpoints as disabled; writing back what was read is no change."""
    api.cluster.vote("192.0.2.11", False)
    rrset = api.get(f"{ZONE_PATH}?rrset_name=www.example.org.&rrset_type=A").json()["rrsets"][0]
    assert [(record["content"], record["disabled"]) for record in rrset["records"]] == [
        ("192.0.2.10", False),
        ("192.0.2.11", True),
    ]
    assert rrset["comments"][0]["content"] == "decided by the health of the service www.example.org"
    index = api.cluster.state.index
    rrset["ttl"] = 5
    assert patch(api, rrset | {"changetype": "REPLACE"}).status_code == 204
    assert api.cluster.state.index == index


def test_service_with_a_host_name_shows_its_addresses(api: Api) -> None:
    """A host name is no content of an A record, and a client must not remove it by writing addresses."""
    first = (("lb.cloud.example", ("192.0.2.77",)),)
    api.cluster.do(PutEndpoint(WWW, Endpoint(HostName("lb.cloud.example")), first_addresses=first))
    rrset = api.get(f"{ZONE_PATH}?rrset_name=www.example.org.&rrset_type=A").json()["rrsets"][0]
    assert [record["content"] for record in rrset["records"]] == ["192.0.2.10", "192.0.2.11", "192.0.2.77"]
    refused = patch(api, change("REPLACE", "www.example.org.", "A", "192.0.2.10"))
    assert "belongs to the service" in refused.json()["error"]
    assert patch(api, {"name": "www.example.org.", "type": "A", "changetype": "DELETE"}).status_code == 204


@pytest.mark.parametrize(
    ("wanted", "status"),
    [
        (change("REPLACE", "www.example.org.", "A", "192.0.2.10", "192.0.2.11", ttl=3600), 204),
        (change("DELETE", "www.example.org.", "A"), 204),
        (change("REPLACE", "www.example.org.", "A", "192.0.2.10", "192.0.2.99"), 422),
        (change("EXTEND", "www.example.org.", "A", "192.0.2.99"), 422),
        (change("PRUNE", "www.example.org.", "A", "192.0.2.10"), 422),
    ],
)
def test_service_is_never_changed(api: Api, wanted: dict[str, Any], status: int) -> None:
    """What a sync tool does by default does not hold up the other changes of a request."""
    before = api.cluster.state.services[WWW].service
    alone = patch(api, wanted)
    mixed = patch(api, wanted, change("REPLACE", "a.example.org.", "A", "192.0.2.1"))
    assert alone.status_code == status
    assert mixed.status_code == status
    for response in (alone, mixed):
        assert "belongs to the service www.example.org" in f"{response.text} {dict(response.headers)}"
    assert api.cluster.state.services[WWW].service == before
    assert (status == 204) == (from_text("a.example.org") in api.cluster.state.zones[ZONE].nodes)


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({"changetype": "REPLACE", "comments": [{"content": "ours"}]}, 422),
        ({"changetype": "REPLACE", "comments": []}, 204),
        ({"changetype": "UPDATE", "records": [{"content": "192.0.2.99"}]}, 422),
    ],
)
def test_service_keeps_its_endpoints(api: Api, fields: dict[str, Any], status: int) -> None:
    """Neither a change of only the comments nor an unknown changetype replaces the endpoints of a service."""
    before = api.cluster.state.services[WWW].service
    assert patch(api, {"name": "www.example.org.", "type": "A"} | fields).status_code == status
    assert api.cluster.state.services[WWW].service == before


def test_unauthorized_is_plain_text(cluster: FakeCluster) -> None:
    """A wrong key is answered in plain text, as clients expect; on an open loopback any key will do."""
    api = Api(cluster, trusted_loopback=False)
    refused = api.get("/api/v1/servers", headers={"X-API-Key": "x"})
    assert refused.status_code == 401
    assert refused.text == "Unauthorized"
    assert refused.headers["content-type"].startswith("text/plain")
    assert Api(cluster).get("/api/v1/servers", headers={"X-API-Key": "x"}).status_code == 200


def test_search(api: Api) -> None:
    """Records are found by a pattern of their name or content."""
    patch(api, change("REPLACE", "mail.example.org.", "MX", "10 mx.example.net."))
    found = api.get(f"{SERVER}/search-data?q=*mx.example*&max=5").json()
    assert [(each["name"], each["type"], each["zone_id"]) for each in found] == [
        ("mail.example.org.", "MX", "example.org.")
    ]
    assert api.get(f"{SERVER}/search-data").status_code == 422


def test_search_reads_a_large_zone_to_its_end(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    row = {"name": "a.example.org.", "type": "A", "ttl": 1, "records": [], "comments": []}
    last = row | {"records": [{"content": "192.0.2.7", "disabled": False}]}
    monkeypatch.setattr("node.compat.powerdns.search.iter_rrset_rows", lambda *_: [row] * 100_001 + [last])
    assert [match["content"] for match in api.get(f"{SERVER}/search-data?q=192.0.2.7").json()] == ["192.0.2.7"]


def test_search_is_bounded(api: Api) -> None:
    """A pattern has a length, and of what a record holds the beginning is looked at."""
    patch(
        api,
        change(
            "REPLACE",
            "text.example.org.",
            "TXT",
            f'"near" {" ".join([chr(34) + "a" * 250 + chr(34)] * 8)} "far"',
        ),
    )
    longest = api.get(f"{SERVER}/search-data?q={'*' + '%3F' * 254}")
    refused = api.get(f"{SERVER}/search-data?q={'*' + '%3F' * 255}")
    assert longest.status_code == 200
    assert refused.status_code == 422
    assert refused.json() == {"error": "q has 256 characters; the limit is 255 (use a shorter pattern)"}
    near, far = (
        api.get(f"{SERVER}/search-data?object_type=record&q=*{word}*").json() for word in ("near", "far")
    )
    assert [each["name"] for each in near] == ["text.example.org."]
    assert [each["name"] for each in far] == []


OCTODNS = os.environ.get("OCTODNS_SYNC") or shutil.which("octodns-sync")
OCTODNS_CONFIG = """
providers:
  config: {{class: octodns.provider.yaml.YamlProvider, directory: {directory}, default_ttl: 60}}
  ours:
    class: octodns_powerdns.PowerDnsProvider
    host: 127.0.0.1
    port: {port}
    api_key: any
zones:
  example.org.: {{sources: [config], targets: [ours]}}
  example.net.: {{sources: [config], targets: [ours]}}
"""
OCTODNS_ORG = """
'':
  - {ttl: 5, type: NS, values: [ns1.example.org.]}
  - {type: CAA, value: {flags: 0, tag: issue, value: ca.example.net}}
  - {type: MX, values: [{exchange: mail.example.org., preference: 10}]}
  - {type: TXT, values: ['v=spf1 -all', 'a b', 'v=DMARC1\\; p=none']}
_sip._tcp: {type: SRV, values: [{port: 5060, priority: 1, target: sip.example.org., weight: 2}]}
a: {type: A, values: [192.0.2.1, 192.0.2.2]}
svc: {type: HTTPS, values: [{svcparams: {alpn: [h2]}, svcpriority: 1, targetname: .}]}
www:
  - {ttl: 5, type: A, values: [192.0.2.10, 192.0.2.11]}
  - {ttl: 5, type: AAAA, values: ['2001:db8::12']}
"""
OCTODNS_NET = """
'': {type: NS, values: [ns1.example.net.]}
x: {type: CNAME, value: www.example.org.}
"""


@pytest.mark.live
@pytest.mark.skipif(OCTODNS is None, reason="octodns-sync is not installed")
def test_octodns(cluster: FakeCluster, tmp_path: Path) -> None:
    """octodns brings two zones in line, then sees no changes, also while an endpoint is down."""
    (tmp_path / "example.org.yaml").write_text(OCTODNS_ORG)
    (tmp_path / "example.net.yaml").write_text(OCTODNS_NET)

    def sync(port: str, *arguments: str) -> str:
        config = tmp_path / "octodns.yaml"
        config.write_text(OCTODNS_CONFIG.format(directory=tmp_path, port=port))
        assert OCTODNS is not None
        done = subprocess.run(
            [OCTODNS, "--config-file", str(config), *arguments],
            check=False,
            capture_output=True,
            text=True,
            timeout=60,
        )
        assert done.returncode == 0, done.stderr[-3000:]
        return done.stderr + done.stdout

    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        port = server.addresses[0].rpartition(":")[2]
        await asyncio.to_thread(sync, port, "--doit", "--force")
        assert from_text("x.example.net") in cluster.state.zones[from_text("example.net")].nodes
        assert cluster.state.zones[ZONE].get(from_text("_sip._tcp.example.org"), 33) is not None
        assert "No changes were planned" in await asyncio.to_thread(sync, port)
        cluster.vote("192.0.2.11", False)
        assert "No changes were planned" in await asyncio.to_thread(sync, port)

    serve(cluster, work, limit_s=90)


@pytest.mark.parametrize(
    "later", [DeleteZone(NEW), ChangeZone(NEW, (PutRRset(make_rrset(NEW, 16, 60, [b"\1x"])),))]
)
def test_answer_ignores_later_writes(api: Api, later: Command) -> None:
    """The answer to POST describes the zone that it created, whatever other clients did right after."""
    api.overtake(later)
    answer = api.call(
        "POST",
        f"{SERVER}/zones",
        json={"name": "new.example.", "kind": "Native", "nameservers": ["ns1.example."]},
    )
    assert answer.status_code == 201
    assert "TXT" not in [rrset["type"] for rrset in answer.json()["rrsets"]]


def test_automatic_hints(api: Api) -> None:
    content = "1 . ipv4hint=auto ipv6hint=auto"
    assert patch(api, change("REPLACE", "www.example.org.", "HTTPS", content)).status_code == 204
    assert records(api, "www.example.org.", "HTTPS") == [content]
