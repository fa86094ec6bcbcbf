"""Signed zones in /v1, the PowerDNS API, the status and the dashboard."""

from dataclasses import replace

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from node.state.apply.signing import signing_work
from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import KeepSignatures, PutRRset, SignZone
from node.zone.name import from_text
from node.zone.rrset import NS, A, RRset
from node.zone.zone import Replacement, with_changes
from raft.consensus.clocks import ClockStatus
from tests.node.api.described import Description
from tests.support.api.authentication import bearer, with_token
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import KEYRING, NOW_MS, SETTINGS, ZONE, Api, FakeCluster
from tests.support.api.previews import commit

PATH = "/v1/zones/example.org/dnssec"
DAY_MS = 86_400_000


def test_a_key_from_its_first_to_its_last_day(api: Api) -> None:
    """Sign a zone, replace the key, stop signing; each answer says what to do."""
    assert api.get(PATH).status_code == 404
    assert api.put(PATH, json={}).status_code == 200
    signed = api.get(PATH).json()
    (key,) = signed["keys"]
    (ds,) = signed["ds"]
    assert ds.startswith(f"{key['tag']} 13 2 ")
    page = api.get("/v1/dnssec").json()
    assert page["items"] == [signed]
    described = Description(api.get("/openapi.json").json())
    assert described.faults("get", "/v1/dnssec", page) == []
    assert described.faults("get", "/v1/zones/{zone}/dnssec", signed) == []

    assert api.call("POST", f"{PATH}/ds-seen", json={"tag": key["tag"]}).status_code == 200
    assert api.call("POST", f"{PATH}/roll", json={}).status_code == 200
    rolling = api.get(PATH).json()
    assert rolling["step"] == "publish"
    assert len(rolling["keys"]) == 2
    assert rolling["ds"] == [ds]

    assert api.call("DELETE", PATH).status_code == 200
    waiting = api.get(PATH).json()
    assert waiting["step"] == "withdraw-ds"
    assert waiting["ds"] == []
    assert "remove the DS" in waiting["text"]
    assert api.call("DELETE", f"{PATH}?force=true").status_code == 200
    assert api.get(PATH).status_code == 404


@pytest.mark.parametrize("nsec3", [False, True])
def test_a_large_zone_shows_its_progress(api: Api, nsec3: bool) -> None:
    api.cluster.do(
        ChangeZone(
            ZONE, tuple(PutRRset(RRset(from_text(f"h{n}", ZONE), A, 60, (bytes(4),))) for n in range(1000))
        )
    )
    total = len(api.cluster.state.zones[ZONE].nodes)
    assert api.put(PATH, json={"nsec3": nsec3}).json()["is_signing"]
    assert api.get(PATH).json()["progress"] == {"signed_names": 1, "total_names": total}
    texts = [api.get(PATH).json()["text"]]
    for command in filter(None, signing_work(api.cluster.state, ZONE, NOW_MS // 1000)):
        api.cluster.do(command)
        texts.append(api.get(PATH).json()["text"])
    assert texts[0] == f"the nodes are signing the zone: 1 of {total:,} names are done"
    assert texts[1] == f"the nodes are signing the zone: 101 of {total:,} names are done"
    assert texts[-1].startswith("signed")


def test_status_says_who_adds_the_ds(api: Api) -> None:
    child = from_text("sub", ZONE)
    sign(api.cluster)
    api.cluster.do(PutZone(child, SETTINGS))
    sign(api.cluster, child)
    advice = "it is safe to add the DS at your registrar after 20"
    assert advice in api.get(PATH).json()["text"]
    assert "the nodes add the DS to example.org" in api.get("/v1/zones/sub.example.org/dnssec").json()["text"]


def test_status_promises_no_ds_without_a_delegation(api: Api) -> None:
    child = from_text("sub", ZONE)
    api.cluster.do(ChangeZone(ZONE, (PutRRset(RRset(child, NS, 60, (ZONE,), disabled=True)),)))
    api.cluster.do(PutZone(child, SETTINGS))
    sign(api.cluster, child)
    assert "add the DS at your registrar after 20" in api.get("/v1/zones/sub.example.org/dnssec").json()["text"]


def test_times_that_do_not_suit_a_signed_zone(api: Api) -> None:
    """Signing, a check and an import warn of them: resolvers would deny new names or get expired signatures."""
    times = {"default_ttl": 3600, "negative_ttl": 900, "expire_s": 20 * 86_400}
    assert (
        api.put("/v1/zones/example.org", json={"nameservers": ["ns1.example.org."]} | times).status_code == 200
    )
    negative, expire = api.put(PATH, json={}).json()["warnings"]
    assert "for up to 900 seconds" in negative
    assert "are more than 10 days" in expire
    checked = api.get("/v1/zones/example.org/check").json()["items"]
    assert {negative, expire} <= {each["text"] for each in checked}
    file = "@ 900 SOA ns1 host 9 3600 600 604800 900\n@ NS ns1\nns1 A 192.0.2.1\n"
    imported = api.call("PUT", "/v1/zones/example.org/file?dry_run=true", content=file.encode())
    assert any("(RFC 8198)" in each for each in imported.json()["findings"])


def test_an_import_keeps_what_signed_zones_below_need(api: Api) -> None:
    """The file may be from before the zone below was signed."""
    before = api.get("/v1/zones/example.org/file").text
    sign(api.cluster)
    child = from_text("sub.example.org")
    api.cluster.do(PutZone(child, SETTINGS))
    assert api.cluster.state.zones[ZONE].get(child, NS) is not None
    imported = api.call("PUT", "/v1/zones/example.org/file", content=before.encode())
    assert imported.status_code == 200
    assert imported.json()["diff"] == []


def rsa_key() -> str:
    key = rsa.generate_private_key(65_537, 2_048)
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def key_of(zone: str) -> dict[str, str]:
    """Return an exported key as the body of a request."""
    name = from_text(zone)
    _, public, private = KEYRING.export_key(name, KEYRING.new_key(name))
    return {"private_key": private, "public_key": public}


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"algorithm": "rsa"}, "/algorithm must match"),
        ({"keys": [{"private_key": "secret"}]}, "neither a K*.private file"),
        ({"keys": [{"private_key": rsa_key()}]}, "PEM does not include its algorithm"),
        ({"keys": [key_of("example.net")]}, "a key of example.net."),
        (
            {"keys": [key_of("example.org") | {"private_key": key_of("example.org")["private_key"]}]},
            "does not match",
        ),
        ({"keys": [key_of("example.org"), key_of("example.org")]}, "could each be the KSK"),
    ],
)
def test_unusable_keys_are_refused(api: Api, body: dict[str, object], text: str) -> None:
    refused = api.put(PATH, json=body)
    assert refused.status_code == 422, refused.json()
    assert text in refused.json()["detail"], refused.json()
    assert not api.cluster.state.signing


def test_the_cluster_must_be_able_to_sign(cluster: FakeCluster) -> None:
    """All nodes are needed to begin, but not to replace a key."""
    problem = "ns2 is not connected"
    api = Api(cluster, cluster__signing_problem=lambda needs_all: problem if needs_all else "")
    refused = api.put(PATH, json={})
    assert refused.status_code == 409
    assert refused.json()["detail"] == problem
    sign(cluster)
    assert api.call("POST", f"{PATH}/roll", json={}).status_code == 200


def test_a_new_key_needs_the_same_secret_everywhere(cluster: FakeCluster) -> None:
    """A node without it would stop."""
    sign(cluster)
    refused = Api(cluster, cluster__signing_problem=lambda **_: "ns2 has another [encryption] secret").call(
        "POST", f"{PATH}/roll", json={}
    )
    assert refused.status_code == 409
    assert refused.json()["detail"] == "ns2 has another [encryption] secret"


def test_the_state_refuses_what_cannot_be(api: Api) -> None:
    """An unknown zone, a second key, and a DS that names no key."""
    assert api.put("/v1/zones/example.net/dnssec", json={}).status_code == 404
    sign(api.cluster)
    again = api.put(PATH, json={})
    assert again.status_code == 409
    assert "already signed" in again.json()["detail"]
    tag = (api.get(PATH).json()["keys"][0]["tag"] + 1) % 65_536
    unknown = api.call("POST", f"{PATH}/ds-seen", json={"tag": tag})
    assert unknown.status_code == 422
    assert str(tag) in unknown.json()["detail"]


def test_a_zone_that_the_configuration_signs_stays_signed(cluster: FakeCluster) -> None:
    sign(cluster)
    refused = Api(cluster, signed_by_file={ZONE}).call("DELETE", PATH)
    assert refused.status_code == 409
    assert "[[zones]] dnssec" in refused.json()["detail"]


def test_only_administrators_know_private_keys(cluster: FakeCluster) -> None:
    refused = with_token(cluster, "write").put(PATH, json={"keys": [key_of("example.org")]}, headers=bearer())
    assert refused.status_code == 403
    sign(cluster)
    keys = f"{PATH}/keys"
    assert with_token(cluster, "write").get(keys, headers=bearer()).status_code == 403
    shown = with_token(cluster, "admin").get(keys, headers=bearer())
    assert "PrivateKey: " in shown.json()["keys"][0]["private_key"]
    assert shown.headers["cache-control"] == "no-store"


def test_a_token_for_one_zone_signs_that_zone(cluster: FakeCluster) -> None:
    other = with_token(cluster, "records:write zone=example.net")
    assert other.put(PATH, json={}, headers=bearer()).status_code == 404
    own = with_token(cluster, "records:write zone=example.org")
    assert own.put(PATH, json={}, headers=bearer()).status_code == 200


def problems(api: Api) -> dict[str, str]:
    return {each["code"]: each["severity"] for each in api.get("/v1/status").json()["problems"]}


def test_the_status_reports_signatures_from_the_future_until_all_are_replaced(api: Api) -> None:
    cluster = api.cluster
    now_s = NOW_MS // 1000
    cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), now_s + 3 * 3_600))
    for is_complete in (False, True):
        assert problems(api)["signatures_ahead"] == "critical"
        index = cluster.state.signing[ZONE].index
        cluster.do(KeepSignatures(ZONE, now_s, index, complete=is_complete, valid_until_s=now_s + 10**6))
    assert "signatures_ahead" not in problems(api)
    assert problems(api)["clock_went_back"] == "note"


@pytest.mark.parametrize(("days", "code"), [(40, "signatures_end"), (-40, "signatures_ahead")])
def test_the_status_doubts_a_clock_that_no_majority_confirms(api: Api, days: int, code: str) -> None:
    cluster = api.cluster
    sign(cluster)
    cluster.now_ms += days * DAY_MS
    for is_agreed in (True, False):
        cluster.replica = replace(cluster.replica, clock=ClockStatus(is_agreed=is_agreed))
        texts = {row["code"]: row["text"] for row in api.get("/v1/status").json()["problems"]}
        assert ("check the clock of ns1 first" in texts[code]) is not is_agreed


def test_the_status_warns_of_what_resolvers_refuse(api: Api) -> None:
    cluster = api.cluster
    sign(cluster)
    known = problems(api)
    assert not {"signatures_end", "ds_missing", "not_delegated"} & known.keys()
    cluster.now_ms = NOW_MS + 12 * DAY_MS
    assert problems(api)["signatures_end"] == "warning"
    cluster.now_ms += 3 * DAY_MS
    assert problems(api)["signatures_end"] == "critical"
    child = from_text("sub.example.org")
    cluster.do(PutZone(child, SETTINGS))
    assert "not_delegated" not in problems(api)
    zone = with_changes(cluster.state.zones[ZONE], [Replacement(child, NS, None)], 1)  # a backup may have it so
    cluster.state = msgspec.structs.replace(cluster.state, zones=cluster.state.zones.set(ZONE, zone))
    assert problems(api)["not_delegated"] == "critical"


def test_the_dashboard_shows_the_ds(api: Api) -> None:
    """The card of an unsigned zone signs it; then it has the DS to copy."""

    commit(api, "/zones/example.org/dnssec", "You can stop signing later.", dnssec="sign")
    (ds,) = api.get(PATH).json()["ds"]
    assert f'data-copy="{ds}"' in api.get("/zones/example.org/dnssec").text


def test_powerdns_cryptokeys(api: Api) -> None:
    """Clients sign a zone by creating a key, and stop by deleting it."""
    zone = "/api/v1/servers/localhost/zones/example.org."
    keys = f"{zone}/cryptokeys"
    assert api.get(keys).json() == []
    assert api.get(zone).json()["dnssec"] is False
    created = api.call("POST", keys, json={"keytype": "ksk", "active": True})
    assert created.status_code == 201
    assert created.json()["keytype"] == "csk"
    key = f"{keys}/{created.json()['id']}"
    assert api.get(keys).json() == [created.json()]
    assert api.get(zone).json()["dnssec"] is True
    assert "PrivateKey: " in api.get(key).json()["privatekey"]
    assert [api.put(key, json={"active": active}).status_code for active in (True, False)] == [204, 422]
    assert api.call("POST", keys, json={"active": True, "algorithm": "rsasha256"}).status_code == 422
    assert api.call("DELETE", key).status_code == 204
    assert api.put(zone, json={"dnssec": True}).status_code == 204


def test_powerdns_client_cannot_steer_a_roll_over(api: Api) -> None:
    keys = "/api/v1/servers/localhost/zones/example.org./cryptokeys"
    api.put(PATH, json={})
    api.call("POST", f"{PATH}/roll", json={"algorithm": "ed25519"})
    signing = api.cluster.state.signing[ZONE]
    old, new = (f"{keys}/{key['id']}" for key in api.get(keys).json())
    assert [api.call("DELETE", key).status_code for key in (old, new)] == [412, 412]
    assert api.put(new, json={"active": True, "published": True}).status_code == 422
    assert api.cluster.state.signing[ZONE] == signing


def test_powerdns_creates_signed_zones(api: Api) -> None:
    body = {"name": "example.net.", "kind": "Native", "nameservers": ["ns1.example.net."], "dnssec": True}
    created = api.call("POST", "/api/v1/servers/localhost/zones", json=body)
    assert created.status_code == 201
    assert created.json()["dnssec"] is True


def test_explain_shows_the_end_of_a_signature(api: Api) -> None:
    sign(api.cluster)
    lines = [line["text"] for line in api.get("/v1/explain?name=example.org&type=NS").json()["lines"]]
    assert any(line.startswith("signed by the key ") and "until 2023-12-" in line for line in lines)
