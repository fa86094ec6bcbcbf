"""Each setting of a zone moves its ETag, also one that is in no record."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.api.fake_cluster import Api
from tests.support.api.forms import hidden, send

ZONE = "/v1/zones/one.test"
FORM = "/zones/one.test/settings"
SETTINGS = {"nameservers": ["ns1.example.net."]}
each_change = pytest.mark.parametrize("change", [{"default_ttl": 5}, {"serial_policy": "keep"}])


@pytest.fixture(name="api")
def _api(api: Api) -> Api:
    api.put(ZONE, json=SETTINGS).raise_for_status()
    return api


def condition(api: Api) -> dict[str, str]:
    return {"If-Match": api.get(ZONE).headers["ETag"]}


@each_change
@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_write_with_an_older_etag_is_refused(api: Api, change: dict[str, Any], method: str) -> None:
    older = condition(api)
    body = SETTINGS if method == "PUT" else None
    api.put(ZONE, json=SETTINGS | change).raise_for_status()
    assert api.call(method, ZONE, json=body, headers=older).status_code == 412
    assert api.call(method, ZONE, json=body, headers=condition(api)).is_success


@each_change
def test_older_form_is_refused(api: Api, change: dict[str, Any]) -> None:
    index = hidden(api.get(FORM))["index"]
    api.put(ZONE, json=SETTINGS | change).raise_for_status()
    page = send(api, FORM, action="settings", index=index, nameservers="ns1.example.net.", default_ttl="1h")
    assert "Someone else changed" in page.text


@each_change
def test_undo_moves_the_etag(api: Api, change: dict[str, Any]) -> None:
    index = api.put(ZONE, json=SETTINGS | change).json()["index"]
    older = condition(api)
    api.call("POST", f"/v1/audit/{index}/undo", json={}).raise_for_status()
    assert condition(api) != older


@each_change
def test_repeated_write_leaves_the_etag(api: Api, change: dict[str, Any]) -> None:
    api.put(ZONE, json=SETTINGS | change).raise_for_status()
    older = condition(api)
    api.put(ZONE, json=SETTINGS | change).raise_for_status()
    assert condition(api) == older


def test_deleted_zone_leaves_no_index(api: Api) -> None:
    api.put(ZONE, json=SETTINGS | {"default_ttl": 5}).raise_for_status()
    api.call("DELETE", ZONE).raise_for_status()
    assert not api.cluster.state.settings_indexes


def test_serial_policy_leaves_the_etag_before_format_6(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, format=5)
    older = condition(api)
    api.put(ZONE, json=SETTINGS | {"serial_policy": "keep"}).raise_for_status()
    assert condition(api) == older
