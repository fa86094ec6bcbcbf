"""Histories of the rules that keep records from being lost, which random commands seldom meet."""

import itertools

from msgspec.structs import replace

from node.state.apply.settings import FIRST_ZONE
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    DeleteZone,
    Entry,
    Member,
    PutService,
    PutZone,
    Seed,
)
from node.state.model.command_types import (
    AddRdatas,
    DeleteRRset,
    LeaseRequest,
    NoteDs,
    PutRRset,
    RollKey,
    SignZone,
    UnsignZone,
)
from node.state.model.settings_types import FirstZone
from node.zone.lease import LeaseKey
from node.zone.name import from_text, to_text
from node.zone.rrset import AAAA, CNAME, DS, A
from tests.support.releases.files import KEYRING
from tests.support.releases.histories import Recorder, make_backup, restore_commands
from tests.support.state.hosts import put_alias
from tests.support.state.machine import SETTINGS, ZONE, rrset, service

_NS1 = from_text("ns1", ZONE)
_LAB = from_text("lab", ZONE)
_SHOP = from_text("shop.example")
_AT_PROVIDER = replace(SETTINGS, nameservers=(from_text("ns.provider.example"),))
_HOUR_MS = 3_600_000


def _put(name: str, type_: str, text: str) -> ChangeZone:
    return ChangeZone(ZONE, (PutRRset(rrset(name, type_, text)),))


def _with_first_zone() -> Recorder:
    log = Recorder()
    first = PutZone(ZONE, SETTINGS, (rrset("ns1", "A", "192.0.2.53"),))
    log.require(Seed((Member("ns1", "192.0.2.53:7300"),), (first,)), FIRST_ZONE.put(FirstZone(ZONE)))
    return log


def record_name_servers() -> Recorder:
    """Record each way to lose the address of a name server, beside each thing that could take its place."""
    log = _with_first_zone()
    log.require(PutZone(_SHOP, SETTINGS))
    log.take_snapshot()
    deletion = ChangeZone(ZONE, (DeleteRRset(_NS1, A),))
    successors = (
        _put("ns1", "AAAA", "2001:db8::53"),
        _put("*", "A", "192.0.2.80"),
        _put("ns1", "CNAME", "ns.provider.example."),
        put_alias(_NS1, ZONE, "ns.provider.example"),
        PutService(service("192.0.2.53", fqdn=_NS1)),
        PutZone(ZONE, _AT_PROVIDER),
        DeleteZone(_SHOP),
    )
    log.try_each(deletion, replace(deletion, accept_loss=True), PutZone(_NS1, _AT_PROVIDER))
    log.try_each(
        DeleteZone(ZONE), DeleteZone(ZONE, accept_loss=True), PutZone(ZONE, replace(SETTINGS, default_ttl=7))
    )
    log.try_each(*(BatchCommand((deletion, successor)) for successor in successors))
    log.require(successors[0], replace(deletion, accept_loss=True))
    log.do(ChangeZone(ZONE, (DeleteRRset(_NS1, AAAA),)))
    return log


def record_borrowed_servers() -> Recorder:
    """Record name servers that a limited client has entered, and one inside its own zone."""
    log = _with_first_zone()
    www = from_text("www", ZONE)
    own = from_text("ns", _SHOP)
    at_www = PutZone(_SHOP, replace(SETTINGS, nameservers=(www,)))
    deletion = ChangeZone(ZONE, (DeleteRRset(www, A),))
    log.require(_put("www", "A", "192.0.2.53"))
    log.try_each(deletion, after=[at_www])
    log.do(Entry(at_www, log.now_ms, writable_zones=(_SHOP,), has_small_budget=True))
    log.take_snapshot()
    log.try_each(deletion, DeleteZone(_SHOP))

    address = ChangeZone(_SHOP, (PutRRset(rrset(to_text(own), "A", "198.51.100.53")),))
    log.require(address, PutZone(_SHOP, replace(SETTINGS, nameservers=(own,))))
    deletion = ChangeZone(_SHOP, (DeleteRRset(own, A),))
    moves = (BatchCommand((deletion, PutZone(_SHOP, settings))) for settings in (SETTINGS, _AT_PROVIDER))
    log.try_each(deletion, *moves)
    return log


def record_subzones() -> Recorder:
    """Record the life of a subzone with our servers and with a provider's, with and without a foreign DS."""
    log = _with_first_zone()
    log.require(SignZone(ZONE, KEYRING.new_key(ZONE), log.now_ms // 1000), _put("lab", "CNAME", "example.net."))
    creation = PutZone(_LAB, SETTINGS)
    log.do(creation, BatchCommand((creation, ChangeZone(ZONE, (DeleteRRset(_LAB, CNAME),)))))
    for settings, has_foreign_ds in itertools.product((SETTINGS, _AT_PROVIDER), (False, True)):
        log.do(DeleteZone(_LAB, accept_loss=True), PutZone(_LAB, settings))
        if has_foreign_ds:
            log.require(_put("lab", "DS", f"4711 13 2 {'ab' * 32}"))
        log.require(SignZone(_LAB, KEYRING.new_key(_LAB), log.now_ms // 1000))
        _let_hours_pass(log)
        log.do(RollKey(_LAB, KEYRING.new_key(_LAB), log.now_ms // 1000))
        _let_hours_pass(log)
        log.do(NoteDs(_LAB, log.now_ms // 1000, (), 3_600, outside_tags=(4711,)))
        log.take_snapshot()
        log.do(UnsignZone(_LAB, log.now_ms // 1000))
        _let_hours_pass(log)
        log.do(ChangeZone(ZONE, (DeleteRRset(_LAB, DS),)))
        _let_hours_pass(log)
    return log


def _let_hours_pass(log: Recorder) -> None:
    for _ in range(5):
        log.now_ms += 2 * _HOUR_MS
        log.keep_signatures()
        log.try_each(DeleteZone(_LAB))


def record_restored() -> Recorder:
    """Record serials, digests and leases in a cluster that was restored twice."""
    log = _with_first_zone()
    for _ in range(2):
        backup = make_backup(log.state)
        log = Recorder()
        log.require(*restore_commands(backup, 100))
    log.take_snapshot()
    for serial in (1, 2):
        soa = rrset("shop.example.", "SOA", f"ns host {serial} 1 1 1 1")
        digest = rrset("shop.example.", "ZONEMD", f"{serial} 1 1 {'ab' * 48}")
        creation = PutZone(_SHOP, SETTINGS, (soa, digest))
        changes = (PutRRset(rrset("a.shop.example.", "TXT", "a")), PutRRset(replace(digest, ttl=7)))
        log.try_each(creation)
        log.try_each(*(ChangeZone(_SHOP, (change,)) for change in changes), after=(creation,))

    leased = rrset("pool", "A", "192.0.2.7")
    lease = LeaseRequest(LeaseKey(ZONE, leased.name, A, leased.rdatas[0]), 60)
    log.require(_put("pool", "A", "192.0.2.8"), ChangeZone(ZONE, (AddRdatas(leased),), leases=(lease,)))
    log.require(ChangeZone(ZONE, (AddRdatas(replace(leased, disabled=True)),), keep_leases=True))
    return log
