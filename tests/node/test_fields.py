"""A struct with keys gives its written form, its checks, options, schema and reference."""

from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import msgspec
import pytest

from node.util import fields
from node.util.field_types import Duration, Word
from node.util.fields import HIDDEN, Key, Spec
from node.util.validation import DocumentErrors, Listed, Text, read


class Login(Spec, frozen=True):
    user: Annotated[str, Key("user name", public=True)]
    password: Annotated[str, Key("password")] = ""


class Monitor(Spec, frozen=True):
    name: Annotated[Word, Key("name of the monitor", is_id=True, public=True)]
    interval_ms: Annotated[Duration, Key("time between `probes`", name="interval", ge=100, public=True)] = 2000
    ports: Annotated[tuple[int, ...], Key("ports", max_length=2, option="--port", group="Network")] = ()
    tags: Annotated[tuple[Word, ...], Listed, Key("tags", public=True)] = ()
    login: Annotated[Login | None, Key("credentials", option=None)] = None
    revision: int = 0

    def problems(self) -> Iterator[tuple[str, str]]:
        if 0 in self.ports:
            yield "ports", "cannot have the port 0"


SHOP = Monitor("shop", 90_000, (80,), ("a",), Login("ann", "hunter2"))


def test_written_form_is_read_again() -> None:
    data = fields.to_data(SHOP)
    login = {"user": "ann", "password": "hunter2"}
    assert data == {"name": "shop", "interval": "90s", "ports": [80], "tags": ["a"], "login": login}
    assert read(Monitor, data | {"tags": "a"}, DocumentErrors()) == SHOP


def test_all_errors_are_reported_with_keys_and_units() -> None:
    faults = DocumentErrors()
    read(Monitor, {"name": "shop", "interval": "5ms", "revision": 1, "ports": [0], "login": {}}, faults)
    assert {fault.path: fault.message for fault in faults} == {
        ("interval",): "must be at least 100ms",
        ("revision",): "is not a key here",
        ("ports",): "cannot have the port 0",
        ("login", "user"): "is required",
    }


@pytest.mark.parametrize(
    ("monitor", "problem"),
    [
        (SHOP, None),
        (Monitor("shop", 5), "interval must be at least 100ms"),
        (Monitor("shop", ports=(1, 2, 3)), "ports must have a length of at most 2"),
        (Monitor("shop", ports=(0,)), "ports cannot have the port 0"),
    ],
)
def test_stored_objects_are_decoded_and_then_checked(monitor: Monitor, problem: str | None) -> None:
    decoded = msgspec.msgpack.decode(msgspec.msgpack.encode(monitor), type=Monitor)
    assert fields.find_problem(decoded) == problem


def test_keys_are_secret_unless_they_are_public() -> None:
    shown = fields.hide_secrets(Monitor, fields.to_data(SHOP) | {"unknown": "hunter2"})
    login = {"user": "ann", "password": HIDDEN}
    assert shown == {"name": "shop", "interval": "90s", "ports": [HIDDEN], "tags": ["a"], "login": login}


def test_options_and_form_read_what_people_type() -> None:
    interval, ports, tags = fields.options(Monitor)
    assert interval.flag == "--interval"
    assert interval.metavar == "TIME"
    assert interval.help == "Time between probes"
    assert interval.read_typed("5") == "5s"
    assert ports.read_typed("80, 443") == [80, 443]
    assert fields.form_fields(Monitor) == {"Other": [interval, tags], "Network": [ports]}


def test_schema_and_reference_describe_the_written_form() -> None:
    schemas = fields.json_schemas(Monitor)
    assert set(schemas) == {"Monitor", "Login"}
    assert schemas["Monitor"]["properties"]["interval"]["type"] == "string"
    assert '| `interval` | text | `"2s"` | time between `probes` |' in fields.reference(Monitor)


def test_a_reference_to_a_file_keeps_its_text() -> None:
    class Certificate(Spec, frozen=True):
        file: Annotated[Annotated[Path, Text(Path, str)] | None, Key("PEM file")] = None

    certificate = read(Certificate, {"file": "tls/a.pem"}, DocumentErrors())
    assert certificate == Certificate(Path("tls/a.pem"))
    assert fields.to_data(certificate) == {"file": "tls/a.pem"}
