"""Passwords and sessions of users."""

import re
from functools import cache

import httpx

from node.util.passwords import hash_password
from tests.support.api.fake_cluster import Api

PASSWORD = "correct horse battery"


@cache
def password_hash() -> str:
    return hash_password(PASSWORD)


def log_in(api: Api, user: str = "alice", password: str = PASSWORD) -> httpx.Response:
    return api.call("POST", "/login", data={"user": user, "password": password})


def session_of(api: Api) -> str:
    response = log_in(api)
    assert response.status_code == 303, response.text
    return response.headers["set-cookie"].partition(";")[0].partition("=")[2]


def send(api: Api, secret: str, path: str = "/account", **fields: str) -> httpx.Response:
    """Send a form without its preview."""
    headers = {"Cookie": f"qdns_token={secret}"}
    shown = api.get("/account", headers=headers)
    found = re.search(r'name="form_token" value="(\w+)"', shown.text)
    assert found, shown.text
    usual = {"form_token": found[1], "step": "commit", "confirmation": PASSWORD}
    return api.call("POST", path, data=usual | fields, headers=headers)
