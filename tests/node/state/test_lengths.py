"""Every text and list of a command has a limit where the command is applied, and so for every API.

The test finds the fields by the types of the commands. It makes each one very long in a command
that is accepted otherwise. Commands that only the nodes propose are left out: refusing one of those
could stop a failover.
"""

from collections.abc import Iterator
from functools import cache
from typing import Any, get_args, get_origin, get_type_hints

import msgspec
import pytest
from msgspec.structs import replace

from node.health.check import Check, Part
from node.health.service import Endpoint, HostName
from node.imports.zone_backup import ZoneBackup
from node.imports.zone_restore import ZoneRestore
from node.state import snapshot
from node.state.all_kinds import KINDS
from node.state.apply.classes import CLASS
from node.state.changes import plan
from node.state.machine import apply
from node.state.memory import added_bytes, zone_bytes
from node.state.model.class_types import ClientClass, DeleteClassMap
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    Entry,
    FirstHealth,
    PutEndpoint,
    PutService,
    PutZone,
    RequestId,
    StageImport,
    encode,
)
from node.state.model.command_base import command_classes
from node.state.model.command_types import (
    AddRdatas,
    ClearOverrides,
    ControlPush,
    DeleteRRset,
    EndHolds,
    EndpointKey,
    Prerequisite,
    PutRRset,
    PutUser,
    RevokeUserTokens,
    SetOverrides,
)
from node.state.model.secondary_types import RequestRefresh
from node.state.state import Accepted, Applied, State
from node.zone.name import from_text
from node.zone.rrset import COMMENT_CHARACTERS_MAX, A, WrittenComment, WrittenForm
from node.zone.zone import with_new_rrsets
from raft.formats import FORMAT
from tests.support.kind_examples import EXAMPLES
from tests.support.releases.variations import iter_parts, replaced, resized
from tests.support.state.commands import accept, refusal, restored
from tests.support.state.examples import HISTORY, KEYRING
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service

LONG_TEXT = 300_000
LONG_LIST = 10_001
EXEMPT = {
    "ClassMap.data": "its own limit is 3 MiB",
    "PutZone.rrsets": "the budget of an entry and the zone's quota limit them",
    "WrittenForm": "its own limit is 256 KiB",
    "PutUser.totp": "the node makes it",
    "RestorePieces": "only the first start reads a backup, which may be of any size",
    "Seed.zones": "the size of cluster.toml is limited",
    "Seed.services": "the size of cluster.toml is limited",
    "Seed.objects": "the size of cluster.toml is limited",
    "Put.spec": "the fields of the specs are tested",
    "User": "users are written with PutUser",
}

OTHER = from_text("other.test")
RECORDS = rrset("new", "A", "192.0.2.1", "192.0.2.2")
ONE, TWO = RECORDS.rdatas
WRITTEN = WrittenForm(((ONE, "192.0.2.1"),), (WrittenComment("a", "b", 1),))
HOST = HostName("lb.other.example")
LOOKUPS: dict[str, Any] = {"first_addresses": ((HOST.text, ("192.0.2.8",)),), "first_ttls": ((HOST.text, 30),)}
ENDPOINTS = (EndpointKey(WWW, "192.0.2.1"),)
CHECKS = (
    Check("https", 443, "/", "POST", "a.test", ((200, 200),), "ok", (("X-A", "b"),), body="a", credentials="a"),
    Check("composite", 0, parts=(Part(Check("tcp", 22, send="a", expect="b")),), min_passing=1),
    Check("exec", 0, command="a"),
)


def put_example(kind: str, **values: Any) -> Command:
    return KINDS[kind].put(replace(EXAMPLES[kind].spec, **values), force=True)


FURTHER_COMMANDS = (
    *(PutService(replace(service("192.0.2.1", "192.0.2.2"), check=check)) for check in CHECKS),
    PutService(
        service("192.0.2.1", fqdn=from_text("api", ZONE), fallback=(HOST,), when_down="fallback"),
        limited=("192.0.2.1",),
        first_health=(FirstHealth("192.0.2.1"),),
        **LOOKUPS,
    ),
    PutEndpoint(WWW, Endpoint(HOST, probe_from=("ns1",), tags=("a",)), **LOOKUPS),
    CLASS.put(ClientClass("lab")),
    PutEndpoint(WWW, Endpoint("192.0.2.1", class_addresses=("lab=10.0.0.1",))),
    PutZone(OTHER, SETTINGS, (replace(RECORDS, name=OTHER),), limited=(OTHER,), **LOOKUPS),
    StageImport("four", OTHER, 0, (DeleteRRset(OTHER, A),)),
    CommitImport(OTHER, "four", 1, limited=(OTHER,), **LOOKUPS),
    ChangeZone(
        ZONE, (PutRRset(replace(RECORDS, comments=((ONE, "a"),), written=WRITTEN)),), limited=(WWW,), **LOOKUPS
    ),
    ChangeZone(
        ZONE,
        (PutRRset(replace(RECORDS, rdatas=(ONE,), disabled_rdatas=(TWO,))),),
        (Prerequisite("rrset-equals", RECORDS.name, A, RECORDS.rdatas),),
    ),
    SetOverrides(ENDPOINTS, "drain", cleared=(EndpointKey(WWW, "192.0.2.2"),), sites=("fra",)),
    ClearOverrides(ENDPOINTS),
    EndHolds(ENDPOINTS),
    ControlPush("knot", "pause"),
    PutUser("bob", ("read",), password="", subject="issuer 1"),
    RevokeUserTokens("alice", ("laptop",)),
    DeleteClassMap("regions"),
    put_example("schedule", writable_zones=(ZONE,)),
    RequestRefresh((EXAMPLES["secondary-zone"].spec.name,)),
    put_example("catalog", groups=(("b.*", "group"),), secondaries=("192.0.2.53:53",)),
    BatchCommand((KINDS["target"].delete("knot"),)),
)


def iter_types(hint: Any) -> Iterator[Any]:
    yield get_origin(hint) or hint
    for argument in get_args(hint):
        yield from iter_types(argument)


def list_fields() -> list[str]:
    """Return the fields with texts, bytes or lists, such as ``RRset.comments``. ``bad_name`` checks domain names."""
    structs: list[Any] = [command for command in command_classes() if not command.is_automatic]
    structs += [kind.spec for kind in KINDS.values()]
    fields = set()
    for struct in structs:
        hints = get_type_hints(struct)
        for name in struct.__struct_fields__:
            types = [type_ for type_ in iter_types(hints[name]) if isinstance(type_, type)]
            structs += [type_ for type_ in types if issubclass(type_, msgspec.Struct) and type_ not in structs]
            if {str, bytes, tuple, list, dict} & set(types) and struct.__name__ not in EXEMPT:
                fields.add(f"{struct.__name__}.{name}")
    return sorted(fields - set(EXEMPT))


def run(state: State, command: Command) -> Applied:
    """Apply a command with a request ID, so that a refusal is stored, too."""
    request_id = RequestId("test", state.index, b"", state.index)
    entry = Entry(command, 1_000, "test", request_id=request_id, allow_empty=True)
    return apply(state, state.index + 1, encode(entry), keyring=KEYRING)


@cache
def accepted_commands() -> list[tuple[State, Command]]:
    """Return commands, each with a State that accepts it."""
    state = State(format=FORMAT)
    accepted = []
    for command in (*HISTORY, *FURTHER_COMMANDS):
        applied = run(state, command)
        assert isinstance(applied.result, Accepted), applied.result
        accepted.append((state, command))
        state = applied.state
    return accepted


def iter_long_values(value: Any) -> Iterator[Any]:
    if isinstance(value, str | bytes):
        yield resized(value, LONG_TEXT)
    elif isinstance(value, tuple) and len(set(map(type, value))) == 1:
        yield resized(value, LONG_LIST)
        yield value[:1] * LONG_LIST


def stored_bytes(state: State) -> int:
    return sum(map(len, snapshot.dump(state, is_sorted=False)))


@pytest.mark.parametrize("field", list_fields())
def test_long_value_is_not_stored(field: str) -> None:
    tried = set()
    for state, command in accepted_commands():
        for part in list(iter_parts(command))[1:]:
            struct, name, *item_types = part.field
            case: tuple[Any, ...] = (
                type(command),
                type(part.value),
                bool(part.value),
                part.path[-1],
                *item_types,
            )
            if isinstance(command, PutService):  # each kind of check has its own rules
                case += (command.service.check.kind,)
            if f"{struct.__name__}.{name}" != field or case in tried:
                continue
            for value in iter_long_values(part.value):
                tried.add(case)
                usual = run(state, command).state
                after = run(state, replaced(command, part.path, value)).state
                assert stored_bytes(after) - stored_bytes(usual) < 10_000, (type(command), part.path)
    assert tried, "add a command with this field to FURTHER_COMMANDS"


LONG_COMMENT = replace(RECORDS, comments="x" * (COMMENT_CHARACTERS_MAX + 1))


def test_limit_of_a_comment(cluster: MemoryCluster) -> None:
    single = replace(LONG_COMMENT, rdatas=(ONE,))
    assert "at most 255 characters, not 256" in refusal(cluster, ChangeZone(ZONE, (PutRRset(single),)))
    accept(cluster, ChangeZone(ZONE, (PutRRset(replace(single, comments="x" * 255)),)))


def test_file_with_a_long_comment_is_refused() -> None:
    request = plan.encode(plan.DesiredState((PutZone(ZONE, SETTINGS, (LONG_COMMENT,)),)))
    with pytest.raises(plan.BadPlanRequest, match="at most 255 characters"):
        plan.decode(request, lambda: None)


def test_stored_long_comment_stops_nothing(cluster: MemoryCluster) -> None:
    zone = with_new_rrsets(cluster.state.zones[ZONE], [LONG_COMMENT], 1)
    state = replace(cluster.state, zones=cluster.state.zones.set(ZONE, zone))
    cluster.state = restored(snapshot.load(snapshot.dump(state)))
    assert cluster.state.zones[ZONE].get(RECORDS.name, A) == LONG_COMMENT

    accept(cluster, ChangeZone(ZONE, (AddRdatas(rrset("new", "A", "192.0.2.3")),)))
    edited = cluster.state.zones[ZONE].get(RECORDS.name, A)
    assert edited is not None
    assert edited.comment_texts == ["x" * 255]

    restore = ZoneRestore(State(), ZoneBackup(ZONE, 0, tuple(zone.iter_rrsets())), KEYRING, 0, 1)
    assert restore.problems == ["a long comment at new.example.org is shortened"]


def test_common_comment_counts_before_it_is_copied(cluster: MemoryCluster) -> None:
    plain = rrset("new", "A", *(f"192.0.2.{number}" for number in range(200)))
    accept(cluster, ChangeZone(ZONE, (PutRRset(plain),)))
    commenting = ChangeZone(ZONE, (AddRdatas(replace(plain, comments="x" * 255)),))
    assert added_bytes(cluster.state, commenting) > 200 * 255

    accept(cluster, commenting)
    assert added_bytes(cluster.state, commenting) == 0
    assert added_bytes(cluster.state, ChangeZone(ZONE, (AddRdatas(plain),))) == 0

    before = zone_bytes(cluster.state.zones[ZONE])
    accept(cluster, ChangeZone(ZONE, (AddRdatas(rrset("new", "A", "198.51.100.1")),)))
    assert zone_bytes(cluster.state.zones[ZONE]) < 1.5 * before
