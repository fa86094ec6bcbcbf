"""Warnings about names that a new zone, delegation or DNAME takes out of DNS."""

import json
import random
from typing import Any
from unittest.mock import Mock

import httpx
import msgspec
import pytest

from node.api.review import lost_names
from node.api.review.hidden_names import iter_hidden_name_warnings
from node.api.review.lost_names import describe_lost_names
from node.dns.lookup import AnswerKind, lookup
from node.imports import zone_file
from node.state.changes.plan import DesiredState
from node.state.model.command import ChangeZone, Command, PutZone
from node.state.model.command_types import PutRRset
from node.state.state import Accepted, State, ZoneView
from node.state.zone_view import update_view
from node.util.cancellation import NeedsThread, run_briefly
from node.zone import check
from node.zone.name import Name, format_name, from_text
from node.zone.rrset import CNAME, DNAME, NS, A, RRset, make_rrset
from tests.support.api import forms, plans, tokens
from tests.support.api.fake_cluster import SEED, SETTINGS, ZONE, Api, FakeCluster
from tests.support.api.forms import hidden, send
from tests.support.api.pages import text
from tests.support.api.review import make_outcome

TEAM = from_text("team.example.org")
WIKI = from_text("wiki.team.example.org")
ELSEWHERE = from_text("ns.example.net")
LOST_WIKI = "1 name in example.org stops resolving: wiki.team.example.org;"
ACCEPT = "?accept_loss=true"
NEW_ZONE = {"nameservers": ["ns.example.net"]}


def address(name: Name) -> RRset:
    return make_rrset(name, A, 60, [bytes([192, 0, 2, 1])])


def put(*rrsets: RRset) -> ChangeZone:
    return ChangeZone(ZONE, tuple(map(PutRRset, rrsets)))


def warnings_of(response: httpx.Response) -> str:
    assert response.is_success, response.text
    return response.headers.get("Qdns-Warning", "")


def losses_of(cluster: FakeCluster, command: Command) -> list[str]:
    before = cluster.state
    assert isinstance(cluster.do(command), Accepted)
    return describe_lost_names(make_outcome(before, cluster.state, command))


def limited_client(api: Api, *zones: str) -> dict[str, str]:
    """Return the headers of a client that may change only the records of these zones."""
    assert api.put("/v1/tokens/admin", json=tokens.body("admin", secret=tokens.ADMIN)).is_success
    token = tokens.body(*(f"records:write zone={zone}" for zone in zones))
    assert api.put("/v1/tokens/ci", json=token, headers=tokens.bearer(tokens.ADMIN)).is_success
    return tokens.bearer(tokens.SECRET)


@pytest.fixture(autouse=True)
def _wiki(cluster: FakeCluster) -> None:
    cluster.do(put(address(WIKI)))


def has_address(state: State, name: Name) -> bool:
    answer = lookup(state.zones, name, A)
    return answer.kind is AnswerKind.ANSWER and answer.answer[0].type == A


@pytest.mark.parametrize("kind", ["zone", "delegation", "dname"])
def test_listed_names_are_those_that_dns_stops_answering(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lost_names, "format_some", " ".join)
    prefixes = ["", "*.", "a.", "b.", "ns.", "*.a.", "x.a.", "x.b.", "y.x.b.", "sub.", "x.sub."]
    inside = [from_text(f"{prefix}team.example.org") for prefix in prefixes]
    outside = [from_text(f"{label}.example.org") for label in ("*", "steam", "a.steam")]
    server = from_text("ns.team.example.org")
    nested = from_text("sub.team.example.org")
    counts = set()

    for seed in range(150):
        chance = random.Random(seed)
        cluster = FakeCluster()
        cluster.do(SEED)
        names = chance.sample(inside, chance.randrange(7)) + chance.sample(outside, 2)
        rrsets = [msgspec.structs.replace(address(name), disabled=chance.random() < 0.15) for name in names]
        assert isinstance(cluster.do(put(*rrsets)), Accepted)
        if chance.random() < 0.3:
            cluster.do(PutZone(nested, SETTINGS, (address(nested),)))
        if kind != "delegation" and chance.random() < 0.15:
            cluster.do(put(make_rrset(TEAM, NS, 60, [server])))
        commands = {
            "zone": PutZone(TEAM, SETTINGS, tuple(map(address, chance.sample(inside, chance.randrange(4))))),
            "delegation": put(make_rrset(TEAM, NS, 60, [server])),
            "dname": put(make_rrset(TEAM, DNAME, 60, [ELSEWHERE])),
        }

        before = cluster.state
        warnings = losses_of(cluster, commands[kind])

        lost = {name for name in inside if has_address(before, name) and not has_address(cluster.state, name)}
        # The glue stays, and the owner of a DNAME is not below it.
        lost -= {"zone": set(), "delegation": {server}, "dname": {TEAM}}[kind]
        listed = {
            from_text(word) for warning in warnings for word in warning.split(": ")[1].split(";")[0].split()
        }
        # The names for which a wildcard answers are countless, so the wildcard stands for them.
        written = {rrset.name for rrset in rrsets if not rrset.disabled}
        assert lost & {*written, TEAM, from_text("*.team.example.org")} <= listed, seed
        assert all(has_address(before, name) and not has_address(cluster.state, name) for name in listed), seed
        assert kind != "delegation" or server not in listed
        counts.add(len(listed))
    assert {0, 1, 2, 3} <= counts


def test_a_delegation_further_down_is_lost_but_not_its_glue(cluster: FakeCluster) -> None:
    lab = from_text("lab.team.example.org")
    server = from_text("ns.lab.team.example.org")
    cluster.do(put(make_rrset(lab, NS, 60, [server]), address(server)))
    (warning,) = losses_of(cluster, PutZone(TEAM, SETTINGS, (address(WIKI),)))
    assert "1 name in example.org stops resolving: lab.team.example.org;" in warning


def test_cname_that_the_delegation_in_a_signed_zone_replaces(api: Api) -> None:
    api.cluster.state = msgspec.structs.replace(api.cluster.state, format=4)
    api.cluster.do(put(make_rrset(TEAM, CNAME, 60, [ELSEWHERE])))
    assert api.put("/v1/zones/example.org/dnssec", json={}).is_success
    warnings = warnings_of(api.put(f"/v1/zones/team.example.org{ACCEPT}", json=NEW_ZONE | {"sign": True}))
    assert "the CNAME of team.example.org in example.org is deleted" in warnings
    assert LOST_WIKI in warnings
    assert api.cluster.state.zones[ZONE].get(TEAM, CNAME) is None


def test_names_of_a_wildcard_further_up(cluster: FakeCluster) -> None:
    cluster.do(put(address(from_text("*.example.org"))))
    (warning,) = losses_of(cluster, PutZone(from_text("lab.example.org"), SETTINGS))
    assert "*.lab.example.org, lab.example.org; to keep them, give both the records of the wildcard" in warning


def test_many_names_are_counted_up_to_a_limit(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.do(put(*(address(from_text(f"h{number}.team.example.org")) for number in range(9))))
    before = cluster.state
    (warning,) = losses_of(cluster, PutZone(TEAM, SETTINGS))
    assert "10 names" in warning
    assert "h3.team.example.org and 6 more;" in warning

    monkeypatch.setattr(lost_names, "CHECKED_NAMES_MAX", 5)
    after = cluster.state
    warnings = describe_lost_names(make_outcome(before, after))
    assert warnings[-1] == "more names in example.org may stop resolving: only 5 were checked"


def test_only_a_new_cut_leaves_the_event_loop(cluster: FakeCluster) -> None:
    assert run_briefly(lambda: losses_of(cluster, put(address(TEAM))), 60) == []
    with pytest.raises(NeedsThread):
        run_briefly(lambda: losses_of(cluster, put(make_rrset(TEAM, NS, 60, [ELSEWHERE]))), 60)
    assert run_briefly(lambda: losses_of(cluster, put(make_rrset(TEAM, NS, 90, [ELSEWHERE]))), 60) == []


HIDING_WRITES = pytest.mark.parametrize(
    ("path", "options"),
    [
        ("/v1/zones/team.example.org", {"json": NEW_ZONE}),
        ("/v1/zones/team.example.org/file", {"content": "@ NS ns.example.net.\n"}),
        (
            "/v1/zones/example.org/file",
            {"content": "@ NS ns1\nwiki.team A 192.0.2.1\nteam NS ns.example.net.\n"},
        ),
        (
            "/v1/zone-files",
            {"content": json.dumps({"zone": "team.example.org", "file": "@ NS ns.example.net."})},
        ),
        ("/v1/zones/example.org/rrsets/team.example.org/NS", {"json": {"rdatas": ["ns.example.net."]}}),
        ("/v1/zones/example.org/rrsets/team.example.org/DNAME", {"json": {"rdatas": ["example.net."]}}),
    ],
)


@HIDING_WRITES
def test_write_that_hides_a_name_is_refused(api: Api, path: str, options: dict[str, Any]) -> None:
    index = api.cluster.state.index
    response = api.put(path, **options)
    assert response.status_code == 409
    assert LOST_WIKI in response.json()["findings"][0]["text"]
    assert has_address(api.cluster.state, WIKI)
    assert api.cluster.state.index == index or path == "/v1/zone-files"  # it stages even one zone


@HIDING_WRITES
@pytest.mark.parametrize("query", [ACCEPT, "?dry_run=true"])
def test_dry_run_and_accepted_write_warn(api: Api, path: str, options: dict[str, Any], query: str) -> None:
    assert LOST_WIKI in warnings_of(api.put(path + query, **options))
    assert has_address(api.cluster.state, WIKI) is (query != ACCEPT)


def test_import_in_parts(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zone_file, "SINGLE_ENTRY_CHANGES_MAX", 0)
    file = "@ NS ns1\nwiki.team A 192.0.2.1\nteam NS ns.example.net.\n"
    entries = len(api.cluster.entries)
    assert LOST_WIKI in api.put("/v1/zones/example.org/file", content=file).json()["detail"]
    assert len(api.cluster.entries) > entries
    assert has_address(api.cluster.state, WIKI)

    assert LOST_WIKI in warnings_of(api.put(f"/v1/zones/example.org/file{ACCEPT}", content=file))
    assert not has_address(api.cluster.state, WIKI)


def test_delegation_in_place_of_records_that_the_same_write_deletes(api: Api) -> None:
    api.cluster.do(put(address(TEAM)))
    response = api.put("/v1/zones/example.org/file", content="@ NS ns1\nteam NS ns.example.net.\n")
    assert "resolving" not in warnings_of(response)


def test_disabled_delegation_is_reviewed_when_it_is_enabled(api: Api) -> None:
    path = f"{RRSETS}/team.example.org/NS"
    assert api.put(path, json={"rdatas": ["ns.example.net."], "disabled": True}).is_success
    assert api.put(path, json={"rdatas": ["ns.example.net."]}).json()["code"] == "harm"


def test_wildcard_is_only_advice_even_beside_a_cut_on_existing_names(api: Api) -> None:
    api.cluster.do(put(address(from_text("*.example.org"))))
    zones = (PutZone(TEAM, SETTINGS, (address(WIKI),)), PutZone(from_text("lab.example.org"), SETTINGS))
    assert "*.lab.example.org" in warnings_of(plans.post(api, "/v1/apply", DesiredState(zones=zones)))


def test_names_that_the_same_write_deletes_are_not_listed(api: Api) -> None:
    response = api.put("/v1/zones/example.org/file", content="@ NS ns1\nteam NS ns.example.net.\n")
    assert "out of DNS" not in warnings_of(response)
    assert not has_address(api.cluster.state, WIKI)


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
def test_names_that_another_zone_of_the_import_has_are_not_listed(api: Api, query: str) -> None:
    files = {
        "example.org": "@ NS ns1\nwiki.team A 192.0.2.1\nteam NS ns.example.net.\n",
        "team.example.org": "@ NS ns.example.net.\nwiki A 192.0.2.1\n",
    }
    lines = "\n".join(json.dumps({"zone": zone, "file": file}) for zone, file in files.items())
    assert "out of DNS" not in warnings_of(api.put(f"/v1/zone-files{query}", content=lines))
    assert (TEAM in api.cluster.state.zones) is not bool(query)


@pytest.mark.parametrize("path", ["/v1/plan", f"/v1/apply{ACCEPT}"])
def test_plan_and_apply(api: Api, path: str) -> None:
    desired = msgspec.structs.replace(plans.FILE, zones=(*SEED.zones, PutZone(TEAM, SETTINGS)))
    assert LOST_WIKI in warnings_of(plans.post(api, path, desired))


def test_powerdns_api(api: Api) -> None:
    body = {"name": "team.example.org.", "kind": "Native", "nameservers": ["ns.example.net."]}
    response = api.call("POST", f"/api/v1/servers/localhost/zones{ACCEPT}", json=body)
    assert response.status_code == 422
    assert LOST_WIKI in response.json()["error"]
    assert "create the zone with qdns" in response.json()["error"]


def test_powerdns_api_takes_a_delegation_as_written(api: Api) -> None:
    records = [{"content": "ns.example.net.", "disabled": False}]
    rrset = {"name": "team.example.org.", "type": "NS", "ttl": 60, "changetype": "REPLACE", "records": records}
    response = api.call("PATCH", "/api/v1/servers/localhost/zones/example.org.", json={"rrsets": [rrset]})
    assert LOST_WIKI in warnings_of(response)


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
def test_a_client_of_the_new_zone_alone_is_refused_and_learns_no_name(api: Api, query: str) -> None:
    service = {"endpoints": ["192.0.2.1"], "healthcheck": "tcp://{}:80"}
    assert api.put("/v1/services/wiki.lab.example.org", json=service).is_success
    zones = ("team.example.org", "lab.example.org")
    headers = limited_client(api, *zones)

    for zone in zones:
        response = api.put(f"/v1/zones/{zone}{query}", json=NEW_ZONE, headers=headers)
        assert "would take over names" in response.json()["detail"]
        assert "wiki" not in f"{response.text} {response.headers}"


def test_only_readable_names_are_listed(cluster: FakeCluster) -> None:
    before = cluster.state
    assert losses_of(cluster, PutZone(TEAM, SETTINGS))
    after = cluster.state
    for readable, count in (({TEAM}, 0), ({TEAM, ZONE}, 1)):
        view = update_view(ZoneView(readable=frozenset(readable)), after)
        assert len(describe_lost_names(make_outcome(before, after, visible=view))) == count


@pytest.mark.parametrize("fields", [{"nameservers": "ns.example.net"}, {"file": "@ NS ns.example.net."}])
def test_the_form_asks_first(api: Api, fields: dict[str, str]) -> None:
    preview = send(api, "/new-zone", name=format_name(TEAM), **fields)
    assert LOST_WIKI in text(preview.text)
    assert TEAM not in api.cluster.state.zones

    assert api.call("POST", "/new-zone", data=hidden(preview)).is_redirect
    assert TEAM in api.cluster.state.zones


def test_dry_run_of_a_batch_that_leaves_no_zone_for_the_names(api: Api) -> None:
    above = from_text("lab.example")
    cut = from_text("team.lab.example")
    api.cluster.do(PutZone(above, SETTINGS, (address(cut),)))
    operations = [
        {"method": "PUT", "path": "/v1/zones/team.lab.example", "body": NEW_ZONE},
        {"method": "DELETE", "path": "/v1/zones/team.lab.example"},
        {"method": "DELETE", "path": "/v1/zones/lab.example"},
    ]
    response = api.call("POST", "/v1/batch?dry_run=true", json={"operations": operations})
    assert "out of DNS" not in warnings_of(response)
    assert response.json()["changed"]


def test_plan_of_a_limited_client_tells_nothing_about_a_zone_further_down(api: Api) -> None:
    hidden_name = from_text("db.sub.team.example.org")
    api.cluster.do(put(address(hidden_name)))
    api.cluster.do(PutZone(from_text("sub.team.example.org"), SETTINGS, (address(hidden_name),)))
    rrsets = (address(WIKI), address(hidden_name), make_rrset(TEAM, NS, 60, [ELSEWHERE]))
    desired = DesiredState(zones=(PutZone(ZONE, SETTINGS, rrsets),))

    response = plans.post(api, "/v1/plan", desired, limited_client(api, "example.org"))
    assert LOST_WIKI in warnings_of(response)


RRSETS = "/v1/zones/example.org/rrsets"
HIDDEN = "the zone team.example.org hides these records of example.org"
ADDRESS = {"rdatas": ["192.0.2.2"]}


@pytest.fixture(name="subzone", params=["without a delegation", "delegated"])
def _subzone(api: Api, request: pytest.FixtureRequest) -> None:
    assert api.put(
        f"/v1/zones/team.example.org{ACCEPT}", json={"nameservers": ["ns.team.example.org"]}
    ).is_success
    if request.param == "delegated":
        api.cluster.do(put(make_rrset(TEAM, NS, 60, [ELSEWHERE])))


@pytest.mark.usefixtures("subzone")
@pytest.mark.parametrize("query", ["", "?dry_run=true"])
@pytest.mark.parametrize(
    ("place", "body", "is_hidden"),
    [
        ("wiki.team.example.org/A", ADDRESS, True),
        ("team.example.org/A", ADDRESS, True),
        ("ns.team.example.org/TXT", {"rdatas": ['"no glue"']}, True),
        ("lab.team.example.org/NS", {"rdatas": ["ns.example.net."]}, True),
        ("steam.example.org/A", ADDRESS, False),
        ("ns.team.example.org/A", ADDRESS, False),
        ("team.example.org/NS", {"rdatas": ["ns2.example.net."]}, False),
    ],
)
def test_write_to_a_name_of_a_subzone(
    api: Api, place: str, body: dict[str, Any], is_hidden: bool, query: str
) -> None:
    warnings = warnings_of(api.put(f"{RRSETS}/{place}{query}", json=body))
    assert (f"{place.partition('/')[0]}: {HIDDEN}" in warnings) is is_hidden


@pytest.mark.usefixtures("subzone")
@pytest.mark.parametrize("query", ["", "?dry_run=true"])
def test_import_of_a_name_of_a_subzone(api: Api, query: str) -> None:
    text = "$TTL 60\n@ NS ns1.example.net.\nnew.team A 192.0.2.9\n"
    response = api.put(f"/v1/zones/example.org/file{query}", content=text, headers={"content-type": "text/dns"})
    assert f"new.team.example.org: {HIDDEN}" in warnings_of(response)


def test_import_in_parts_that_deletes_a_hidden_name_gets_no_warning(api: Api) -> None:
    api.cluster.do(put(address(WIKI)))
    api.cluster.do(PutZone(TEAM, SETTINGS))
    lines = [
        json.dumps({"zone": zone, "file": "@ NS ns.example.net.\n"}) for zone in ("example.org", "other.test")
    ]
    response = api.put("/v1/zone-files", content="\n".join(lines))
    assert api.cluster.state.zones[ZONE].get(WIKI, A) is None
    assert HIDDEN not in warnings_of(response)


def test_preview_of_find_and_replace_shows_hidden_names(api: Api) -> None:
    api.cluster.do(put(make_rrset(WIKI, A, 60, [bytes([192, 0, 2, 1])])))
    api.cluster.do(PutZone(TEAM, SETTINGS))
    sent = forms.fields(api.get("/records"), type="A", data="192.0.2.1", new_data="192.0.2.5", step="preview")
    assert HIDDEN in api.call("POST", "/records", data=sent).text


def test_preview_of_a_zone_file_shows_hidden_names(api: Api) -> None:
    api.cluster.do(PutZone(from_text("team.lab.example"), SETTINGS))
    page = forms.send(api, "/new-zone", name="lab.example", file="@ NS ns.example.net.\nnew.team A 192.0.2.1\n")
    assert "the zone team.lab.example hides these records of lab.example" in page.text


def test_record_of_a_class_at_a_name_of_a_subzone(api: Api) -> None:
    api.cluster.do(PutZone(TEAM, SETTINGS))
    assert api.put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]}).is_success
    path = f"{RRSETS}/wiki.team.example.org/A/for/office"
    assert HIDDEN in warnings_of(api.put(path, json=ADDRESS))
    assert HIDDEN not in warnings_of(api.call("DELETE", path))


@pytest.mark.usefixtures("subzone")
def test_name_servers_are_read_once_for_all_hidden_names(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    targets_of = Mock(wraps=check._targets_of)
    monkeypatch.setattr(check, "_targets_of", targets_of)
    command = put(*(address(from_text(f"h{number}.team.example.org")) for number in range(50)))
    api.cluster.do(command)
    state = api.cluster.state
    assert len(list(iter_hidden_name_warnings(make_outcome(state, state, command)))) == 1
    assert targets_of.call_count < 10


@pytest.mark.usefixtures("subzone")
def test_refusal_of_an_alias_does_not_name_the_subzone(api: Api) -> None:
    headers = limited_client(api, "example.org")
    response = api.put(
        f"{RRSETS}/a.team.example.org/ALIAS", json={"rdatas": ["lb.example.net."]}, headers=headers
    )
    assert response.json()["detail"] == "a.team.example.org. belongs to another zone, not example.org."


@pytest.mark.usefixtures("subzone")
def test_ds_of_the_delegation_gets_no_warning(api: Api) -> None:
    api.cluster.do(put(make_rrset(TEAM, NS, 60, [ELSEWHERE])))
    response = api.put(f"{RRSETS}/team.example.org/DS", json={"rdatas": [f"1 13 2 {'ab' * 32}"]})
    assert "hides" not in warnings_of(response)


@pytest.mark.usefixtures("subzone")
def test_deletions_and_writes_to_the_subzone_itself_get_no_warning(api: Api) -> None:
    path = f"{RRSETS}/wiki.team.example.org/A"
    assert HIDDEN in warnings_of(api.put(path, json={"rdatas": ["192.0.2.1", "192.0.2.2", "192.0.2.3"]}))

    assert HIDDEN not in warnings_of(api.call("PATCH", path, json={"remove": ["192.0.2.3"]}))
    assert HIDDEN not in warnings_of(api.put(path, json=ADDRESS))  # the dashboard deletes one record this way
    assert warnings_of(api.call("DELETE", path)) == ""
    assert warnings_of(api.put("/v1/zones/team.example.org/rrsets/wiki.team.example.org/A", json=ADDRESS)) == ""


@pytest.mark.usefixtures("subzone")
@pytest.mark.parametrize(("cut", "searched_names_max"), [("lab.example.org", 2_000), ("team.example.org", 0)])
def test_glue_in_a_subzone_gets_no_warning_even_in_a_large_zone(
    api: Api, monkeypatch: pytest.MonkeyPatch, cut: str, searched_names_max: int
) -> None:
    monkeypatch.setattr(check, "SEARCHED_NAMES_MAX", searched_names_max)
    api.cluster.do(put(make_rrset(from_text(cut), NS, 60, [WIKI])))
    assert warnings_of(api.put(f"{RRSETS}/wiki.team.example.org/A", json=ADDRESS)) == ""
    assert HIDDEN in warnings_of(api.put(f"{RRSETS}/db.team.example.org/A", json=ADDRESS))


@pytest.mark.usefixtures("subzone")
@pytest.mark.parametrize("path", ["/v1/plan", "/v1/apply"])
@pytest.mark.parametrize(
    ("readable", "hider"),
    [(["example.org"], "another zone"), (["example.org", "team.example.org"], "the zone team.example.org")],
)
def test_hidden_names_share_a_warning_that_names_only_a_readable_zone(
    api: Api, path: str, readable: list[str], hider: str
) -> None:
    rrsets = tuple(address(from_text(f"h{number}.team.example.org")) for number in range(6))
    desired = DesiredState(zones=(PutZone(ZONE, SETTINGS, rrsets),))
    warnings = warnings_of(plans.post(api, path, desired, limited_client(api, *readable)))
    assert f".team.example.org and 2 more: {hider} hides these records of example.org" in warnings
