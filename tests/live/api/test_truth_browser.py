"""Pages in Chromium say what has happened, where the user looks, also when others act at the same time."""

import hashlib
from typing import Any

import pytest

from node.monitoring.context import FileSettings
from node.probe.result import ProbeResult
from node.state.apply.push_targets import PushProgress
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset, PutUser, RecordFailure, ReportPush
from node.state.state import State
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from raft.formats import FORMAT
from raft.proposal import NotCommitted, Unknown
from tests.support.api.fake_cluster import SEED, WWW, ZONE
from tests.support.api.forms import SERVICE
from tests.support.api.pages import find_terminal_wording
from tests.support.api.users import PASSWORD, password_hash
from tests.support.api_context import returning
from tests.support.browser import BROWSER_MARKS, _shared_browser, page_defects, page_paths, sync_api
from tests.support.shared_dashboard import PHONE, Dashboard, _dashboard

__all__ = ["_dashboard", "_shared_browser"]
pytestmark = BROWSER_MARKS
expect = sync_api.expect
expect.set_options(timeout=30_000)
RECORDS = "/zones/example.org"
MAIL = f"{RECORDS}/rrsets/mail.example.org/A"
ADDRESSES = ("192.0.2.10", "192.0.2.11", "2001:db8::12")


def add_hosts(dashboard: Dashboard, count: int, zone: Any = ZONE) -> None:
    rrsets = (make_rrset(from_text(f"app{number}", zone), A, 60, [bytes(4)]) for number in range(count))
    dashboard.cluster.do(ChangeZone(zone, tuple(map(PutRRset, rrsets))))


def mail_addresses(dashboard: Dashboard) -> list[str]:
    return list(dashboard.call("GET", MAIL).json()["rdatas"])


def count_writes(dashboard: Dashboard) -> int:
    return sum(
        entry.actor == "alice" and isinstance(entry.command, ChangeZone) for entry in dashboard.cluster.entries
    )


def preview_import(dashboard: Dashboard, lines: list[str]) -> Any:
    page = dashboard.open(f"{RECORDS}/settings")
    page.locator("textarea[name=file]").fill("\n".join(lines))
    dashboard.click("Preview import")
    return page


def edit_mail(dashboard: Dashboard) -> Any:
    dashboard.call("PUT", MAIL, rdatas=["192.0.2.25"])
    page = dashboard.open(RECORDS)
    dashboard.click("Edit mail A 192.0.2.25")
    page.get_by_label("IPv4 address").fill("192.0.2.26")
    return page


def test_warning_and_actions_are_in_view_far_down_a_list(dashboard: Dashboard) -> None:
    add_hosts(dashboard, 40)
    dashboard.call("PUT", MAIL, rdatas=["192.0.2.25"])
    dashboard.call("PUT", f"{RECORDS}/rrsets/example.org/MX", rdatas=["10 mail.example.org."])
    page = dashboard.open(RECORDS, PHONE)
    dashboard.click("Edit mail A 192.0.2.25")
    dashboard.click("Delete")
    warning = page.locator("#messages [role=alert]", has_text="example.org MX")
    expect(warning).to_be_in_viewport(ratio=1)
    assert page.evaluate("scrollY") > 2000
    assert page_defects(page) == []

    page.get_by_label("Select app39 A").check()
    expect(page.get_by_role("button", name="Delete…")).to_be_in_viewport(ratio=1)
    page.get_by_label("Select app39 A").uncheck()
    warning.get_by_label("Dismiss").tap()
    expect(warning).to_have_count(0)


def test_import_counts_records(dashboard: Dashboard) -> None:
    page = preview_import(dashboard, [f"host{number % 180} 60 A 10.0.0.{number}" for number in range(200)])
    expect(page.get_by_text("200 records: 200 added.")).to_be_visible()
    assert "a new zone" not in page.content()


def test_undo_of_a_deleted_zone_counts_records(dashboard: Dashboard) -> None:
    dashboard.call("PUT", "/zones/old.test", nameservers=["ns1.example.net"])
    add_hosts(dashboard, 1000, from_text("old.test"))
    index = dashboard.call("DELETE", "/zones/old.test").json()["index"]
    expect(dashboard.open(f"/undo/{index}").get_by_text("1,001 records: 1,001 added.")).to_be_visible()


@pytest.mark.safety
@pytest.mark.parametrize(
    ("theirs", "verb"), [(["192.0.2.35", "192.0.2.36"], "replaced"), (["192.0.2.26"], "deleted")]
)
def test_comment_does_not_bring_an_address_back(dashboard: Dashboard, theirs: list[str], verb: str) -> None:
    dashboard.call("PUT", MAIL, rdatas=["192.0.2.25", "192.0.2.26"])
    page = dashboard.open(RECORDS)
    dashboard.click("Edit mail A 192.0.2.25")
    page.get_by_label("Comment", exact=True).fill("mine")
    dashboard.call("PUT", MAIL, rdatas=theirs)
    for _ in range(2):
        dashboard.click("Save")
        expect(page.locator(".unsaved")).to_contain_text(f"The address was {verb}")
    assert "Save again" not in page.locator("main").inner_text()
    assert mail_addresses(dashboard) == theirs


def test_click_outlasts_a_live_update(dashboard: Dashboard) -> None:
    page = dashboard.open("/settings/push")
    page.get_by_role("button", name="Pause knot").hover()
    page.mouse.down()
    with page.expect_response(lambda response: "does it run?" in response.text()):
        dashboard.cluster.do(
            ReportPush("knot", "ns1", dashboard.cluster.state.index, ok=False, detail="does it run?")
        )
    page.evaluate("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
    page.mouse.up()
    expect(page.get_by_role("dialog", name="Pause pushes?")).to_be_visible()
    expect(page.get_by_text("does it run?").first).to_be_attached()


@pytest.mark.safety
@pytest.mark.parametrize(("path", "heading"), [("/nodes", "Not permitted"), ("/", "Zones")])
def test_open_page_says_that_its_right_is_lost(dashboard: Dashboard, path: str, heading: str) -> None:
    page = dashboard.open(path)
    dashboard.cluster.do(PutUser("alice", ("read zone=example.org",)))
    expect(page.get_by_role("heading", level=1)).to_have_text(heading)


def test_page_with_input_says_that_its_right_is_lost(dashboard: Dashboard) -> None:
    page = dashboard.open("/settings/push")
    dashboard.click("Pause knot")
    page.get_by_label("Reason").fill("upgrade")
    dashboard.cluster.do(PutUser("alice", ("read zone=example.org",)))
    expect(page.locator("#refused")).to_contain_text("alice is limited to some zones")
    assert page.get_by_label("Reason").input_value() == "upgrade"


@pytest.mark.safety
def test_logout_without_a_quorum_says_that_the_session_is_valid(dashboard: Dashboard) -> None:
    page = dashboard.open("/zones")
    dashboard.cluster.refusal = NotCommitted("no-quorum", "no quorum")
    dashboard.click("Account: alice")
    dashboard.click("Log out")
    expect(page.get_by_role("alert")).to_contain_text("your session is still valid")
    assert page.context.cookies() == []


@pytest.mark.safety
@pytest.mark.parametrize("loss", ["connection", "proxy", "restart"])
def test_lost_response_is_unknown_and_then_saved(dashboard: Dashboard, loss: str) -> None:
    def lose(route: Any) -> None:
        route.fetch(max_redirects=0)
        if loss == "restart":
            dashboard.nodes.stop("ns1")
            dashboard.nodes.start("ns1")
        route.fulfill(status=504, body="Gateway Timeout") if loss == "proxy" else route.abort()

    page = edit_mail(dashboard)
    page.route("**/form-outcome*", lambda route: route.abort())
    page.route(
        f"**{RECORDS}", lambda route: lose(route) if route.request.method == "POST" else route.fallback()
    )
    dashboard.click("Save")
    expect(page.locator(".unsaved")).to_contain_text("The outcome is unknown")
    page.unroute_all(behavior="wait")
    if loss == "connection":  # the page finds out by itself
        page.evaluate("dispatchEvent(new Event('online'))")
    else:
        page.route("**/form-outcome*", lambda route: route.abort())
        dashboard.click("Save")
    expect(page.get_by_role("status")).to_contain_text("Your change was saved.")
    assert mail_addresses(dashboard) == ["192.0.2.26"]
    assert count_writes(dashboard) == 1


def test_write_that_lost_its_quorum_is_unknown_and_then_not_saved(dashboard: Dashboard) -> None:
    page = edit_mail(dashboard)
    dashboard.cluster.refusal = Unknown("the leader is gone")
    dashboard.click("Save")
    expect(page.locator(".unsaved")).to_contain_text("The outcome is unknown")
    dashboard.cluster.refusal = None
    page.evaluate("dispatchEvent(new Event('online'))")
    expect(page.locator(".unsaved")).to_contain_text("Not saved so far")
    dashboard.click("Save")
    assert mail_addresses(dashboard) == ["192.0.2.26"]


def test_lowering_your_own_role_says_that_it_is_saved(dashboard: Dashboard) -> None:
    dashboard.cluster.do(PutUser("bob", ("admin",), password_hash()))
    page = dashboard.open("/settings/users?edit=alice")
    page.locator("[name=role][value=read]").check()
    dashboard.click("Continue")
    if page.locator("[name=confirmation]").count():
        page.locator("[name=confirmation]").fill(PASSWORD)
    page.get_by_role("button", name="Confirm").click()
    expect(page.get_by_role("status")).to_contain_text("User alice changed.")
    assert "Not permitted" not in page.content()


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize(
    ("path", "api_path", "body"),
    [
        ("/settings/users", "/users/old", {"scopes": ["read"]}),
        ("/settings/notifications", "/notify/old", {"type": "webhook", "url": "https://hooks.test/a"}),
    ],
)
def test_editor_says_that_its_object_was_deleted(
    dashboard: Dashboard, path: str, api_path: str, body: dict[str, Any], is_open: bool
) -> None:
    dashboard.call("PUT", api_path, **body)
    page = dashboard.open(path)
    page.evaluate("Object.defineProperty(document, 'hidden', {value: true})")  # the row stays
    if is_open:
        dashboard.click("Edit old")
        page.locator("form input[type=password]:visible").first.fill("https://hooks.test/another")
    dashboard.call("DELETE", api_path)
    dashboard.click("Edit old" if not is_open else "Continue" if "users" in path else "Save")
    expect(page.get_by_role("alert").filter(has_text="old no longer exists")).to_be_visible()
    assert page.get_by_label("Name", exact=True).count() == 0


def test_whole_setup_link_replaces_a_cut_one(dashboard: Dashboard) -> None:
    def create_account() -> None:
        page.get_by_label("Username").fill("admin")
        page.get_by_label("Password", exact=True).fill("a long password")
        page.get_by_label("Repeat the password").fill("a long password")
        with page.expect_navigation():
            page.keyboard.press("Enter")

    code = "secret_4000000000"
    dashboard.cluster.state = State(format=FORMAT)
    dashboard.cluster.do(SEED)
    file = FileSettings((), setup_sha256=hashlib.sha256(code.encode()).hexdigest())
    page = dashboard.open(f"/setup#{code[:9]}", file=file)
    create_account()
    expect(page.get_by_text("This setup link is wrong")).to_be_visible()
    page.goto(f"/setup#{code}")
    expect(page.get_by_text("This setup link is wrong")).to_have_count(0)
    create_account()
    assert list(dashboard.cluster.state.users) == ["admin"]


def test_zone_that_left_a_push_target_leaves_no_trace(dashboard: Dashboard) -> None:
    cluster = dashboard.cluster
    other = from_text("other.test")
    dashboard.call(
        "PUT", "/push/knot", type="rfc2136", server="127.0.0.1:5300", zones=["example.org", "other.test"]
    )
    refusal = RecordFailure(other, other, 0, "refused", "not authoritative")
    cluster.do(ReportPush("knot", "ns2", cluster.state.index, ok=False, detail="other.test: not authoritative"))
    cluster.now_ms += 1000
    cluster.do(ReportPush("knot", "ns1", cluster.state.index, ok=True, failures=(refusal,), failed=1))
    page = dashboard.open("/settings/push", pusher__progress=lambda: [PushProgress("knot", 1)])
    expect(page.get_by_role("columnheader", name="Not delivered")).to_be_visible()
    dashboard.call("PUT", "/push/knot", type="rfc2136", server="127.0.0.1:5300", zones=["example.org"])
    expect(page.locator("#targets")).not_to_contain_text("other.test")


def test_answer_of_a_fallback_is_called_so(dashboard: Dashboard) -> None:
    dashboard.call("PUT", SERVICE, healthcheck="http://{}/", endpoints=["192.0.2.10"], fallback="192.0.2.99")
    dashboard.cluster.vote("192.0.2.10", False)
    tile = dashboard.open(SERVICE).locator(".tile", has_text="Current answer")
    expect(tile).to_contain_text("192.0.2.99Fallback, TTL")


def test_import_has_one_warning_for_names_that_a_wildcard_misses(dashboard: Dashboard) -> None:
    page = preview_import(dashboard, ["* 60 A 192.0.2.1", *(f"text{number} 60 TXT a" for number in range(46))])
    warning = page.locator(".preview-line", has_text="the wildcard")
    expect(warning).to_have_count(1)
    expect(warning).to_contain_text("and 42 more")


@pytest.mark.safety
def test_check_that_fails_everywhere_needs_an_answer(dashboard: Dashboard) -> None:
    dashboard.cluster.vote(ADDRESSES[0], True)
    results = dict.fromkeys(ADDRESSES, ProbeResult(False, 0, "HTTP 404"))
    page = dashboard.open(f"{SERVICE}/settings", prober__run_trial=returning(results))
    page.get_by_label("Path").fill("/helth")
    dashboard.click("Save")
    expect(page.get_by_role("alert")).to_contain_text(
        "fails on all endpoints of www.example.org (192.0.2.10: HTTP 404)"
    )
    assert dashboard.cluster.state.services[WWW].service.check.path == "/"
    dashboard.click("Apply anyway")
    assert dashboard.cluster.state.services[WWW].service.check.path == "/helth"


def test_name_in_another_domain_needs_an_answer(dashboard: Dashboard) -> None:
    page = dashboard.open(f"{RECORDS}?add=A")
    page.get_by_label("Name", exact=True).fill("www.other.com")
    page.get_by_label("IPv4 address").fill("192.0.2.1")
    dashboard.click("Save")
    expect(page.get_by_role("alert")).to_contain_text("would get the name www.other.com.example.org")
    assert count_writes(dashboard) == 0
    dashboard.click("Apply anyway")
    assert dashboard.cluster.state.zones[ZONE].get(from_text("www.other.com", ZONE), A) is not None


def test_short_name_of_a_service_gets_a_usable_hint(dashboard: Dashboard) -> None:
    page = dashboard.open("/new-service")
    page.locator("[name=fqdn]").fill("shop")
    page.locator("[name=address_0]").fill("192.0.2.1")
    dashboard.click("Create service")
    expect(page.locator(".field:has([name=fqdn])")).to_contain_text(
        "enter the full name, such as shop.example.org"
    )


def test_activity_shows_and_finds_an_address(dashboard: Dashboard) -> None:
    dashboard.call("PUT", MAIL, rdatas=["192.0.2.25"])
    dashboard.call("PUT", MAIL, rdatas=["192.0.2.26"])
    page = dashboard.open("/activity")
    page.get_by_label("Filter by name").fill("192.0.2.26")
    expect(page.locator("#rows tbody tr")).to_contain_text(["mail.example.org (192.0.2.25 → 192.0.2.26)"])
    expect(page.locator("#rows tbody tr")).to_have_count(1)


@pytest.mark.parametrize("path", [f"{SERVICE}/endpoints/192.0.2.10/drain", f"{SERVICE}/maintenance"])
def test_banner_about_one_service_opens_it(dashboard: Dashboard, path: str) -> None:
    for address in ADDRESSES:
        dashboard.cluster.vote(address, True)
    dashboard.call("PUT", path)
    banner = dashboard.open("/").locator("#problems .message", has_text="www.example.org")
    expect(banner.locator("a")).to_have_attribute("href", SERVICE)


def test_signing_names_its_way_back(dashboard: Dashboard) -> None:
    page = dashboard.open(f"{RECORDS}/dnssec")
    dashboard.click("Sign zone…")
    expect(page.get_by_text("You can stop signing later.")).to_be_visible()
    assert "cannot be undone" not in page.content()


def test_no_page_has_the_wording_of_a_terminal_or_a_small_button(dashboard: Dashboard) -> None:
    """One walk checks both, because loading the pages is what takes the time."""
    cluster = dashboard.cluster
    for address in ADDRESSES:
        cluster.vote(address, address != "2001:db8::12", evidence="HTTP 503")
    cluster.do(ReportPush("knot", "ns1", cluster.state.index, ok=True))
    dashboard.call("PUT", f"{SERVICE}/endpoints/192.0.2.10/drain", for_s=3600)
    dashboard.call("PUT", f"{SERVICE}/maintenance", from_at="2023-12-01T22:00:00Z", for_s=3600)
    dashboard.call("PUT", "/services/near.example.org", healthcheck="none", endpoints=["192.0.2.7"])
    dashboard.call("PUT", RECORDS, nameservers=["ns1.example.org"], retry_s=7200, negative_ttl=200_000)
    dashboard.call("PUT", f"{RECORDS}/dnssec", nsec3=False)
    dashboard.call("PUT", "/classes/office", networks=["10.0.0.0/8"])
    dashboard.call("PUT", "/tokens/ci", sha256="ab" * 32, scopes=["admin"], expires_in_s=3600)
    page = dashboard.open("/", PHONE)
    small_buttons = """[...document.querySelectorAll("button")]
        .filter(button => button.type === "submit" && button.form?.matches("[method=post]") && button.checkVisibility())
        .filter(button => Math.min(button.offsetWidth, button.offsetHeight) < 44).map(button => button.textContent)"""
    found = []
    for path in (*page_paths(), "/query?name=www.example.org", "/search?q=192.0.2.10&switch_off=1", "/?done=1"):
        if "text/html" in page.request.get(path).headers["content-type"] and path != "/api-reference":
            page.goto(path)
            found += (f"{path}: {text}" for text in find_terminal_wording(page.content()))
            found += (f"{path}: {text} is too small" for text in page.evaluate(small_buttons))
    assert not found, "\n".join(found)
