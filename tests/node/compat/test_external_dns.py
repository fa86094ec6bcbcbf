"""The webhook protocol of external-dns."""

import hashlib
from typing import Any
from unittest.mock import Mock

import pytest

from node.compat import external_dns as webhook
from node.monitoring.context import Token
from node.state.apply.quotas import QUOTA
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.command import PutZone
from node.state.model.quota_types import Quota
from node.state.model.secondary_types import SecondaryZone
from node.util.faults import faults
from node.zone.name import from_text
from node.zone.rrset import RDATAS_MAX
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.external_dns import ExternalDns, ExternalDnsRetry, endpoint
from tests.support.state import machine as states

RECORDS = "/external-dns/records"


def start_external_dns(api: Api, scope: str = "zone=example.org", **settings: str) -> ExternalDns:
    token = Token("k8s", hashlib.sha256(b"secret").hexdigest(), (f"records:write {scope}",))
    limited = Api(api.cluster, tokens=(token,))

    def send(method: str, path: str, body: object) -> Any:
        return limited.call(method, f"/external-dns{path}", json=body, auth=("any", "secret"))

    return ExternalDns(send, **settings)


def targets(api: Api, name: str) -> list[str]:
    """Return the addresses and the CNAME of a name."""
    rows = [row for row in api.get(RECORDS).json() if row["recordType"] in ("A", "AAAA", "CNAME")]
    return sorted(target for row in rows if row["dnsName"] == name for target in row["targets"])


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
        api, endpoint("*.App.example.org", type_, given) | {"providerSpecific": [{"name": "alias"}]}
    )
    assert desired["targets"] == [listed]
    assert change(api, create=[desired]) == 204
    assert desired in api.get(RECORDS).json()
    assert change(api, delete=[desired]) == 204
    assert api.get(RECORDS).json() == before


def test_wrong_records_neither_block_nor_delete_others(api: Api) -> None:
    present = adjust(api, endpoint("app.example.org", "A", "192.0.2.1"))
    assert change(api, create=[*present, endpoint("a-example.org", "TXT", "owner")]) == 204
    assert (
        adjust(
            api,
            endpoint("app.example.org", "A", "192.0.2.300"),
            endpoint("example.org", "CNAME", "lb.example.net"),
            endpoint("www.example.org", "A", "192.0.2.1"),
            endpoint("example.net", "A", "192.0.2.1"),
            endpoint("a..example.org", "A", "192.0.2.1"),
        )
        == present
    )


def test_record_that_secondaries_reject_blocks_no_others(api: Api) -> None:
    bad = endpoint("sip.example.org", "NAPTR", '1 1 "u" "" "!a!b" .')
    change(api, create=adjust(api, bad, endpoint("app.example.org", "A", "192.0.2.1")))
    assert targets(api, "app.example.org") == ["192.0.2.1"]
    assert "sip.example.org" not in api.get(RECORDS).text
    assert "secondaries would reject" in str(notes())


def notes() -> list[str]:
    return [fault.text for fault in faults.present() if fault.code == "external_dns_ignored"]


def test_set_identifier_is_refused_and_blocks_no_others(api: Api) -> None:
    """Without its identifier, the standby would replace the primary."""
    present = adjust(api, endpoint("app.example.org", "A", "192.0.2.1"))
    assert change(api, create=present) == 204
    other = adjust(api, endpoint("other.example.org", "A", "192.0.2.3"))
    assert notes() == []
    standby = endpoint("app.example.org", "A", "192.0.2.2") | {"setIdentifier": "standby"}
    new = endpoint("new.example.org", "A", "192.0.2.2") | {"setIdentifier": "blue"}
    assert adjust(api, standby, new, *other) == [*present, *other]
    (note,) = notes()
    assert "app.example.org: setIdentifier is not supported" in note
    assert note.endswith("endpoints of a service (and 1 more)")
    assert change(api, create=[new]) == 503


@pytest.mark.parametrize(
    ("desired", "is_kept", "reason"),
    [
        (
            endpoint("app.example.org", "A", "192.0.2.1") | {"providerSpecific": [{"name": "webhook/weight"}]},
            True,
            "without the unsupported properties webhook/weight",
        ),
        (endpoint("www.example.org", "A", "192.0.2.1"), False, "it is a service"),
        (endpoint("app.example.org", "CAA", '0 issue "ca.example"'), False, "its record type"),
    ],
)
def test_status_shows_what_is_left_out(api: Api, desired: dict[str, Any], is_kept: bool, reason: str) -> None:
    assert len(adjust(api, desired, endpoint("other-provider.test", "A", "192.0.2.1"))) == int(is_kept)
    (note,) = notes()
    assert reason in note
    assert "more)" not in note


def test_changes_apply_together(api: Api) -> None:
    old, new = (endpoint("app.example.org", "A", each) for each in ("192.0.2.1", "192.0.2.2"))
    alias = endpoint("app.example.org", "CNAME", "lb.example.net")
    assert change(api, create=[old]) == 204
    assert change(api, updateOld=[old], updateNew=[new]) == 204
    before = api.get(RECORDS).json()
    assert change(api, create=[alias]) == 503
    assert api.get(RECORDS).json() == before
    assert change(api, create=[alias], delete=[new]) == 204


def test_token_limits_what_it_sees_and_changes(cluster: FakeCluster) -> None:
    token = Token(
        "k8s", hashlib.sha256(b"secret").hexdigest(), ("records:write zone=example.org name=own.example.org",)
    )
    api = Api(cluster, tokens=(token,))
    auth = ("any", "secret")
    other = endpoint("app.example.org", "A", "192.0.2.1")
    assert api.get(RECORDS).status_code == 401
    assert [] == api.get(RECORDS, auth=auth).json() == adjust(api, other, auth=auth)
    assert "the token may not change it" in notes()[0]
    before = cluster.state.zones
    assert api.call("POST", RECORDS, json={"create": [other]}, auth=auth).status_code == 204
    assert cluster.state.zones == before
    assert len(adjust(api, endpoint("own.example.org", "A", "192.0.2.1"), auth=auth)) == 1


def test_read_only_zones_block_no_others(api: Api, cluster: FakeCluster) -> None:
    """The ownership record of an apex is in the zone above."""
    signature = states.rrset(
        "signed.test.", "RRSIG", "SOA 13 2 60 20400101000000 20200101000000 1 signed.test. AAAA"
    )
    cluster.do(PutZone(signature.name, states.SETTINGS, (signature,)))
    cluster.do(SECONDARY_ZONE.put(SecondaryZone(from_text("org"), ("127.0.0.1:1",))))
    apex = endpoint("example.org", "A", "192.0.2.1")
    assert adjust(api, endpoint("app.signed.test", "A", "192.0.2.1")) == []
    assert change(api, create=[apex, endpoint("a-example.org", "TXT", "owner")]) == 204


APP = "app.example.org"
PREFIX = "%{record_type}-owner."
MANY_ADDRESSES = [f"10.0.{number // 256}.{number % 256}" for number in range(RDATAS_MAX + 1)]


@pytest.mark.parametrize(
    ("old", "new", "scope"),
    [
        (endpoint("example.org", "AAAA", "2001:db8::1"), endpoint("example.org", "CNAME", "lb.test"), ""),
        (endpoint(APP, "A", "192.0.2.1"), endpoint(APP, "CNAME", "a.test", "b.test"), ""),
        (endpoint(APP, "A", "192.0.2.1"), endpoint(APP, "CNAME", "lb.test"), "type=A,TXT"),
        (endpoint(APP, "A", "192.0.2.1"), endpoint(APP, "ALIAS", "192.0.2.2"), ""),
        (endpoint(APP, "A", "192.0.2.1"), endpoint(APP, "A", *MANY_ADDRESSES), ""),
        (endpoint(APP, "CNAME", "lb.test"), endpoint(APP, "A", "192.0.2.300"), ""),
    ],
)
def test_name_keeps_its_answer_if_the_successor_is_left_out(
    api: Api, old: dict[str, Any], new: dict[str, Any], scope: str
) -> None:
    external_dns = start_external_dns(api, f"zone=example.org {scope}".strip(), txt_prefix=PREFIX)
    external_dns.synchronize(old)
    assert not external_dns.synchronize(new)
    assert targets(api, old["dnsName"]) == old["targets"]
    assert len(notes()) == 1

    external_dns.synchronize()
    assert targets(api, old["dnsName"]) == []


def test_addresses_stay_if_other_records_keep_a_cname_out(api: Api) -> None:
    external_dns = start_external_dns(api)
    external_dns.synchronize(endpoint(APP, "A", "192.0.2.1"), endpoint(APP, "AAAA", "2001:db8::1"))
    assert change(api, create=[endpoint(APP, "MX", "10 mx.test")]) == 204
    external_dns.synchronize(endpoint(APP, "CNAME", "lb.test"))
    assert targets(api, APP) == ["192.0.2.1", "2001:db8::1"]


def test_wrong_ingress_does_not_hold_back_a_correct_one_of_its_name(api: Api) -> None:
    external_dns = start_external_dns(api)
    external_dns.synchronize(endpoint(APP, "A", "192.0.2.1"))
    external_dns.synchronize(endpoint(APP, "A", "192.0.2.2"), endpoint(APP, "CNAME", "a.test", "b.test"))
    assert targets(api, APP) == ["192.0.2.2"]


def ingresses(count: int, address: str, prefix: str = "web") -> list[dict[str, Any]]:
    return [endpoint(f"{prefix}{number}.example.org", "A", address) for number in range(count)]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (endpoint(APP, "A", "192.0.2.1"), endpoint(APP, "CNAME", "lb.test")),
        (endpoint(APP, "CNAME", "lb.test"), endpoint(APP, "A", "192.0.2.1")),
    ],
)
def test_new_type_without_deletions_blocks_no_others(
    api: Api, old: dict[str, Any], new: dict[str, Any]
) -> None:
    external_dns = start_external_dns(api, policy="upsert-only")
    external_dns.synchronize(old, *ingresses(3, "192.0.2.2"))
    others = ingresses(6, "192.0.2.3")
    external_dns.synchronize(new, *others)
    assert [targets(api, other["dnsName"]) for other in others] == [["192.0.2.3"]] * 6
    assert targets(api, APP) == old["targets"]
    assert f"{new['recordType'].lower()}-{APP}" not in api.get(RECORDS).text
    (note,) = notes()
    assert f"{APP}. cannot have a CNAME beside A" in note

    with pytest.raises(ExternalDnsRetry):
        external_dns.synchronize(new, *others)
    assert change(api, delete=[old]) == 204
    external_dns.synchronize(new, *others)
    assert targets(api, APP) == new["targets"]


def test_full_zone_still_takes_new_addresses_of_its_names(api: Api) -> None:
    external_dns = start_external_dns(api)
    external_dns.synchronize(endpoint(APP, "A", "192.0.2.1"))
    count = api.cluster.state.zones[from_text("example.org")].record_count
    api.cluster.do(QUOTA.put(Quota("zone", "example.org", (("records", count),))))
    external_dns.synchronize(endpoint(APP, "A", "192.0.2.2"), endpoint(APP, "AAAA", "2001:db8::2"))
    assert targets(api, APP) == ["192.0.2.2"]
    (note,) = notes()
    assert "quota" in note


def test_search_for_refused_names_is_limited(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    api.cluster.do(QUOTA.put(Quota("zone", "example.org", (("records", 1),))))
    try_write = Mock(wraps=webhook.try_write)
    monkeypatch.setattr(webhook, "try_write", try_write)
    assert change(api, create=ingresses(1000, "192.0.2.1")) == 503
    assert try_write.call_count < 250


def test_name_with_an_alias_gets_no_ownership_record(api: Api) -> None:
    """With it, external-dns would take an address that an operator adds later for its own, and delete it."""
    assert change(api, create=[endpoint(APP, "ALIAS", "www.example.org")]) == 204
    start_external_dns(api).synchronize(endpoint(APP, "A", "192.0.2.1"), *ingresses(1, "192.0.2.2"))
    assert f"a-{APP}" not in api.get(RECORDS).text


@pytest.mark.parametrize(
    ("name", "scope"),
    [
        pytest.param("fra.example.org", "name=**.fra.example.org", id="outside the scope"),
        pytest.param("example.org", "type=A,TXT", id="outside the zone"),
        pytest.param(f"{'a' * 59}.{'b' * 59}.{'c' * 59}.{'d' * 61}.example.org", "type=A,TXT", id="too long"),
    ],
)
def test_ownership_record_that_cannot_be_written_blocks_no_others(api: Api, name: str, scope: str) -> None:
    external_dns = start_external_dns(api, f"zone=example.org {scope}")
    sources = endpoint(name, "A", "192.0.2.1"), endpoint("app.fra.example.org", "A", "192.0.2.2")
    external_dns.synchronize(*sources)
    assert targets(api, name) == [], "external-dns could never change or delete it"
    assert targets(api, "app.fra.example.org") == ["192.0.2.2"]
    assert f"a-{name}" not in api.get(RECORDS).text

    faults.end_all("external_dns_ignored")
    external_dns.synchronize(*sources)
    (note,) = notes()
    assert f"{name}: its ownership record" in note


def test_name_is_managed_once_the_prefix_is_corrected(api: Api) -> None:
    start_external_dns(api).synchronize(endpoint("example.org", "A", "192.0.2.1"))
    start_external_dns(api, txt_prefix=PREFIX).synchronize(endpoint("example.org", "A", "192.0.2.2"))
    assert targets(api, "example.org") == ["192.0.2.2"]


def test_one_ownership_record_is_enough(api: Api) -> None:
    """external-dns 0.17 writes a second one, at the name itself."""
    labels = {"labels": {"ownedRecord": "example.org"}}
    marks = [endpoint(name, "TXT", "owner") | labels for name in ("example.org", "a-example.org")]
    assert change(api, create=[endpoint("example.org", "A", "192.0.2.1"), *marks]) == 204
    assert targets(api, "example.org") == ["192.0.2.1"]


def test_address_stays_if_its_successor_cannot_be_owned(api: Api) -> None:
    name = f"{'a' * 59}.{'b' * 59}.{'c' * 59}.{'d' * 57}.example.org"  # too long for the prefix "cname-"
    external_dns = start_external_dns(api)
    external_dns.synchronize(endpoint(name, "A", "192.0.2.1"))
    external_dns.synchronize(endpoint(name, "CNAME", "lb.test"))
    assert targets(api, name) == ["192.0.2.1"]


@pytest.mark.parametrize("body", [{"Create": []}, {"create": [endpoint(APP, "A", "192.0.2.300")]}])
def test_refused_request_does_not_end_external_dns(api: Api, body: dict[str, Any]) -> None:
    assert api.call("POST", RECORDS, json=body).status_code == 503


def test_token_without_the_scope_ends_external_dns(cluster: FakeCluster) -> None:
    """Its pod then fails visibly."""
    api = Api(cluster, tokens=(Token("k8s", hashlib.sha256(b"secret").hexdigest(), ("read",)),))
    assert api.get(RECORDS, auth=("any", "secret")).status_code == 403
