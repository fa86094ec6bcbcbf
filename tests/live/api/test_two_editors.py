"""Two people edit one zone in browsers, each at another real node."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import BROWSER_MARKS, new_browser, page_of, settle, sync_api
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_PORT, API_TOKEN, START_S, three_nodes
from tests.support.wait import wait_until

pytestmark = [
    *BROWSER_MARKS,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]
NAME = "mail.example.org"


def edit(page: Any, address: str, values: dict[str, str]) -> None:
    page.get_by_role("link", name=f"Edit mail A {address}", exact=True).click()
    for label, value in values.items():
        page.get_by_label(label, exact=True).fill(value)


def save(*pages: Any) -> None:
    """Send all forms before the first response is awaited."""
    for page in pages:
        page.locator("#record").evaluate("form => form.requestSubmit(form.querySelector('.primary'))")
    for page in pages:
        settle(page)


def test_two_editors_on_different_nodes(tmp_path: Path) -> None:
    def expect_everywhere(*addresses: str) -> None:
        wait_until(lambda: nodes.everywhere(set(addresses), name=NAME), f"all answer {addresses}", START_S)

    with three_nodes(tmp_path) as nodes, new_browser() as browser:
        path = f"/v1/zones/example.org/rrsets/{NAME}/A"
        nodes.api("PUT", 1, path, json={"rdatas": ["192.0.2.1", "192.0.2.2"]}).raise_for_status()
        first, second = (f"{Lab.address(number)}:{API_PORT}" for number in nodes.followers())
        with page_of(first, [], browser) as ann, page_of(second, [], browser) as bob:
            for page in (ann, bob):
                page.goto("/zones/example.org")
                page.get_by_label("Token").fill(API_TOKEN)
                page.keyboard.press("Enter")

            # Changes of different records of one set both count.
            edit(ann, "192.0.2.1", {"IPv4 address": "192.0.2.11"})
            edit(bob, "192.0.2.2", {"IPv4 address": "192.0.2.12"})
            save(ann, bob)
            expect_everywhere("192.0.2.11", "192.0.2.12")

            # Of two changes of one record, one is saved, and the other editor learns of it.
            addresses = {ann: "192.0.2.21", bob: "192.0.2.22"}
            for page, other in ((ann, "192.0.2.12"), (bob, "192.0.2.11")):
                page.get_by_role("link", name=f"Edit mail A {other}").wait_for()
            for page, address in addresses.items():
                edit(page, "192.0.2.11", {"IPv4 address": address})
            save(ann, bob)
            (loser,) = (page for page in addresses if page.locator("[data-refused]").count())
            (winner,) = addresses.keys() - {loser}
            sync_api.expect(loser.locator(".other-change")).to_contain_text(addresses[winner])
            expect_everywhere(addresses[winner], "192.0.2.12")
            save(loser)
            expect_everywhere(addresses[loser], "192.0.2.12")

            # A comment does not bring back the address that the other has replaced.
            edit(winner, addresses[loser], {"Comment": "in Frankfurt"})
            edit(loser, addresses[loser], {"IPv4 address": "192.0.2.31"})
            save(loser)
            save(winner)
            save(winner)
            winner.get_by_text("Saved the A record").wait_for()
            expect_everywhere("192.0.2.31", "192.0.2.12")
