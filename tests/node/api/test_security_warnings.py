"""Warnings about writes that expose the operator."""

import json
from dataclasses import replace
from typing import Any

import pytest

from node.api.http.http_types import Identity
from node.api.review.internal_zones import iter_internal_zone_warnings
from node.api.review.rights import iter_rights_warnings
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.node_tags import NodeTags
from tests.support.api.fake_cluster import Api, FakeCluster, Peer
from tests.support.api.review import make_outcome
from tests.support.api.tokens import ADMIN, bearer, digest_of

PRIVATE = "10.1.0.1:53"
PUBLIC = "11.0.0.1:53"


def put(api: Api, path: str, **body: Any) -> str:
    """Write an object as an administrator, and return the warnings."""
    api.cluster.do(TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of(ADMIN)), ("admin",))))
    response = api.put(path, json=body, headers=bearer(ADMIN))
    assert response.is_success, response.text
    return "\n".join(json.loads(response.headers.get("Qdns-Warning", "[]")))


def create_zone(api: Api, zone: str) -> str:
    return put(
        api, f"/v1/zones/{zone}{'' if '?' in zone else '?accept_loss=true'}", nameservers=["ns1.example.net"]
    )


@pytest.mark.parametrize(
    ("zone", "address", "warns"),
    [
        ("office.internal", PUBLIC, True),
        ("office.internal?dry_run=true", PUBLIC, True),
        ("1.10.in-addr.arpa", PUBLIC, True),
        ("office.internal", "127.0.0.1:53", False),
        ("shop.com", PUBLIC, False),
    ],
)
def test_internal_zone_at_public_address(cluster: FakeCluster, zone: str, address: str, warns: bool) -> None:
    warnings = create_zone(Api(cluster, dns__server__addresses=(PRIVATE, address)), zone)
    assert bool(warnings) == warns
    assert ("public addresses (11.0.0.1)" in warnings) == warns


def test_public_address_of_another_node(cluster: FakeCluster) -> None:
    peer = Peer("ns2", last_tags=NodeTags(dns=("nonsense", "[2a00::1]:53")).encode())
    cluster.replica = replace(cluster.replica, peers=(peer,))
    assert "(2a00::1)" in create_zone(Api(cluster), "office.internal")


def test_client_of_some_zones_is_not_warned(cluster: FakeCluster) -> None:
    api = Api(cluster, dns__server__addresses=(PUBLIC,))
    create_zone(api, "office.internal")

    outcome = make_outcome(cluster.state, cluster.state)
    outcome.context = replace(api.context, has_zone_view=True)
    assert list(iter_internal_zone_warnings(outcome)) == []


EXPOSED = "shop may change name servers (ns1.example.net), and so redirect zones beyond its rights: second.com;"


@pytest.fixture(name="hoster")
def _hoster(api: Api) -> Api:
    """Return an administrator's client of a cluster in which second.com has the name server of example.net."""
    create_zone(api, "example.net")
    create_zone(api, "second.com")
    return api


@pytest.mark.parametrize(
    ("scopes", "warns"),
    [
        (["write zone=example.net"], True),
        (["records:write name=ns1.example.net type=A"], True),
        (["write zone=example.net", "write zone=second.com"], False),
        (["write zone=second.com"], False),
        (["records:write zone=example.net name=home.example.net"], False),
        (["acme zone=example.net"], False),
        (["write"], False),
        (["admin"], False),
    ],
)
def test_token_with_rights_to_name_servers(hoster: Api, scopes: list[str], warns: bool) -> None:
    warnings = put(hoster, "/v1/tokens/shop", sha256="ab" * 32, scopes=scopes)
    assert bool(warnings) == warns
    assert (EXPOSED in warnings) == warns


def test_user_who_gets_rights_to_name_servers(hoster: Api) -> None:
    assert put(hoster, "/v1/users/shop", scopes=["read"]) == ""
    assert EXPOSED in put(hoster, "/v1/users/shop", scopes=["write zone=example.net"])

    state = hoster.cluster.state
    before_login = Identity("", ())
    outcome = make_outcome(state, state, identity=before_login)
    outcome.context = hoster.context
    assert list(iter_rights_warnings(outcome)) == []


@pytest.mark.parametrize(("grant", "warns"), [("**.example.net", True), ("**.example.net TXT", False)])
def test_key_with_rights_to_name_servers(hoster: Api, grant: str, warns: bool) -> None:
    warnings = put(hoster, "/v1/tsig/shop", secret="abcd" * 11, grant=[grant])
    assert bool(warnings) == warns
    assert (EXPOSED in warnings) == warns
