"""The table of forms, which drives the browser tests, is complete."""

import re
from importlib.resources import files

from tests.support.api.form_table import FORMS, OTHER_FORMS

FORM = re.compile(
    r'ui\.form\(|ui\.post_button\(|parts\.editor\(|parts\.delete_dialog\(|<form[^>]*method="post"'
)
SOURCES = sorted({*(case.source for case in FORMS.values()), *OTHER_FORMS})


def list_forms() -> list[tuple[str, str]]:
    """Return the template and the text of each form, up to the next form or the end of the line."""
    forms = []
    for path in (files("node.dashboard") / "templates").iterdir():
        for line in path.read_text().splitlines():
            texts = re.split(f"(?={FORM.pattern})", line)[1:]
            forms += [(path.name.removesuffix(".html.j2"), text) for text in texts]
    return forms


def names(source: str, form: tuple[str, str]) -> bool:
    template, _, part = source.partition(": ")
    return template == form[0] and part in form[1]


def test_every_form_is_in_the_table() -> None:
    assert [form for form in list_forms() if not any(names(source, form) for source in SOURCES)] == []


def test_each_row_names_one_form() -> None:
    forms = list_forms()
    counts = {source: sum(names(source, form) for form in forms) for source in SOURCES}
    assert {source: count for source, count in counts.items() if count != 1} == {
        "components: <form": 2,
        "login: <form": 2,
    }
