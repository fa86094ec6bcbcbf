"""Requests to the etcd API, and its errors."""

import httpx

from tests.support.api.fake_cluster import Api

KEYS = "/v2/keys/helix"
FOO = f"{KEYS}/org/example/foo/A"


def set_(api: Api, key: str, value: str, **fields: str) -> httpx.Response:
    """PUT a value as curl -d does."""
    return api.put(f"{KEYS}{key}", data={"value": value} | fields)


def error(response: httpx.Response) -> tuple[int, int]:
    """Return the status and etcd's code."""
    return response.status_code, response.json()["errorCode"]
