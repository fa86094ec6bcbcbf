"""The record editor in Chromium: the everyday tasks within four clicks from Home, and with the keyboard alone."""

from collections.abc import Callable
from typing import Any
from urllib.parse import urljoin

import pytest

from node.api.server import ApiServer
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import MX, A, make_rrset
from tests.support.api.fake_cluster import SEED, ZONE, FakeCluster
from tests.support.browser import CHROMIUM, page_defects, page_of, run_in_thread, tab_to

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(CHROMIUM is None, reason="chromium-headless-shell is missing"),
    pytest.mark.parametrize("has_mouse", [True, False]),
]
MAIL = from_text("mail", ZONE)


class User:
    """Operates a page with the mouse or with the keyboard alone, and counts the steps."""

    def __init__(self, page: Any, has_mouse: bool) -> None:
        self.page = page
        self.has_mouse = has_mouse
        self.clicks = 0

    def use(self, role: str, name: str) -> None:
        target = self.page.get_by_role(role, name=name, exact=True).first
        target.wait_for()
        self.page.wait_for_load_state()
        self.clicks += 1
        if self.has_mouse:
            target.click()
            return
        tab_to(self.page, target)
        if role == "link":
            self.page.keyboard.press("Enter")

    def wait_for_focus(self, selector: str) -> None:
        self.page.locator(f"{selector}:focus").wait_for()


def in_large_zone(task: Callable[[User], None], has_mouse: bool) -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(SEED)
    names = [MAIL, *(from_text(f"app{number}", ZONE) for number in range(2_000))]
    cluster.do(ChangeZone(ZONE, tuple(PutRRset(make_rrset(name, A, 60, [bytes(4)])) for name in names)))
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport={"width": 1440, "height": 900}) as page:
            page.goto("/")
            user = User(page, has_mouse)
            user.use("link", "Zones")
            page.wait_for_url("**/zones")
            user.use("link", "example.org")
            page.wait_for_url("**/zones/example.org")
            task(user)

    run_in_thread(cluster, work)
    assert errors == []
    return cluster


def test_add_an_mx_record(has_mouse: bool) -> None:
    def task(user: User) -> None:
        user.use("link", "Add record")
        user.wait_for_focus("#record-type")
        for text in ("M", "@", "20", "mx2.example.net", "1h"):
            user.page.keyboard.type(text)
            user.page.keyboard.press("Tab")
        user.page.keyboard.press("Enter")
        user.page.get_by_text("Added the MX record for").wait_for()
        assert user.clicks == 3
        assert user.page.evaluate("scrollY") == 0

    rrset = in_large_zone(task, has_mouse).state.zones[ZONE].get(ZONE, MX)
    assert rrset is not None
    assert rrset.ttl == 3600
    assert rdata_to_text(MX, rrset.rdatas[0]) == "20 mx2.example.net."


def test_find_and_change_a_record(has_mouse: bool) -> None:
    def task(user: User) -> None:
        page = user.page
        user.use("searchbox", "Filter by name, data or comment")
        # After a pause between two keys, the page would show the record already for a part of the word.
        page.keyboard.insert_text("mail")
        user.use("link", "Edit mail A 0.0.0.0")
        user.wait_for_focus("[name=ipv4]")
        assert page_defects(page) == []
        page.keyboard.press("Escape")
        user.wait_for_focus("a[aria-label^='Edit mail']")
        page.keyboard.press("Enter")
        user.wait_for_focus("[name=ipv4]")
        page.keyboard.press("Control+a")
        page.keyboard.type("192.0.2.26\n")
        page.get_by_text("Saved the A record for").wait_for()
        assert user.clicks == 4
        assert page.get_by_role("rowheader").all_inner_texts() == ["mail"]

    rrset = in_large_zone(task, has_mouse).state.zones[ZONE].get(MAIL, A)
    assert rrset is not None
    assert rrset.rdatas == (bytes((192, 0, 2, 26)),)


def test_import_of_file_that_is_not_utf8(has_mouse: bool) -> None:
    def task(user: User) -> None:
        page = user.page
        content = "@ NS ns1.example.net.\n".encode("utf-16")
        page.goto(urljoin(page.url, "/new-zone?start=file"))
        page.get_by_label("Domain name").fill("new.test")
        page.set_input_files("[type=file]", {"name": "zone", "mimeType": "text/plain", "buffer": content})
        page.locator("#zone-file:not(:placeholder-shown)").wait_for()
        for button in ("Add zone", "Import"):
            user.use("button", button)
            if not has_mouse:
                page.keyboard.press("Enter")
        page.get_by_text("Zone file imported.").wait_for()

    assert from_text("new.test") in in_large_zone(task, has_mouse).state.zones
