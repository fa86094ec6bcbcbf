"""The numbered rules of ``node.push.delivery``, with a server in memory."""

import asyncio
import itertools
import threading
from collections.abc import Collection, Iterator, Sequence
from typing import Any
from unittest.mock import AsyncMock

import pytest

from node.push import delivery, planning
from node.push.comparison import compare
from node.push.delivery import (
    READINGS_MAX,
    DeliveryOptions,
    FormerTtls,
    PushReplacement,
    ServerRRsets,
    Suspects,
    deliver,
    plan_of,
    sentinel_name,
    sentinel_rrset,
)
from node.push.desired_rrsets import DesiredRRset, Key, ZonePlan
from node.push.errors import PushError
from node.push.planning import plan_zones
from node.state.model.command import PutService
from node.zone.name import Name, from_text
from node.zone.rrset import ANY, CNAME, TXT, A, RRset
from tests.support.push.memory_target import (
    WWW,
    ZONE,
    Log,
    MemoryClient,
    MemoryServer,
    addresses,
    rrset,
    run_virtually,
    service,
    target,
)
from tests.support.push.rfc2136_client import no_guard

OURS = "192.0.2.1"
WITHDRAWN = "192.0.2.2"
FOREIGN = "192.0.2.3"
DESIRED = DesiredRRset(WWW, A, 60, addresses(OURS), owned=addresses(OURS, WITHDRAWN))
OURS_AND_FOREIGN = {
    "A": (OURS, FOREIGN),
    "TXT": ("ours", "foreign"),
    "CNAME": ("ours.example.net.", "foreign.example.net."),
    "DNAME": ("ours.example.net.", "foreign.example.net."),
    "NS": ("ours.example.net.", "foreign.example.net."),
}


class Client(MemoryClient):
    """Reads the whole zone, so that it sees CNAMEs and delegations, as real clients do."""

    def __init__(self, *present: RRset) -> None:
        super().__init__(MemoryServer(), "ns1")
        for records in present:
            self.server.put(records)

    async def read(self, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        return dict(self.server.rrsets)


def push(client: Client, *rrsets: DesiredRRset, plan: int = 1, **options: Any) -> dict[Name, str]:
    """Deliver the RRsets, and return the error codes of those that failed."""
    result = run_virtually(deliver(client, ZonePlan(ZONE, rrsets), DeliveryOptions(plan, **options), no_guard))
    return {name: error.code for (name, _), error in result.failed.items()}


@pytest.mark.parametrize(("own", "expected"), [("addresses", [OURS, FOREIGN]), ("name", [OURS])])
def test_foreign_records_stay_unless_we_own_the_name(own: str, expected: list[str]) -> None:
    client = Client(rrset("www", "A", WITHDRAWN, FOREIGN))
    assert push(client, DESIRED, own=own) == {}
    assert client.server.rdatas() == addresses(*expected)


def test_foreign_records_keep_their_ttl_when_our_last_one_is_withdrawn() -> None:
    client = Client(rrset("www", "A", WITHDRAWN, FOREIGN, ttl=3600))
    assert push(client, DesiredRRset(WWW, A, 0, (), owned=addresses(WITHDRAWN))) == {}
    assert client.server.rrsets == {(WWW, A): rrset("www", "A", FOREIGN, ttl=3600)}


def iter_plans() -> Iterator[dict[str, str]]:
    """Yield each way to publish or withdraw our records of one or two types at a name."""
    for count in (1, 2):
        for types in itertools.combinations(OURS_AND_FOREIGN, count):
            for actions in itertools.product(("publish", "withdraw"), repeat=count):
                yield dict(zip(types, actions, strict=True))


def make_desired(type_: str, action: str) -> DesiredRRset:
    ours = rrset("www", type_, OURS_AND_FOREIGN[type_][0])
    return DesiredRRset(WWW, ours.type, 60, ours.rdatas if action == "publish" else (), owned=ours.rdatas)


@pytest.mark.parametrize("own", ["addresses", "name"])
@pytest.mark.parametrize("foreign_type", OURS_AND_FOREIGN)
def test_foreign_records_of_any_type_are_deleted_only_as_documented(foreign_type: str, own: str) -> None:
    foreign = rrset("www", foreign_type, OURS_AND_FOREIGN[foreign_type][1])
    for plan in iter_plans():
        client = Client(foreign)
        push(client, *(make_desired(type_, action) for type_, action in plan.items()), own=own)

        if own == "name":
            is_in_the_way = foreign_type == "CNAME" and "publish" in plan.values()
            is_deleted = foreign_type in plan or is_in_the_way
        else:
            is_deleted = foreign_type in ("CNAME", "DNAME") and plan.get(foreign_type) == "publish"
        assert (foreign.rdatas[0] not in client.server.rdatas(WWW, foreign.type)) == is_deleted, plan


@pytest.mark.parametrize(
    ("name", "type_", "code"), [("www", "NS", "delegated"), ("@", "DNAME", "dname"), ("www", "CNAME", "cname")]
)
def test_record_fails_if_a_foreign_one_is_in_its_way(name: str, type_: str, code: str) -> None:
    client = Client(rrset(name, type_, "example.net."))
    assert push(client, DESIRED) == {WWW: code}
    assert client.server.updates == []


def test_our_cname_is_replaced_in_one_message() -> None:
    cname = rrset("www", "CNAME", "example.net.")
    client = Client(cname)
    client.batch_max = 1
    assert push(client, DESIRED, DesiredRRset(WWW, CNAME, 0, (), owned=cname.rdatas)) == {}
    assert client.server.history == [{(WWW, A): rrset("www", "A", OURS)}]


def test_rrset_is_read_again_after_a_conflict() -> None:
    class OvertakenClient(Client):
        async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
            self.server.put(rrset("www", "A", FOREIGN))
            await super().replace(zone, replacements)

    client = OvertakenClient()
    assert push(client, DESIRED) == {}
    assert client.server.rdatas() == addresses(OURS, FOREIGN)


def test_refused_message_is_split() -> None:
    mail = from_text("mail", ZONE)
    client = Client()
    client.server.refused.add(mail)
    assert push(client, DesiredRRset(mail, A, 60, addresses(OURS)), DESIRED) == {mail: "refused"}
    assert client.server.rdatas() == addresses(OURS)


def test_ignored_change_fails() -> None:
    class IgnoredClient(Client):
        async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
            pass

    assert push(IgnoredClient(), DESIRED) == {WWW: "not-applied"}


def test_fence_stops_an_older_plan() -> None:
    client = Client()
    assert push(client, DESIRED, plan=2, fence=True) == {}
    with pytest.raises(PushError, match="has plan 2, newer than 1"):
        push(client, DESIRED, plan=1, fence=True)


def test_attempts_after_conflicts_are_limited() -> None:
    client = Client()
    client.replace = AsyncMock(side_effect=PushError("conflict", "conflict", "somebody was faster"))
    assert list(push(client, DESIRED)) == [WWW]
    assert client.replace.await_count == READINGS_MAX


@pytest.mark.parametrize(
    ("code", "rdatas", "failed"),
    [("type", addresses(OURS), {WWW: "type"}), ("type", (), {}), ("refused", (), {WWW: "refused"})],
)
def test_unreadable_rrset_fails_unless_an_unknown_type_is_removed(
    code: str, rdatas: tuple[bytes, ...], failed: dict[Name, str]
) -> None:
    client = Client()
    client.read = AsyncMock(return_value={(WWW, A): PushError("permanent", code, "no", scope="records")})
    assert push(client, DesiredRRset(WWW, A, 60, rdatas)) == failed


MAIL = from_text("mail", ZONE)
DESIRED_MAIL = DesiredRRset(MAIL, A, 60, addresses(OURS))


def test_contended_name_does_not_stop_others() -> None:
    class ContendedClient(Client):
        async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
            if any(change.name == WWW for change in replacements):
                raise PushError("conflict", "conflict", "somebody was faster")
            await super().replace(zone, replacements)

    client = ContendedClient()
    assert push(client, DESIRED_MAIL, DESIRED) == {WWW: "contended"}
    assert client.server.rdatas(MAIL) == addresses(OURS)


@pytest.mark.parametrize(("rrsets", "failed_name"), [((), sentinel_name(ZONE)), ((DESIRED,), WWW)])
def test_key_that_may_not_write_the_fence_fails(rrsets: tuple[DesiredRRset, ...], failed_name: Name) -> None:
    client = Client()
    client.server.refused.add(sentinel_name(ZONE))
    assert push(client, *rrsets, fence=True) == {failed_name: "refused"}


def test_glue_of_our_delegation_is_sent_again_after_a_conflict() -> None:
    class OvertakenClient(Client):
        async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
            self.server.put(rrset("ns.www", "A", FOREIGN))
            await super().replace(zone, replacements)

    delegation = rrset("www", "NS", "ns.www")
    glue = DesiredRRset(from_text("ns.www", ZONE), A, 60, addresses(OURS))
    client = OvertakenClient(delegation)
    assert push(client, DesiredRRset(WWW, delegation.type, 60, delegation.rdatas), glue) == {}
    assert client.server.rdatas(glue.name) == addresses(OURS, FOREIGN)


def test_refused_type_does_not_stop_the_addresses_at_its_name() -> None:
    class AddressClient(Client):
        async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
            if any(change.type != A for change in replacements):
                raise PushError("permanent", "refused", "only addresses", scope="records")
            await super().replace(zone, replacements)

    client = AddressClient()
    assert push(client, DESIRED, make_desired("TXT", "publish")) == {WWW: "refused"}
    assert client.server.rdatas() == addresses(OURS)


def test_fence_goes_with_each_message_and_counts_for_its_size() -> None:
    client = Client()
    client.batch_max = 2
    rrsets = [DesiredRRset(from_text(name, ZONE), A, 60, addresses(OURS)) for name in "abcdef"]
    assert push(client, *rrsets, fence=True) == {}
    assert client.server.updates == [("ns1", 2)] * 6


@pytest.mark.parametrize(("raise_fence", "plan", "sizes"), [(True, 2, [2, 1]), (False, 1, [2])])
def test_new_plan_raises_the_fence_even_if_no_record_changes(
    raise_fence: bool, plan: int, sizes: list[int]
) -> None:
    """Otherwise a delayed update could undo it. A mere reading of the target leaves the fence alone."""
    client = Client()
    push(client, DESIRED, plan=1, fence=True)
    for _ in range(2):
        push(client, DESIRED, plan=2, fence=True, raise_fence=raise_fence)
    assert plan_of(client.server.rrsets[sentinel_name(ZONE), TXT]) == plan
    assert [size for _, size in client.server.updates] == sizes


def test_name_of_the_sentinel_is_an_ordinary_one_without_a_fence() -> None:
    client = Client()
    assert push(client, DesiredRRset(sentinel_name(ZONE), A, 60, addresses(OURS))) == {}
    assert client.server.rdatas(sentinel_name(ZONE)) == addresses(OURS)


def test_conflict_at_the_fence_does_not_count_as_a_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another node has just pushed an older plan. Each part of a split message would meet the same conflict."""

    class OvertakenClient(Client):
        async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
            self.server.put(sentinel_rrset(sentinel_name(zone), 1))
            await super().replace(zone, replacements)

    monkeypatch.setattr(delivery, "REFUSED_MAX", 1)
    mail = DesiredRRset(from_text("mail", ZONE), A, 60, addresses(OURS))
    assert push(OvertakenClient(), mail, DESIRED, plan=2, fence=True) == {}


@pytest.mark.parametrize("text", ["rank=9", "plan=x", "plan=" + "9" * 20])
def test_unreadable_fence_stops_nothing(text: str) -> None:
    assert push(Client(rrset("_quorumdns", "TXT", text)), DESIRED, fence=True) == {}


def test_change_that_cannot_be_read_back_fails() -> None:
    client = Client()
    error = PushError("permanent", "unreadable", "no", scope="records")
    client.read = AsyncMock(side_effect=[{}, {(WWW, A): error}])
    assert push(client, DESIRED) == {WWW: "unreadable"}


def test_refused_records_take_turns_after_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the refusals could use up each delivery before a failover is sent."""
    monkeypatch.setattr(delivery, "REFUSED_MAX", 1)
    client = Client()
    client.batch_max = 1
    refused = [DesiredRRset(from_text(name, ZONE), A, 60, addresses(OURS)) for name in ("a", "b")]
    client.server.refused = {desired.name for desired in refused}
    suspects: Suspects = {}
    for attempt in (1, 2, 3):
        run_virtually(
            deliver(client, ZonePlan(ZONE, (*refused, DESIRED)), DeliveryOptions(1), no_guard, suspects)
        )
        assert client.server.refusals == attempt
    assert client.server.rdatas() == addresses(OURS)


def test_replaced_records_beyond_the_limit_count_for_their_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    """The report must fit into a log entry."""
    monkeypatch.setattr(delivery, "FORMER_MAX", 1)
    client = Client(rrset("mail", "A", WITHDRAWN, ttl=300), rrset("www", "A", WITHDRAWN, ttl=900))
    former: FormerTtls = {}
    plan = ZonePlan(ZONE, (DESIRED_MAIL, DESIRED))
    run_virtually(deliver(client, plan, DeliveryOptions(1, "name"), no_guard, former=former))
    assert former == {(ZONE, MAIL, A, *addresses(WITHDRAWN)): 300, (ZONE, ZONE, ANY, b""): 900}


def test_comparison_without_any_zone_says_so() -> None:
    with pytest.raises(PushError, match="there are no zones to compare"):
        run_virtually(compare(Client(), Log().state, target(zones=()), 60))


def test_comparison_of_services_needs_no_zone_in_the_cluster() -> None:
    log = Log(PutService(service(OURS)))
    log.vote(OURS, up=True)
    comparison = run_virtually(compare(Client(), log.state, target(zones=()), 60))
    assert [change.key for _, change in comparison.changes] == [(WWW, A)]


def test_large_zone_is_planned_outside_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise it would hold up the node's other work."""
    threads = []
    monkeypatch.setattr(planning, "_LARGE", 1)
    monkeypatch.setattr(planning, "desired_rrsets", lambda *_: threads.append(threading.current_thread()))
    asyncio.run(plan_zones(Log(zones=True).state, target(records="all"), 0))
    (thread,) = threads
    assert thread is not threading.current_thread()
