"""Secondary zones whose primary is broken or hostile."""

import asyncio
import socket
import time

import dns.message
import dns.rrset
import pytest
from msgspec.structs import replace

from node.dns.access import Access
from node.dns.query_types import QueryClient, RespondSettings, View
from node.dns.respond import respond
from node.dns.server import transfer_client
from node.dns.server.transfer_client import IncomingTransfer, TransferFailed, Unreachable, receive
from node.state.apply.catalogs import CATALOG
from node.state.apply.secondary_zones import SECONDARY_ZONE, member_problem
from node.state.changes.plan import DesiredState, make_plan
from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import PutRRset
from node.state.model.secondary_types import RequestRefresh
from node.zone.catalog import Catalog
from node.zone.zone import Replacement, Zone, with_serial, with_served_rrsets
from tests.support.dns.refresher import (
    KEY,
    Pair,
    _pair,  # noqa: F401 - a fixture
    put,
    view_of,
)
from tests.support.state.commands import ONE, SHOP, accept
from tests.support.state.machine import SETTINGS, ZONE, rrset


def serve(pair: Pair, zone: Zone) -> None:
    """Let the primary send a zone that was never checked."""
    pair.primary.state = replace(pair.primary.state, zones=pair.primary.state.zones.set(SHOP, zone))


def test_serial_alone_changes_and_wraps(pair: Pair) -> None:
    for serial in (2**31, 2**32 - 1, 0, 5):
        serve(pair, with_serial(pair.primary.state.zones[SHOP], serial, ()))
        assert pair.refresh().problem == ""
        assert pair.ours.state.zones[SHOP].serial == serial


def test_failed_transfer_leaves_no_copy(pair: Pair) -> None:
    """Each retry would add one, until memory is full. DS records go into the last part."""
    added = (put("alias", "elsewhere.", "CNAME"), *(put(f"m{each}") for each in range(600)))
    accept(pair.primary, ChangeZone(SHOP, added))
    bad = put("alias", f"1 13 2 {'0' * 64}", "DS").rrset
    zone = with_served_rrsets(pair.primary.state.zones[SHOP], [Replacement(bad.name, bad.type, bad)])
    serve(pair, with_serial(zone, 2, ()))
    assert "CNAME beside" in pair.refresh().problem
    assert not pair.ours.state.imports


def test_expired_zone_takes_any_serial(pair: Pair) -> None:
    accept(pair.primary, ChangeZone(SHOP, (put("new"),)))
    pair.refresh()
    pair.replace_primary(PutZone(SHOP, SETTINGS))
    assert [pair.refresh(now_s=2 * SETTINGS.expire_s).status for _ in range(2)] == ["expired", "loaded"]
    assert pair.is_equal()


def test_silent_primary_is_unreachable(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel accepts connections for a server that hangs. Else each zone would wait for it."""
    monkeypatch.setattr(transfer_client, "MESSAGE_S", 0)
    transfer = IncomingTransfer(pair.ours.state.zones[SHOP], None, is_whole=True)
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(Unreachable):
        asyncio.run(receive(transfer, f"127.0.0.1:{silent.getsockname()[1]}", None, ""))


def test_at_most_99_unsigned_messages_in_a_row(pair: Pair) -> None:
    accept(pair.primary, ChangeZone(SHOP, tuple(put(f"m{each}", "x" * 250) for each in range(100))))
    transfer = IncomingTransfer(pair.ours.state.zones[SHOP], KEY, is_whole=True)
    client = QueryClient("127.0.0.1", "tcp")
    now_s = int(time.time())
    transfer.read(next(respond(transfer.query.to_wire(), client, view_of(pair.primary), now_s=now_s).messages))
    forged = dns.message.Message(transfer.query.id)
    forged.answer.append(dns.rrset.from_text("shop.example.", 0, "IN", "TXT", "a"))
    for _ in range(99):
        transfer.read(forged.to_wire())
    with pytest.raises(TransferFailed, match="TSIG"):
        transfer.read(forged.to_wire())


def test_notify_does_not_fill_the_audit_log(pair: Pair) -> None:
    before = pair.ours.state.audit
    accept(pair.ours, RequestRefresh((SHOP,)))
    assert pair.ours.state.audit == before


def test_disabled_delegation_gives_no_names_to_a_catalog(pair: Pair) -> None:
    cut = replace(rrset("mail.example.org.", "NS", "elsewhere."), disabled=True)
    accept(pair.ours, ChangeZone(ZONE, (PutRRset(cut),)))
    problem = member_problem(pair.ours.state, replace(pair.source, name=ONE), cut.name, {})
    assert problem == "it is inside example.org"


def test_catalog_cannot_block_plans_by_listing_a_configured_zone(pair: Pair) -> None:
    accept(pair.primary, CATALOG.put(Catalog(ONE, ("shop.*",))))
    pair.follow(ONE)
    assert make_plan(pair.ours.state, DesiredState(objects=(SECONDARY_ZONE.put(pair.source),))).steps == ()


@pytest.mark.parametrize(
    ("question", "transport", "rcode"),
    [
        ("one.invalid SOA", "udp", 0),
        ("version.one.invalid TXT", "udp", 5),
        ("version.one.invalid TXT", "tls", 0),
    ],
)
def test_catalog_needs_the_client_certificate(question: str, transport: str, rcode: int) -> None:
    cluster = Pair().primary
    accept(cluster, CATALOG.put(Catalog(ONE, ("*",))))
    state = cluster.state
    settings = RespondSettings(access=Access(transfers_need_tls=True))
    view = View(state.zones.set(ONE, Zone(ONE, 0)), True, "ns1", settings, state.zones, state=state)
    packet = dns.message.make_query(*question.split()).to_wire()
    assert respond(packet, QueryClient("127.0.0.1", transport), view).rcode == rcode
