"""What operators say over HTTP: drain, force, maintenance, failover, refresh."""

from dataclasses import replace
from datetime import datetime
from typing import Any
from unittest.mock import ANY

import pytest
from msgspec import structs

from node.api.waiting.returning_endpoints import find_unready
from node.health.fail_open import FailOpen
from node.health.service import Endpoint
from node.monitoring.context import Token
from node.state.apply.push_targets import TARGET
from node.state.endpoint_patterns import matches_endpoint
from node.state.model.command import ChangeZone, DeleteEndpoint, PutService, PutZone
from node.state.model.command_types import (
    ApplySchedule,
    ClearOverrides,
    EndpointKey,
    PutRRset,
    ReportPush,
    SetMaintenance,
    SetOverrides,
)
from node.zone.name import from_text
from tests.support.api.fake_cluster import NOW_MS, SETTINGS, Api, service
from tests.support.api.fake_cluster import WWW as NAME
from tests.support.state.machine import rrset

WWW = "/v1/services/www.example.org"
ONE = "192.0.2.10"
TWO = "192.0.2.11"
SIX = "2001:db8::12"


def in_dns(api: Api) -> list[str]:
    published: list[str] = api.get(WWW).json()["published"]
    return published


def test_drain_and_undrain(api: Api) -> None:
    """A drained endpoint is out of DNS at once; author, reason and end are shown; taken back it is in again."""
    said = api.put(
        f"{WWW}/endpoints/{ONE}/drain", json={"for_s": 1800}, headers={"Qdns-Reason": "kernel"}
    ).json()
    assert said["changed"] is True
    assert said["endpoints"][0]["published"] is False
    assert in_dns(api) == [TWO, SIX]
    override = api.get(WWW).json()["endpoints"][0]["override"]
    assert tuple(override[key] for key in ("kind", "author", "reason")) == ("drain", "local", "kernel")
    assert override["until_at"] == "2023-11-14T22:43:20.000Z"
    assert api.call("DELETE", f"{WWW}/endpoints/{ONE}/force").status_code == 409
    assert api.call("DELETE", f"{WWW}/endpoints/{ONE}/drain").json()["changed"]
    assert not api.call("DELETE", f"{WWW}/endpoints/{ONE}/drain").json()["changed"]
    assert in_dns(api) == [ONE, TWO, SIX]


def test_expiry_uses_committed_time(api: Api) -> None:
    """It ends when an entry says that its time has come, on all nodes at one index."""
    api.put(f"{WWW}/endpoints/{ONE}/drain", json={"for_s": 10})
    api.cluster.do(ApplySchedule(NOW_MS + 9_999))
    assert in_dns(api) == [TWO, SIX]
    api.cluster.do(ApplySchedule(NOW_MS + 10_000))
    assert in_dns(api) == [ONE, TWO, SIX]


def test_force(api: Api) -> None:
    """An endpoint is taken for up or down whatever the votes say."""
    api.cluster.vote(ONE, False)
    assert in_dns(api) == [TWO, SIX]
    assert api.put(f"{WWW}/endpoints/{ONE}/force", json={"verdict": "up"}).status_code == 200
    assert in_dns(api) == [ONE, TWO, SIX]
    api.put(f"{WWW}/endpoints/{ONE}/force", json={"verdict": "down"})
    assert tuple(api.get(WWW).json()["endpoints"][0][key] for key in ("verdict", "reason")) == (
        "down",
        "forced down",
    )
    assert api.put(f"{WWW}/endpoints/{ONE}/force", json={"verdict": "maybe"}).status_code == 422
    assert api.put(f"{WWW}/endpoints/192.0.2.99/force", json={"verdict": "up"}).status_code == 404


def test_patterns(api: Api) -> None:
    """Patterns are read where they are carried out; what would empty a service changes no endpoint."""
    refused = api.call("POST", "/v1/overrides", json={"endpoints": ["www.example.org/*"], "action": "drain"})
    assert refused.status_code == 409
    assert "this would leave www.example.org without a healthy endpoint" in refused.json()["detail"]
    assert in_dns(api) == [ONE, TWO, SIX]
    body = {
        "endpoints": ["WWW.example.org./192.0.2.1?", f"*/{SIX.upper()}"],
        "action": "drain",
    }
    said = api.call("POST", "/v1/overrides?allow_empty=true", json=body).json()
    assert [(e["address"], e["published"]) for e in said["endpoints"]] == [
        (ONE, False),
        (TWO, False),
        (SIX, False),
    ]
    assert said["index"] == api.cluster.state.index
    said = api.call("POST", "/v1/overrides", json={"endpoints": ["*/*"], "action": "release"}).json()
    assert len(said["endpoints"]) == 3
    assert in_dns(api) == [ONE, TWO, SIX]


@pytest.mark.parametrize("field", [{"for_s": 60}, {"automated": True}])
def test_release_refuses_fields_without_effect(api: Api, field: dict[str, Any]) -> None:
    body = {"endpoints": [f"*/{ONE}"]}
    api.call("POST", "/v1/overrides", json=body | {"action": "drain"})
    refused = api.call("POST", "/v1/overrides", json=body | {"action": "release"} | field)
    assert refused.status_code == 422
    assert "no effect with the action release" in refused.json()["detail"]
    assert in_dns(api) == [TWO, SIX]


@pytest.mark.parametrize(
    ("body", "status", "sentence"),
    [
        (
            {"endpoints": ["www.example.org/10.*"], "action": "drain"},
            404,
            "no endpoint matches www.example.org/10.*",
        ),
        ({"endpoints": ["www.example.org"], "action": "drain"}, 422, "is not a valid endpoint pattern"),
        ({"endpoints": [], "action": "drain"}, 422, "at least 1"),
        ({"endpoints": ["*/*"], "action": "explode"}, 422, "action"),
        ({"endpoints": ["*/*"], "action": "drain", "for_s": -1}, 422, "greater than 0"),
    ],
)
def test_bad_patterns(api: Api, body: Any, status: int, sentence: str) -> None:
    """What means nothing is refused, and nothing changes."""
    index = api.cluster.state.index
    refused = api.call("POST", "/v1/overrides", json=body)
    assert refused.status_code == status
    assert sentence in refused.json()["detail"]
    assert api.cluster.state.index == index


def test_automation_does_not_replace_person(api: Api) -> None:
    """A script may drain, and a person has the last word."""
    api.put(f"{WWW}/endpoints/{ONE}/force", json={"verdict": "up"})
    assert not api.put(f"{WWW}/endpoints/{ONE}/drain", json={"automated": True}).json()["changed"]
    assert api.get(WWW).json()["endpoints"][0]["override"]["kind"] == "up"


def test_maintenance(api: Api) -> None:
    """DNS stays as it is while work goes on; the end is judged anew."""
    said = api.put(f"{WWW}/maintenance", json={"for_s": 3600}, headers={"Qdns-Reason": "db"}).json()
    assert said["maintenance"]["active"] is True
    assert said["published"] == 3
    assert said["endpoints"] == 3
    api.cluster.vote(ONE, False)
    assert in_dns(api) == [ONE, TWO, SIX]
    assert api.call("DELETE", f"{WWW}/maintenance").json()["changed"]
    assert in_dns(api) == [TWO, SIX]


def test_planned_maintenance(api: Api) -> None:
    """It begins when its time has come; for_s counts from there."""
    said = api.put(f"{WWW}/maintenance", json={"from_at": "2023-11-14T23:00:00Z", "for_s": 60}).json()
    assert said["maintenance"]["active"] is False
    assert said["maintenance"]["until_at"] == "2023-11-14T23:01:00.000Z"
    for wrong in ("tomorrow", "2023-11-14T23:00:00"):
        assert api.put(f"{WWW}/maintenance", json={"from_at": wrong}).status_code == 422


def test_failover(api: Api) -> None:
    """In one step: what else there is goes down, what is wanted is released."""
    api.cluster.vote(TWO, True)
    api.put(f"{WWW}/endpoints/{TWO}/drain")
    said = api.put(f"{WWW}/failover", json={"to": TWO}).json()
    assert in_dns(api) == [TWO]
    assert [(e["address"], e["published"]) for e in said["endpoints"]] == [
        (TWO, True),
        (ONE, False),
        (SIX, False),
    ]
    assert api.call("DELETE", f"{WWW}/failover").json()["changed"]
    assert in_dns(api) == [ONE, TWO, SIX]
    assert not api.call("DELETE", f"{WWW}/failover").json()["changed"]
    refused = api.put(f"{WWW}/failover", json={"to": "mars"})
    assert refused.status_code == 404
    assert ONE in refused.json()["detail"]


@pytest.mark.parametrize("target", [TWO, "192.0.2.*"])
def test_failover_keeps_drains(api: Api, target: str) -> None:
    """A drained server may be switched off, so neither a failover nor its end brings it back."""
    api.put(f"{WWW}/endpoints/{ONE}/drain")
    api.put(f"{WWW}/failover", json={"to": target})
    assert in_dns(api) == [TWO]
    api.call("DELETE", f"{WWW}/failover")
    assert in_dns(api) == [TWO, SIX]


def test_failover_to_down_endpoint(api: Api) -> None:
    """Without fail-open nothing keeps it in DNS."""
    api.cluster.do(PutService(service(ONE, TWO, fail_open=FailOpen(0))))
    api.cluster.vote(TWO, False)
    assert api.put(f"{WWW}/failover", json={"to": TWO}).status_code == 409
    assert api.put(f"{WWW}/failover?allow_empty=true", json={"to": TWO}).status_code == 200
    assert in_dns(api) == []


def test_refresh(api: Api) -> None:
    """Every target that follows the service's zone is read anew."""
    asked: list[str] = []
    api.context.pusher.refresh = lambda name: asked.append(name) is None
    assert api.call("POST", f"{WWW}/refresh").json()["targets"] == ["knot"]
    assert asked == ["knot"]
    assert api.call("POST", "/v1/services/none.example.org/refresh").status_code == 404


def test_overrides_are_notes(api: Api) -> None:
    """The status tells of it as a note: the cluster is as well as without it."""
    api.put(f"{WWW}/endpoints/{ONE}/drain", headers={"Qdns-Reason": "kernel"})
    api.cluster.vote(ONE, False)
    api.cluster.vote(TWO, True)
    api.cluster.vote(SIX, True)
    problems = api.get("/v1/status").json()["problems"]
    found = [each for each in problems if "www.example.org" in each["text"]]
    assert [(each["code"], each["severity"]) for each in found] == [("drained", "note")]
    assert found[0]["text"] == "www.example.org 192.0.2.10 is drained by local (kernel)"
    assert found[0]["next"] == ["qdns", "endpoint", "undrain", "www.example.org/192.0.2.10"]
    page = api.get("/").text
    assert "192.0.2.10 is drained by local (kernel)" in page
    assert "local drained 192.0.2.10 in www.example.org" in page


def test_maintenance_ends_after_an_hour(api: Api) -> None:
    for body in ({}, {"from_at": "2099-01-01T00:00:00Z"}):
        row = api.put(f"{WWW}/maintenance", json=body).json()["maintenance"]
        duration = datetime.fromisoformat(row["until_at"]) - datetime.fromisoformat(row["from_at"])
        assert round(duration.total_seconds() / 60) == 60


def test_dead_addresses_during_maintenance_are_critical(api: Api) -> None:
    api.put(f"{WWW}/maintenance")
    for address in (ONE, TWO, SIX):
        api.cluster.vote(address, False)
    found = [each for each in api.get("/v1/status").json()["problems"] if "www.example.org" in each["text"]]
    assert [(each["code"], each["severity"]) for each in found] == [
        ("down_in_maintenance", "critical"),
        ("maintenance", "note"),
    ]
    assert ONE in found[0]["text"]
    assert "keeps endpoints in DNS that are down" in api.get("/").text


@pytest.mark.parametrize(
    ("scope", "status"),
    [
        ("endpoints:operate", 200),
        ("services:write", 200),
        ("admin", 200),
        ("read", 403),
        ("records:write", 403),
    ],
)
def test_scope(api: Api, scope: str, status: int) -> None:
    """Operating has a scope of its own, which writers of services and administrators have too."""
    digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"  # of "abc"
    api.context.file.tokens = (Token("ops", digest, (scope,)),)
    api.context = replace(api.context, trusted_loopback=False)
    headers = {"Authorization": "Bearer abc"}
    assert api.put(f"{WWW}/endpoints/{ONE}/drain", headers=headers).status_code == status
    if scope == "endpoints:operate":
        assert api.call("DELETE", WWW, headers=headers).status_code == 403


@pytest.mark.parametrize(
    ("pattern", "meant"),
    [
        ("tag:rack7", "12"),
        ("tag:RACK*", "12"),
        ("site:fra", "13"),
        ("site:*", "13"),
        ("192.0.2.0/31", "1"),
        ("192.0.2.0/24", "123"),
        ("2001:db8::/32", "6"),
        ("192.0.2.0/99", ""),
        ("tag:", ""),
        ("tag:rack[0-9]", ""),  # wide ranges of characters would take long to compile
    ],
)
def test_endpoint_patterns(pattern: str, meant: str) -> None:
    """By tag, by site, and by network, of either family."""
    endpoints = {
        "1": Endpoint("192.0.2.1", site="fra", tags=("rack7", "old")),
        "2": Endpoint("192.0.2.2", tags=("rack7",)),
        "3": Endpoint("192.0.2.3", site="FRA"),
        "6": Endpoint("2001:db8::1"),
    }
    assert [key for key, each in endpoints.items() if matches_endpoint(each, pattern)] == list(meant)


def test_answer_ignores_later_writes(api: Api) -> None:
    """Who drains an endpoint is told of that, also when somebody else has forced it since."""
    place = EndpointKey(NAME, ONE)
    api.overtake(SetOverrides((place,), "up"))
    drained = api.put(f"{WWW}/endpoints/{ONE}/drain", json={}).json()["endpoints"][0]
    assert drained["override"]["kind"] == "drain"
    assert drained["published"] is False


def test_maintenance_answer_ignores_later_writes(api: Api) -> None:
    api.overtake(SetMaintenance(NAME, False))
    assert api.put(f"{WWW}/maintenance", json={}).json()["maintenance"]["active"]


def test_other_override_stays(api: Api) -> None:
    """Whether an endpoint is drained or forced is checked when the entry is applied, not on a node that is behind."""
    place = EndpointKey(NAME, ONE)
    api.cluster.do(SetOverrides((place,), "drain"))
    api.cluster.before = lambda: api.cluster.do(SetOverrides((place,), "up")) and None
    assert api.call("DELETE", f"{WWW}/endpoints/{ONE}/drain").status_code == 409


@pytest.mark.parametrize("is_failing", [False, True])
def test_drain_warns_of_a_failing_push_target(api: Api, is_failing: bool) -> None:
    api.cluster.do(ReportPush(target="knot", node="ns1", index=api.cluster.state.index, ok=not is_failing))
    response = api.put(f"{WWW}/endpoints/{ONE}/drain", json={})
    assert ONE not in in_dns(api)
    assert ("push target knot is failing" in response.headers.get("qdns-warning", "")) == is_failing


def test_push_target_with_only_an_alias_counts_for_the_service(api: Api) -> None:
    other = from_text("example.net")
    alias = structs.replace(rrset("shop", "ALIAS", "www.example.org."), name=other)
    api.cluster.do(PutZone(other, SETTINGS))
    api.cluster.do(TARGET.put(structs.replace(api.cluster.state.targets["knot"].spec, zones=(other,))))
    api.cluster.do(ReportPush(target="knot", node="ns1", index=api.cluster.state.index, ok=False))
    api.context.pusher.refresh = lambda _name: True

    def find_mentions(address: str) -> list[bool]:
        drained = api.put(f"{WWW}/endpoints/{address}/drain", json={})
        assert address not in in_dns(api)
        return [
            "push target knot is failing" in drained.headers.get("qdns-warning", ""),
            "knot" in api.call("POST", f"{WWW}/refresh").json()["targets"],
            ">knot</a>" in api.get("/services/www.example.org").text,
        ]

    assert find_mentions(SIX) == [False, False, False]
    api.cluster.do(ChangeZone(other, (PutRRset(alias),)))
    assert find_mentions(ONE) == [True, True, True]


@pytest.mark.parametrize(
    ("patterns", "action", "is_warned"),
    [
        (["*/web1"], "drain", True),
        (["*/tag:rack7"], "force-down", True),
        (["*/web1"], "force-up", False),
        (["named.example.org/web1"], "drain", False),
        (["named.example.org/web1", f"www.example.org/{TWO}"], "drain", False),
        (["*/web1", f"www.example.org/{ONE}"], "drain", False),
        ([f"*/{ONE}"], "drain", False),
    ],
)
def test_server_that_stays_without_its_name(
    api: Api, patterns: list[str], action: str, is_warned: bool
) -> None:
    _name_web1(api)
    response = api.call("POST", "/v1/overrides", json={"endpoints": patterns, "action": action})
    assert response.status_code == 200
    assert ("stays in use" in response.headers.get("Qdns-Warning", "")) == is_warned


def test_server_does_not_stay_where_it_is_drained_or_follows_a_pool(api: Api) -> None:
    def warnings() -> str:
        response = api.call("POST", "/v1/overrides", json={"endpoints": ["*/web1"], "action": "drain"})
        return str(response.headers.get("Qdns-Warning", ""))

    _name_web1(api)
    api.cluster.do(PutService(service("named.example.org", fqdn=from_text("outer.example.org"))))
    assert f"site: www.example.org/{ONE}; select it by its address" in warnings()
    api.put(f"{WWW}/endpoints/{ONE}/drain")
    assert "stays in use" not in warnings()


def _name_web1(api: Api) -> None:
    named = service(ONE, "192.0.2.99", fqdn=from_text("named.example.org"))
    web1 = structs.replace(named.endpoints[0], name="web1", tags=("rack7",))
    api.cluster.do(PutService(structs.replace(named, endpoints=(web1, named.endpoints[1]))))


@pytest.mark.parametrize("length", [201, 20_000])
def test_long_reason_is_cut_visibly_and_the_drain_is_made(api: Api, length: int) -> None:
    reply = api.put(f"{WWW}/endpoints/{ONE}/drain", headers={"Qdns-Reason": "x" * length})
    assert reply.json()["endpoints"][0]["override"]["reason"] == "x" * 197 + "..."
    assert "the reason was cut to 200 characters" in reply.headers["Qdns-Warning"]


def test_reason_of_200_characters_is_kept(api: Api) -> None:
    reply = api.put(f"{WWW}/endpoints/{ONE}/drain", headers={"Qdns-Reason": "x" * 200})
    assert reply.json()["endpoints"][0]["override"]["reason"] == "x" * 200
    assert "reason" not in reply.headers.get("Qdns-Warning", "")


@pytest.mark.parametrize(
    "from_at", ["2200-01-01T00:00:00Z", "9999-12-31T23:59:59Z", "9999-12-31T23:59:59-23:59"]
)
def test_maintenance_in_the_far_future_is_refused(api: Api, from_at: str) -> None:
    reply = api.put(f"{WWW}/maintenance", json={"from_at": from_at})
    assert reply.status_code == 422
    assert "more than 100 years ahead" in reply.text


def test_maintenance_from_before_1970_begins_now(api: Api) -> None:
    reply = api.put(f"{WWW}/maintenance", json={"from_at": "0001-01-01T00:00:00Z"})
    assert reply.json()["maintenance"] == api.put(f"{WWW}/maintenance").json()["maintenance"] | {"index": ANY}


def kinds_of(api: Api, address: str) -> set[str]:
    override = dict(api.cluster.state.services[NAME].overrides).get(address)
    return set(override.kinds) if override else set()


def act(api: Api, action: str, pattern: str = ONE) -> int:
    """Return the status of the response."""
    return api.call("POST", "/v1/overrides", json={"endpoints": [f"*/{pattern}"], "action": action}).status_code


@pytest.mark.parametrize(
    ("actions", "kinds"),
    [
        (("force-down", "drain", "release"), {"down"}),
        (("force-down", "drain", "release", "release"), {"down"}),
        (("force-down", "drain", "force-auto"), {"drain"}),
        (("force-down", "drain", "release", "force-auto", "force-down", "release"), set()),
        (("force-down", "release"), set()),
        (("drain", "force-auto"), {"drain"}),
    ],
)
def test_each_action_ends_its_own_override(api: Api, actions: tuple[str, ...], kinds: set[str]) -> None:
    for action in actions:
        act(api, action)
    assert kinds_of(api, ONE) == kinds


def test_undrain_after_the_timer_keeps_the_failover(api: Api) -> None:
    api.put(f"{WWW}/endpoints/{ONE}/drain", json={"for_s": 60})
    api.put(f"{WWW}/failover", json={"to": TWO})
    api.cluster.do(ApplySchedule(NOW_MS + 60_000))
    assert act(api, "release") == 200
    assert in_dns(api) == [TWO]


@pytest.mark.parametrize("times", [1, 2])
def test_undrain_of_several_keeps_a_force(api: Api, times: int) -> None:
    act(api, "drain")
    act(api, "force-down", SIX)
    for _ in range(times):
        assert act(api, "release", "*") == 200
    assert [kinds_of(api, address) for address in (ONE, SIX)] == [set(), {"down"}]


def test_endpoint_that_is_added_again_has_met_no_drain(api: Api) -> None:
    for action in ("force-down", "drain", "release"):
        act(api, action)
    definition = api.cluster.state.services[NAME].service
    api.cluster.do(DeleteEndpoint(NAME, ONE))
    api.cluster.do(PutService(definition))
    act(api, "force-down")
    act(api, "release")
    assert not kinds_of(api, ONE)


def test_endpoint_shows_its_drain_and_its_force(api: Api) -> None:
    api.put(f"{WWW}/failover", json={"to": TWO}, headers={"Qdns-Reason": "promoted"})
    override = api.put(f"{WWW}/endpoints/{ONE}/drain").json()["endpoints"][0]["override"]
    assert override["kind"] == "drain"
    assert override["force"]["reason"] == "promoted"


def test_failover_does_not_keep_out_a_drained_endpoint_that_it_names(api: Api) -> None:
    api.put(f"{WWW}/failover", json={"to": TWO})
    act(api, "drain")
    api.put(f"{WWW}/failover", json={"to": "192.0.2.*"}).raise_for_status()
    assert [kinds_of(api, address) for address in (ONE, TWO, SIX)] == [{"drain"}, set(), {"down"}]


def test_failover_warns_of_a_drain_in_format_4(api: Api) -> None:
    api.cluster.state = structs.replace(api.cluster.state, format=4)
    act(api, "drain")
    response = api.put(f"{WWW}/failover", json={"to": TWO})
    assert f"still drained: {ONE}" in response.headers["Qdns-Warning"]
    assert kinds_of(api, ONE) == {"drain"}


def test_undrain_is_not_confirmed_while_a_force_remains(api: Api) -> None:
    act(api, "force-down")
    undrain = ClearOverrides((EndpointKey(NAME, ONE),), ("drain",))
    assert list(find_unready(api.cluster.state, [undrain]).values()) == ["it is still forced down"]


def test_maintenance_whose_end_has_passed_is_refused(api: Api) -> None:
    api.put(f"{WWW}/maintenance")
    response = api.put(f"{WWW}/maintenance", json={"from_at": "2020-01-01T00:00:00Z", "for_s": 3600})
    assert response.json()["code"] == "invalid"
    assert api.get(WWW).json()["maintenance"]["active"]
