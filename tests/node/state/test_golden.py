"""Later versions read the log and snapshots of earlier ones. ``python -m tests.node.state.examples`` adds to the files."""

import json
from typing import get_args

import msgspec

from node.state import snapshot
from node.state.machine import apply
from node.state.model.command import Command, decode, format_of
from node.state.state import State
from raft.formats import FORMAT
from tests.node.state.examples import ENTRIES, GOLDEN, GOLDEN_FIELDS, GOLDEN_STATE, KEYRING, command_fields


def test_golden_commands() -> None:
    rows = json.loads(GOLDEN.read_text())
    assert {type_.__struct_config__.tag for type_ in get_args(Command)} == {row["kind"] for row in rows}
    for row in rows:
        entry = decode(bytes.fromhex(row["octets"]))
        assert ENTRIES[row["number"]] == entry, row["kind"]
        assert bytes.fromhex(row["octets"])[0] == format_of(entry.command)


def test_a_new_field_needs_a_format() -> None:
    """An older node ignores unknown fields, and its state would differ. So a new field needs a new format."""
    known = json.loads(GOLDEN_FIELDS.read_text())
    assert {name: [*fields] for name, fields in known.items()} == command_fields()
    assert {*range(1, FORMAT + 1)} == {since for fields in known.values() for since in fields.values()}


def test_golden_state() -> None:
    golden = msgspec.msgpack.decode(GOLDEN_STATE.read_bytes())
    state = State()
    for index, data in enumerate(golden["log"], 1):
        state = apply(state, index, data, keyring=KEYRING).state
    assert golden["digest"] == snapshot.digest(state)
    assert golden["digest"] == snapshot.digest(snapshot.load(golden["snapshot"]))


def test_golden_state_has_all_kinds_of_rows() -> None:
    pieces = msgspec.msgpack.decode(GOLDEN_STATE.read_bytes())["snapshot"]
    kinds = {msgspec.msgpack.decode(piece)[0] for piece in pieces}
    kinds.add("token_sessions")  # in test_tokens.py
    kinds.add("older_events")  # the golden log would need more than 10,000 entries
    assert {
        *(set(snapshot.ROW_TABLES) - {"stale_services"}),  # its rows need hundreds of services
        "audit",
        "node-requests",
        "client-requests",
        "rrsets",
        "import",
        "import-rrsets",
        "request-counters",
    } <= kinds
