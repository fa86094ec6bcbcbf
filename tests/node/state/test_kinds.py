"""What holds for every kind of plain object. A new kind needs only an entry in ``tests.support.kind_examples``."""

from typing import Any

import msgspec
import pytest

from node.api.auth.authorization import require_allowed
from node.api.http.http_types import Identity
from node.api.http.problem_details import Problem
from node.health.check import Check
from node.health.service import Service
from node.state import snapshot
from node.state.all_kinds import KINDS, changes
from node.state.apply.restore import pieces_for_log
from node.state.changes.audit_log import find_entry
from node.state.changes.comparison import compare
from node.state.changes.plan import DesiredState, Plan, make_plan
from node.state.changes.undo import find_differences, plan_undo
from node.state.kinds import Change, Kind
from node.state.machine import apply
from node.state.model.command import (
    BatchCommand,
    Command,
    Entry,
    Member,
    PutZone,
    RestorePieces,
    Seed,
    StartRestore,
    ZoneSettings,
    encode,
)
from node.state.model.command_types import ApiToken, Delete, JoinToken, Put, SealedTable, Target
from node.state.model.settings_types import ClusterSettings
from node.state.state import Accepted, Applied, Refused, State, ZoneView
from node.state.zone_view import update_view
from node.zone.name import Name, from_text
from raft.formats import FORMAT
from tests.support.kind_examples import EXAMPLES, put

ZONE = PutZone(from_text("example.org"), ZoneSettings((from_text("ns.test"),), from_text("host.test")))
MEMBERS = (Member("ns1"),)
for_all_kinds = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)


def attempt(state: State, command: Command) -> Applied:
    return apply(state, state.index + 1, encode(Entry(command, 1_000, "alice")))


def run(state: State, *commands: Command) -> State:
    for command in commands:
        applied = attempt(state, command)
        assert isinstance(applied.result, Accepted), applied.result
        state = applied.state
    return state


def refusal(state: State, command: Command) -> str:
    result = attempt(state, command).result
    assert isinstance(result, Refused)
    return result.code


WWW = Service(fqdn=from_text("www.example.org"), zone=ZONE.zone, check=Check("none", 0), endpoints=())
"""The service that the example of a plan is for."""
EMPTY = run(
    State(format=FORMAT),
    Seed(MEMBERS, (ZONE,), (WWW,)),
    KINDS["token"].put(ApiToken("admin", bytes(32), ("admin",))),
)


def life_of(kind: Kind[Any]) -> dict[str, tuple[State, State]]:
    """Return the States before and after the example is created, changed and deleted."""
    example = EXAMPLES[kind.name]
    created = run(EMPTY, put(kind, example.spec))
    changed = run(created, put(kind, example.other_spec))
    deleted = run(changed, kind.delete(kind.key(example.spec), force=True))
    return {"create": (EMPTY, created), "change": (created, changed), "delete": (changed, deleted)}


def specs(kind: Kind[Any], state: State) -> dict[Any, Any]:
    return {key: row.spec for key, row in kind.rows(state).items()}


def carry_out(state: State, plan: Plan) -> State:
    return run(state, BatchCommand(plan.steps)) if plan.steps else state


def test_every_kind_has_an_example() -> None:
    assert set(KINDS) == set(EXAMPLES)


@for_all_kinds
def test_create_list_change_delete(kind: Kind[Any]) -> None:
    example = EXAMPLES[kind.name]
    key = kind.key(example.spec)
    versions = [(None, example.spec), (example.spec, example.other_spec), (example.other_spec, None)]
    for (before, after), (old, new) in zip(life_of(kind).values(), versions, strict=True):
        assert specs(kind, after).get(key) == new
        assert [
            (change.kind, change.key, change.before, change.after) for change in changes(before, after)
        ] == [(kind, key, old, new)]
        if new is not None:
            row = kind.rows(after)[key]
            assert after.index == row.index
            assert row.at_ms == 1_000
            assert row.actor == "alice"
            assert attempt(after, put(kind, new)).result == Accepted(after.index + 1, changed=False)


@for_all_kinds
def test_conditions(kind: Kind[Any]) -> None:
    example = EXAMPLES[kind.name]
    key = kind.key(example.spec)
    assert refusal(EMPTY, kind.delete(key)) == "not-found"
    assert refusal(EMPTY, put(kind, example.spec, 1)) == "precondition"
    state = run(EMPTY, put(kind, example.spec, 0))
    assert refusal(state, put(kind, example.other_spec, 0)) == "precondition"
    assert refusal(state, kind.delete(key, 1, force=True)) == "precondition"
    run(state, put(kind, example.other_spec, state.index))


@for_all_kinds
@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x80", b"\xa1\xff", b"\xc4\x03\x05ab", b"\x91" * 5_000])
def test_invalid_bytes_are_refused(kind: Kind[Any], data: bytes) -> None:
    has_only_defaults = not any(field.required for field in msgspec.structs.fields(kind.spec))
    if not (has_only_defaults and data == b"\x80"):  # an empty map
        assert refusal(EMPTY, Put(kind.name, data)) == "invalid"
    assert refusal(EMPTY, Delete(kind.name, data)) in ("invalid", "not-found")


def test_unknown_kind_is_refused() -> None:
    assert refusal(EMPTY, Put("unknown", b"\x80")) == "invalid"


def test_names_in_specs_are_checked() -> None:
    target = Target("knot", "rfc2136", "192.0.2.53:53", zones=(Name(b"\x05ab"),))
    assert refusal(EMPTY, KINDS["target"].put(target)) == "invalid"


@for_all_kinds
def test_snapshot_backup_and_restore(kind: Kind[Any]) -> None:
    _, state = life_of(kind)["change"]
    assert kind.rows(state) == kind.rows(snapshot.load(snapshot.dump(state)))
    pieces = tuple(pieces_for_log(snapshot.dump(state)))
    restored = run(
        State(format=FORMAT), StartRestore("sum", MEMBERS, FORMAT, 1_000), RestorePieces("sum", 0, pieces)
    )
    if kind.name == "join-token":  # one that was used after the backup would work again
        assert len(kind.rows(state)) == 1
        assert len(kind.rows(restored)) == 0
        return
    assert specs(kind, state) == specs(kind, restored)
    assert {row.index for row in kind.rows(restored).values()} == {restored.index}


@for_all_kinds
def test_comparison_of_backups(kind: Kind[Any]) -> None:
    name = kind.name_of(kind.key(EXAMPLES[kind.name].spec))
    for word, states in zip(("added", "changed", "removed"), life_of(kind).values(), strict=True):
        summaries = [snapshot.summarize(snapshot.dump(state)).state for state in states]
        differences = compare(*summaries, *map(snapshot.dump, states))
        [own] = [difference for difference in differences if difference.kind == kind.name]
        assert own.change == word
        assert own.name == name
        assert own.before != own.after


@pytest.mark.parametrize(
    ("name", "spec", "text"),
    [
        ("join-token", JoinToken("a", bytes(32), 9_000, "replica"), "for a new replica"),
        ("join-token", JoinToken("a", bytes(32), 9_000, replaces="ns1"), "to replace ns1"),
        ("settings", ClusterSettings(("192.0.2.53:53",)), "also notify 192.0.2.53:53"),
        ("settings", ClusterSettings(nameservers_from=ZONE.zone), "the name servers of example.org"),
    ],
)
def test_comparison_says_what_an_object_does(name: str, spec: Any, text: str) -> None:
    [difference] = compare(EMPTY, run(EMPTY, KINDS[name].put(spec)), (), ())
    assert text in difference.after


def test_name_of_an_encrypted_object_must_be_printable() -> None:
    """A line break in it could forge a line of a list or of the audit log."""
    assert refusal(EMPTY, KINDS["receiver"].put(SealedTable("receiver", "ops\nteam", b"sealed"))) == "invalid"


@for_all_kinds
@pytest.mark.parametrize("action", ["create", "change", "delete"])
def test_audit_and_undo(kind: Kind[Any], action: str) -> None:
    before, after = life_of(kind)[action]
    entry = find_entry(after.audit, after.index)
    if action in EXAMPLES[kind.name].cannot_undo:
        assert entry is not None or kind.name == "push-token"
        assert entry is None or plan_undo(after, entry, lambda: None).steps == ()
        return
    assert entry is not None
    [difference] = find_differences(entry, lambda: None)
    assert kind.label == difference.kind
    assert not kind.has_secret or (difference.before, difference.after) == (None, None)
    assert specs(kind, before) == specs(kind, carry_out(after, plan_undo(after, entry, lambda: None)))


@pytest.mark.parametrize("name", ["user", "token"])
def test_undo_brings_no_revoked_access_back(name: str) -> None:
    _, after = life_of(KINDS[name])["delete"]
    entry = find_entry(after.audit, after.index)
    assert entry is not None
    assert plan_undo(after, entry, lambda: None).steps == ()


@pytest.mark.parametrize("name", ["user", "token"])
def test_difference_shows_no_hash_of_a_secret(name: str) -> None:
    kind = KINDS[name]
    spec = EXAMPLES[name].spec
    [difference] = kind.differences(Change(kind, kind.key(spec), None, spec))
    assert difference.after is None


@pytest.mark.parametrize("name", [name for name, kind in KINDS.items() if kind.in_file])
def test_seed_and_plan(name: str) -> None:
    kind = KINDS[name]
    example = EXAMPLES[name]
    state = run(State(format=FORMAT), Seed(MEMBERS, (ZONE,), objects=(kind.put(example.spec),)))
    assert list(specs(kind, state).values()) == [example.spec]
    desired = DesiredState((ZONE,), objects=(kind.put(example.other_spec),))
    state = carry_out(state, make_plan(state, desired))
    assert list(specs(kind, state).values()) == [example.other_spec]
    assert make_plan(state, desired).differences == ()
    assert [difference.change for difference in make_plan(state, DesiredState((ZONE,))).differences] == ["left"]
    assert specs(kind, carry_out(state, make_plan(state, DesiredState((ZONE,)), prune=True))) == {}


@for_all_kinds
def test_refusal_without_the_scope(kind: Kind[Any]) -> None:
    spec = EXAMPLES[kind.name].spec
    commands = (put(kind, spec), kind.delete(kind.key(spec)))
    for command in (*commands, BatchCommand(commands)):
        require_allowed(Identity("ci", (kind.write_scope,)), command, EMPTY)
        with pytest.raises(Problem, match="lacks the scope"):
            require_allowed(
                Identity("ci", ("read", "write" if kind.write_scope == "cluster:admin" else "records:write")),
                command,
                EMPTY,
            )
    assert "put" in kind.needs_confirmation or not kind.has_secret


@for_all_kinds
def test_clients_of_other_zones(kind: Kind[Any]) -> None:
    _, state = life_of(kind)["create"]
    view = update_view(ZoneView(readable=frozenset({from_text("example.com")})), state)
    assert (not kind.rows(view)) == EXAMPLES[kind.name].is_hidden
    assert msgspec.msgpack.encode(EXAMPLES[kind.name].spec) not in msgspec.msgpack.encode(dict(kind.rows(view)))


@pytest.mark.parametrize(
    ("name", "other"), [("receiver", "tsig"), ("tsig", "push-token"), ("push-token", "receiver")]
)
def test_sealed_table_of_another_kind(name: str, other: str) -> None:
    assert refusal(EMPTY, KINDS[name].put(EXAMPLES[other].spec)) == "invalid"
