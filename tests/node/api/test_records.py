"""``/v1/records``: changes of many records; undo of record changes."""

import re
from typing import Any

import pytest

from node.state import draft
from node.state.apply import tokens
from node.state.changes import left_matches, staging
from node.state.model.command import BatchCommand, ChangeZone, PutZone
from node.state.model.command_types import ApiToken, LeaseRequest, PutRRset, SignZone
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, from_text
from node.zone.rrset import A, make_rrset, with_records
from tests.support.api.fake_cluster import KEYRING, SETTINGS, ZONE, Api, FakeCluster
from tests.support.api.forms import hidden, send
from tests.support.api.pages import text
from tests.support.api.rrsets import rrset
from tests.support.api.tokens import ADMIN, SECRET, bearer, body, digest_of

OLD = "192.0.2.80"
NEW = "192.0.2.81"
MOVE = {"data": OLD, "new_data": NEW}
ZONES = tuple(from_text(f"customer{number}.test") for number in range(3))


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    """Three zones whose www has the same address; that of the first one has another, too."""
    for zone in ZONES:
        cluster.do(PutZone(zone, SETTINGS))
        cluster.do(ChangeZone(zone, (PutRRset(rrset(f"www.{format_name(zone)}", "A", OLD, "rack 4")),)))
    both = make_rrset(from_text("www.customer0.test"), A, 60, [bytes((192, 0, 2, last)) for last in (80, 90)])
    cluster.do(ChangeZone(ZONES[0], (PutRRset(both),)))
    return Api(cluster)


def post(api: Api, what: str, headers: Any = None, **change: Any) -> Any:
    return api.call("POST", f"/v1/records/{what}", json=change, headers=headers)


def apply(api: Api, **change: Any) -> int:
    """Apply a change as it was planned, and return its log index."""
    before = api.cluster.state
    plan = post(api, "plan", **change).json()
    assert before is api.cluster.state
    reply = post(api, "apply", **change, plan=plan["plan"])
    assert reply.status_code == 200, reply.text
    assert api.cluster.state.index == before.index + 1, reply.text
    return int(reply.json()["index"])


def undo(api: Api, index: int) -> int:
    """Undo a log entry as it was planned, and return the new log index."""
    plan = undo_plan(api, index)
    reply = api.call("POST", f"/v1/audit/{index}/undo", json={"plan": plan["plan"]})
    assert reply.status_code == 200, reply.text
    return int(reply.json()["index"])


def undo_plan(api: Api, index: int) -> Any:
    return api.get(f"/v1/audit/{index}/undo").json()


def records(api: Api) -> list[str]:
    """Return the address records of www in all zones."""
    found = [api.get(f"/v1/zones/-/rrsets/www.{format_name(zone)}/A").json() for zone in ZONES]
    return [f"{row['ttl']} {' '.join(row['rdatas'])}" for row in found]


def test_move_of_an_address(api: Api) -> None:
    """The TTL goes down before the move. Afterwards it is restored, and the new address stays."""
    first = records(api)
    assert first == ["60 192.0.2.80 192.0.2.90", "60 192.0.2.80", "60 192.0.2.80"]
    lowered = apply(api, data=OLD, new_ttl=5)
    moved = apply(api, **MOVE)
    assert records(api) == ["5 192.0.2.81 192.0.2.90", "5 192.0.2.81", "5 192.0.2.81"]
    assert isinstance(api.cluster.entries[-1].command, BatchCommand)
    undo(api, lowered)
    assert records(api) == ["60 192.0.2.81 192.0.2.90", "60 192.0.2.81", "60 192.0.2.81"]
    undo(api, moved)
    assert records(api) == first
    assert api.get("/v1/zones/-/rrsets/www.customer1.test/A").json()["comment"] == "rack 4"


def test_selection(api: Api) -> None:
    apply(api, **MOVE, zone="customer1.test")
    apply(api, **MOVE, name="*.customer2.*")
    assert records(api) == ["60 192.0.2.80 192.0.2.90", "60 192.0.2.81", "60 192.0.2.81"]


@pytest.mark.parametrize("type_", ["TXT", "SPF"])
def test_text_needs_no_quotes(api: Api, type_: str) -> None:
    path = f"/v1/zones/-/rrsets/customer0.test/{type_}"
    api.put(path, json={"rdatas": ["v=spf1 mx ~all"]}).raise_for_status()
    apply(api, type=type_, data="v=spf1 mx ~all", new_data="v=spf1 mx -all")
    assert api.get(path).json()["rdatas"] == ['"v=spf1 mx -all"']


def test_records_that_stay(api: Api) -> None:
    """Services, leases and zones that are signed elsewhere are named, with the reason."""
    leased = rrset("leased.example.org", "A", "192.0.2.10")
    lease = LeaseRequest(LeaseKey(ZONE, leased.name, A), 90)
    api.cluster.do(ChangeZone(ZONE, (PutRRset(leased),), leases=(lease,)))
    plan = post(api, "plan", data="192.0.2.10", new_data=NEW).json()
    assert {each["name"]: each["text"] for each in plan["changes"] if each["change"] == "left"} == {
        "www.example.org": "change it with: qdns service edit www.example.org",
        "leased.example.org A": "it is leased",
    }
    assert len(plan["changes"]) == 2


def put_txt(api: Api, zone: Name, data: str = f'"v=spf1 ip4:{OLD} -all"') -> None:
    api.cluster.do(ChangeZone(zone, (PutRRset(rrset(format_name(zone), "TXT", data)),)))


def list_unchanged(api: Api, headers: Any = None, **change: Any) -> list[str]:
    changes = post(api, "plan", headers, **change).json()["changes"]
    return [row["name"] for row in changes if row["change"] == "left"]


@pytest.mark.parametrize(
    ("data", "old", "new", "is_listed"),
    [
        ('"v=spf1 mx ip4:192.0.2.80 -all"', OLD, NEW, True),
        ('"V=SPF1 +IP4:192.0.2.80/32"', OLD, NEW, True),
        ('"v=spf1 -ip4:192.0.2.80 mx"', OLD, NEW, True),
        ('"v=spf1 ip4:192.0." "2.80"', OLD, NEW, True),
        ('"v=spf1 ip6:2001:DB8:0::80"', "2001:db8::80", "2001:db8::81", True),
        ('"v=spf1 ip4:192.0.2.1/24"', OLD, "198.51.100.8", True),
        ('"v=spf1 ip4:192.0.2.0/24"', OLD, NEW, False),
        ('"v=spf1 ip4:192.0.2.80"', "192.0.2.8", NEW, False),
        ('"v=spf1 ip4:192.0.2.8 ip4:192.0.2.800 ip6:::192.0.2.80"', OLD, NEW, False),
        ('"v=spf1 ip4:192.0.2.0/24 ip4:198.51.100.8"', OLD, "198.51.100.8", False),
        ('"v=spf1 ip4:192.0.2.80 -ip4:192.0.2.0/24"', OLD, NEW, True),
        ('"it was ip4:192.0.2.80"', OLD, NEW, True),
    ],
)
def test_outdated_spf_record_is_listed(api: Api, data: str, old: str, new: str, is_listed: bool) -> None:
    put_txt(api, ZONES[0], data)
    assert list_unchanged(api, data=old, new_data=new) == (["customer0.test TXT"] if is_listed else [])


@pytest.mark.parametrize(
    ("change", "is_listed"),
    [
        (MOVE | {"name": "www.*"}, True),
        (MOVE | {"zone": "customer1.test"}, False),
        ({"data": OLD, "new_ttl": 5}, False),
        ({"type": "CNAME", "data": "old.test.", "new_data": "new.test."}, False),
    ],
)
def test_selection_of_spf_records(api: Api, change: dict[str, Any], is_listed: bool) -> None:
    put_txt(api, ZONES[0])
    assert ("customer0.test TXT" in list_unchanged(api, **change)) == is_listed


def test_spf_records_of_other_customers_are_not_listed(api: Api) -> None:
    for zone in ZONES:
        put_txt(api, zone)
    token = ApiToken("customer", bytes.fromhex(digest_of(SECRET)), ("write zone=customer1.test",))
    api.cluster.do(tokens.TOKEN.put(token, force=True))
    assert list_unchanged(api, bearer(SECRET), **MOVE) == ["customer1.test TXT"]


def test_many_spf_records_neither_hide_nor_prevent_changes(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(left_matches, "SPF_RECORDS_LISTED_MAX", 1)
    monkeypatch.setattr("node.state.changes.plan.DIFFERENCES_MAX", len(ZONES))
    for zone in ZONES:
        put_txt(api, zone)
    changes = post(api, "plan", **MOVE).json()["changes"]
    assert [row["change"] for row in changes] == ["left"] * 2 + ["changed"] * 3
    assert changes[1]["text"].endswith(f"there may be more; see: qdns find TXT {OLD}")


def test_spf_record_can_be_edited_before_the_plan_is_confirmed(api: Api) -> None:
    put_txt(api, ZONES[0])
    digest = post(api, "plan", **MOVE).json()["plan"]
    put_txt(api, ZONES[0], f'"v=spf1 ip4:{NEW} -all"')
    assert post(api, "plan", **MOVE).json()["plan"] == digest


def test_long_spf_term_is_shortened(api: Api) -> None:
    put_txt(api, ZONES[0], f'"v=spf1 ip4:{OLD}/{"0" * 200}32"')
    text = post(api, "plan", **MOVE).json()["changes"][0]["text"]
    assert text.startswith("its SPF term")
    assert len(text) < 150


def test_preview_lists_an_spf_record_when_nothing_else_matches(api: Api) -> None:
    put_txt(api, ZONES[0])
    apply(api, **MOVE)
    shown = text(send(api, "/records", **MOVE).text)
    assert "Not changed customer0.test TXT" in shown
    assert f"its SPF term ip4:{OLD} stays, and does not cover {NEW}; edit it by hand" in shown


# --- other uses of a replaced value -----------------------------------------------------------------

RRSETS = "/v1/zones/-/rrsets"
SERVICE = {"healthcheck": "http://{}/", "endpoints": ["192.0.2.1"]}
USES = {
    "wiki.customer0.test A for office": (f"{RRSETS}/wiki.customer0.test/A/for/office", {"rdatas": [OLD]}),
    "wiki.customer0.test TXT for office": (
        f"{RRSETS}/wiki.customer0.test/TXT/for/office",
        {"rdatas": [f"v=spf1 ip4:{OLD} -all"]},
    ),
    "shop.customer0.test": ("/v1/services/shop.customer0.test", SERVICE | {"fallback": [OLD]}),
    "app.customer0.test": ("/v1/services/app.customer0.test", SERVICE | {"endpoints": [OLD]}),
    "web.customer0.test HTTPS": (f"{RRSETS}/web.customer0.test/HTTPS", {"rdatas": [f"1 . ipv4hint={OLD}"]}),
    "80.2.0.192.in-addr.arpa PTR": (
        f"{RRSETS}/80.2.0.192.in-addr.arpa/PTR",
        {"rdatas": ["www.customer0.test."]},
    ),
}


def add_use(api: Api, name: str) -> None:
    api.put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]}).raise_for_status()
    api.cluster.do(PutZone(from_text("2.0.192.in-addr.arpa"), SETTINGS))
    path, value = USES[name]
    response = api.put(path, json=value)
    assert response.is_success, response.text


@pytest.mark.parametrize("name", USES)
def test_all_that_a_search_still_finds_was_listed(api: Api, name: str) -> None:
    add_use(api, name)
    assert list_unchanged(api, **MOVE) == [name]
    apply(api, **MOVE)
    found = api.get(f"/v1/search?q={OLD}").json()["items"]
    assert [row["name"] for row in found] == [name.split(maxsplit=1)[0]]


@pytest.mark.parametrize("name", USES)
@pytest.mark.parametrize("selection", [{"zone": "customer1.test"}, {"name": "www.*"}])
def test_uses_outside_the_selection_are_not_listed(api: Api, name: str, selection: dict[str, str]) -> None:
    add_use(api, name)
    assert list_unchanged(api, **MOVE, **selection) == []


def test_a_disabled_record_is_listed(api: Api) -> None:
    disabled = rrset("old.customer0.test", "A", OLD)
    mixed = with_records(disabled, [bytes((192, 0, 2, 1))], disabled.rdatas)
    api.cluster.do(ChangeZone(ZONES[0], (PutRRset(mixed),)))
    assert list_unchanged(api, **MOVE) == ["old.customer0.test A"]


def test_a_new_ttl_lists_the_record_of_a_class(api: Api) -> None:
    add_use(api, "wiki.customer0.test A for office")
    assert list_unchanged(api, data=OLD, new_ttl=5) == ["wiki.customer0.test A for office"]


def test_a_replaced_cname_lists_services_and_aliases_with_its_target(api: Api) -> None:
    api.put(f"{RRSETS}/customer0.test/ALIAS", json={"rdatas": ["old.example.net."]}).raise_for_status()
    api.put(
        "/v1/services/app.customer0.test", json=SERVICE | {"endpoints": ["old.example.net"]}
    ).raise_for_status()
    listed = list_unchanged(api, type="CNAME", data="Old.example.net.", new_data="new.example.net.")
    assert listed == ["app.customer0.test", "customer0.test ALIAS"]


def test_a_long_list_of_uses_ends_with_advice(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(left_matches, "MATCHES_LISTED_MAX", 0)
    add_use(api, "shop.customer0.test")
    assert "there may be more" in post(api, "plan", **MOVE).json()["changes"][0]["text"]


def test_undo_keeps_later_changes(api: Api) -> None:
    moved = apply(api, **MOVE)
    api.put("/v1/zones/-/rrsets/www.customer1.test/A", json={"rdatas": ["192.0.2.99"], "ttl": 60})
    api.call("DELETE", "/v1/zones/customer2.test")
    plan = undo_plan(api, moved)
    assert [(each["name"], each["text"]) for each in plan["changes"]] == [
        ("www.customer0.test A", "60 192.0.2.81, 192.0.2.90 -> 60 192.0.2.80, 192.0.2.90"),
        ("www.customer1.test A", "it has been changed since"),
        ("customer2.test", "it has been deleted since"),
    ]
    undo(api, moved)
    assert api.get("/v1/zones/-/rrsets/www.customer1.test/A").json()["rdatas"] == ["192.0.2.99"]


def test_undo_of_new_and_deleted_records(api: Api) -> None:
    path = "/v1/zones/-/rrsets/new.example.org/A"
    created = api.put(path, json={"rdatas": [NEW]}).json()["index"]
    deleted = api.call("DELETE", path).json()["index"]
    undo(api, deleted)
    assert api.get(path).json()["rdatas"] == [NEW]
    undo(api, created)
    assert api.get(path).status_code == 404


def test_undo_never_leaves_an_empty_rrset(api: Api) -> None:
    """The entry added a record, and the others were deleted since."""
    path = "/v1/zones/-/rrsets/new.example.org/A"
    added = [api.put(path, json={"rdatas": each}).json()["index"] for each in ([OLD], [OLD, NEW], [NEW])][1]
    (change,) = undo_plan(api, added)["changes"]
    assert change["change"] == "left"
    assert change["text"] == "it has been changed since"


def test_undo_of_a_delegated_zone(api: Api) -> None:
    """The cluster wrote the NS records in the parent zone, and removes them with the zone."""
    api.cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), api.cluster.now_ms // 1000))
    created = api.put("/v1/zones/sub.example.org", json={"nameservers": ["ns1.example.org"]}).json()["index"]
    (change,) = undo_plan(api, created)["changes"]
    assert change["change"] == "removed"
    assert change["kind"] == "zone"
    assert change["name"] == "sub.example.org"
    undo(api, created)
    assert api.get("/v1/zones/-/rrsets/sub.example.org/NS").status_code == 404


@pytest.mark.parametrize("is_signed", [False, True])
def test_large_changes_take_effect_at_once(api: Api, monkeypatch: pytest.MonkeyPatch, is_signed: bool) -> None:
    """What does not fit into one entry is staged, and so is its undo."""
    monkeypatch.setattr(staging, "PART_CHANGES" if is_signed else "ENTRY_RRSETS_MAX", 2)
    for zone in ZONES if is_signed else ():
        api.cluster.do(SignZone(zone, KEYRING.new_key(zone), api.cluster.now_ms // 1000))
    monkeypatch.setattr(draft, "CHANGED_NAMES_MAX", 2)
    first = records(api)
    changed_zones = []
    api.cluster.subscribe(lambda _state, changed: changed_zones.append(len(changed.zones) if changed else -1))
    index = post(api, "apply", **MOVE).json()["index"]
    assert set(changed_zones[:-1]) == {0}
    assert changed_zones[-1] == 3
    assert records(api)[2] == "60 192.0.2.81"
    undo(api, index)
    assert records(api) == first


def test_outdated_plan_and_scopes(cluster: FakeCluster, api: Api) -> None:
    plan = post(api, "plan", **MOVE).json()["plan"]
    apply(api, **MOVE, zone="customer1.test")
    assert post(api, "apply", **MOVE, plan=plan).status_code == 412
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put("/v1/tokens/ci", json=body("read", "records:write zone=customer2.test"), headers=bearer(ADMIN))
    refused = post(api, "apply", bearer(SECRET), **MOVE)
    assert refused.status_code == 403
    assert "zone=customer0.test" in refused.json()["detail"]
    assert post(api, "apply", bearer(SECRET), **MOVE, zone="customer2.test").status_code == 200


def test_change_and_undo_in_the_browser(api: Api) -> None:
    first = records(api)
    (link,) = re.findall(r'href="(/records[^"]*)"', api.get(f"/search?q={OLD}").text)
    assert f'value="{OLD}"' in api.get(link).text
    preview = send(api, "/records", **MOVE)
    assert "3 records: 3 changed." in text(preview.text)
    assert "added: www.customer1.test A 60 192.0.2.81" in text(preview.text)
    assert records(api) == first
    done = api.call("POST", "/records", data=hidden(preview))
    assert records(api)[1] == "60 192.0.2.81"
    event = api.get(done.headers["location"])
    (path,) = re.findall(r'action="(/undo/[0-9]+)"', event.text)
    back = api.get(path)
    assert "removed: www.customer1.test A 60 192.0.2.81" in text(back.text)
    api.call("POST", path, data=hidden(back))
    assert records(api) == first


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({}, "select records by zone, name, type or data"),
        ({"new_ttl": 60}, "select records by zone, name, type or data"),
        ({"data": OLD}, "enter new data or a new TTL"),
        ({"type": "A", "new_data": NEW}, "enter the record to replace"),
        ({"data": "www", "new_data": "web"}, "enter the type of the data, such as CNAME"),
        ({"data": OLD, "new_data": "2001:db8::1"}, "2001:db8::1 is not an IPv4 address"),
        ({"data": OLD, "new_ttl": -1}, "new_ttl"),
        ({**MOVE, "zone": "none.test"}, "there is no zone none.test"),
    ],
)
def test_bad_input(api: Api, change: dict[str, Any], sentence: str) -> None:
    refused = post(api, "plan", **change)
    assert refused.status_code in (404, 422), refused.text
    assert sentence in refused.json()["detail"], refused.text
