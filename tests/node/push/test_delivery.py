"""The numbered rules of ``node.push.delivery``, with a server in memory."""

import itertools
from collections.abc import Collection, Iterator, Sequence
from typing import Any
from unittest.mock import AsyncMock

import pytest

from node.push.delivery import READINGS_MAX, DeliveryOptions, PushReplacement, ServerRRsets, deliver
from node.push.desired_rrsets import DesiredRRset, Key, ZonePlan
from node.push.errors import PushError
from node.zone.name import Name, from_text
from node.zone.rrset import CNAME, A, RRset
from tests.support.push.memory_target import (
    WWW,
    ZONE,
    MemoryClient,
    MemoryServer,
    addresses,
    rrset,
    run_virtually,
)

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

    async def check_current() -> None:
        pass

    delivery = deliver(client, ZonePlan(ZONE, rrsets), DeliveryOptions(plan, **options), check_current)
    result = run_virtually(delivery)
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
