"""An API that requires a token."""

import hashlib
from typing import Any

from node.monitoring.context import Token
from tests.support.api.fake_cluster import Api, FakeCluster

SECRET = "qdns_ci_0123456789"


def with_token(cluster: FakeCluster, *scopes: str, **fields: Any) -> Api:
    """Return an API that requires authentication and accepts one token."""
    token = Token("ci", hashlib.sha256(SECRET.encode()).hexdigest(), scopes)
    return Api(cluster, tokens=(token,), trusted_loopback=False, **fields)


def bearer(secret: str = SECRET) -> dict[str, str]:
    """Return the headers that send a secret as a bearer token."""
    return {"Authorization": f"Bearer {secret}"}
