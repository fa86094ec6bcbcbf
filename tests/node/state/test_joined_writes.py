"""Joined writes have the effects that they would have one by one, except for the serial."""

import asyncio
import random
from typing import Any

import dns.message
import dns.rdatatype
import pytest
from msgspec.structs import replace

from node.cluster.cluster import Machine
from node.cluster.write_joiner import WriteJoiner
from node.dns.query import parse
from node.dns.transfer import changes_since, ixfr
from node.state import joined_writes, machine, snapshot
from node.state.apply import hosts
from node.state.apply.push_targets import TARGET
from node.state.apply.quotas import QUOTA
from node.state.model.command import ChangeZone, Command, Entry, PutService, PutZone, RequestId, encode
from node.state.model.command_types import AddRdatas, DeleteRRset, Prerequisite, PutRRset, SignZone, Target
from node.state.model.quota_types import Quota
from node.state.state import Accepted, Applied, Refused, State
from node.zone.budget import LIMITED_STEPS_MAX
from node.zone.name import Name, from_text
from node.zone.rrset import ANY, GENERATED_TYPES, SOA, A
from node.zone.zone import Zone, deltas_since, digest_with, zone_at
from raft.proposal import Committed
from tests.support.state.hosts import put_alias
from tests.support.state.machine import SETTINGS, ZONE, rrset, service
from tests.support.state.signing import KEY, KEYRING, TIME_S, SigningCluster, findings

REVERSE = from_text("2.0.192.in-addr.arpa")
LABELS = (*"abcdefghijkl", "x.a", "y.x.a", "*", "*.b", "www", "ns1", "target")


def put(label: str, address: str = "192.0.2.1", **fields: Any) -> ChangeZone:
    return ChangeZone(ZONE, (PutRRset(rrset(label, "A", address)),), **fields)


def start(*commands: Command) -> State:
    cluster = SigningCluster()
    for command in (PutZone(REVERSE, SETTINGS), put("ns1"), put("target"), *commands):
        assert isinstance(cluster.do(command).result, Accepted)
    return cluster.state


def encode_all(*commands: Command) -> list[bytes]:
    return [encode(Entry(command, 2_000, f"client{number}")) for number, command in enumerate(commands)]


def apply_joined(state: State, parts: list[bytes]) -> Applied:
    return joined_writes.apply(state, state.index + len(parts), joined_writes.join(parts), keyring=KEYRING)


def random_entry(rng: random.Random, state: State) -> bytes:
    label = rng.choice(LABELS)
    name = from_text(label, ZONE)
    address = f"192.0.2.{rng.randint(1, 3)}"
    node = state.zones[ZONE].node(name)
    commands = (
        put(label, address),
        put(label, address, if_index=node.index if node else 0),
        put(label, address, prerequisites=(Prerequisite("name-absent", name),)),
        ChangeZone(ZONE, (AddRdatas(rrset(label, "A", address)), PutRRset(rrset(label, "TXT", '"text"')))),
        ChangeZone(ZONE, (PutRRset(rrset(label, "CNAME", "target")),)),
        ChangeZone(ZONE, (DeleteRRset(name, A),)),
        ChangeZone(ZONE, (DeleteRRset(name, ANY),)),
        ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns.example.net.")),)),
    )
    [command] = rng.choices(commands, (9, 3, 3, 3, 2, 3, 3, 1))
    if rng.random() < 0.3:
        pointer = rrset(f"{rng.randint(1, 9)}.2.0.192.in-addr.arpa.", "PTR", label.replace("*", "any"))
        command = ChangeZone(REVERSE, (PutRRset(pointer),))
    actor = rng.choice(("admin", "tsig:a", "tsig:b"))
    key = rng.randrange(400)
    request_id = rng.choice((RequestId("node", key, b"", 0), RequestId(actor, f"key{key}", b"digest", 0)))
    return encode(Entry(command, 2_000, actor, f"reason {key}", request_id, has_small_budget=actor != "admin"))


def without_serials(values: Any) -> Any:
    return [replace(value, data=value.data | {"serial": ""}) for value in values]


def describe(state: State) -> dict[str, Any]:
    """Return all that writes change, without serials and signatures."""
    zones = (state.zones[ZONE], state.zones[REVERSE])

    def own(rrsets: Any) -> list[Any]:
        return [each for each in rrsets if each.type != SOA and each.type not in GENERATED_TYPES]

    nodes = {
        name: (own(node.rrsets), node.index)
        for zone in zones
        for name, node in zone.nodes.items()
        if own(node.rrsets)
    }
    audit = [state.audit.entries[number] for number in sorted(state.audit.entries)]
    return {
        "index": state.index,
        "nodes": nodes,
        "history": [
            (delta.index, own(delta.removed), own(delta.added)) for zone in zones for delta in zone.history
        ],
        "events": without_serials(state.events[number] for number in sorted(state.events)),
        "audit": [
            replace(entry, events=without_serials(entry.events), request=without_serials([entry.request]))
            for entry in audit
        ],
        "former": state.former_records,
        "removed": [
            sorted((record.name, record.type, record.rdata) for record in delivery.removed_records)
            for delivery in state.deliveries.values()
        ],
        "requests": (dict(state.node_requests.numbers), dict(state.client_requests.numbers)),
        "publishers": (state.services, state.aliases),
    }


SETUPS: dict[str, tuple[Command, ...]] = {
    "plain": (),
    "nsec": (SignZone(ZONE, KEY, TIME_S),),
    "nsec3": (SignZone(ZONE, KEY, TIME_S, nsec3=True),),
    "pushed": (TARGET.put(Target("t1", "rfc2136", "192.0.2.53:53", zones=(ZONE,), records="all")),),
    "followed": (
        PutService(service("192.0.2.9")),
        put_alias(from_text("l", ZONE), ZONE, "target.example.org"),
        ChangeZone(ZONE, (PutRRset(rrset("svc", "HTTPS", "1 c ipv4hint=auto")),)),
    ),
}


@pytest.mark.parametrize("setup", SETUPS)
def test_effects_are_those_of_single_writes(setup: str) -> None:
    rng = random.Random(setup)
    joined = single = start(*SETUPS[setup])
    for _ in range(40):
        parts = [random_entry(rng, joined) for _ in range(rng.randint(2, 7))]
        before = joined
        applied = apply_joined(before, parts)
        joined = applied.state
        for part, result in zip(parts, applied.joined_results, strict=True):
            alone = machine.apply(single, single.index + 1, part, keyring=KEYRING)
            single = alone.state
            assert result == (
                replace(alone.result, serial=result.serial) if type(result) is Accepted else alone.result
            )
        assert describe(joined) == describe(single)
        check_version(before, applied, ZONE)
        check_version(before, applied, REVERSE)
    assert joined.zones[ZONE].serial < single.zones[ZONE].serial - 5
    assert snapshot.digest(snapshot.load(snapshot.dump(joined))) == snapshot.digest(joined)
    if ZONE in joined.signing:
        assert findings(joined.zones[ZONE]) == []


def check_version(before: State, applied: Applied, apex: Name) -> None:
    """Those who follow a zone by its history or by ``Changed`` get the whole difference."""
    old = before.zones[apex]
    new = applied.state.zones[apex]
    assert new.digest == digest_with(0, new.iter_rrsets())
    assert deltas_since(new, before.index, old.digest) == list(changes_since(new, old.serial) or ())
    added = sum(digest for zone, digest in applied.changed.digests if zone == apex)
    assert (old.digest + added - new.digest) % 2**128 == 0
    differing = {each.name for each in set(old.iter_rrsets()) ^ set(new.iter_rrsets())}
    assert differing <= {name for _, name in applied.changed.names}


def test_writes_to_two_zones_in_turn_share_a_serial_in_each() -> None:
    """A DHCP server writes the address and the pointer of each lease."""
    pointers = [
        ChangeZone(REVERSE, (PutRRset(rrset(f"{n}.2.0.192.in-addr.arpa.", "PTR", "a")),)) for n in (1, 2)
    ]
    results = apply_joined(start(), encode_all(put("a"), pointers[0], put("b"), pointers[1])).joined_results
    assert [result.serial for result in results] == [4, 2, 4, 2]


def test_writes_share_a_serial_beside_a_refused_one() -> None:
    state = start()
    applied = apply_joined(state, encode_all(put("a"), put("b", if_index=99), put("target"), put("c")))
    serial = state.zones[ZONE].serial + 1
    first = state.index + 1
    assert applied.joined_results == (
        Accepted(first, True, serial),
        Refused(first + 1, "precondition", "the record does not exist"),
        Accepted(first + 2, False, serial),
        Accepted(first + 3, True, serial),
    )
    between = zone_at(applied.state.zones[ZONE], first)
    assert between.serial == serial
    assert between.get(from_text("c", ZONE), A) is None


def test_secondary_gets_joined_writes_as_one_version() -> None:
    state = start(*(put(f"n{number}") for number in range(9)))
    old = state.zones[ZONE].serial
    for labels in ("ab", "cd"):
        state = apply_joined(state, encode_all(*map(put, labels))).state
    zone = state.zones[ZONE]
    query = parse(dns.message.make_query("example.org", "IXFR").to_wire())
    [packet] = ixfr(query, zone, zone.get(ZONE, SOA), old)
    records = dns.message.from_wire(packet, one_rr_per_rrset=True).answer
    shown = [
        each[0].serial - old if each.rdtype == dns.rdatatype.SOA else each.name[0].decode() for each in records
    ]
    assert shown == [2, 0, 1, "a", "b", 1, 2, "c", "d", 2]


def test_part_of_a_version_is_not_taken_for_all_of_it() -> None:
    state = start()
    zone: Zone = apply_joined(state, encode_all(put("a"), put("b"))).state.zones[ZONE]
    assert changes_since(replace(zone, history=zone.history[-1:]), state.zones[ZONE].serial) is None


def test_quota_refuses_only_the_write_beyond_it() -> None:
    records = start().zones[ZONE].record_count
    state = start(QUOTA.put(Quota("zone", "example.org", (("records", records + 1),))))
    results = apply_joined(state, encode_all(put("a"), put("b"))).joined_results
    assert [type(result) for result in results] == [Accepted, Refused]


@pytest.mark.parametrize(("count", "reserved"), [(3, 2), (joined_writes.WRITES_MAX + 1, 99)])
def test_entry_without_its_indexes_or_with_too_many_writes_is_refused(count: int, reserved: int) -> None:
    state = start()
    data = joined_writes.join(encode_all(*(put(f"n{number}") for number in range(count))))
    applied = joined_writes.apply(state, state.index + reserved, data)
    assert isinstance(applied.result, Refused)
    assert applied.state.zones is state.zones


def test_older_format_refuses_joined_writes() -> None:
    assert isinstance(apply_joined(replace(start(), format=5), encode_all(put("a"), put("b"))).result, Refused)


def test_later_deletion_makes_no_room_in_the_quota() -> None:
    records = start().zones[ZONE].record_count
    state = start(QUOTA.put(Quota("zone", "example.org", (("records", records),))))
    deletion = ChangeZone(ZONE, (DeleteRRset(from_text("target", ZONE), A),))
    results = apply_joined(state, encode_all(put("a"), deletion)).joined_results
    assert [type(result) for result in results] == [Refused, Accepted]


def start_with_followers(target: str) -> State:
    names = (from_text(f"alias{number}", ZONE) for number in range(40))
    return start(put("*.w"), *(put_alias(name, ZONE, f"{target}.example.org") for name in names))


@pytest.mark.parametrize(("label", "target"), [("target", "target"), ("*.w", "x.w"), ("y.x.w", "x.w")])
def test_quick_writes_do_no_more_work_if_joined(
    label: str, target: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The followers of a name have a budget of their own, which no client would pay for."""
    state = start_with_followers(target)
    refreshed = []
    refresh = hosts.refresh_hosts
    monkeypatch.setattr(hosts, "refresh_hosts", lambda *arguments: refreshed.append(refresh(*arguments)))
    parts = [
        encode(Entry(command, 2_000, has_small_budget=True, is_quick=True))
        for command in (put(label, "192.0.2.2"), put("b"))
    ]
    machine.apply(state, state.index + 1, parts[0])
    alone = len(refreshed)
    assert alone
    apply_joined(state, parts)
    assert len(refreshed) == 2 * alone


def test_costly_writes_get_their_own_entries() -> None:
    """No heartbeats are sent within an entry. The quick write at the end must not lose its turn."""
    state = start_with_followers("target")
    parts = encode_all(*(put("target", f"192.0.2.{number}") for number in range(2, 25)))
    parts.append(encode(Entry(put("a"), 2_000, has_small_budget=True, is_quick=True)))
    steps = []

    def submit(data: bytes, _timeout_s: float, spacers: int, waiter: Any) -> None:
        nonlocal state
        applied = joined_writes.apply(state, state.index + 1 + spacers, data)
        state = applied.state
        steps.append(applied.steps)
        waiter.set_result(Committed(state.index, applied.joined_results or applied.result))

    async def propose() -> list[Any]:
        joiner = WriteJoiner(submit, lambda: state.format)
        return await asyncio.gather(*(joiner.propose(part, 1.0) for part in parts))

    first_index = state.index + 1
    outcomes = asyncio.run(propose())
    assert max(steps) < LIMITED_STEPS_MAX // 2
    assert {type(outcome.result) for outcome in outcomes} == {Accepted}
    assert outcomes[-1].index == first_index + 23
    assert state.zones[ZONE].get(from_text("target", ZONE), A) == rrset("target", "A", "192.0.2.24")


def test_each_write_pays_for_its_own_work() -> None:
    replica = Machine(lambda _changed: None)
    replica.state = start_with_followers("target")
    index = replica.state.index + 2
    replica.apply(index, joined_writes.join(encode_all(put("target", "192.0.2.2"), put("a"))))
    assert replica.costs_s[index - 1] > 10 * replica.costs_s[index]
