"""Shared parts of the settings pages that list named objects and edit one of them in a dialog."""

from collections.abc import Container, Iterable, Mapping
from typing import Any

from node.api.http.http_types import Request
from node.api.http.problem_details import Problem, invalid_body
from node.api_types.field_types import Row
from node.dashboard.preview import read_fields
from node.util.fields import Field, Spec, fields_of_type, keys_of

_ACTIONS = ("add", "change", "delete")


def read_action(request: Request) -> tuple[str, str]:
    """Return the form's action and the name of its object. Adding never replaces an object. Raises ``Problem``."""
    action = request.form.get("action", "")
    name = request.form.get("name", "")
    if action not in _ACTIONS:
        raise Problem("bad_request", f"{action!r} is none of {', '.join(_ACTIONS)}")
    if not name:
        raise invalid_body([("/name", "enter a name")])
    if action == "add":
        request.form = {**request.form, "index": "0"}
    return action, name


def find_edited(request: Request, rows: Iterable[Row], noun: str, stored: Container[str] = ()) -> Row | None:
    """Return the row that the parameter ``edit`` names, or whose form was refused.

    Without one, the page says that the object was deleted, unless it is ``stored`` and only its row is missing.
    """
    is_refused = request.form_problem is not None and request.form.get("action") == "change"
    name = request.form.get("name") if is_refused else request.query.get("edit")
    edited = next((row for row in rows if row["name"] == name), None)
    if name and edited is None and name not in stored and not request.failures.parts:
        report_deleted(request, f"{noun} {name}")
    return edited


def report_deleted(request: Request, what: str) -> None:
    """Let the page say that the object of an editor is gone, and open no form.

    A form with the input would add the object again. The browser keeps its own form, so that nothing typed is lost.
    """
    request.form_problem = Problem("not_found", f"the {what[:300]} no longer exists: someone has deleted it")
    request.form = {"form_id": "deleted"}


def fields_by_name(spec: type[Spec], own_type: str, keys_by_type: Mapping[Any, str]) -> dict[str, Field]:
    """Return the keys of a receiver or push target of one type."""
    return {field.name: field for field in fields_of_type(spec, own_type, keys_by_type)}


def read_with_secrets(sent: Mapping[str, str], spec: type[Spec]) -> Row:
    """Return the body for a form. Secrets have no option, and are taken as they were typed. Raises ``Problem``."""
    body = read_fields(sent, spec, {})
    for name, field in keys_of(spec).items():
        if not field.key.public and sent.get(name):
            body[name] = sent[name]
    return body
