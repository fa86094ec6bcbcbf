"""The pages and forms of services."""

import html
import re

import pytest
from msgspec.structs import replace

from node.api.waiting import all_servers, caches
from node.cluster.peers import PeerAnswer, Peers
from node.dashboard import pages
from node.health.check import Check
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, IpAddress, Service
from node.health.terms import OverrideKind
from node.health.verdict import Rule
from node.probe.history import History
from node.state.apply.push_targets import TARGET
from node.state.model.command import ChangeZone, PutService
from node.state.model.command_types import EndpointKey, PutRRset, SetOverrides
from node.zone.name import from_text
from node.zone.rrset import AAAA, A
from raft.proposal import NotCommitted
from tests.support.api.fake_cluster import WWW, ZONE, Api, FakeCluster
from tests.support.api.forms import SERVICE, fields, send
from tests.support.api.pages import text
from tests.support.api.previews import commit
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.api_context import returning
from tests.support.state.hosts import record, unchecked
from tests.support.state.machine import rrset

NEW = from_text("new.example.org")
FOREIGN = from_text("www.other.example")
SETTINGS = f"{SERVICE}/settings"
ENDPOINT = f"{SERVICE}/endpoints/192.0.2.10"
FORM = {"fqdn": "new.example.org", "address_0": "192.0.2.7", "address_1": "192.0.2.8", "kind": "http"}


def stored(api: Api, fqdn: bytes = WWW) -> Service:
    return api.cluster.state.services[fqdn].service


def listed(api: Api, query: str = "") -> list[str]:
    return re.findall(r'<th scope="row"><a href="/services/([^"]+)"', api.get(f"/services{query}").text)


def test_list_has_failed_services_first_and_filters_and_pages(api: Api) -> None:
    for number in range(60):
        endpoint = Endpoint(f"198.51.100.{number}", tags=(f"rack{number}x",))
        api.cluster.do(
            PutService(Service(from_text(f"a{number}.example.org"), ZONE, Check("tcp", 1), (endpoint,)))
        )
    api.cluster.vote("192.0.2.11", False, evidence="HTTP 503")
    assert listed(api)[:4] == ["www.example.org", "a0.example.org", "a1.example.org", "a2.example.org"]
    assert tuple(len(listed(api, f"?page={number}")) for number in (1, 2, 9)) == (50, 11, 11)
    assert ["a7.example.org"] == listed(api, "?q=RACK7x") == listed(api, "?q=example+100.7")
    assert listed(api, "?state=failing") == ["www.example.org"]
    assert ": HTTP 503" in text(api.get("/services").text)
    assert "No services match" in api.get("/services?q=nothing").text


def test_overview_says_why_an_endpoint_is_down(cluster: FakeCluster) -> None:
    history = History(lambda: cluster.now_ms / 1000)
    api = Api(cluster, prober__history=history, prober__latest_latency_ms=lambda *_: 17)
    assert "No data Not measured yet" in text(api.get(SERVICE).text)
    for address in ("192.0.2.10", "192.0.2.11"):
        cluster.vote(address, True)
    cluster.vote("192.0.2.11", False, "ns3", evidence="timeout")
    cluster.vote("2001:db8::12", False, evidence="HTTP 503")
    for _ in range(72):
        history.observe(cluster.state)
        cluster.now_ms += 5000
    shown = text(api.get(SERVICE).text).partition("Last 24 hours")
    assert "100% No downtime, measured for 5 minutes" in shown[0]
    assert re.search(r"^ Actions 2001:db8::12 .*Down HTTP 503 for 6m ns1 down ns2 down ns3 down", shown[2])
    assert "Up timeout from ns3 only ns1 up ns2 up ns3 down 17 ms" in shown[2]
    assert "ns3 Down timeout" in text(api.get(f"{SERVICE}/endpoints/192.0.2.11").text)
    assert "2001:db8::12 is down (2 of 3 nodes: HTTP 503)" in text(api.get(f"{SERVICE}/history").text)
    for path, status in (
        ("/services/no.example.org", 404),
        (f"{SERVICE}?range=9h", 400),
        (f"{ENDPOINT}1", 404),
    ):
        assert api.get(path).status_code == status


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ("all", ("active-active", "all", "none", Endpoint("192.0.2.8"))),
        ("standby", ("active-standby", "all", "none", Endpoint("192.0.2.8", priority=2))),
        ("weighted", ("active-active", "weighted", "none", Endpoint("192.0.2.8", weight=3))),
        ("nearest", ("active-active", "all", "nearest", Endpoint("192.0.2.8", site="ams"))),
    ],
)
def test_new_service(api: Api, policy: str, expected: tuple[object, ...]) -> None:
    more = {
        "weight_1": "3",
        "site_0": "fra",
        "site_1": "ams",
        "path": "health",
        "expect_body": "ok",
        "ttl": "9",
    }
    assert send(api, "/new-service", **FORM, policy=policy, **more).status_code == 303
    service = stored(api, NEW)
    assert (service.mode, service.selection, service.prefer, service.endpoints[1]) == expected
    assert service.check == Check("http", 80, "/health", expect_body="ok")
    assert service.ttl == 9


@pytest.mark.parametrize(
    ("given", "check"),
    [
        ({"kind": "https", "verify": "off"}, Check("https", 443, verify=False)),
        ({"kind": "tcp", "port": "25", "expect": "220", "path": "/hidden"}, Check("tcp", 25, expect="220")),
        (
            {"kind": "dns", "query_name": "new.example.org", "query_type": "AAAA"},
            Check("dns", 53, query_name=NEW, query_type=28),
        ),
        ({"kind": "grpcs", "port": "50", "service": "shop"}, Check("grpc", 50, tls=True, grpc_service="shop")),
        ({"kind": "icmp", "port": "80"}, Check("icmp", 0)),
        ({"kind": "push", "lease": "2m", "fall": "9"}, Check("push", 0, lease_s=120)),
    ],
)
def test_each_kind_of_check_reads_its_own_fields(api: Api, given: dict[str, str], check: Check) -> None:
    assert send(api, "/new-service", **FORM | given).status_code == 303
    assert stored(api, NEW).check == check


@pytest.mark.parametrize(
    ("path", "given", "field"),
    [
        ("/new-service", {"fqdn": "www.example.org"}, "fqdn"),
        ("/new-service", {"address_1": "192.0.2.300"}, "address_1"),
        ("/new-service", {"policy": "weighted", "weight_1": "heavy"}, "weight_1"),
        ("/new-service", {"kind": "tcp", "port": "99999"}, "port"),
        ("/new-service", {"path": "/a b"}, "path"),
        ("/new-service", {"expect_body": "(open"}, "expect_body"),
        ("/new-service", {"ttl": "soon"}, "ttl"),
        (SETTINGS, {"form_id": "settings", "rise": "0"}, "rise"),
        (SETTINGS, {"form_id": "settings", "rule": "most"}, "rule"),
        (SERVICE, {"form_id": "add", "action": "add", "address": "192.0.2.10"}, "address"),
        (ENDPOINT, {"form_id": "settings", "action": "save", "probe_address": "here"}, "probe_address"),
    ],
)
def test_error_is_at_its_field(api: Api, path: str, given: dict[str, str], field: str) -> None:
    before = api.cluster.state.services
    page = send(api, path, **FORM | given)
    assert page.status_code == 422
    assert api.cluster.state.services == before
    assert re.search(rf'name="{field}" aria-invalid="true"[^>]* value="{re.escape(given[field])}"', page.text)


def test_more_rows_keep_the_input(api: Api) -> None:
    page = send(api, "/new-service", **FORM, action="more")
    assert 'name="address_2"' in page.text
    assert 'value="192.0.2.8"' in page.text
    assert NEW not in api.cluster.state.services


def test_add_check_replaces_the_records_in_one_entry_with_undo(api: Api) -> None:
    api.cluster.do(TARGET.delete("knot"))  # undo keeps a name that a target may have had

    def put(type_: str, *rdatas: str) -> None:
        api.put(
            f"/v1/zones/example.org/rrsets/new.example.org/{type_}", json={"ttl": 600, "rdatas": rdatas}
        ).raise_for_status()

    def form() -> dict[str, str]:
        page = api.get("/new-service?from=new.example.org&type=A").text
        values = re.findall(r'name="(form_token|from|records_seen|address_\d)"[^>]* value="([^"]*)"', page)
        return dict(values) | {"kind": "icmp"}

    put("A", "192.0.2.7")
    outdated = form()
    put("AAAA", "2001:db8::7")
    before = api.cluster.state
    assert api.call("POST", "/new-service", data=outdated).status_code == 412
    assert (
        "Replace existing records" in text(send(api, "/new-service", **FORM).text).partition("has records")[2]
    )
    assert api.call("POST", "/new-service", data=form()).status_code == 303
    assert [endpoint.address for endpoint in stored(api, NEW).endpoints] == ["192.0.2.7", "2001:db8::7"]
    assert api.cluster.state.index == before.index + 1
    api.call("POST", f"/v1/audit/{before.index + 1}/undo", json={}).raise_for_status()
    assert NEW not in api.cluster.state.services
    for type_ in (A, AAAA):
        assert before.zones[ZONE].get(NEW, type_) == api.cluster.state.zones[ZONE].get(NEW, type_)


def test_settings_keep_what_the_form_lacks(api: Api) -> None:
    check = {"url": "https://{}/", "headers": {"X": "y"}, "tls": {"warn_expiry": "7d", "verify": False}}
    api.put(
        f"/v1{SERVICE}", json={"endpoints": ["192.0.2.10"], "healthcheck": check, "fail_open": 0}
    ).raise_for_status()
    form = {
        "kind": "https",
        "port": "81",
        "verify": "on",
        "rule": "40%",
        "min_voters": "2",
        "flap_limit": "4/1m/5m",
    }
    assert send(api, SETTINGS, **form).status_code == 303
    service = stored(api)
    assert service.check == Check("https", 81, headers=(("X", "y"),), warn_expiry_days=7)
    assert service.fail_open.count == 0
    assert service.rule == Rule("fraction", 40, 2)
    assert service.flap_limit == FlapLimit(4, 60_000)


def put_check(api: Api, check: dict[str, str]) -> None:
    api.put(f"/v1{SERVICE}", json={"endpoints": ["192.0.2.10"], "healthcheck": check}).raise_for_status()


def field_value(api: Api, name: str) -> str:
    """Return what a browser would send for a field of the settings, which cannot hold line breaks."""
    (value,) = re.findall(rf'name="{name}"[^>]* value="([^"]*)"', api.get(SETTINGS).text)
    return re.sub("[\r\n]", "", html.unescape(value))


@pytest.mark.parametrize("key", ["send", "expect"])
@pytest.mark.parametrize(
    "value", ["PING\r\n", "\r\nPING\n\n", " PING ", "\tPING\0\x7f", r"PING\r\\", "é PING\xa0"], ids=ascii
)
def test_text_of_a_check_survives_an_edit(api: Api, key: str, value: str) -> None:
    put_check(api, {"tcp": "{}:6379", key: value})
    send(api, SETTINGS, kind="tcp", port="6380", **{key: field_value(api, key)})
    assert getattr(stored(api).check, key) == value
    send(api, SETTINGS, kind="tcp", port="6380", **{key: field_value(api, key).replace("PING", "ECHO")})
    assert getattr(stored(api).check, key) == value.replace("PING", "ECHO")


@pytest.mark.parametrize("pattern", ["ok\n\\d", "ok\\\n1", "ok\\\\?\n1 "], ids=ascii)
def test_pattern_of_a_check_survives_an_edit(api: Api, pattern: str) -> None:
    put_check(api, {"url": "http://{}/", "expect_body": pattern})
    send(api, SETTINGS, kind="http", expect_body=field_value(api, "expect_body"))
    assert stored(api).check.expect_body == pattern
    send(api, SETTINGS, kind="http", expect_body=field_value(api, "expect_body").replace("ok", "up"))
    assert re.search(stored(api).check.expect_body, "up\n1 ")


def test_backslash_that_begins_no_escape_is_kept(api: Api) -> None:
    send(api, SETTINGS, kind="tcp", port="1", send=r"a\d\xff\ud800\r\n")
    assert stored(api).check.send == "a\\d\\xff\\ud800\r\n"


@pytest.mark.parametrize(
    ("path", "form"), [(SETTINGS, {"kind": "icmp"}), (ENDPOINT, {"action": "save", "site": "x"})]
)
def test_outdated_form_overwrites_nothing(api: Api, path: str, form: dict[str, str]) -> None:
    index = re.findall(r'name="index" value="(\d+)"', api.get(path).text)[0]
    send(api, SERVICE, action="add", address="192.0.2.77")
    before = stored(api)
    assert send(api, path, index=index, **form).status_code == 412
    assert stored(api) == before


def test_endpoints_and_deletion(api: Api) -> None:
    send(api, SERVICE, action="add", address="192.0.2.77", site="fra", priority="", name="new")
    send(api, f"{SERVICE}/endpoints/192.0.2.77", action="save", tags="rack7 old")
    assert stored(api).endpoints[-1] == Endpoint("192.0.2.77", "new", site="fra", tags=("rack7", "old"))
    commit(api, "/services", action="drain", endpoints="*/tag:rack7")
    assert list(dict(api.cluster.state.services[WWW].overrides)) == ["192.0.2.77"]
    send(api, f"{SERVICE}/endpoints/192.0.2.77", action="remove")
    assert len(stored(api).endpoints) == 3
    send(api, SETTINGS, action="delete", keep_records="on")
    assert WWW not in api.cluster.state.services
    assert api.cluster.state.zones[ZONE].get(WWW, A) is not None


def test_manual_failback(api: Api) -> None:
    send(api, SETTINGS, kind="http", failback="manual")
    api.cluster.vote("192.0.2.11", True)
    for is_up in (True, False, True):
        api.cluster.vote("192.0.2.10", is_up)
    for path in (SERVICE, ENDPOINT):
        assert re.search(
            "On hold .{0,30}· not in DNS: .{0,100} Put back into DNS now", text(api.get(path).text)
        )
    send(api, SERVICE, action="end-hold", endpoint="192.0.2.10")
    assert "192.0.2.10" in api.cluster.state.services[WWW].published
    assert "Put back into DNS now" not in api.get(SERVICE).text


def test_failback_is_a_choice_for_a_new_service(api: Api) -> None:
    assert '<option value="manual">When I approve it' in api.get("/new-service").text
    send(api, "/new-service", **FORM, failback="manual")
    assert stored(api, NEW).failback == Failback("manual")


def test_new_service_is_offered_the_default_failback(api: Api) -> None:
    defaults = replace(api.cluster.state.service_defaults, failback=Failback("after", 120_000))
    api.cluster.state = replace(api.cluster.state, service_defaults=defaults)
    assert '<option value="2m" selected>After 2m' in api.get("/new-service").text


def test_warning_of_unchecked_endpoints_ends_with_their_verdicts(api: Api) -> None:
    created = send(api, "/new-service", **FORM).headers["location"].replace("test=1&", "")
    assert api.get(created).text.count("published unchecked") == 1
    api.cluster.vote("192.0.2.7", True, fqdn=NEW)
    api.cluster.vote("192.0.2.8", False, fqdn=NEW)
    assert "published unchecked" not in api.get(created).text


@pytest.mark.parametrize("cause", ["maintenance", "fail_open"])
def test_dead_address_in_dns_is_not_called_healthy(api: Api, cause: str) -> None:
    assert "All healthy endpoints" in api.get(SERVICE).text
    if cause == "maintenance":
        send(api, SERVICE, action="maintenance")
    else:
        send(api, SETTINGS, kind="http", fail_open="100%")
    api.cluster.vote("192.0.2.10", False)
    page = api.get(SERVICE).text
    assert "A failed server is in DNS now" in page
    assert "All healthy endpoints" not in page
    assert api.get("/v1/status").json()["health"] == "critical"


def test_drain_is_offered_before_maintenance(api: Api) -> None:
    page = api.get(SERVICE).text
    assert page.index(">Drain<") < page.index(">Maintenance<")


def test_planned_maintenance(api: Api) -> None:
    send(api, SERVICE, action="maintenance", from_at="2023-12-01T22:00", reason="move")
    assert "Maintenance planned from 2023-12-01 22:00 UTC" in api.get(SERVICE).text


def test_status_gives_the_start_of_a_maintenance_in_whole_seconds(api: Api) -> None:
    send(api, SERVICE, action="maintenance", from_at="2023-12-01T22:00")
    assert "will be in maintenance from 2023-12-01T22:00:00Z" in api.get("/v1/status").text


def test_too_long_duration_is_explained_at_its_field(api: Api) -> None:
    page = send(api, SERVICE, action="maintenance", **{"for": "2000d"}).text
    assert "must be at most 31622400 seconds (366 days)" in page
    assert "/for_s" not in page


def test_operator_sees_no_secret_of_the_check_and_cannot_edit(api: Api) -> None:
    check = {"url": "http://{}/s3cret", "expect_body": "s3cret"}
    api.put(f"/v1{SERVICE}", json={"endpoints": ["192.0.2.10"], "healthcheck": check}).raise_for_status()
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN)).raise_for_status()
    api.put(
        "/v1/tokens/ci", json=body("endpoints:operate zone=example.org"), headers=bearer(ADMIN)
    ).raise_for_status()
    for path in (SERVICE, SETTINGS, ENDPOINT, f"{SERVICE}/history", "/services"):
        page = api.get(path, headers=bearer(SECRET))
        assert page.status_code == 200
        assert "s3cret" not in page.text
    assert "s3cret" in api.get(SETTINGS, headers=bearer(ADMIN)).text
    form = fields(api.get(SERVICE, headers=bearer(SECRET)), address="192.0.2.9")
    before = stored(api)
    for path, action in ((SERVICE, "add"), (SERVICE, "test"), (ENDPOINT, "save"), (ENDPOINT, "remove")):
        assert api.call("POST", path, data=form | {"action": action}, headers=bearer(SECRET)).status_code == 403
    assert stored(api) == before


def test_drained_endpoint_is_cached_and_then_safe(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(*_arguments: object) -> dict[str, PeerAnswer]:
        return {name: PeerAnswer({"name": name}) for name in ("ns2", "ns3")}

    search = "/search?q=192.0.2.10"
    assert "switch off" not in text(api.get(search).text)
    api.cluster.do(SetOverrides((EndpointKey(WWW, "192.0.2.10"),), "drain"))
    assert all("cached until" in text(api.get(path).text) for path in (SERVICE, ENDPOINT, search))
    api.cluster.now_ms += 60_000
    assert f'<a href="{search}&amp;switch_off=1">Safe to switch off?' in api.get(SERVICE).text
    monkeypatch.setattr(Peers, "ask", ask)
    monkeypatch.setattr(all_servers, "WAIT_S", 0.0)
    assert "Not confirmed by push target knot" in text(api.get(search).text)
    api.cluster.do(TARGET.delete("knot"))
    api.get(search)  # the TTL starts again, as the target may have had the address until now
    api.cluster.now_ms += 60_000
    assert "192.0.2.10 is safe to switch off" in text(api.get(search).text)
    assert "safe to switch off" not in text(api.get("/search?q=192.0.2.1").text)
    for address in ("192.0.2.11", "2001:db8::12"):
        api.cluster.vote(address, False)
    shown = text(api.get(search).text)
    assert "www.example.org still needs 192.0.2.10" in shown
    assert "safe to switch off" not in shown


@pytest.mark.parametrize("key", ["192.0.2.7", "web.example.org"])
@pytest.mark.parametrize(("type_", "data"), [("CNAME", "lb.example.net."), ("A", "192.0.2.7")])
def test_endpoint_is_cached_as_long_as_the_replaced_record(api: Api, key: str, type_: str, data: str) -> None:
    api.cluster.do(record("web.example.org", "A", "192.0.2.7"))
    api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset("new", type_, data, ttl=1800)),)))
    api.cluster.do(record("new.example.org", type_))
    api.cluster.do(unchecked("new.example.org", key, "192.0.2.8", ttl=5))
    api.cluster.do(SetOverrides((EndpointKey(NEW, key),), "drain"))
    for is_cached in (True, False):
        api.cluster.now_ms += 1_000_000
        page = text(api.get(f"/services/new.example.org/endpoints/{key}").text)
        assert ("cached until" in page) == is_cached
        assert "Safe to switch off?" in page


def test_uptime_from_each_node(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    history = History(lambda: cluster.now_ms / 1000)
    api = Api(cluster, prober__history=history)
    history.add(WWW, "192.0.2.10", up=True, latency_ms=1)
    of_peer = api.get("/v1/probe-history?service=www.example.org").json()

    async def ask(*_: object) -> dict[str, PeerAnswer]:
        return {"ns2": PeerAnswer(of_peer)}

    monkeypatch.setattr(Peers, "ask", ask)
    history.add(WWW, "192.0.2.10", up=False, latency_ms=1)
    assert "Endpoint ns1 ns2 ns3 192.0.2.10 50% 100% No data" in text(api.get(SERVICE).text)


def test_a_server_of_several_services_has_one_banner(api: Api) -> None:
    api.cluster.do(PutService(Service(NEW, ZONE, Check("tcp", 1), stored(api).endpoints)))
    for fqdn in (WWW, NEW):
        for endpoint in stored(api).endpoints:
            api.cluster.vote(endpoint.key, endpoint.key != "192.0.2.10", fqdn=fqdn)
    shown = text(api.get("/").text)
    assert shown.count(" still served") == 1
    assert "new.example.org and www.example.org are still served" in shown


def test_replaced_endpoint_has_a_page_without_settings(api: Api) -> None:
    api.cluster.do(PutService(replace(stored(api), endpoints=(Endpoint(IpAddress("192.0.2.77")),))))
    page = text(api.get(ENDPOINT).text)
    assert "until a new address is up" in page
    assert "Remove endpoint" not in page


def test_drained_endpoint_keeps_its_place(api: Api) -> None:
    send(api, SERVICE, action="drain", endpoint="192.0.2.11")
    assert re.findall(r'data-row="(.*?)"', api.get(SERVICE).text) == [
        "192.0.2.10",
        "192.0.2.11",
        "2001:db8::12",
    ]


def test_safe_to_switch_off_says_no_and_not_yet(api: Api) -> None:
    def answer() -> str:
        return text(api.get("/search?q=192.0.2.10&switch_off=1").text)

    assert "No, keep 192.0.2.10 running. It is still published at www.example.org." in answer()
    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    assert "Not yet: 192.0.2.10 is cached until" in answer()
    assert "Drained by local 0s ago" in text(api.get(SERVICE).text)

    api.cluster.now_ms += 60_000
    api.cluster.refusal = NotCommitted("no-leader", "there is no leader")
    assert "Not yet: some servers may still answer with 192.0.2.10. Not confirmed by the leader." in answer()


@pytest.mark.parametrize(("kind", "format_"), [("drain", 5), ("down", 4)])
def test_drain_everywhere_copies_the_end_and_keeps_other_drains(
    api: Api, kind: OverrideKind, format_: int
) -> None:
    api.cluster.state = replace(api.cluster.state, format=format_)
    address = "192.0.2.10"
    old = from_text("old.example.org")
    for fqdn in (NEW, old):
        api.cluster.do(PutService(replace(stored(api), fqdn=fqdn)))
    api.cluster.do(SetOverrides((EndpointKey(old, address),), kind))

    drained = send(api, SERVICE, action="drain", endpoint=address, reason="CHG-7", **{"for": "1m"})
    offer = api.get(drained.headers["location"]).text
    assert f"It is still in 1 other service: new.example.org. Drain {address} everywhere" in text(offer)
    assert 'name="reason" value="CHG-7"' in offer

    send(api, SERVICE, action="drain-everywhere", endpoint=address)
    ends_ms = [dict(api.cluster.state.services[fqdn].overrides)[address].until_ms for fqdn in (NEW, old)]
    assert ends_ms == [api.cluster.now_ms + 60_000, 0]


def test_drain_everywhere_includes_an_endpoint_that_is_forced_down(api: Api) -> None:
    api.cluster.do(PutService(replace(stored(api), fqdn=NEW)))
    api.cluster.do(SetOverrides((EndpointKey(NEW, "192.0.2.10"),), "down"))
    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    send(api, SERVICE, action="drain-everywhere", endpoint="192.0.2.10")
    assert dict(api.cluster.state.services[NEW].overrides)["192.0.2.10"].kinds == ("drain", "down")


def test_pages_show_a_drain_and_a_force(api: Api) -> None:
    send(api, SERVICE, action="force-down", endpoint="192.0.2.10", reason="promoted the standby")
    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    overview = text(api.get(SERVICE).text)
    assert "Drained by local 0s ago Forced down" in overview
    assert "Stop forcing" in overview
    details = text(api.get(f"{SERVICE}/endpoints/192.0.2.10").text)
    assert "Forced down by local · promoted the standby" in details
    assert "Undrain Stop forcing down" in details


def test_page_shows_a_running_and_a_planned_maintenance(api: Api) -> None:
    send(api, SERVICE, action="maintenance", from_at="2099-01-01T22:00")
    send(api, SERVICE, action="maintenance")
    page = text(api.get(SERVICE).text)
    assert "In maintenance until" in page
    assert "Maintenance planned from 2099-01-01 22:00 UTC" in page
    assert "Cancel maintenance" in page


@pytest.mark.parametrize(("action", "is_running"), [("cancel-plan", True), ("maintained", False)])
def test_button_of_a_maintenance_never_ends_the_other(api: Api, action: str, is_running: bool) -> None:
    send(api, SERVICE, action="maintenance", from_at="2099-01-01T22:00")
    send(api, SERVICE, action="maintenance")
    (plan,) = api.get("/v1/schedule").json()["items"]
    assert send(api, SERVICE, action=action, plan=plan["id"]).status_code == 303
    assert send(api, SERVICE, action=action, plan=plan["id"]).status_code == (404 if is_running else 409)
    assert api.cluster.state.services[WWW].is_in_maintenance == is_running
    assert bool(api.cluster.state.schedule) != is_running


@pytest.mark.parametrize("format_", [4, 5])
def test_only_planned_maintenance_is_cancelled(api: Api, format_: int) -> None:
    api.cluster.state = replace(api.cluster.state, format=format_)
    send(api, SERVICE, action="maintenance", from_at="2099-01-01T22:00")
    (plan,) = api.get("/v1/schedule").json()["items"]
    send(api, SERVICE, action="cancel-plan", plan=plan["id"])
    assert api.cluster.state.services[WWW].maintenance is None


def test_search_names_the_end_of_a_drain(api: Api) -> None:
    api.cluster.vote("192.0.2.11", True)
    send(api, SERVICE, action="drain", endpoint="192.0.2.10", **{"for": "30m"})
    assert "Its drain or force ends at" in text(api.get("/search?q=192.0.2.10&switch_off=1").text)


def test_drain_dialog_shows_names(api: Api) -> None:
    first, *others = stored(api).endpoints
    api.cluster.do(PutService(replace(stored(api), endpoints=(replace(first, name="web1"), *others))))
    page = api.get(SERVICE).text
    assert '<option value="192.0.2.10">web1 (192.0.2.10)</option>' in page
    assert '<option value="192.0.2.11">192.0.2.11</option>' in page


def test_drain_everywhere_asks_before_it_empties_a_service(api: Api) -> None:
    api.cluster.do(PutService(replace(stored(api), fqdn=NEW, endpoints=stored(api).endpoints[:1])))
    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    assert "Apply anyway" in send(api, SERVICE, action="drain-everywhere", endpoint="192.0.2.10").text
    assert api.cluster.state.services[NEW].overrides == ()


@pytest.mark.parametrize(
    ("sent", "when_down"),
    [
        ({"when_down": "fallback", "fallback": ""}, "auto"),
        ({"when_down": "auto"}, "auto"),
        ({"when_down": "nodata"}, "nodata"),
    ],
)
def test_fallback_is_set_and_cleared(api: Api, sent: dict[str, str], when_down: str) -> None:
    assert "What should it answer if all are down?" in api.get("/new-service").text
    assert send(api, "/new-service", **FORM, when_down="fallback", fallback="").status_code == 422
    send(api, "/new-service", **FORM, when_down="fallback", fallback="192.0.2.9")
    assert stored(api, NEW).fallback_keys == ("192.0.2.9",)

    send(api, "/services/new.example.org/settings", kind="http", **sent)
    assert stored(api, NEW).when_down == when_down
    assert stored(api, NEW).fallback == ()


def share_server_with_other_zone(api: Api, *scopes: str) -> dict[str, str]:
    """Put the endpoints of www into a service of another zone; return the headers of a token with these scopes."""
    api.cluster.do(TARGET.delete("knot"))
    api.put("/v1/zones/other.example", json={"nameservers": ["ns.example.net"]}).raise_for_status()
    api.cluster.do(PutService(replace(stored(api), fqdn=FOREIGN, zone=from_text("other.example"))))

    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN)).raise_for_status()
    api.put("/v1/tokens/ci", json=body(*scopes), headers=bearer(ADMIN)).raise_for_status()
    return bearer(SECRET)


@pytest.mark.parametrize("more_scopes", [(), ("read",)])
def test_operator_of_one_zone_drains_only_there(api: Api, more_scopes: tuple[str, ...]) -> None:
    api.cluster.do(PutService(replace(stored(api), fqdn=NEW)))
    headers = share_server_with_other_zone(api, "endpoints:operate zone=example.org", *more_scopes)
    form = fields(api.get(SERVICE, headers=headers), endpoint="192.0.2.10")

    drained = api.call("POST", SERVICE, data=form | {"action": "drain"}, headers=headers)
    offer = api.get(drained.headers["location"], headers=headers).text
    assert "Drain 192.0.2.10 where permitted" in text(offer)
    assert ("other.example" in offer) == ("read" in more_scopes)

    api.call("POST", SERVICE, data=form | {"action": "drain-everywhere"}, headers=headers)
    assert [len(api.cluster.state.services[fqdn].overrides) for fqdn in (NEW, FOREIGN)] == [1, 0]


def override_kinds(api: Api, *fqdns: bytes) -> list[list[str]]:
    return [[override.kind for _, override in api.cluster.state.services[fqdn].overrides] for fqdn in fqdns]


def test_undrain_everywhere_lists_the_services_and_ends_only_drains(api: Api) -> None:
    address = "192.0.2.10"
    forced = from_text("forced.example.org")
    shop = from_text("shop.example.org")
    for fqdn in (NEW, forced, shop):
        api.cluster.do(PutService(replace(stored(api), fqdn=fqdn)))
    drains = [EndpointKey(fqdn, address) for fqdn in (WWW, NEW, shop)]
    api.cluster.do(SetOverrides((*drains, EndpointKey(shop, "192.0.2.11")), "drain"), allow_empty=True)
    api.cluster.do(SetOverrides((EndpointKey(forced, address),), "down"))

    undrained = send(api, SERVICE, action="undrain", endpoint=address)
    for path in (undrained.headers["location"], f"/search?q={address}", f"/search?q={address}&switch_off=1"):
        page = api.get(path).text
        assert "still drained in 2 services: new.example.org, shop.example.org. Undrain everywhere" in text(
            page
        )
        assert f'name="endpoints" value="*/{address}"' in page

    lines = [f"{name}.example.org/{address} drained -&gt; no override" for name in ("new", "shop")]
    commit(api, "/services", *lines, action="undrain", endpoints=f"*/{address}")
    assert override_kinds(api, WWW, NEW, forced, shop) == [[], [], ["down"], ["drain"]]
    assert "Undrain" not in api.get(f"/search?q={address}").text
    again = send(api, "/services", action="undrain", endpoints=f"*/{address}")
    assert "has a drain that you can end" in again.text


@pytest.mark.parametrize("more_scopes", [(), ("read",)])
def test_operator_of_one_zone_undrains_only_there(api: Api, more_scopes: tuple[str, ...]) -> None:
    headers = share_server_with_other_zone(api, "endpoints:operate zone=example.org", *more_scopes)
    api.cluster.do(SetOverrides((EndpointKey(WWW, "192.0.2.10"), EndpointKey(FOREIGN, "192.0.2.10")), "drain"))
    offer = api.get("/search?q=192.0.2.10", headers=headers)
    assert "Undrain where permitted" in offer.text
    assert ("other.example" in offer.text) == ("read" in more_scopes)

    form = fields(offer, action="undrain", endpoints="*/192.0.2.10")
    preview = api.call("POST", "/services", data=form, headers=headers).text
    assert ("www.example.org/192.0.2.10" in preview) is True
    assert ("other.example" in preview) is False
    api.call("POST", "/services", data=form | {"step": "commit"}, headers=headers)
    assert override_kinds(api, WWW, FOREIGN) == [[], ["drain"]]


def test_reader_is_not_offered_to_undrain(api: Api) -> None:
    headers = share_server_with_other_zone(api, "read")
    api.cluster.do(SetOverrides((EndpointKey(WWW, "192.0.2.10"),), "drain"))
    page = api.get("/search?q=192.0.2.10", headers=headers).text
    assert ("still drained in 1 service" in page) is True
    assert ("Undrain" in page) is False


def test_badge_counts_drained_endpoints_apart(api: Api) -> None:
    for address in ("192.0.2.10", "192.0.2.11", "2001:db8::12"):
        api.cluster.vote(address, True)
    assert '"badge ok">3 of 3 up' in api.get("/services").text

    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    api.cluster.vote("192.0.2.10", False)  # it is switched off
    for path in ("/services", SERVICE, "/"):
        assert '"badge info">2 up, 1 drained' in api.get(path).text
    assert "1 with overrides" in api.get("/").text

    api.cluster.vote("2001:db8::12", False)
    assert re.search('"badge (warn|bad)">1 up, 1 down, 1 drained', api.get("/services").text)


def test_only_the_search_for_a_server_refreshes_itself(api: Api) -> None:
    live = '<div id="results" class="stack" data-live>'
    assert live in api.get("/search?q=192.0.2.10&switch_off=1").text
    assert live not in api.get("/search?q=www").text


def test_search_waits_only_briefly_for_a_server_that_is_behind(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(all_servers, "WAIT_S", 3600.0)
    monkeypatch.setattr(pages, "CONFIRM_WAIT_S", 0.0)
    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    api.cluster.now_ms += 60_000
    assert "push target knot" in api.get("/search?q=192.0.2.10&switch_off=1").text


def test_operator_of_one_zone_is_not_told_that_a_server_is_safe(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Peers, "ask", returning({name: PeerAnswer({"name": name}) for name in ("ns2", "ns3")}))
    monkeypatch.setattr(caches, "LATE_S", 600.0)
    headers = share_server_with_other_zone(api, "endpoints:operate zone=example.org")
    api.cluster.do(SetOverrides((EndpointKey(WWW, "192.0.2.10"),), "drain"))
    api.cluster.now_ms += 60_000
    search = "/search?q=192.0.2.10&switch_off=1"

    page = api.get(search, headers=headers).text
    assert "Your zones no longer need 192.0.2.10. Only your zones were checked" in text(page)
    assert "other.example" not in page
    assert "still published at www.other.example" in text(api.get(search, headers=bearer(ADMIN)).text)


def test_drain_by_name_warns_of_other_services(api: Api) -> None:
    first, *others = stored(api).endpoints
    api.cluster.do(PutService(replace(stored(api), fqdn=NEW, endpoints=(replace(first, name="web1"), *others))))
    done = commit(api, "/services", action="drain", endpoints="*/web1")
    assert "www.example.org/192.0.2.10; select it by its address" in text(
        api.get(done.headers["location"]).text
    )


def test_server_with_a_record_of_its_own_is_safe_by_that_name(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Peers, "ask", returning({name: PeerAnswer({"name": name}) for name in ("ns2", "ns3")}))
    monkeypatch.setattr(caches, "LATE_S", 600.0)
    api.cluster.do(TARGET.delete("knot"))
    api.cluster.do(record("web1.example.org", "A", "192.0.2.10"))
    by_address = "/search?q=192.0.2.10&switch_off=1"
    by_name = "/search?q=web1.example.org&switch_off=1"
    assert "Check as" not in api.get(by_address).text
    assert "No, keep web1.example.org running" in api.get(by_name).text

    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    api.cluster.now_ms += 60_000
    assert html.escape(by_name) in api.get(by_address).text
    page = text(api.get(by_name).text)
    assert "Yes, web1.example.org is safe to switch off" in page
    assert "web1.example.org keeps its own record" in page


def test_new_service_can_be_a_pool(api: Api) -> None:
    assert 'name="pool"' in api.get("/new-service").text
    send(api, "/new-service", **FORM, pool="on")
    assert api.get(f"/v1/services/{FORM['fqdn']}").json()["definition"]["pool"]
