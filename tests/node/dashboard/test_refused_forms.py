"""What the server does with a form that comes back: secrets, expired tokens, conflicts and the login."""

import re

import pyotp
import pytest

from node.dashboard.shown_forms import ShownForm
from node.notify.settings import ReceiverStatus, Webhook
from node.state.model.command_types import PutUser, RevokeUserTokens
from tests.support.api import users
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import hidden, send

RECEIVERS = "/settings/notifications"
HOOK = {"action": "change", "service": "webhook", "name": "ops"}
OWN_ORIGIN = {"Origin": "http://localhost:7380"}
STALE = {"form_token": "0" * 64, "action": "add", "service": "webhook", "name": "typed-name"}


@pytest.fixture(name="alice")
def _alice(api: Api) -> str:
    api.cluster.do(PutUser("alice", ("admin",), users.password_hash()))
    return users.session_of(api)


def test_secret_that_was_typed_must_be_typed_again(cluster: FakeCluster) -> None:
    node = Node(cluster)
    api = node.api(cluster, notifier__status=lambda: (ReceiverStatus("ops", "webhook", "old.test", None),))
    send(api, RECEIVERS, **HOOK | {"action": "add"}, url="https://old.test/", secret="old")
    refused = send(api, RECEIVERS, **HOOK, url="", secret="new", retype="url")
    assert refused.status_code == 422
    assert node.notifier.settings.receivers["ops"].channel == Webhook("https://old.test/", b"old")
    assert re.findall(r'name="retype" value="(\w+)"', refused.text) == ["url", "secret"]


def test_new_secret_is_not_dropped_for_a_tick_that_removes_it(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    send(api, RECEIVERS, **HOOK | {"action": "add"}, url="https://old.test/", secret="old")
    assert send(api, RECEIVERS, **HOOK, secret="new", unsigned="on").status_code == 422


@pytest.mark.safety
def test_expired_form_of_our_own_page_is_shown_again(api: Api) -> None:
    index = api.cluster.state.index
    page = api.call("POST", RECEIVERS, data=STALE | {"url": "https://s3cret.test/"}, headers=OWN_ORIGIN)
    assert page.status_code == 403
    assert api.cluster.state.index == index
    assert 'value="typed-name"' in page.text
    assert "s3cret" not in page.text


@pytest.mark.safety
@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"Origin": "null"},
        {"Origin": "http://other.test"},
        {"Origin": "http://localhost:7381"},
        {"Referer": "http://localhost:7380/"},
        {"Sec-Fetch-Site": "same-origin"},
        OWN_ORIGIN | {"Sec-Fetch-Site": "cross-site"},
        {"Origin": "http://rebound.test:7380", "Host": "rebound.test:7380"},
    ],
)
@pytest.mark.parametrize("has_accounts", [False, True])
def test_expired_form_of_unknown_origin_is_not_shown(
    api: Api, request: pytest.FixtureRequest, headers: dict[str, str], has_accounts: bool
) -> None:
    if has_accounts:
        session = request.getfixturevalue("alice")
        headers = headers if "Host" in headers else headers | {"Cookie": f"qdns_token={session}"}
    page = api.call("POST", RECEIVERS, data=STALE, headers=headers)
    assert page.status_code in (401, 403)
    assert "typed-name" not in page.text
    assert "form_token" not in page.text


def test_other_refusal_does_not_hide_a_conflict(api: Api) -> None:
    path = "/zones/example.org/settings"
    first = hidden(api.get(path))
    form = {"action": "settings", "form_id": "settings", "index": first["index"], "shown": "old"}
    send(api, path, **form, nameservers="ns1.example.org", retry_s="7m")
    page = api.call("POST", path, data=form | {"form_token": "0"}, headers=OWN_ORIGIN).text
    settings = page[page.index('<form id="settings"') :]
    assert re.findall(r'name="(?:index|shown)" value="(\w+)"', settings)[:2] == [first["index"], "old"]


def test_wrong_password_keeps_the_name_and_the_page(api: Api, alice: str) -> None:
    referer = {"Referer": "http://localhost:7380/zones?q=a"}
    refused = api.call("POST", "/login", data={"user": "alice", "password": "wr0ng"}, headers=referer)
    assert 'value="alice"' in refused.text
    assert "wr0ng" not in refused.text
    again = hidden(refused) | {"user": "alice", "password": users.PASSWORD}
    response = api.call("POST", "/login", data=again, headers={"Referer": "http://localhost:7380/login"})
    assert response.headers["location"] == "/zones?q=a"


@pytest.mark.safety
@pytest.mark.parametrize("page", ["//other.test/", "https://other.test/", "/\\other.test", "/\t/other.test"])
def test_login_leads_to_no_other_site(api: Api, alice: str, page: str) -> None:
    response = api.call("POST", "/login", data={"user": "alice", "password": users.PASSWORD, "page": page})
    assert response.headers["location"] == "/"


def test_question_for_the_password_shows_no_command(api: Api, alice: str) -> None:
    page = users.send(api, alice, action="password", password="a new and long password", confirmation="wr0ng")
    assert "Confirm your identity" in page.text
    assert "the command for this page" not in page.text


def test_new_password_ends_on_the_login_without_an_error(api: Api, alice: str) -> None:
    response = users.send(api, alice, action="password", password="a new and long password")
    assert "Max-Age=0" in response.headers["set-cookie"]
    page = api.get(response.headers["location"]).text
    assert "Log in with your new password." in page
    assert "message bad" not in page


def test_ended_session_is_no_error(api: Api, alice: str) -> None:
    api.cluster.do(RevokeUserTokens("alice"))
    page = api.get("/zones", headers={"Cookie": f"qdns_token={alice}"}).text
    assert "Your session has ended." in page
    assert "message bad" not in page


def test_wrong_code_keeps_the_password_fields(api: Api, alice: str) -> None:
    setup = api.get("/account?two-factor=setup", headers={"Cookie": f"qdns_token={alice}"})
    form = {"action": "totp-on", "form_id": "totp-on", "pending": hidden(setup)["pending"]}
    refused = users.send(api, alice, **form, code="wrong")
    assert refused.text.count('name="confirmation"') == 2
    secret = re.findall(r"<code>([A-Z2-7]{32})</code>", refused.text)[0]
    code = pyotp.TOTP(secret).at(api.cluster.now_ms // 1000)
    assert users.send(api, alice, **form, code=code).status_code == 303


@pytest.mark.parametrize("is_hidden", [False, True])
def test_checkbox_that_is_not_sent_stays_ticked_only_if_it_was_hidden(is_hidden: bool) -> None:
    first = ShownForm()
    first.is_checked("zones", "example.org", "Zone", stored=True, when=None)
    sent = first.hidden_fields({}, "index", is_outdated=False)
    sent |= {} if is_hidden else first.visibility_field("zones", "example.org")
    typed = {name: str(value) for name, value in sent.items()}
    refused = ShownForm(typed=typed, typed_lists={name: [value] for name, value in typed.items()})
    assert refused.is_checked("zones", "example.org", "Zone", stored=True, when=None) == is_hidden
