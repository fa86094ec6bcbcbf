"""Encoding of log entries."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, get_args, get_type_hints

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.state.apply.push_targets import TARGET
from node.state.machine import bad_name
from node.state.model.command import (
    BadCommand,
    BatchCommand,
    ClearVotes,
    Command,
    DeleteZone,
    Entry,
    SetFormat,
    decode,
    encode,
)
from node.state.model.command_base import HANDLERS, command_classes
from node.state.model.command_types import Delete
from node.zone.name import Name
from tests.support.state.examples import COMMANDS, ENTRIES
from tests.support.state.machine import ZONE
from tests.support.state.next_format import pretend_new_commands

ENTRY = Entry(command=SetFormat(format=1), at_ms=1_700_000_000_000, actor="a name", reason="because")


def test_round_trip() -> None:
    assert set(map(type, COMMANDS)) == set(command_classes())
    for entry in ENTRIES:
        assert decode(encode(entry)) == entry


@given(st.integers(0, len(encode(ENTRY)) - 1), st.integers(1, 255), st.binary(max_size=60))
def test_any_bytes_decode_or_raise_bad_command(position: int, flip: int, other: bytes) -> None:
    data = encode(ENTRY)
    for bytes_ in (
        data[:position] + bytes((data[position] ^ flip,)) + data[position + 1 :],
        other,
        data[:position],
    ):
        with suppress(BadCommand):
            assert isinstance(decode(bytes_), Entry)


def test_entry_has_format_of_its_command(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_new_commands(monkeypatch, ClearVotes)
    old = encode(ENTRY)
    new = encode(Entry(ClearVotes("ns1"), 0))
    assert old[0] == 1
    assert new[0] == 2
    assert ENTRY == decode(old, 1) == decode(old, 2)
    assert decode(new, 2).command == ClearVotes("ns1")
    with pytest.raises(
        BadCommand, match="has format 2, and this version reads formats up to 1: upgrade this node"
    ):
        decode(new, 1)


def test_batch_has_newest_format_of_its_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_new_commands(monkeypatch, Delete)
    assert [
        encode(Entry(BatchCommand(steps), 0))[0]
        for steps in ((DeleteZone(ZONE),), (DeleteZone(ZONE), TARGET.delete("t")))
    ] == [1, 2]


def with_invalid_name(value: Any, type_: Any) -> Iterator[Any]:
    """Yield a copy for each name in the value, with that name truncated."""
    if isinstance(value, tuple):
        for number, each in enumerate(value):
            types = get_args(type_)
            for other in with_invalid_name(each, types[0 if ... in types else number]):
                yield (*value[:number], other, *value[number + 1 :])
    elif isinstance(value, msgspec.Struct):
        hints = get_type_hints(type(value))
        for field in value.__struct_fields__:
            for other in with_invalid_name(getattr(value, field), hints[field]):
                yield msgspec.structs.replace(value, **{field: other})
    elif type_ is Name:
        yield Name(b"\x05ab")


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: type(command).__name__)
def test_all_names_of_commands_are_checked(command: Command) -> None:
    for bad in with_invalid_name(command, type(command)):
        assert bad_name(bad) is not None, bad


def test_every_command_can_be_decoded_and_applied() -> None:
    """A module with commands must be imported by ``command``, and one with their functions by ``machine``."""
    assert set(command_classes()) == set(get_args(Command)) == set(HANDLERS)
