"""A zone moves here with the keys of another server, which goes on signing meanwhile."""

from collections.abc import Callable, Sequence

import dns.dnssec
import dns.zone
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from node.state.model.command import Member, Seed
from node.state.model.command_types import NoteDs
from node.zone.dnssec.key_algorithms import P256, RSASHA256
from node.zone.dnssec.keys import Keyring
from node.zone.dnssec.signer import Nsec3Settings, Signer, hashed_owner
from node.zone.name import from_text, to_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import DNSKEY, NSEC3, NSEC3PARAM, RRSIG, SIGNING_STATE, RRset, make_rrset, type_to_text
from node.zone.zone import Replacement, Zone, with_changes
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import NOW_MS, Api, FakeCluster
from tests.support.api.powerdns import ZONE_PATH, change, patch
from tests.support.api.previews import commit

PATH = "/v1/zones/example.org"
APEX = from_text("example.org.")
TEXT = "$TTL 300\n@ SOA ns1 host 1 3600 600 604800 60\n@ NS ns1\nns1 A 192.0.2.1\n"


class Key:
    """A key of the old server."""

    def __init__(self, name: str, flags: int) -> None:
        self.private = ec.generate_private_key(ec.SECP384R1())
        self.dnskey = dns.dnssec.make_dnskey(self.private.public_key(), 14, flags)
        self.tag = dns.dnssec.key_id(self.dnskey)
        pem = self.private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        self.file = {"name": name, "private_key": pem}


KSK = Key("ksk", 257)
ZSK = Key("zsk", 256)
NEXT_ZSK = Key("next", 256)
OTHER_KSK = Key("other", 257)


@pytest.fixture(name="cluster")
def _cluster() -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(Seed((Member("ns1"),), ()))
    return cluster


def import_file(api: Api, keys: Sequence[Key], text: str = TEXT) -> str:
    """Import the zone, signed with these keys, and return the findings."""
    zone = dns.zone.from_text(text, "example.org.", relativize=False)
    if keys:
        pairs = [(key.private, key.dnskey) for key in keys]
        dns.dnssec.sign_zone(zone, keys=pairs, inception=NOW_MS // 1000 - 3600, lifetime=30 * 86_400)
    imported = api.call("PUT", f"{PATH}/file", content=zone.to_text().encode())
    assert imported.is_success, imported.text
    return " ".join(imported.json()["findings"])


def move(api: Api, *keys: Key) -> list[str]:
    import_file(api, (KSK, ZSK))
    warnings: list[str] = api.put(f"{PATH}/dnssec", json={"keys": [key.file for key in keys]}).json()[
        "warnings"
    ]
    return warnings


def test_the_zone_shows_which_file_has_which_key(api: Api) -> None:
    (warning,) = move(api, NEXT_ZSK, ZSK, KSK)
    assert warning.startswith("next is not imported")
    roles = [(ZSK.tag, "zsk"), (KSK.tag, "ksk")]
    assert [(key["tag"], key["role"]) for key in api.get(f"{PATH}/dnssec").json()["keys"]] == roles
    cryptokeys = "/api/v1/servers/localhost/zones/example.org./cryptokeys"
    assert [(key["id"], key["keytype"]) for key in api.get(cryptokeys).json()] == roles
    assert [api.call("DELETE", f"{cryptokeys}/{tag}").status_code for tag, _ in roles] == [412, 412]


def test_a_refusal_names_the_key_that_is_needed(api: Api) -> None:
    import_file(api, (KSK, ZSK))
    for key, text in ((ZSK, "is a ZSK"), (OTHER_KSK, "do not include this key")):
        problem = api.put(f"{PATH}/dnssec", json={"keys": [key.file]}).json()
        assert text in problem["detail"]
        assert f"the tag {KSK.tag}" in problem["hint"]


def test_signing_state_of_bind_stays_until_the_cluster_signs(api: Api) -> None:
    text = TEXT + "@ 0 TYPE65534 \\# 5 0d12340001\n"
    apex = from_text("example.org")
    import_file(api, (KSK, ZSK), text)
    assert api.cluster.state.zones[apex].get(apex, SIGNING_STATE) is not None
    assert api.put(f"{PATH}/dnssec", json={"keys": [KSK.file, ZSK.file]}).is_success
    assert "TYPE65534" in import_file(api, (KSK, ZSK), text)
    assert api.cluster.state.zones[apex].get(apex, SIGNING_STATE) is None


def test_later_imports_follow_the_keys_of_the_old_server(api: Api) -> None:
    def other_keys() -> set[int]:
        return set(api.get(f"{PATH}/dnssec").json()["other_keys"])

    move(api, KSK)
    import_file(api, (KSK, ZSK))
    assert other_keys() == {ZSK.tag}
    import_file(api, (KSK, ZSK, NEXT_ZSK))
    assert other_keys() == {ZSK.tag, NEXT_ZSK.tag}
    import_file(api, (KSK, NEXT_ZSK))
    assert other_keys() == {NEXT_ZSK.tag}
    import_file(api, ())
    assert other_keys() == {NEXT_ZSK.tag}
    assert "keys are left out" in import_file(api, (OTHER_KSK, ZSK))
    assert other_keys() == {NEXT_ZSK.tag}


def test_an_import_warns_if_the_old_server_drops_the_imported_zsk(api: Api) -> None:
    move(api, KSK, ZSK)
    assert "no longer publishes" not in import_file(api, (KSK, ZSK))
    assert f"no longer publishes the ZSK {ZSK.tag}" in import_file(api, (KSK, NEXT_ZSK))


def test_a_large_import_is_split_by_the_cost_of_the_key(api: Api) -> None:
    """One entry can sign only 125 names with P-384."""
    move(api, KSK, ZSK)
    hosts = "".join(f"h{number} A 192.0.2.1\n" for number in range(200))
    imported = api.call("PUT", f"{PATH}/file", content=(TEXT + hosts).encode())
    assert imported.status_code == 200
    assert imported.json().get("rrsets_added") == 200


def test_the_dashboard_changes_the_algorithm(api: Api) -> None:
    move(api, KSK, ZSK)
    page = api.get("/zones/example.org/dnssec").text
    assert f"{ZSK.tag}</th><td>Zone-signing key</td><td>ECDSAP384SHA384" in page
    assert 'value="roll-algorithm"' in page
    commit(api, "/zones/example.org/dnssec", "roll example.org --algorithm", dnssec="roll-algorithm")
    assert api.get(f"{PATH}/dnssec").json()["text"].startswith("new algorithm, step 1 of 6")


def test_a_change_to_the_present_algorithm_is_refused(api: Api) -> None:
    import_file(api, ())
    api.put(f"{PATH}/dnssec", json={})
    refused = api.call("POST", f"{PATH}/dnssec/roll", json={"algorithm": "p256"})
    assert "already uses the algorithm p256" in refused.json()["detail"]


def test_a_later_import_leaves_out_keys_of_another_algorithm(api: Api) -> None:
    """The cluster has no signatures of that algorithm, so strict resolvers would reject the zone."""
    move(api, KSK)
    next_algorithm = Key("p256", 256)
    next_algorithm.private = ec.generate_private_key(ec.SECP256R1())
    next_algorithm.dnskey = dns.dnssec.make_dnskey(next_algorithm.private.public_key(), 13, 256)
    assert "is changing its algorithm" in import_file(api, (KSK, ZSK, next_algorithm))
    assert api.get(f"{PATH}/dnssec").json()["other_keys"] == [ZSK.tag]


def import_with_nsec3(api: Api, make_denial: Callable[[Zone], RRset]) -> None:
    """Import a zone whose NSEC3 records have no opt-out flag, with one record added or replaced."""
    keyring = Keyring(bytes(32))
    key = keyring.import_key(APEX, KSK.file["private_key"])
    keys = [(key, keyring.signer(APEX, key))]
    assert api.call("PUT", f"{PATH}/file", content=TEXT.encode()).is_success
    own = [make_rrset(APEX, DNSKEY, 300, [key.dnskey]), make_rrset(APEX, NSEC3PARAM, 300, [b"\1\0\0\0\0"])]
    zone = api.cluster.state.zones[APEX]
    signer = Signer(APEX, keys, keys, NOW_MS // 1000, is_hashed=True)
    zone = signer.with_changes(
        zone, [Replacement(APEX, rrset.type, rrset) for rrset in own], 9, renewed=sorted(zone.nodes)
    )
    denial = make_denial(zone)
    changes = [Replacement(denial.name, NSEC3, denial), Replacement(denial.name, RRSIG, signer.sign(denial))]
    lines = [
        f"{to_text(rrset.name)} {rrset.ttl} {type_to_text(rrset.type)} {rdata_to_text(rrset.type, rdata)}\n"
        for rrset in with_changes(zone, changes, 10).iter_rrsets()
        for rdata in rrset.rdatas
    ]
    assert api.call("PUT", f"{PATH}/file", content="".join(lines).encode()).is_success


@pytest.mark.parametrize("other", [Nsec3Settings(salt=b"new"), Nsec3Settings(iterations=1)])
def test_a_zone_needs_nsec3_records_with_equal_settings(api: Api, other: Nsec3Settings) -> None:
    """BIND builds a second chain before it publishes its NSEC3PARAM. Signing would link both into one."""
    stray = make_rrset(from_text("0" * 32, APEX), NSEC3, 60, [other.encode() + b"\x14" + bytes(20)])
    import_with_nsec3(api, lambda _zone: stray)
    response = api.call("PUT", f"{PATH}/dnssec", json={"keys": [KSK.file]})
    assert response.status_code == 409
    assert "other settings" in response.text


@pytest.mark.parametrize(("flagged", "flag"), [("@", 0), ("@", 1), ("ns1", 1)])
def test_nsec3_records_may_differ_in_opt_out(api: Api, flagged: str, flag: int) -> None:
    """A span with the flag may cover unsigned delegations, so each record that divides it needs the flag, too."""

    def set_flag(zone: Zone) -> RRset:
        owner = hashed_owner(APEX if flagged == "@" else from_text(flagged, APEX), APEX, 0, b"")
        assert owner is not None
        denial = zone.get(owner, NSEC3)
        assert denial is not None
        return make_rrset(owner, NSEC3, denial.ttl, [bytes((1, flag)) + denial.rdatas[0][2:]])

    import_with_nsec3(api, set_flag)
    warnings = api.put(f"{PATH}/dnssec", json={"keys": [KSK.file]}).json()["warnings"]
    assert any("opt-out" in warning for warning in warnings) == bool(flag)
    for number in range(20):
        assert patch(api, change("REPLACE", f"h{number}.example.org.", "A", "192.0.2.1")).status_code == 204
    denials = [rrset for rrset in api.cluster.state.zones[APEX].iter_rrsets() if rrset.type == NSEC3]
    assert [denial.rdatas[0][1] for denial in denials] == [flag] * 22


def test_status_does_not_ask_for_a_ds_that_the_parent_may_have(api: Api) -> None:
    import_file(api, ())
    api.put(f"{PATH}/dnssec", json={"keys": [KSK.file]})
    assert "unless it is already there" in api.get(f"{PATH}/dnssec").json()["text"]
    api.cluster.do(NoteDs(APEX, NOW_MS // 1000, (), 0))
    assert "unless" not in api.get(f"{PATH}/dnssec").json()["text"]
    api.cluster.do(NoteDs(APEX, NOW_MS // 1000, (KSK.tag,), 60))
    assert api.get(f"{PATH}/dnssec").json()["text"] == "signed, and the parent zone has the DS"


def test_powerdns_clients_comment_on_the_keys_of_another_server(api: Api) -> None:
    def shown() -> tuple[int, list[str]]:
        (row,) = api.get(f"{ZONE_PATH}?rrset_name=example.org.&rrset_type=DNSKEY").json()["rrsets"]
        return len(row["records"]), [comment["content"] for comment in row["comments"]]

    move(api, KSK)
    comment = {"changetype": "REPLACE", "name": "example.org.", "type": "DNSKEY"}
    response = patch(api, comment | {"comments": [{"content": "old ZSK", "account": "ann"}]})
    assert response.status_code == 204, response.text
    assert shown() == (1, ["old ZSK"])
    assert api.call("POST", f"{PATH}/dnssec/roll", json={}).is_success
    assert shown() == (1, ["old ZSK"])
    disabled = comment | {"records": [{"content": NEXT_ZSK.dnskey.to_text(), "disabled": True}]}
    assert patch(api, disabled).status_code == 422
    assert patch(api, comment | {"changetype": "DELETE"}).status_code == 204
    assert patch(api, comment | {"comments": []}).status_code == 204
    assert "cryptokeys" in patch(api, comment | {"comments": [{"content": "ours"}]}).text


def test_a_refused_roll_over_makes_no_key(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """An RSA key takes seconds, in threads that all clients share."""
    move(api, KSK, ZSK)
    assert api.call("POST", f"{PATH}/dnssec/roll", json={}).is_success
    monkeypatch.delattr(Keyring, "new_key")
    assert "wait until it has finished" in api.call("POST", f"{PATH}/dnssec/roll", json={}).json()["detail"]


def test_only_administrators_make_rsa_keys(api: Api, cluster: FakeCluster) -> None:
    import_file(api, ())
    apex = from_text("example.org.")
    keyring = Keyring(bytes(32))
    private = keyring.export_key(apex, keyring.new_key(apex, RSASHA256))[2]
    assert api.put(f"{PATH}/dnssec", json={"keys": [{"private_key": private}]}).is_success
    assert api.call("POST", f"{PATH}/dnssec/roll", json={}).is_success
    tenant = with_token(cluster, "read", "records:write")
    refused = tenant.call("POST", f"{PATH}/dnssec/roll", json={"emergency": True}, headers=bearer())
    assert refused.status_code == 403
    assert "--algorithm p256" in refused.json()["hint"]
    body = {"emergency": True, "algorithm": "p256"}
    assert tenant.call("POST", f"{PATH}/dnssec/roll", json=body, headers=bearer()).is_success
    assert [key.algorithm for key in cluster.state.signing[apex].keys] == [RSASHA256, RSASHA256, P256]
