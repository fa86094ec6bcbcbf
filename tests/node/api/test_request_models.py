"""Validation never drops a part of a request without reporting an error.

A list leaves out the items that cannot be read. Without an error, a write would then delete what they stand for.
"""

from collections.abc import Iterator

import msgspec
import pytest

import node.api.server  # noqa: F401 - registers the routes
from node.api.http.routes import ROUTES
from node.util import fields, validation

ODD_VALUES: tuple[object, ...] = (None, "", 0, False, [], {}, [None], [{}], {"key": None})


def iter_models(base: type) -> Iterator[type[msgspec.Struct]]:
    """Yield the program's models below a class. They include the nested ones and the tables of the configuration."""
    for model in base.__subclasses__():
        if issubclass(model, msgspec.Struct) and model.__module__.startswith("node."):
            yield model
        yield from iter_models(model)


MODELS = sorted(set(iter_models(validation.Model)), key=str)


def iter_documents(model: type[msgspec.Struct]) -> Iterator[dict[str, object]]:
    """Yield objects with an odd value for all required keys, and another for any one key."""
    if issubclass(model, fields.Spec):
        is_required = {name: key.is_required for name, key in fields.keys_of(model).items()}
    else:
        is_required = {field.encode_name: field.required for field in msgspec.structs.fields(model)}
    for filler in ODD_VALUES:
        required = {name: filler for name in is_required if is_required[name]}
        for name in is_required:
            yield from (required | {name: value} for value in ODD_VALUES)


def test_models_of_all_apis_are_found() -> None:
    assert {route.body for route in ROUTES if route.body} <= set(MODELS)
    assert {"Endpoint", "ZoneUpdate", "WebhookChanges"} <= {model.__name__ for model in MODELS}


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.__name__)
def test_whatever_is_dropped_has_an_error(model: type[msgspec.Struct]) -> None:
    for document in iter_documents(model):
        errors = validation.DocumentErrors()
        if validation.read(model, document, errors) is None:
            assert errors, document
        for path in errors.dropped:
            assert any(error.path[: len(path)] == path for error in errors), document
