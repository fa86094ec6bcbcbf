"""A zone that the cluster signs: tools see the records of its operators, and cannot write those of the signer."""

import pytest
from msgspec.structs import replace

from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import PutRRset, SignZone
from node.state.state import Accepted
from node.zone.name import from_text
from node.zone.rrset import COMMENT_CHARACTERS_MAX, DNSKEY, GENERATED_TYPES, A, make_rrset
from node.zone.zone import Replacement, with_changes
from tests.support.api.authentication import bearer, with_token
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import KEYRING, Api, FakeCluster
from tests.support.state.commands import restored
from tests.support.state.hosts import put_alias
from tests.support.state.machine import SETTINGS, ZONE, rrset

GENERATED = ("RRSIG", "NSEC", "DNSKEY", "CDS")
PATH = "/v1/zones/example.org"


@pytest.fixture(name="signed", params=[False, True])
def _signed(cluster: FakeCluster, request: pytest.FixtureRequest) -> Api:
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("a.b", "A", "192.0.2.1")),)))
    assert isinstance(cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), 1_900_000_000, request.param)), Accepted)
    return Api(cluster)


def test_lists_show_no_generated_records(signed: Api) -> None:
    """Neither do exports, other APIs or a comparison with the exported file."""
    powerdns = "/api/v1/servers/localhost/zones/example.org."
    for path in (
        f"{PATH}/rrsets",
        f"{PATH}/file",
        powerdns,
        f"{powerdns}/export",
        "/v2/keys/helix?recursive=true",
    ):
        text = signed.get(path).text
        assert "192.0.2.1" in text, path
        assert [each for each in GENERATED if each in text] == [], path
    assert signed.get(f"{PATH}/rrsets/@/DNSKEY").status_code == 404
    children = signed.get("/v2/keys/helix/org/example").json()["node"]["nodes"]
    assert [each["key"] for each in children if len(each["key"]) > 40] == []
    file = signed.get(f"{PATH}/file").text
    same = signed.put(f"{PATH}/file?dry_run=true", content=file).json()
    assert same["rrsets_added"] == 0
    assert same["rrsets_changed"] == 0
    assert same["rrsets_removed"] == 0


def test_etcd_watches_ignore_signatures(signed: Api) -> None:
    """They are renewed all the time."""
    index = signed.cluster.state.index + 1
    signed.cluster.do(ChangeZone(ZONE, (PutRRset(rrset("a.b", "A", "192.0.2.2")),)))
    path = "/v2/keys/helix/org/example"
    change = signed.get(f"{path}?wait=true&recursive=true&waitIndex={index}").json()
    assert change["action"] == "set"
    assert change["node"]["value"] == "192.0.2.2"


def test_a_file_of_another_signer_keeps_the_signatures(signed: Api) -> None:
    """Its content is imported, its signatures and keys are not."""
    zone = signed.cluster.state.zones[ZONE]
    keys = zone.get(ZONE, DNSKEY)
    lines = signed.get(f"{PATH}/file").text + "new 60 A 192.0.2.77\n"
    lines += f"@ 60 RRSIG SOA 13 2 60 20300101000000 20200101000000 1 example.org. {'A' * 86}==\n"
    lines += f"@ 60 DNSKEY 257 3 13 {'A' * 86}==\n@ 60 NSEC new SOA\n"
    done = signed.put(f"{PATH}/file", content=lines)
    assert "this cluster signs the zone" in done.text
    zone = signed.cluster.state.zones[ZONE]
    assert zone.get(from_text("new", ZONE), 1) is not None
    assert zone.get(ZONE, DNSKEY) == keys
    assert GENERATED_TYPES & {each.type for each in zone.nodes[ZONE].rrsets}


@pytest.mark.parametrize("type_", ["RRSIG", "NSEC", "NSEC3", "NSEC3PARAM"])
def test_generated_records_cannot_be_written(signed: Api, type_: str) -> None:
    """One sentence says why."""
    texts = {
        "RRSIG": f"A 13 3 60 20300101000000 20200101000000 1 example.org. {'A' * 86}==",
        "NSEC": "b.example.org. A",
        "NSEC3": "1 0 0 - 0p9mhaveqvm6t7vbl5lop2u3t2rp3tom A",
        "NSEC3PARAM": "1 0 0 -",
    }
    refused = signed.put(f"{PATH}/rrsets/{'0' * 32}/{type_}", json={"rdatas": [texts[type_]]})
    assert refused.status_code == 422
    assert "the cluster creates these records itself" in refused.text


def test_a_second_dnskey_is_allowed(signed: Api) -> None:
    """A move to another operator needs it (RFC 8901); deleting it leaves ours."""
    text = f"256 3 13 {'A' * 86}=="
    assert signed.put(f"{PATH}/rrsets/@/DNSKEY", json={"rdatas": [text]}).is_success
    (shown,) = signed.get(f"{PATH}/rrsets/@/DNSKEY").json()["rdatas"]
    assert "".join(text.split()) == "".join(shown.split())
    assert len(signed.cluster.state.zones[ZONE].get(ZONE, DNSKEY).rdatas) == 2  # type: ignore[union-attr]
    assert signed.call("DELETE", f"{PATH}/rrsets/@/DNSKEY").is_success
    assert len(signed.cluster.state.zones[ZONE].get(ZONE, DNSKEY).rdatas) == 1  # type: ignore[union-attr]


@pytest.mark.parametrize(("ttl", "is_warned"), [(60, True), (3600, False)])
def test_another_ttl_for_a_second_dnskey_gives_a_warning(signed: Api, ttl: int, is_warned: bool) -> None:
    file = f"{signed.get(f'{PATH}/file').text}\n@ {ttl} DNSKEY 256 3 13 {'B' * 86}==\n"
    for response in (
        signed.put(f"{PATH}/rrsets/@/DNSKEY", json={"ttl": ttl, "rdatas": [f"256 3 13 {'A' * 86}=="]}),
        signed.put(f"{PATH}/file", content=file),
    ):
        assert response.is_success
        assert ("DNSKEY: the TTL is 3600, not 60" in response.headers.get("Qdns-Warning", "")) is is_warned


@pytest.mark.parametrize(("scope", "status"), [("records:write", 403), ("admin", 200)])
def test_only_administrators_add_keys(signed: Api, scope: str, status: int) -> None:
    """Who has such a key can sign even after his token is revoked."""
    api = with_token(signed.cluster, scope)
    body = {"rdatas": [f"256 3 13 {'A' * 86}=="]}
    assert api.put(f"{PATH}/rrsets/@/DNSKEY", json=body, headers=bearer()).status_code == status
    file = f"{signed.get(f'{PATH}/file').text}\n@ 60 DNSKEY 256 3 13 {'B' * 86}==\n"
    assert api.put(f"{PATH}/file", content=file, headers=bearer()).status_code == status


def test_a_large_import_is_signed_in_parts(signed: Api) -> None:
    """One entry signs a limited number of names."""
    file = signed.get(f"{PATH}/file").text + "".join(f"h{number} 60 A 192.0.2.1\n" for number in range(600))
    response = signed.put(f"{PATH}/file", content=f"{file}@ 60 DNSKEY 256 3 13 {'B' * 86}==\n")
    assert response.json()["rrsets_added"] == 601
    assert "DNSKEY: the TTL is 3600, not 60" in response.headers["Qdns-Warning"]


def types_in_file(api: Api, label: str) -> list[str]:
    lines = (line.split() for line in api.get(f"{PATH}/file").text.splitlines())
    return [fields[3] for fields in lines if fields and fields[0].removesuffix(".example.org.") == label]


@pytest.mark.parametrize("is_signed", [False, True])
def test_a_zone_file_has_an_alias_without_its_addresses_and_signatures(
    cluster: FakeCluster, is_signed: bool
) -> None:
    if is_signed:
        sign(cluster)
    shop = from_text("shop", ZONE)
    cluster.do(
        put_alias(shop, ZONE, "lb.example.net", first_addresses=(("lb.example.net", ("198.51.100.1",)),))
    )
    assert cluster.state.zones[ZONE].get(shop, A) is not None
    assert types_in_file(Api(cluster), "shop") == ["ALIAS"]


def test_a_zone_file_has_the_glue_for_an_alias_of_a_child_zone(cluster: FakeCluster) -> None:
    child = from_text("sub", ZONE)
    server = from_text("ns", child)
    sign(cluster)
    cluster.do(PutZone(child, SETTINGS))
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("ns.sub", "A", "198.51.100.1")),)))
    cluster.do(
        put_alias(server, child, "lb.example.net", first_addresses=(("lb.example.net", ("198.51.100.1",)),))
    )
    assert server in cluster.state.aliases
    assert types_in_file(Api(cluster), "ns.sub") == ["A"]


def test_a_zone_file_has_a_copy_of_the_zone_s_key_at_another_name(cluster: FakeCluster) -> None:
    sign(cluster)
    (key,) = cluster.state.signing[ZONE].keys
    cluster.do(ChangeZone(ZONE, (PutRRset(make_rrset(from_text("copy", ZONE), DNSKEY, 60, [key.dnskey])),)))
    assert types_in_file(Api(cluster), "copy") == ["DNSKEY"]


def test_a_long_comment_from_a_backup_is_shown_in_full(cluster: FakeCluster) -> None:
    comment = "x" * (COMMENT_CHARACTERS_MAX + 1)
    host = replace(rrset("host", "A", "192.0.2.1"), comments=comment)
    zone = with_changes(cluster.state.zones[ZONE], [Replacement(host.name, A, host)], cluster.state.index)
    cluster.state = restored(replace(cluster.state, zones=cluster.state.zones.set(ZONE, zone)))
    sign(cluster)
    assert cluster.state.zones[ZONE].is_signed
    assert comment in Api(cluster).get(f"{PATH}/rrsets/host.example.org/A").text
