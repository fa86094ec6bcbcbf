"""Every form in Chromium, on a slow link: no input is lost, and nothing is written twice or by mistake."""

from typing import Any

import pytest

from tests.support.api.form_table import FORMS
from tests.support.browser import BROWSER_MARKS, _shared_browser
from tests.support.form_user import FormUser, form_user

__all__ = ["_shared_browser"]
pytestmark = BROWSER_MARKS


def count_entries(user: FormUser) -> int:
    return sum(entry.actor == "alice" for entry in user.nodes.cluster.entries)


def check_secrets_are_asked_for(user: FormUser, secrets: dict[str, str]) -> None:
    for name, secret in secrets.items():
        field = user.field(name)
        assert field.input_value() == ""
        assert field.evaluate("field => field.required")
        assert "again" in field.locator("..").inner_text()
        assert secret not in user.page.content()


@pytest.mark.parametrize("name", FORMS)
def test_form_survives_a_restart_and_writes_once(shared_browser: Any, name: str) -> None:
    case = FORMS[name]
    with form_user(shared_browser, case) as user:
        user.stop_updates()
        user.open(case)
        user.fill({**case.typed, **case.secrets})
        entries = count_entries(user)

        user.nodes.stop("ns1")
        button = user.control(case.button)
        user.send(button)
        assert "The outcome is unknown" in button.locator("..").inner_text()
        assert user.read({**case.typed, **case.secrets}) == {**case.typed, **case.secrets}

        user.nodes.start("ns1")
        user.send(button)
        assert "Not saved. This form has expired" in user.alerts()
        assert count_entries(user) == entries
        assert user.read(case.typed) == case.typed
        check_secrets_are_asked_for(user, case.secrets)

        user.fill(case.secrets)
        button = user.control(case.button)
        while button is not None:
            sent = len(user.sent)
            user.send_with_three_clicks(button)
            assert len(user.sent) == sent + 1
            assert user.sent[-1].response().status < 400 or user.next_button(), user.alerts()
            button = None if "content-disposition" in user.sent[-1].response().headers else user.next_button()
        assert count_entries(user) == entries + case.entries
        assert user.questions == []


@pytest.mark.parametrize("name", [name for name, case in FORMS.items() if case.theirs])
def test_save_keeps_the_change_of_a_colleague(shared_browser: Any, name: str) -> None:
    case = FORMS[name]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill({**case.typed, **case.secrets})
        colleague = user.colleague()
        colleague.open(case)
        colleague.fill(case.theirs)
        colleague.finish(case)

        user.finish(case)
        assert "Someone else changed this" in user.alerts()
        assert user.page.locator(".other-change").filter(visible=True).count() == len(case.theirs)
        assert user.read({**case.typed, **case.theirs}) == {**case.typed, **case.theirs}
        check_secrets_are_asked_for(user, case.secrets)

        user.fill(case.secrets)
        user.finish(case)
        assert user.page.locator("[data-refused]").count() == 0, user.alerts()
        colleague.open(case)
        assert colleague.read({**case.typed, **case.theirs}) == {**case.typed, **case.theirs}
