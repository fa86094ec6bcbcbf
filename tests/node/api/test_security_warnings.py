"""Warnings about writes that expose the operator."""

import json
from dataclasses import replace
from typing import Any

import pytest

from node.api.security_warnings import iter_security_warnings
from node.state.node_tags import NodeTags
from tests.node.api.conftest import Api, FakeCluster, Peer

PRIVATE, PUBLIC = "10.1.0.1:53", "11.0.0.1:53"


def put(api: Api, path: str, **body: Any) -> str:
    """Write an object, and return the warnings."""
    response = api.put(path, json=body)
    assert response.is_success, response.text
    return "\n".join(json.loads(response.headers.get("Qdns-Warning", "[]")))


def create_zone(api: Api, zone: str) -> str:
    return put(api, f"/v1/zones/{zone}", nameservers=["ns1.example.net"])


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
    assert (bool(warnings), "public addresses (11.0.0.1)" in warnings) == (warns, warns)


def test_public_address_of_another_node(cluster: FakeCluster) -> None:
    peer = Peer("ns2", last_tags=NodeTags(dns=("nonsense", "[2a00::1]:53")).encode())
    cluster.replica = replace(cluster.replica, peers=(peer,))
    assert "(2a00::1)" in create_zone(Api(cluster), "office.internal")


def test_client_of_some_zones_is_not_warned(cluster: FakeCluster) -> None:
    api = Api(cluster, dns__server__addresses=(PUBLIC,))
    create_zone(api, "office.internal")

    context = replace(api.context, has_zone_view=True)
    assert list(iter_security_warnings(context, cluster.state, cluster.state.index)) == []
