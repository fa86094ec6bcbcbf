"""A browser follows the link that creates the first account."""

import hashlib

import pytest

from node.api.server import ApiServer
from node.monitoring.context import FileSettings, Token
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.browser import BROWSER_MARKS, page_defects, page_of, run_in_thread

CODE = "secret_4000000000"
pytestmark = [*BROWSER_MARKS, pytest.mark.safety]


def test_secret_is_only_in_body_of_form() -> None:
    cluster = FakeCluster()
    cluster.do(SEED)
    sent: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, []) as page:
            page.on(
                "request", lambda request: sent.append(f"{request.url.partition('#')[0]} {request.headers}")
            )
            page.goto(f"/setup#{CODE}")
            assert CODE not in page.url
            for name in ("admin-token", "admin"):  # the first is taken, so the form comes back
                assert page_defects(page) == []
                page.get_by_label("Username").fill(name)
                page.get_by_label("Password", exact=True).fill("a long password")
                page.get_by_label("Repeat the password").fill("a long password")
                with page.expect_navigation():
                    page.keyboard.press("Enter")
            page.get_by_role("link", name="Zones").first.wait_for()

    tokens = (Token("admin-token", "0" * 64, ("admin",)),)
    run_in_thread(
        cluster, work, file=FileSettings(tokens, setup_sha256=hashlib.sha256(CODE.encode()).hexdigest())
    )
    assert list(cluster.state.users) == ["admin"]
    assert bool(sent)
    assert not any(CODE in request for request in sent)
