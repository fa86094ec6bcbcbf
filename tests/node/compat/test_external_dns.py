"""The webhook protocol of external-dns."""

import hashlib
from typing import Any

import pytest

from node.monitoring.context import Token
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.command import PutZone
from node.state.model.secondary_types import SecondaryZone
from node.util.faults import faults
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.state import machine as states

RECORDS = "/external-dns/records"


def rrset(name: str, type_: str, *targets: str) -> dict[str, Any]:
    return {"dnsName": name, "recordType": type_, "targets": [*targets]}


def adjust(api: Api, *desired: dict[str, Any], **options: Any) -> list[dict[str, Any]]:
    rows = api.call("POST", "/external-dns/adjustendpoints", json=desired, **options).json()
    return [{key: row[key] for key in row if key != "labels"} for row in rows]


def change(api: Api, **changes: list[dict[str, Any]]) -> int:
    return api.call("POST", RECORDS, json=changes).status_code


def test_start(api: Api) -> None:
    """It compares the media type as text, and writes an empty list as null."""
    assert api.get("/external-dns").headers["content-type"] == "application/external.dns.webhook+json;version=1"
    assert api.call("POST", "/external-dns/adjustendpoints", content="null\n").json() == []


@pytest.mark.parametrize(
    ("type_", "given", "listed"),
    [
        ("AAAA", "2001:DB8:0::1", "2001:db8::1"),
        ("CNAME", "lb.example.net.", "lb.example.net"),
        ("MX", "10 mx.example.net", "10 mx.example.net"),
        ("MX", "0 .", "0 ."),
        ("SRV", "1 2 3 sip.example.net", "1 2 3 sip.example.net."),
        ("TXT", '"heritage=external-dns"', '"heritage=external-dns"'),
        ("TXT", "a " * 150, f'"{"a " * 150}"'),
    ],
)
def test_records_are_listed_as_adjusted(api: Api, type_: str, given: str, listed: str) -> None:
    """Otherwise it would write them again every minute."""
    before = api.get(RECORDS).json()
    (desired,) = adjust(
        api, rrset("*.App.example.org", type_, given) | {"providerSpecific": [{"name": "alias"}]}
    )
    assert desired["targets"] == [listed]
    assert change(api, create=[desired]) == 204
    assert desired in api.get(RECORDS).json()
    assert change(api, delete=[desired]) == 204
    assert api.get(RECORDS).json() == before


def test_wrong_records_neither_block_nor_delete_others(api: Api) -> None:
    present = adjust(api, rrset("app.example.org", "A", "192.0.2.1"))
    assert change(api, create=[*present, rrset("a-example.org", "TXT", "owner")]) == 204
    assert (
        adjust(
            api,
            rrset("app.example.org", "A", "192.0.2.300"),
            rrset("example.org", "CNAME", "lb.example.net"),
            rrset("www.example.org", "A", "192.0.2.1"),
            rrset("example.net", "A", "192.0.2.1"),
            rrset("a..example.org", "A", "192.0.2.1"),
        )
        == present
    )


def notes() -> list[str]:
    return [fault.text for fault in faults.present() if fault.code == "external_dns_ignored"]


def test_set_identifier_is_refused_and_blocks_no_others(api: Api) -> None:
    """Without its identifier, the standby would replace the primary."""
    present = adjust(api, rrset("app.example.org", "A", "192.0.2.1"))
    assert change(api, create=present) == 204
    other = adjust(api, rrset("other.example.org", "A", "192.0.2.3"))
    assert notes() == []
    standby = rrset("app.example.org", "A", "192.0.2.2") | {"setIdentifier": "standby"}
    new = rrset("new.example.org", "A", "192.0.2.2") | {"setIdentifier": "blue"}
    assert adjust(api, standby, new, *other) == [*present, *other]
    (note,) = notes()
    assert "app.example.org: setIdentifier is not supported" in note
    assert note.endswith("endpoints of a service (and 1 more)")
    assert change(api, create=[new]) == 422


@pytest.mark.parametrize(
    ("desired", "is_kept", "reason"),
    [
        (
            rrset("app.example.org", "A", "192.0.2.1") | {"providerSpecific": [{"name": "webhook/weight"}]},
            True,
            "without the unsupported properties webhook/weight",
        ),
        (rrset("www.example.org", "A", "192.0.2.1"), False, "it is a service"),
        (rrset("app.example.org", "CAA", '0 issue "ca.example"'), False, "its record type"),
    ],
)
def test_status_shows_what_is_left_out(api: Api, desired: dict[str, Any], is_kept: bool, reason: str) -> None:
    assert len(adjust(api, desired, rrset("other-provider.test", "A", "192.0.2.1"))) == int(is_kept)
    (note,) = notes()
    assert reason in note
    assert "more)" not in note


def test_changes_apply_together(api: Api) -> None:
    old, new = (rrset("app.example.org", "A", each) for each in ("192.0.2.1", "192.0.2.2"))
    alias = rrset("app.example.org", "CNAME", "lb.example.net")
    assert change(api, create=[old]) == 204
    assert change(api, updateOld=[old], updateNew=[new]) == 204
    before = api.get(RECORDS).json()
    assert change(api, create=[rrset("b.example.org", "A", "192.0.2.3"), alias]) == 503
    assert api.get(RECORDS).json() == before
    assert change(api, create=[alias], delete=[new]) == 204


def test_token_limits_what_it_sees_and_changes(cluster: FakeCluster) -> None:
    token = Token(
        "k8s", hashlib.sha256(b"secret").hexdigest(), ("records:write zone=example.org name=own.example.org",)
    )
    api = Api(cluster, tokens=(token,))
    auth = ("any", "secret")
    other = rrset("app.example.org", "A", "192.0.2.1")
    assert api.get(RECORDS).status_code == 401
    assert [] == api.get(RECORDS, auth=auth).json() == adjust(api, other, auth=auth)
    assert "the token may not change it" in notes()[0]
    assert api.call("POST", RECORDS, json={"create": [other]}, auth=auth).status_code == 403
    assert len(adjust(api, rrset("own.example.org", "A", "192.0.2.1"), auth=auth)) == 1


def test_read_only_zones_block_no_others(api: Api, cluster: FakeCluster) -> None:
    """The ownership record of an apex is in the zone above."""
    signature = states.rrset(
        "signed.test.", "RRSIG", "SOA 13 2 60 20400101000000 20200101000000 1 signed.test. AAAA"
    )
    cluster.do(PutZone(signature.name, states.SETTINGS, (signature,)))
    cluster.do(SECONDARY_ZONE.put(SecondaryZone(from_text("org"), ("127.0.0.1:1",))))
    apex = rrset("example.org", "A", "192.0.2.1")
    assert adjust(api, rrset("app.signed.test", "A", "192.0.2.1")) == []
    assert change(api, create=[apex, rrset("a-example.org", "TXT", "owner")]) == 204
