"""Alarms and advice while the parent zone has the DS of another provider's key."""

import asyncio
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from node.api_types.zones import ListedZone
from node.cli.commands import doctor
from node.cluster import delegation_checks
from node.cluster.delegation_checks import RETRY_S
from node.cluster.delegation_queries import compare_keys
from node.zone.dnssec.keys import Keyring
from node.zone.name import from_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import DS
from tests.support.api.fake_cluster import Api
from tests.support.api.internet import NEW, ONE, OTHER, PARENT, TWO, Internet, set_nodes

APEX = from_text("first.com")
THEIR_KEY = Keyring(bytes(32)).new_key(APEX)


@pytest.fixture(name="internet")
def _internet(api: Api, monkeypatch: pytest.MonkeyPatch) -> Internet:
    """The cluster signs the zone, but the glue of ns1 still leads to a server with another key."""
    set_nodes(api, ONE, TWO)
    api.put("/v1/zones/first.com", json={"sign": True}).raise_for_status()
    internet = Internet(api, monkeypatch)
    internet.ds = [rdata_to_text(DS, THEIR_KEY.ds(APEX))]
    internet.glue = {"ns1.first.com.": OTHER}
    internet.running.add(OTHER)
    internet.keys[OTHER] = THEIR_KEY
    return internet


def alarm(internet: Internet) -> str:
    """Let a minute pass, and return the text of ``ds_mismatch``."""
    internet.check(RETRY_S)
    rows = internet.api.get("/v1/status").json()["problems"]
    return "".join(row["text"] for row in rows if row["code"] == "ds_mismatch")


def advice_of_doctor(api: Api, zone: str = "first.com") -> str:
    session = Mock()
    session.client.read_shown_items.return_value = msgspec.convert(
        api.get("/v1/zones").json()["items"], list[ListedZone]
    )
    (result,) = (row for row in doctor._check_delegations(session) if row.subject == f"delegation of {zone}")
    return result.hint


def test_alarm_comes_within_a_minute_of_the_switch(internet: Internet) -> None:
    assert not alarm(internet)
    internet.glue = {"ns1.first.com.": ONE}
    assert "remove it at the registrar if another provider" in alarm(internet)


def test_ds_that_fits_no_server(internet: Internet) -> None:
    internet.ds = [f"{THEIR_KEY.tag} 13 2 {'0' * 64}"]
    assert alarm(internet)


def test_key_that_is_published_but_does_not_sign(internet: Internet) -> None:
    internet.unsigned.add(OTHER)
    assert alarm(internet)


@pytest.mark.parametrize("address", [OTHER, PARENT])
def test_silence_keeps_the_last_result(internet: Internet, address: str) -> None:
    assert not alarm(internet)
    internet.running.remove(address)
    assert not alarm(internet)


def test_servfail_keeps_the_last_result(internet: Internet) -> None:
    assert not alarm(internet)
    internet.failing.add(OTHER)
    assert not alarm(internet)


def test_one_server_must_answer(internet: Internet) -> None:
    internet.running.remove(OTHER)
    assert alarm(internet)


def test_all_that_answer_must_have_the_key(internet: Internet) -> None:
    internet.glue["ns.second.com."] = NEW
    assert not alarm(internet)
    internet.running.add(NEW)
    assert alarm(internet)
    internet.running.remove(NEW)
    assert alarm(internet)
    internet.ds.append(f"1 13 2 {'0' * 64}")
    assert alarm(internet)


def test_silent_address_from_our_zones_keeps_the_alarm(api: Api, internet: Internet) -> None:
    internet.glue["nat.first.com."] = NEW
    assert not alarm(internet)
    api.put("/v1/zones/first.com/rrsets/nat.first.com/A", json={"rdatas": [NEW]}).raise_for_status()
    assert alarm(internet)


def test_silent_node_under_another_name_keeps_the_alarm(internet: Internet) -> None:
    internet.glue["host.cloud.com."] = TWO
    assert alarm(internet)


def test_overlapping_checks_lose_no_result(
    api: Api, internet: Internet, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second check begins during the first, and the provider answers only the first."""
    checks = api.context.delegations

    async def overlap() -> None:
        first = asyncio.create_task(checks._check(api.cluster.state, APEX, internet.egress, 0.0))

        async def compare_keys_late(*arguments: Any) -> object:
            if asyncio.current_task() is not first:
                await first
                internet.running.discard(OTHER)
            return await compare_keys(*arguments)

        monkeypatch.setattr(delegation_checks, "compare_keys", compare_keys_late)
        await asyncio.gather(first, checks._check(api.cluster.state, APEX, internet.egress, 1.0))

    asyncio.run(overlap())
    assert OTHER not in internet.running
    assert checks.views[APEX].has_other_signer


def test_no_new_ds_is_advised_during_unsigning(api: Api, internet: Internet) -> None:
    internet.glue = {"ns1.first.com.": ONE}
    assert "replace" in alarm(internet)
    assert "Enter the DS record" in api.get("/zones/first.com/delegation").text

    api.call("DELETE", "/v1/zones/first.com/dnssec").raise_for_status()
    assert "remove it at the registrar; after you remove a DS, wait two days" in alarm(internet)
    page = api.get("/zones/first.com/delegation").text
    assert "Enter the DS record" not in page
    assert "Replace it" not in page


def test_foreign_ds_is_named_before_the_switch(api: Api, internet: Internet) -> None:
    internet.glue = {"ns.provider.com.": OTHER}
    internet.check()
    assert "first import its key, or delete the DS" in advice_of_doctor(api)
    assert "first import its key, or delete the DS" in api.get("/zones/first.com/delegation").text


def test_advice_names_the_waits_after_the_old_ds_is_gone(api: Api, internet: Internet) -> None:
    internet.ds = []
    internet.check()
    assert "deleted a DS, first wait two days" in advice_of_doctor(api)
    assert "do not add it until two days after" in api.get("/v1/zones/first.com/dnssec").json()["text"]
    assert "If the domain is moving here" in api.get("/zones/first.com/dnssec").text


def test_ds_of_a_former_key_is_to_be_deleted_during_unsigning(api: Api, internet: Internet) -> None:
    state = api.cluster.state
    former_tag = state.signing[APEX].ds_key.tag ^ 1
    signing = msgspec.structs.replace(state.signing[APEX], ds_tags=(former_tag,))
    api.cluster.state = msgspec.structs.replace(state, signing=state.signing.set(APEX, signing))
    assert "Replace its DS" in api.get("/zones/first.com/dnssec").text

    api.call("DELETE", "/v1/zones/first.com/dnssec").raise_for_status()
    assert "Delete its DS" in api.get("/zones/first.com/dnssec").text
    assert "wait two days before you turn DNSSEC off" in api.get("/zones/first.com/dnssec").text
    assert "while that provider keeps signing" in api.get("/zones/first.com/delegation").text
    (problem,) = (row for row in api.get("/v1/status").json()["problems"] if row["code"] == "ds_missing")
    assert problem["next"] == ["qdns", "dnssec", "status", "first.com"]


def test_doctor_says_to_wait_for_the_first_domain_before_the_switch(api: Api, internet: Internet) -> None:
    api.put("/v1/zones/second.com", json={}).raise_for_status()
    internet.glue = {"ns.provider.com.": OTHER}
    internet.ds = []
    internet.check()
    waiting, _, switching = advice_of_doctor(api, "second.com").partition("; then ")
    assert "wait until first.com has been delegated" in waiting
    assert switching.startswith("set the name servers")


def test_doctor_advises_to_wait_for_the_first_domain_also_if_it_cannot_check(
    api: Api, internet: Internet
) -> None:
    internet.running.clear()
    api.put("/v1/zones/second.com", json={}).raise_for_status()
    assert "wait until first.com has been delegated" in advice_of_doctor(api, "second.com")
