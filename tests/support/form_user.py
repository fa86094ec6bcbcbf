"""Uses the forms of ``form_table.py`` in Chromium, as the administrator alice on a slow link."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

import pyotp

from node.api.auth.totp import STEP_MS
from node.api.v1.join import JoinInfo
from node.notify.settings import ReceiverStatus
from node.state.model.command_types import PutUser
from raft.proposal import Committed
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.api.form_table import TOTP_SECRET, FormCase, Values
from tests.support.api.two_nodes import TwoNodes, two_nodes
from tests.support.api.users import PASSWORD, password_hash, session_of
from tests.support.api_context import returning
from tests.support.browser import in_thread, page_of, settle

DELAY_MS = 200
BACK = "button[name=step][value=back]"


class FormUser:
    """One tab of a browser."""

    def __init__(self, page: Any, nodes: TwoNodes, node: str = "ns1") -> None:
        self.page = page
        self.nodes = nodes
        self.origin = f"http://{nodes.addresses[node]}"
        self.sent: list[Any] = []
        """The requests that posted a form."""
        self.questions: list[str] = []
        """The types of the browser's dialogs. The user declines them all."""
        page.on("request", lambda request: request.method == "POST" and self.sent.append(request))
        page.on("dialog", self._decline)
        self._link = page.context.new_cdp_session(page)
        self._link.send("Network.enable")
        delays = {"latency": DELAY_MS, "downloadThroughput": -1, "uploadThroughput": -1}
        self._link.send("Network.emulateNetworkConditions", {"offline": False, **delays})

    def _decline(self, dialog: Any) -> None:
        self.questions.append(dialog.type)
        dialog.dismiss()

    def colleague(self) -> "FormUser":
        """Return a tab at the other node."""
        return FormUser(self.page.context.new_page(), self.nodes, "ns2")

    def stop_updates(self) -> None:
        """Keep pages as they were loaded. An update would give the buttons of a table a new CSRF token."""
        self.page.add_init_script("Object.defineProperty(document, 'hidden', {value: true})")

    def open(self, case: FormCase) -> None:
        self.page.goto(self.origin + case.path)
        for name in case.opens:
            self.control(name).click()
            settle(self.page)

    def control(self, name: str) -> Any:
        """Return the first control with this name, or else one whose name begins with it. A dialog hides the rest."""
        dialog = self.page.locator("dialog[open]")
        root = dialog if dialog.count() else self.page.locator("main")
        for pattern in (f"^{re.escape(name)}$", f"^{re.escape(name)}"):
            found = root.locator("summary", has_text=re.compile(pattern))
            for role in ("button", "link", "checkbox"):
                found = found.or_(root.get_by_role(role, name=re.compile(pattern)))
            if found.count():
                return found.first
        raise AssertionError(f"there is no {name!r} in: {root.inner_text()}")

    def field(self, name: str) -> Any:
        dialog = self.page.locator("dialog[open]")
        root = dialog if dialog.count() else self.page.locator("main")
        return root.locator(f"form [name={name}]:enabled").filter(visible=True)

    def fill(self, values: Values) -> None:
        for name, value in values.items():
            control = self.field(name).first
            match control.evaluate("control => control.type"):
                case "checkbox":
                    control.set_checked(value)
                case "radio":
                    self.field(name).and_(self.page.locator(f"[value='{value}']")).check()
                case "select-one":
                    control.select_option(value)
                case _:
                    control.fill(value)

    def read(self, names: Values) -> Values:
        """Return what the visible fields of these names hold."""
        script = """([first, ...others]) => first.type === "checkbox" ? first.checked
            : first.type === "radio" ? [first, ...others].find(radio => radio.checked).value : first.value"""
        return {name: self.field(name).evaluate_all(script) for name in names}

    def confirm_identity(self, button: Any) -> None:
        """Enter alice's password and a code, where the form of a button asks for them."""
        form_names = button.evaluate("button => [...button.form.elements].map(control => control.name)")
        own_form = button.locator("xpath=ancestor::form")
        if "confirmation" in form_names:
            own_form.locator("[name=confirmation]").fill(PASSWORD)
        for name in {"confirmation_code", "code"}.intersection(form_names):
            secret = own_form.locator(".code code").inner_text() if name == "code" else TOTP_SECRET
            self.nodes.cluster.now_ms += STEP_MS
            own_form.locator(f"[name={name}]").fill(pyotp.TOTP(secret).at(self.nodes.cluster.now_ms // 1000))

    def send(self, button: Any) -> None:
        self.confirm_identity(button)
        button.click()
        settle(self.page)

    def send_with_three_clicks(self, button: Any) -> None:
        """Click, click again while the form is on its way, and a third time at the same spot of the response."""
        self.confirm_identity(button)
        button.hover()
        self._click(1)
        self._click(2)
        settle(self.page)
        self._click(3)
        settle(self.page)

    def _click(self, count: int) -> None:
        self.page.mouse.down(click_count=count)
        self.page.mouse.up(click_count=count)

    def next_button(self) -> Any | None:
        """Return the button of the preview or the question that the page shows, if any."""
        button = self.page.locator(f"form:has({BACK}) button.primary")
        return button if button.count() else None

    def finish(self, case: FormCase) -> None:
        """Send a form, and go through its preview."""
        self.send(self.control(case.button))
        while button := self.next_button():
            self.send(button)
            if self.page.locator("[role=alert].bad").count():
                return

    def alerts(self) -> str:
        return "\n".join(self.page.locator("main [role=alert]").filter(visible=True).all_inner_texts())


def list_receivers(node: Node) -> list[ReceiverStatus]:
    return [
        ReceiverStatus(
            name, type(receiver.channel).__name__.lower(), receiver.address, None, receiver.subscription
        )
        for name, receiver in node.notifier.settings.receivers.items()
    ]


@contextmanager
def form_user(browser: Any, case: FormCase, **options: Any) -> Iterator[FormUser]:
    """Prepare a cluster for a case, and log in at ns1. ``options`` are those of the browser's context."""
    cluster = FakeCluster()
    cluster.do(SEED)
    node = Node(cluster)
    api = node.api(cluster)
    cluster.do(PutUser("alice", ("admin",), password_hash()))
    session = in_thread(partial(session_of, api))
    api.client_address = "unix:root"
    for step in case.given:
        in_thread(partial(step, api))
    fields = {
        "tables": node.tables,
        "notifier__status": partial(list_receivers, node),
        "notifier__test": returning("HTTP 200"),
        "cluster__change_nodes": returning(Committed(1, None)),
    }
    errors: list[str] = []
    with (
        patch("node.dashboard.node_pages.join_info", lambda _context: JoinInfo(ca="", dns_port=53)),
        two_nodes(cluster, **fields) as nodes,
        page_of(nodes.addresses["ns1"], errors, browser, **options) as page,
    ):
        page.context.add_cookies([{"name": "qdns_token", "value": session, "domain": "127.0.0.1", "path": "/"}])
        yield FormUser(page, nodes)
    assert [error for error in errors if "Failed to load resource" not in error] == []
