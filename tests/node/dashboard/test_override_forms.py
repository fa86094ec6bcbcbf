"""Drains in the dashboard keep earlier overrides, and ask before they skip a manual failback."""

import re

import pytest
from msgspec.structs import replace

from node.health.service import Override
from node.state.model.command import PutService
from node.state.model.command_types import EndpointKey, SetOverrides
from node.zone.name import Name, from_text
from tests.support.api.fake_cluster import WWW, Api
from tests.support.api.forms import SERVICE, button_fields, hidden, send
from tests.support.api.pages import text
from tests.support.api.previews import commit
from tests.support.api.waiting_primary import (
    DATABASE,
    EARLY_RETURN,
    PRIMARY,
    STANDBY,
    add_waiting_primary,
    database_answer,
)

SHOP = from_text("shop.example.org")
SERVER = "192.0.2.10"


@pytest.fixture(autouse=True)
def _second_service(api: Api) -> None:
    api.cluster.do(PutService(replace(api.cluster.state.services[WWW].service, fqdn=SHOP)))


def override(api: Api, fqdn: Name) -> Override:
    return dict(api.cluster.state.services[fqdn].overrides)[SERVER]


def test_drain_everywhere_from_the_search_keeps_end_and_reason(api: Api) -> None:
    send(api, SERVICE, action="drain", endpoint=SERVER, reason="CHG-7", **{"for": "30m"})
    first = override(api, WWW)
    sent = button_fields(api.get(f"/search?q={SERVER}&switch_off=1"), "Drain everywhere")

    preview = api.call("POST", "/services", data=sent)
    assert "The new drains end at" in text(preview.text)
    assert re.search(r'name="reason"[^>]* value="CHG-7"', preview.text)
    api.call("POST", "/services", data=hidden(preview) | {"reason": "CHG-7"})
    assert override(api, WWW) == first
    assert override(api, SHOP).until_ms == first.until_ms
    assert "already drained in all its services" in api.call("POST", "/services", data=sent).text


def test_drain_everywhere_ends_no_force(api: Api) -> None:
    api.cluster.do(SetOverrides((EndpointKey(SHOP, SERVER),), "up"))
    send(api, SERVICE, action="drain", endpoint=SERVER)
    assert "it is forced up" in send(api, SERVICE, action="drain-everywhere", endpoint=SERVER).text
    assert override(api, SHOP).kind == "up"


def test_bulk_action_shortens_no_drain(api: Api) -> None:
    send(api, SERVICE, action="drain", endpoint=SERVER)
    skipped = f"www.example.org/{SERVER} is skipped: it is drained"
    commit(api, "/services", skipped, action="drain", endpoints=SERVER, **{"for": "1m"})
    assert not override(api, WWW).until_ms
    assert override(api, SHOP).until_ms
    assert "keep their earlier overrides" in send(api, "/services", action="force-up", endpoints=SERVER).text


@pytest.mark.parametrize("action", ["drain", "force-down", "remove"])
def test_withdrawal_of_the_standby_asks_first(api: Api, action: str) -> None:
    add_waiting_primary(api.cluster)
    path = f"/services/{DATABASE}/endpoints/{STANDBY}"
    question = send(api, path, action=action)
    assert EARLY_RETURN in text(question.text)
    assert database_answer(api.cluster) == (STANDBY,)
    api.call("POST", path, data=hidden(question))
    assert database_answer(api.cluster) == (PRIMARY,)


@pytest.mark.parametrize("action", ["drain", "end-hold", "failover"])
def test_action_on_the_waiting_primary_has_no_question(api: Api, action: str) -> None:
    add_waiting_primary(api.cluster)
    assert send(api, f"/services/{DATABASE}/endpoints/{PRIMARY}", action=action).status_code == 303
