"""What dynamic updates make of a server's zone, whose wildcards, aliases and delegations may mislead a query."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple
from unittest.mock import AsyncMock, Mock

import dns.message
import dns.opcode
import dns.query
import dns.rcode
import dns.rdatatype
import pytest

from node.config.tsig import TsigSecret
from node.dns_client import ServerAddress
from node.push import rfc2136
from node.push.delivery import DeliveryOptions, DeliveryResult, RecordKey, deliver
from node.push.desired_rrsets import DesiredRRset, Key, ZonePlan
from node.push.errors import PushError
from node.push.rfc2136 import Rfc2136
from node.state.terms import UNWRITABLE
from node.zone.name import relative_text
from tests.support.push.memory_name_server import APEX, MemoryNameServer, parse_line
from tests.support.push.memory_target import AAAA, WWW, ZONE, A, rrset, run_virtually
from tests.support.push.rfc2136_client import no_guard
from tests.support.push.servers import KEY_NAME, SECRET

ADDRESS = "192.0.2.53:53"
OLD = "www 60 A 192.0.2.1"
NEW = "www 60 A 192.0.2.2"
FOREIGN = "www 60 A 198.51.100.7"
TEXT = 'www 60 TXT "text"'
DELEGATION = "sub 60 NS ns.sub"
GLUE = "ns.sub 60 A 192.0.2.1"
BELOW = "www.sub 60 A 192.0.2.2"
LONG_NAME = ".".join(["x" * 60] * 3)


def make_plan(published: Iterable[str], withdrawn: Iterable[str] = ()) -> ZonePlan:
    """Return the plan for these lines of a zone file."""
    rrsets: dict[Key, DesiredRRset] = {}
    for lines, is_published in ((withdrawn, False), (published, True)):
        for line in lines:
            name, ttl, type_, text = line.split(maxsplit=3)
            record = rrset(name, type_, text)
            key = record.name, record.type
            before = rrsets.get(key, DesiredRRset(*key, 0, ()))
            rdatas = before.rdatas + record.rdatas if is_published else ()
            rrsets[key] = DesiredRRset(*key, int(ttl), rdatas, before.owned + record.rdatas)
    return ZonePlan(ZONE, tuple(rrsets[key] for key in sorted(rrsets)))


def push(plan: ZonePlan) -> DeliveryResult:
    return asyncio.run(deliver(Rfc2136(ADDRESS), plan, DeliveryOptions(1), no_guard))


def list_failures(result: DeliveryResult) -> list[str]:
    return [f"{relative_text(name, ZONE)} {error.code}" for (name, _), error in result.failed.items()]


def is_update(request: dns.message.Message) -> bool:
    return request.opcode() == dns.opcode.UPDATE


class Change(NamedTuple):
    """The lines of a server's zone that stay, go and come; or how those that should come fail."""

    kept: tuple[str, ...] = ()
    withdrawn: tuple[str, ...] = ()
    published: tuple[str, ...] = (NEW,)
    failure: str = ""


CHANGES = {
    "failover": Change((FOREIGN, TEXT), (OLD,)),
    "removal": Change((TEXT,), (OLD,), ()),
    "response that needs TCP": Change(tuple(f"www 60 A 198.51.100.{number}" for number in range(40)), (OLD,)),
    "wildcard": Change(("* 60 A 198.51.100.7",)),
    "wildcard with our address": Change(("* 60 A 192.0.2.2",)),
    "wildcard CNAME": Change(("* 60 CNAME example.net.",)),
    "wildcard CNAME that leads to the name": Change(("* 60 CNAME www",)),
    "wildcard CNAME that loops": Change(("* 60 CNAME nowhere",), (OLD,)),
    "our CNAME": Change((), ("www 60 CNAME example.net.",)),
    "our CNAME, then both families": Change(
        (), ("www 60 CNAME example.net.",), (NEW, "www 60 AAAA 2001:db8::1")
    ),
    "CNAME to the apex": Change(("@ 60 A 192.0.2.1", "www 60 CNAME @"), failure="www cname"),
    "our CNAME that loops": Change((), ("www 60 CNAME www",)),
    "foreign CNAME": Change(("www 60 CNAME host", "host 60 A 192.0.2.2"), failure="www cname"),
    "foreign CNAME that loops": Change(("www 60 CNAME www",), failure="www cname"),
    "CNAME into a delegation": Change(("www 60 CNAME www.sub", DELEGATION), failure="www cname"),
    "CNAME into a DNAME": Change(("www 60 CNAME www.sub", "sub 60 DNAME example.net."), failure="www cname"),
    "DNAME at the name": Change(("www 60 DNAME example.net.",), (OLD,)),
    "DNAME above": Change(("sub 60 DNAME example.net.",), (), (BELOW,), "www.sub dname"),
    "DNAME at the apex": Change(("@ 60 DNAME example.net.",), failure="www dname"),
    "DNAME that makes the name too long": Change(
        (f"sub 60 DNAME {LONG_NAME}.",), (), (f"{LONG_NAME}.sub 60 A 192.0.2.2",), f"{LONG_NAME}.sub dname"
    ),
    "our DNAME": Change((), ("sub 60 DNAME example.net.",), ("sub 60 DNAME example.com.",)),
    "foreign delegation": Change((DELEGATION,), (), (BELOW,), "www.sub delegated"),
    "removal below a foreign delegation": Change((DELEGATION,), (GLUE,), ()),
    "new delegation": Change((), (), (DELEGATION, GLUE, "ns.sub 60 AAAA 2001:db8::1")),
    "new glue": Change((), (DELEGATION, GLUE), (DELEGATION, "ns.sub 60 A 192.0.2.2")),
    "first apex NS": Change((), (), ("@ 60 NS ns1",)),
    "added apex NS": Change(("@ 60 NS ns.example.net.",), (), ("@ 60 NS ns1",)),
    "replaced apex NS": Change((), ("@ 60 NS ns1",), ("@ 60 NS ns2",)),
    "removed apex NS": Change(("@ 60 NS ns.example.net.",), ("@ 60 NS ns1",), ()),
    "TTL of the apex NS": Change((), ("@ 60 NS ns1",), ("@ 300 NS ns1",)),
}


@pytest.mark.parametrize("reading", ["queries", "transfer"])
@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_push_changes_only_our_records(monkeypatch: pytest.MonkeyPatch, change: Change, reading: str) -> None:
    server = MemoryNameServer(monkeypatch, *change.kept, *change.withdrawn)
    server.allows_transfers = reading == "transfer"
    monkeypatch.setattr(rfc2136, "TRANSFER_KEYS_MIN", 0)  # as for a large zone
    plan = make_plan(change.published, change.withdrawn)

    assert list_failures(push(plan)) == ([change.failure] if change.failure else [])
    assert server.lines() == {*change.kept, *(() if change.failure else change.published)}
    assert push(plan).replaced == []


@pytest.mark.parametrize(
    ("allows_transfers", "has_child_zones", "failures", "left"),
    [
        (True, False, [], {DELEGATION}),
        (True, True, [], {DELEGATION}),
        (False, False, ["www.sub below-delegation"], {DELEGATION, BELOW}),
        (False, True, ["www.sub below-delegation"], {DELEGATION, BELOW}),
    ],
)
def test_removal_of_a_hidden_record_needs_a_transfer(
    monkeypatch: pytest.MonkeyPatch,
    allows_transfers: bool,
    has_child_zones: bool,
    failures: list[str],
    left: set[str],
) -> None:
    server = MemoryNameServer(monkeypatch, DELEGATION, BELOW)
    server.allows_transfers = allows_transfers
    server.has_child_zones = has_child_zones
    assert list_failures(push(make_plan([], [BELOW]))) == failures
    assert server.lines() == left


def test_delegation_to_a_zone_of_the_same_server_is_read_by_transfer(monkeypatch: pytest.MonkeyPatch) -> None:
    server = MemoryNameServer(monkeypatch, DELEGATION)
    server.has_child_zones = True
    assert push(make_plan([DELEGATION])) == DeliveryResult()


def test_name_in_a_child_zone_of_the_same_server_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    server = MemoryNameServer(monkeypatch, DELEGATION)
    server.has_child_zones = True
    server.allows_transfers = False
    assert list_failures(push(make_plan([BELOW]))) == ["www.sub delegated"]


def test_last_apex_ns_stays_and_fails_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """RFC 2136 section 3.4.2.4."""
    apex_ns = "@ 60 NS ns1"
    server = MemoryNameServer(monkeypatch, apex_ns, OLD)
    assert list_failures(push(make_plan([NEW], [OLD, apex_ns]))) == ["@ not-applied"]
    assert server.lines() == {apex_ns, NEW}


def test_name_servers_of_a_parent_zone_are_no_delegation(monkeypatch: pytest.MonkeyPatch) -> None:
    """A server names them if a CNAME leads into a parent zone that it has, too (RFC 1034 section 4.3.2)."""

    class ServerWithParent(MemoryNameServer):
        def _answer(self, response: dns.message.Message, *question: Any) -> int:
            rcode = super()._answer(response, *question)
            if response.answer:
                response.authority.append(parse_line("org. 60 NS ns.example.net."))
            return rcode

    cname = "www 60 CNAME host.org."
    ServerWithParent(monkeypatch, cname)
    assert push(make_plan([cname])) == DeliveryResult()


def test_failover_needs_no_transfer(monkeypatch: pytest.MonkeyPatch) -> None:
    """That of a large zone would delay it."""
    MemoryNameServer(monkeypatch, OLD)
    transfer = Mock(return_value=[])
    monkeypatch.setattr(dns.query, "xfr", transfer)
    assert push(make_plan([NEW], [OLD])).failed == {}
    transfer.assert_not_called()


def test_failover_at_the_apex_needs_no_query_outside_the_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    """A filter in front of the server may drop such queries."""

    def ignore_other_zones(request: dns.message.Message) -> int:
        if not request.question[0].name.is_subdomain(APEX):
            raise TimeoutError
        return dns.rcode.NOERROR

    server = MemoryNameServer(monkeypatch, "@ 60 A 192.0.2.1")
    server.find_error = ignore_other_zones
    push(make_plan(["@ 60 A 192.0.2.2"], ["@ 60 A 192.0.2.1"]))
    assert server.lines() == {"@ 60 A 192.0.2.2"}


def test_server_that_needs_two_seconds_to_write_passes_its_test(monkeypatch: pytest.MonkeyPatch) -> None:
    """A firewall lets only UDP through, so the node has to wait for the first response."""
    MemoryNameServer(monkeypatch, OLD)
    exchange_udp = rfc2136.exchange_udp

    async def exchange_slowly(wire: bytes, address: ServerAddress, timeout_s: float) -> bytes:
        async with asyncio.timeout(timeout_s):
            await asyncio.sleep(2)
            return await exchange_udp(wire, address, timeout_s)

    monkeypatch.setattr(rfc2136, "exchange_udp", exchange_slowly)
    monkeypatch.setattr(rfc2136, "exchange_tcp", AsyncMock(side_effect=TimeoutError))
    assert run_virtually(Rfc2136(ADDRESS).prove_writes([RecordKey(ZONE, WWW, A)])) == {}


def test_large_update_is_not_sent_by_udp(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would be fragmented or cut off (RFC 1035 section 4.2.1)."""
    MemoryNameServer(monkeypatch)
    exchange_udp = AsyncMock(wraps=rfc2136.exchange_udp)
    monkeypatch.setattr(rfc2136, "exchange_udp", exchange_udp)
    assert push(make_plan([f'www 60 TXT "{letter * 250}"' for letter in "abcdef"])).failed == {}
    assert max(len(call.args[0]) for call in exchange_udp.call_args_list) <= rfc2136.UDP_BYTES_MAX


def test_large_zone_is_read_without_a_query_for_each_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """So many queries would take longer than an attempt may."""
    monkeypatch.setattr(rfc2136, "TRANSFER_KEYS_MIN", 1)
    MemoryNameServer(monkeypatch, NEW, TEXT).find_error = ignore_all
    assert push(make_plan([NEW, TEXT])) == DeliveryResult()


@pytest.mark.parametrize("present", [(), (OLD,)])
def test_record_that_another_writer_adds_meanwhile_stays(
    monkeypatch: pytest.MonkeyPatch, present: tuple[str, ...]
) -> None:
    """RFC 2136 sections 2.4.2 and 2.4.3."""
    server = MemoryNameServer(monkeypatch, *present)

    async def interfere() -> None:
        server.add(FOREIGN)

    result = asyncio.run(deliver(Rfc2136(ADDRESS), make_plan([NEW], [OLD]), DeliveryOptions(1), interfere))
    assert result.failed == {}
    assert server.lines() == {NEW, FOREIGN}


def refuse_type(type_: int) -> Callable[[dns.message.Message], int]:
    def find_error(request: dns.message.Message) -> int:
        is_refused = is_update(request) and any(change.rdtype == type_ for change in request.update)
        return dns.rcode.REFUSED if is_refused else dns.rcode.NOERROR

    return find_error


def fail_queries_for_texts(request: dns.message.Message) -> int:
    return dns.rcode.SERVFAIL if request.question[0].rdtype == dns.rdatatype.TXT else dns.rcode.NOERROR


def freeze(request: dns.message.Message) -> int:
    return dns.rcode.REFUSED if is_update(request) else dns.rcode.NOERROR


def ignore_updates(request: dns.message.Message) -> int:
    if is_update(request):
        raise TimeoutError
    return dns.rcode.NOERROR


def ignore_changes(request: dns.message.Message) -> int:
    """Like a server that is slow to write, but checks prerequisites at once."""
    if is_update(request) and request.update:
        raise TimeoutError
    return dns.rcode.NOERROR


def ignore_wildcards(request: dns.message.Message) -> int:
    if request.question[0].name.is_wild():
        raise TimeoutError
    return dns.rcode.NOERROR


def ignore_all(_request: dns.message.Message) -> int:
    raise TimeoutError


@pytest.mark.parametrize(
    ("find_error", "failure"),
    [(refuse_type(dns.rdatatype.TXT), "www refused"), (fail_queries_for_texts, "www server-failure")],
)
def test_failure_of_one_rrset_does_not_stop_a_failover(
    monkeypatch: pytest.MonkeyPatch, find_error: Callable[[dns.message.Message], int], failure: str
) -> None:
    server = MemoryNameServer(monkeypatch, OLD, TEXT)
    server.find_error = find_error
    assert list_failures(push(make_plan([NEW], [OLD, TEXT]))) == [failure]
    assert server.lines() == {NEW, TEXT}


def test_failed_query_for_the_wildcard_does_not_copy_its_records(monkeypatch: pytest.MonkeyPatch) -> None:
    wildcard = "* 60 A 192.0.2.2"
    server = MemoryNameServer(monkeypatch, wildcard)
    server.find_error = lambda request: dns.rcode.SERVFAIL * request.question[0].name.is_wild()
    assert push(make_plan([NEW])).failed == {}
    assert server.lines() == {wildcard, NEW}


@pytest.mark.parametrize(
    ("find_error", "code", "scope"),
    [
        (freeze, "refused", "zone"),
        (ignore_updates, "silent", "target"),
        (ignore_changes, "silent", "target"),
        (ignore_wildcards, "silent", "target"),
        (ignore_all, "silent", "target"),
    ],
)
def test_failure_of_the_zone_or_server_ends_the_push(
    monkeypatch: pytest.MonkeyPatch, find_error: Callable[[dns.message.Message], int], code: str, scope: str
) -> None:
    MemoryNameServer(monkeypatch, OLD).find_error = find_error
    with pytest.raises(PushError) as caught:
        push(make_plan([NEW], [OLD]))
    assert (caught.value.code, caught.value.scope) == (code, scope)


@pytest.mark.parametrize(
    ("find_error", "expected"),
    [
        (lambda _: dns.rcode.NOERROR, {}),
        (refuse_type(AAAA), {AAAA: (UNWRITABLE, "records")}),
        (freeze, dict.fromkeys((A, AAAA), ("refused", "zone"))),
        (ignore_updates, dict.fromkeys((A, AAAA), ("silent-update", "zone"))),
    ],
)
def test_proofs_find_what_a_failover_would_meet(
    monkeypatch: pytest.MonkeyPatch,
    find_error: Callable[[dns.message.Message], int],
    expected: dict[int, tuple[str, str]],
) -> None:
    server = MemoryNameServer(monkeypatch, OLD)
    server.find_error = find_error
    client = Rfc2136(ADDRESS, KEY_NAME, TsigSecret("hmac-sha256", SECRET))
    errors = asyncio.run(client.prove_writes([RecordKey(ZONE, WWW, A), RecordKey(ZONE, WWW, AAAA)]))
    assert {key.type: (error.code, error.scope) for key, error in errors.items()} == expected
    assert server.lines() == {OLD}


def test_serial_and_negative_ttl_come_from_the_soa(monkeypatch: pytest.MonkeyPatch) -> None:
    """RFC 2308 section 5."""
    MemoryNameServer(monkeypatch)
    client = Rfc2136(ADDRESS)
    assert asyncio.run(client.serial(ZONE)) == 7
    assert asyncio.run(client.negative_ttl(ZONE)) == 30


def test_name_in_another_zone_of_the_server_is_no_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    MemoryNameServer(monkeypatch, OLD)
    with pytest.raises(PushError, match="does not serve www"):
        asyncio.run(Rfc2136(ADDRESS).serial(WWW))
