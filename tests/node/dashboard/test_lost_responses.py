"""A form that is sent again with the ID of its first attempt is applied once."""

import httpx

from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.forms import fields

ATTEMPT = {"Qdns-Form-Attempt": "ab" * 16}
RECORD = {"action": "save", "name": "shop", "type": "A", "ipv4": "192.0.2.1"}


def post(api: Api, path: str, values: dict[str, str]) -> httpx.Response:
    return api.call("POST", path, data=fields(api.get("/new-zone"), **values), headers=ATTEMPT)


def test_attempt_that_never_arrived_is_not_found(api: Api) -> None:
    assert api.get("/form-outcome", headers=ATTEMPT).status_code == 200


def test_form_that_was_planned_again_is_found(api: Api) -> None:
    theirs = make_rrset(from_text("shop", ZONE), A, 60, [bytes(4)])
    api.cluster.before = lambda: api.cluster.do(ChangeZone(ZONE, (PutRRset(theirs),)))
    assert post(api, "/zones/example.org", RECORD).status_code == 303
    saved = f"/activity?at={api.cluster.state.index}&"
    assert api.get("/form-outcome", headers=ATTEMPT).headers["location"].startswith(saved)
    assert post(api, "/zones/example.org", RECORD).headers["location"].startswith(saved)


def test_retry_shows_no_secret_that_was_not_stored(api: Api) -> None:
    api.client_address = "unix:root"
    token = {"name": "ci", "role": "admin", "step": "commit"}
    assert "qdns_ci_" in post(api, "/settings/tokens", token).text
    assert post(api, "/settings/tokens", token).headers["location"].startswith("/activity?at=")
