"""The marks of later formats: which format a value needs, and how an older format reads it."""

from typing import Annotated, Any, ClassVar, Literal

import msgspec
import pytest

from node.util.fields import Key
from node.util.since import ContentFormat, Since, decode_in_format, needed_format


class Base(msgspec.Struct, frozen=True, omit_defaults=True):
    pass


class OldCheck(Base, frozen=True, tag="check"):
    port: Annotated[int, msgspec.Meta(ge=0)]
    mode: Literal["tcp", "udp"] | None = None
    parts: "tuple[OldCheck, ...]" = ()


class Check(Base, frozen=True, tag="check"):
    """``OldCheck`` after two more formats."""

    port: Annotated[int, msgspec.Meta(ge=0)]
    mode: Annotated[Literal["tcp", "udp", "quic"] | None, Since(2, "quic")] = None
    parts: "tuple[Check | Script, ...]" = ()
    wait_ms: Annotated[int, Key("time before the first probe", since=2, example=["unhashable"])] = 600
    is_urgent: Annotated[bool, Since(3)] = False


class Script(Base, frozen=True, tag="script"):
    since_format: ClassVar[int] = 2


class Row[T](Base, frozen=True):
    spec: T
    format: ContentFormat = 1


@pytest.mark.parametrize(
    ("value", "format_"),
    [
        (Check(1, "tcp", wait_ms=int("600")), 1),
        (Check(1, wait_ms=0), 2),
        (Check(1, "quic"), 2),
        (Check(1, "quic", is_urgent=True), 3),
        (Script(), 2),
        (Check(1, parts=(Check(2), Check(3, parts=(Script(),)))), 2),
        (Check(1, parts=(Check(2, parts=(Check(3, is_urgent=True),)),)), 3),
        (Row(b"opaque"), 1),
        (Row(b"opaque", 4), 4),
        (Row(b"opaque", 2**40), 255),
        (Row(b"opaque", -1), 1),
    ],
)
def test_needed_format(value: msgspec.Struct, format_: int) -> None:
    assert needed_format(value) == format_


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"wait_ms": 5, "is_urgent": True},
        {"wait_ms": "not even a number"},
        {"mode": "udp"},
        {"mode": "quic"},
        {"port": -1},
        {"parts": [{"type": "script"}]},
        {"parts": [{"type": "check", "port": 2, "wait_ms": 5}]},
        {"parts": [{"type": "check", "port": 2, "mode": "quic"}]},
    ],
)
def test_old_format_is_read_as_by_the_old_version(fields: dict[str, Any]) -> None:
    data = msgspec.msgpack.encode([{"spec": {"type": "check", "port": 1} | fields}])
    if isinstance(expected := outcome(lambda: msgspec.msgpack.decode(data, type=list[Row[OldCheck]])), list):
        assert isinstance(decode_in_format(data, list[Row[Check]], 1)[0].spec, Check)
    assert outcome(lambda: decode_in_format(data, list[Row[Check]], 1)) == expected


def outcome(decode: Any) -> Any:
    try:
        return msgspec.to_builtins(decode())
    except msgspec.DecodeError as error:
        return str(error)


def test_each_format_reads_its_own_additions() -> None:
    check = Check(1, "quic", (Script(),), 5, is_urgent=True)
    data = msgspec.msgpack.encode(check)
    assert decode_in_format(data, Check, 2) == Check(1, "quic", (Script(),), 5)
    assert decode_in_format(data, Check, 3) == check
