"""Users, tokens and the second factor in Chromium, from the log-in on."""

from typing import Any

import pyotp
import pytest

from node.api.auth.totp import STEP_MS
from node.api.server import ApiServer
from node.state.model.command_types import PutUser
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.api.users import PASSWORD, password_hash
from tests.support.browser import CHROMIUM, page_defects, page_of, run_in_thread, settle

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(CHROMIUM is None, reason="chromium-headless-shell is missing"),
]


class Administrator:
    """Works as alice, and collects the defects of the first page at each address."""

    def __init__(self, page: Any, cluster: FakeCluster) -> None:
        self.page = page
        self.cluster = cluster
        self.secret = ""
        self.inspected: set[str] = set()
        self.defects: list[str] = []

    def click(self, role: str, name: str) -> None:
        target = self.page.get_by_role(role, name=name, exact=True).first
        target.wait_for()
        self.page.wait_for_load_state()
        self.inspect()
        target.click()
        settle(self.page)

    def inspect(self) -> None:
        if self.page.url in self.inspected:
            return
        self.inspected.add(self.page.url)
        self.defects += [f"{self.page.url}: {defect}" for defect in page_defects(self.page)]

    def enter_code(self) -> None:
        self.cluster.now_ms += STEP_MS
        code = pyotp.TOTP(self.secret).at(self.cluster.now_ms // 1000)
        self.page.get_by_label("Code from your authenticator app").fill(code)

    def log_in(self, path: str) -> None:
        self.page.context.clear_cookies()
        self.page.goto(path)
        self.page.get_by_label("Username").fill("alice")
        self.page.get_by_label("Password").fill(PASSWORD)
        self.click("button", "Log in")

    def commit(self) -> None:
        self.click("button", "Continue")
        self.page.get_by_label("Your password").fill(PASSWORD)
        self.enter_code()
        self.click("button", "Confirm")

    def set_up_second_factor(self) -> None:
        self.log_in("/account")
        self.click("link", "Set up")
        self.secret = self.page.locator("#totp-on code").inner_text()
        self.enter_code()
        self.page.get_by_label("Your password").fill(PASSWORD)
        self.click("button", "Turn on")

    def add_user(self) -> None:
        self.click("link", "Add user")
        self.page.get_by_label("Name", exact=True).fill("bob")
        self.page.get_by_label("Password").fill(PASSWORD)
        self.page.get_by_role("radio", name="Record editor").check()
        self.page.get_by_role("combobox", name="Zones").select_option("some")
        self.page.get_by_role("checkbox", name="example.org").check()
        self.commit()

    def add_token(self) -> None:
        self.click("link", "Tokens")
        self.click("link", "Add token")
        self.page.get_by_label("Name", exact=True).fill("certbot")
        self.page.get_by_role("radio", name="Certificates").check()
        self.commit()
        self.page.get_by_text("qdns_certbot_").wait_for()
        self.click("button", "Revoke certbot")


def test_administrator_with_second_factor() -> None:
    cluster = FakeCluster()
    cluster.do(SEED)
    cluster.do(PutUser("alice", ("admin",), password_hash()))
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport={"width": 390, "height": 800}) as page:
            alice = Administrator(page, cluster)
            alice.set_up_second_factor()
            alice.log_in("/settings/users")
            alice.enter_code()
            alice.click("button", "Log in")
            alice.add_user()
            alice.add_token()
            assert alice.defects == []

    run_in_thread(cluster, work)
    assert cluster.state.users["bob"].scopes == ("records:write zone=example.org",)
    assert cluster.state.tokens["certbot"].spec.scopes == ("acme",)
    assert [error for error in errors if "status of 401" not in error] == []  # the log-in pages have it
