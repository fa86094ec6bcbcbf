"""lego's ``httpreq`` door: one challenge comes and goes beside another, with the token as a password."""

import base64
import hashlib

import pytest

from node.monitoring.context import Token
from node.zone.name import from_text
from node.zone.rrset import TXT
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster

FQDN = "_acme-challenge.example.org."


def post(api: Api, what: str, value: str = "one", fqdn: str = FQDN, **headers: str) -> int:
    """Send what lego sends, and return the status."""
    body = {"fqdn": fqdn, "value": value}
    return api.call("POST", f"/v1/acme/{what}", json=body, headers=headers).status_code


def values(cluster: FakeCluster) -> list[bytes]:
    """Return the values of the records at the challenge's name."""
    rrset = cluster.state.zones[ZONE].get(from_text(FQDN), TXT)
    return sorted(rrset.rdatas) if rrset is not None else []


def test_two_challenges_for_one_name(api: Api) -> None:
    """Each keeps its own value; what is there is added, and what is gone removed, without harm."""
    for value in ("one", "two", "one"):
        assert post(api, "present", value) == 200
    assert values(api.cluster) == [b"\x03one", b"\x03two"]
    for _ in range(2):
        assert post(api, "cleanup", "one") == 200
    assert values(api.cluster) == [b"\x03two"]
    assert post(api, "cleanup", "two") == 200
    assert values(api.cluster) == []


def test_refusals(api: Api) -> None:
    """Names of other people, and values that no TXT holds, are told and change nothing."""
    index = api.cluster.state.index
    assert post(api, "present", fqdn="_acme-challenge.example.net.") == 404
    assert post(api, "present", value="") == 422
    assert post(api, "present", value="\u00fc" * 200) == 422
    assert post(api, "present", fqdn="a..b") == 422
    assert api.cluster.state.index == index


@pytest.mark.parametrize(
    ("credentials", "status"),
    [(b"lego:qdns_acme", 200), (b"lego:wrong", 401), (b"no colon", 401), (b"\xff:\xff", 401)],
)
def test_token_as_password(cluster: FakeCluster, credentials: bytes, status: int) -> None:
    """HTTPREQ_USERNAME may be anything; the token may write challenges and nothing else."""
    token = Token("lego", hashlib.sha256(b"qdns_acme").hexdigest(), ("acme zone=example.org",))
    api = Api(cluster, tokens=(token,))
    basic = {"Authorization": f"Basic {base64.b64encode(credentials).decode()}"}
    assert post(api, "present", **basic) == status
    if status == 200:
        assert post(api, "present", fqdn="www.example.org.", **basic) == 403
    assert post(api, "present", Authorization="Basic not-base64!") == 401


@pytest.mark.parametrize("target", ["example.org.", "shop.hosting.example."])
def test_refusal_names_the_cname(cluster: FakeCluster, target: str) -> None:
    """lego sends the target of a wildcard CNAME. More rights for the token would be the wrong cure."""
    token = Token("lego", hashlib.sha256(b"qdns_acme").hexdigest(), ("acme zone=example.org",))
    body = {"fqdn": target, "value": "one"}
    headers = {"Authorization": "Bearer qdns_acme"}
    refused = Api(cluster, tokens=(token,)).call("POST", "/v1/acme/present", json=body, headers=headers)
    assert refused.status_code == 403
    assert "followed a CNAME" in refused.json()["detail"]
    assert "LEGO_DISABLE_CNAME_SUPPORT=true" in refused.json()["hint"]


def test_target_of_a_cname_is_taken_with_enough_rights(api: Api) -> None:
    assert post(api, "present", fqdn="challenges.example.org.") == 200
