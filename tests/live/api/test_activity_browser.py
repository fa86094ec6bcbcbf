"""The DNSSEC tab and Activity in Chromium."""

import re

import dns.dnssec
import dns.rdata
import pytest

from node.api.server import ApiServer
from tests.support.api.fake_cluster import SEED, Api, FakeCluster
from tests.support.browser import BROWSER_MARKS, page_defects, page_of, run_in_thread, tab_to

pytestmark = BROWSER_MARKS


@pytest.fixture(name="cluster")
def _cluster() -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(SEED)
    Api(cluster).put("/v1/zones/example.org/dnssec", json={}).raise_for_status()
    return cluster


@pytest.mark.safety
def test_copied_values_form_the_ds_of_the_copied_key(cluster: FakeCluster) -> None:
    copied: dict[str, str] = {}
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, permissions=["clipboard-read"]) as page:
            page.goto("/zones/example.org/dnssec")
            for label in ("Key tag", "Algorithm", "Digest type", "Digest", "DNSKEY"):
                button = page.get_by_role("button", name=f"Copy {label}", exact=True)
                if label == "DNSKEY":
                    tab_to(page, button)
                    page.keyboard.press("Enter")
                else:
                    button.click()
                copied[label] = page.evaluate("navigator.clipboard.readText()")
            page.set_viewport_size({"width": 390, "height": 800})
            assert page_defects(page) == []

    run_in_thread(cluster, work)
    key = dns.rdata.from_text("IN", "DNSKEY", copied.pop("DNSKEY"))
    ds = dns.rdata.from_text("IN", "DS", " ".join(copied.values()))
    assert dns.dnssec.make_ds("example.org.", key, "SHA256") == ds
    assert errors == []


def test_export_follows_the_filter_while_typing(cluster: FakeCluster) -> None:
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors) as page:
            page.goto("/audit")
            page.get_by_label("User or token").fill("nobody")
            page.get_by_text("Nothing matches").wait_for()
            assert page.get_by_role("link", name="Export").get_attribute("href") == "/audit/export?actor=nobody"

    run_in_thread(cluster, work)
    assert errors == []


@pytest.mark.parametrize(
    ("time_zone", "pattern"),
    [("Asia/Kolkata", r"2023-11-15 03:43:\d\d GMT\+5:30"), ("America/New_York", r"2023-11-14 17:13:\d\d EST")],
)
def test_times_of_events_are_local(cluster: FakeCluster, time_zone: str, pattern: str) -> None:
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, timezone_id=time_zone, locale="en-US") as page:
            page.goto("/activity")
            assert re.fullmatch(pattern, page.locator("td time").first.inner_text())

            page.request.put("/v1/zones/example.org/rrsets/new.example.org/A", data={"rdatas": ["192.0.2.1"]})
            new_row = page.get_by_role("row").filter(has_text="new.example.org")
            assert re.fullmatch(pattern, new_row.locator("time").inner_text())

    run_in_thread(cluster, work)
    assert errors == []
