"""A dashboard for tests that share one browser. Each test gets a cluster of its own, which takes milliseconds."""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any

import pytest

from node.state.model.command_types import PutUser
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.api.two_nodes import two_nodes
from tests.support.api.users import password_hash, session_of
from tests.support.browser import in_thread, page_of, settle
from tests.support.form_user import list_receivers

PHONE = {"viewport": {"width": 390, "height": 800}, "has_touch": True, "is_mobile": True}
DESKTOP = {"viewport": {"width": 1440, "height": 900}}


class Dashboard:
    """The cluster of ``SEED`` with the administrator alice."""

    def __init__(self, browser: Any, stack: ExitStack) -> None:
        self._browser = browser
        self._stack = stack
        self.errors: list[str] = []
        self.cluster = FakeCluster()
        self.cluster.do(SEED)
        self.cluster.do(PutUser("alice", ("admin",), password_hash()))
        self._node = Node(self.cluster)
        self._api = self._node.api(self.cluster)
        self._session = in_thread(partial(session_of, self._api))
        self._api.client_address = "unix:root"

    def call(self, method: str, path: str, **body: object) -> Any:
        """Make a change through the API, as a colleague would."""
        response = in_thread(partial(self._api.call, method, f"/v1{path}", json=body or None))
        assert response.is_success, response.text
        return response

    def open(self, path: str, screen: dict[str, Any] = DESKTOP, **fields: Any) -> Any:
        """Start the nodes, and return a page on which alice is logged in. ``make_context`` explains the fields."""
        usual = {"tables": self._node.tables, "notifier__status": partial(list_receivers, self._node)}
        self.nodes = self._stack.enter_context(two_nodes(self.cluster, **usual | fields))
        address = self.nodes.addresses["ns1"]
        self.page = self._stack.enter_context(page_of(address, self.errors, self._browser, **screen))
        self.page.context.add_cookies(
            [{"name": "qdns_token", "value": self._session, "url": f"http://{address}"}]
        )
        self.page.goto(path)
        return self.page

    def click(self, name: str) -> None:
        """Click the first link or button with this name, and wait for the response."""
        controls = (self.page.get_by_role(role, name=name, exact=True) for role in ("button", "link"))
        next(controls).or_(next(controls)).first.click()
        settle(self.page)


@pytest.fixture(name="dashboard")
def _dashboard(shared_browser: Any) -> Iterator[Dashboard]:
    with ExitStack() as stack:
        dashboard = Dashboard(shared_browser, stack)
        yield dashboard
    assert [error for error in dashboard.errors if "Failed to load resource" not in error] == []
