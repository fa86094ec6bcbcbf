"""This version reads the files of every release, and applies their entries as that release did."""

import difflib
import io
import lzma
import sys
from collections.abc import Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from node.state import snapshot
from node.state.all_kinds import KINDS
from node.state.backup import BackupReader
from node.state.model.command import decode
from node.state.model.command_base import command_classes
from node.state.state import Refused, State
from node.util.since import FORMAT_MAX
from raft.consensus.pysyncobj_adapter import REGULAR
from raft.formats import FORMAT, OLDEST_FORMAT
from tests.support.releases.files import (
    History,
    Release,
    apply_record,
    describe,
    iter_branch_states,
    iter_releases,
)
from tests.support.releases.histories import Recorder, restore_commands
from tests.support.releases.schema import list_types

RELEASES = [release for release in iter_releases() if release.format >= OLDEST_FORMAT]
HISTORIES = [history for release in RELEASES for history in release.histories]
FREEZE = 'see "Example: a new command or a changed rule" in docs/development/formats.md'
DIFFERENCE = """\
{place} now has another effect. Nodes of this version would disagree with those of the release,
and would change acknowledged writes when they replay their journal.

              index, command, outcome, serial, steps, events, digest
    release:  {expected}
    now:      {actual}
    entry:    {entry}
    result:   {result}

Keep the old rule, and ask a new rule of format {format} in node/util/format_rules.py;
{freeze}."""
TYPE_DIFFERENCE = """\
Format {format} is not what version {release} knows as that format:

{difference}

That version would ignore an unknown field, and refuse an unknown command, kind, table or value.
Raise FORMAT and give each addition a "since"; {freeze}."""


def apply_as_recorded(state: State, record: bytes, expected: str, place: str) -> State:
    """Apply an entry; fail if its line is not the expected one."""
    applied = apply_record(state, record)
    actual = describe(record, applied)
    if actual != expected:
        is_command = record.startswith(REGULAR) and actual.split()[1] not in ("unreadable", "joined")
        text = DIFFERENCE.format(
            place=place,
            expected=expected,
            actual=actual,
            entry=repr(decode(record[1:]) if is_command else record)[:2_000],
            result=applied.result,
            format=max(release.format for release in RELEASES) + 1,
            freeze=FREEZE,
        )
        pytest.fail(text, pytrace=False)
    return applied.state


def replay(history: History, state: State, records: list[bytes]) -> Iterator[State]:
    """Apply the entries after the State; fail at the first one that differs."""
    for record, expected in list(zip(records, history.read_lines(), strict=True))[state.index :]:
        state = apply_as_recorded(state, record, expected, f"Entry {state.index + 1} of {history}")
        yield state


@pytest.mark.parametrize("history", HISTORIES, ids=str)
def test_entries_have_the_same_effect(history: History, tmp_path: Path) -> None:
    """Replay the whole journal and its branches, and then its end after the snapshot, as a node does at its start."""
    records = history.read_records(tmp_path)
    states = list(replay(history, State(), records))
    for branch, state in iter_branch_states(
        history.read_branches(), [State(format=states[-1].format), *states]
    ):
        place = (
            f"The last of {len(branch.records)} entries that branch off after entry {branch.index} of {history}"
        )
        apply_as_recorded(state, branch.records[-1], branch.line, place)
    loaded = history.read_snapshot(tmp_path)
    *_, last = loaded, *replay(history, loaded, records)
    assert contents(last) == contents(states[-1])
    assert contents(loaded) == contents(states[loaded.index - 1])


def contents(state: State) -> Any:
    """Return what the digest leaves out: the index of each name, and the changes that IXFR sends."""
    return {
        name: (dict(zone.nodes.items()), list(zone.history), zone.serial) for name, zone in state.zones.items()
    }


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_backup_is_restored(release: Release, tmp_path: Path) -> None:
    data = lzma.decompress((release.folder / "backup.xz").read_bytes())
    original = History(release.folder / "examples").read_snapshot(tmp_path)
    assert snapshot.digest(BackupReader(io.BytesIO(data)).survey().state) == snapshot.digest(original)
    log = Recorder()
    log.do(*restore_commands(data, 100))
    assert log.state.restored
    assert set(log.state.zones) == set(original.zones)
    assert set(log.state.services) == set(original.services)
    for table in ("tokens", "users", "signing", "classes", "class_rrsets", "targets", "tsig_keys", "leases"):
        assert set(getattr(log.state, table)) == set(getattr(original, table)) != set()


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_additions_have_a_since(release: Release) -> None:
    """Without all that is marked with a later format, the types must be those of the release."""
    recorded, present = (
        [f"{path}: {type_}" for path, type_ in types.items()]
        for types in (release.types, list_types(release.format))
    )
    if difference := "\n".join(difflib.unified_diff(recorded, present, str(release), "now", n=0, lineterm="")):
        text = TYPE_DIFFERENCE.format(
            format=release.format, release=release, difference=difference, freeze=FREEZE
        )
        pytest.fail(text, pytrace=False)


def test_no_since_is_later_than_the_format() -> None:
    assert list_types(FORMAT_MAX) == list_types(FORMAT), f"raise FORMAT in raft/formats.py; {FREEZE}"


def test_every_command_was_accepted_in_some_release() -> None:
    columns = [line.split() for history in HISTORIES for line in history.read_lines()]
    accepted = {name for _, name, outcome, *_ in columns if outcome in ("changed", "unchanged")}
    expected = {str(command.__struct_config__.tag) for command in command_classes()}
    expected |= {f"{verb}:{kind}" for verb in ("put", "delete") for kind in KINDS}
    always_refused = {"record-refusal", "put:user"}
    assert always_refused <= {name for _, name, *_ in columns}
    expected -= {"put", "delete", *always_refused}
    assert expected - accepted == set(), f"add these to HISTORY in tests/support/state/examples.py; {FREEZE}"


def test_every_table_has_rows_in_some_snapshot(tmp_path: Path) -> None:
    states = [history.read_snapshot(tmp_path) for history in HISTORIES]
    parts = (*snapshot.ROW_TABLES, "imports", "restoring", "learners")
    empty = [part for part in parts if not any(getattr(state, part) for state in states)]
    assert empty == [], f"fill these in HISTORY in tests/support/state/examples.py; {FREEZE}"
    assert any(state.node_requests.rows and state.client_requests.rows for state in states)


def test_entries_are_applied_without_libraries_that_change(tmp_path: Path) -> None:
    """Versions of these parse and word things differently. A refused entry may use them for its message."""
    unstable = ("dns.", "dnslib.", "idna.", "encodings.idna", "urllib.")
    called: set[str] = set()

    def note_call(frame: FrameType, _event: str, _argument: object) -> None:
        module = frame.f_globals.get("__name__", "")
        # quote() only escapes bytes; its arguments say which.
        if module.startswith(unstable) and "quote" not in frame.f_code.co_qualname.lower():
            called.add(f"{module}.{frame.f_code.co_qualname}")

    for history in RELEASES[-1].histories:
        state = State()
        for record in history.read_records(tmp_path)[:300] if history.path.name != "limits" else ():
            called.clear()
            sys.setprofile(note_call)
            try:
                applied = apply_record(state, record)
            finally:
                sys.setprofile(None)
            state = applied.state
            assert isinstance(applied.result, Refused) or not called, f"entry {state.index} of {history}"
