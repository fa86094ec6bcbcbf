"""Long previews in a browser."""

import pytest

from node.api.server import ApiServer
from node.state.model.command import PutZone
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import SEED, SETTINGS, FakeCluster
from tests.support.browser import BROWSER_MARKS, page_defects, page_of, run_in_thread, sync_api

pytestmark = BROWSER_MARKS
SHOP = from_text("shop.test")


@pytest.mark.parametrize(("width", "height"), [(1440, 900), (390, 600)])
def test_totals_and_buttons_of_a_long_preview_are_in_view(width: int, height: int) -> None:
    cluster = FakeCluster()
    cluster.do(SEED)
    rrsets = tuple(make_rrset(from_text(f"host{number}", SHOP), A, 60, [bytes(4)]) for number in range(2000))
    cluster.do(PutZone(SHOP, SETTINGS, rrsets))
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport={"width": width, "height": height}) as page:
            page.goto("/zones/shop.test/settings")
            page.get_by_role("button", name="Delete zone…").click()
            sync_api.expect(page.get_by_text("This deletes 200")).to_be_in_viewport(timeout=30_000)
            for name in ("Delete zone", "Back"):
                sync_api.expect(page.get_by_role("button", name=name, exact=True)).to_be_in_viewport(ratio=1)
            assert page.evaluate("document.documentElement.scrollHeight") < 2 * height
            assert page_defects(page) == []

    run_in_thread(cluster, work)
    assert errors == []
