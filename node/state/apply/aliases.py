"""Keep a service behind each ALIAS record.

To clients an ALIAS is a record like any other. The zone stores it, so rights, conditions, zone files, plans, the audit
log and undo work as for all records. DNS never shows it. After each command, ``update_services`` gives every enabled
ALIAS a service with the target as its only endpoint. That service has the target looked up, and writes the A and AAAA
records. Clients see neither the service nor these records: see ``is_alias``.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from node.health.service import Service, canonical_endpoint, is_host_name, make_alias
from node.state.apply import quotas, services
from node.state.apply.health_evaluation import list_values
from node.state.draft import Draft
from node.state.host_targets import names_to_look_up
from node.state.model.command import (
    ChangeZone,
    Command,
    CommitImport,
    DeleteService,
    PutService,
    PutZone,
    RecordsCommand,
)
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.model.secondary_types import PromoteZone
from node.state.state import Accepted, Refused, Result, State, is_alias
from node.zone.budget import charge, scan
from node.zone.name import Name, plain, to_text
from node.zone.rrset import AAAA, ALIAS, CNAME, A, RRset
from node.zone.zone import Replacement

LIMITED_ALIASES_MAX = 400
"""Maximum ALIAS records that one change of a client with a small budget adds or changes. More would exceed it."""
_DELETION_STEPS = 60
"""Steps to delete an ALIAS, in addition to those that its service charges."""


class _Author(NamedTuple):
    """What a ``RecordsCommand`` says about its ALIAS records."""

    is_limited: bool
    limited: frozenset[Name]
    addresses: dict[str, tuple[str, ...]]


def target_of(alias: RRset) -> str:
    """Return the target of an ALIAS in lower case, without the final dot."""
    return plain(Name(alias.rdatas[0].lower()))


def alias_service(zone: Name, alias: RRset) -> Service | None:
    """Return the service for an ALIAS; None if its target is not a host name."""
    try:
        target = canonical_endpoint(target_of(alias))
    except ValueError:
        return None
    return make_alias(alias.name, zone, target, alias.ttl) if is_host_name(target) else None


def iter_written_aliases(state: State, command: RecordsCommand) -> Iterator[RRset]:
    """Yield the enabled ALIAS records that a command adds or changes."""
    rrsets: Iterable[RRset] = ()
    if isinstance(command, PutZone):
        rrsets = command.rrsets
    elif isinstance(command, ChangeZone):
        rrsets = (change.rrset for change in command.changes if isinstance(change, PutRRset | AddRdatas))
    elif isinstance(command, CommitImport) and command.id in state.imports:
        copy = state.imports[command.id].zone
        rrsets = copy.aliases.values() if copy.name == command.zone else ()
    zone = state.zones.get(command.zone)
    for rrset in rrsets:
        is_enabled_alias = rrset.type == ALIAS and rrset.rdatas and not rrset.disabled
        if is_enabled_alias and (zone is None or zone.aliases.get(rrset.name) != rrset):
            yield rrset


def refuse_service_command(draft: Draft, command: Command) -> Refused | None:
    """Refuse a client's command for the service of an ALIAS: only its record decides about it."""
    if command.is_automatic:
        return None
    for fqdn in command.own_services():
        if is_alias(draft.state, fqdn):
            hint = f"change it with qdns record set, or replace it: qdns service create {plain(fqdn)} --replace"
            return draft.refused("conflict", f"{to_text(fqdn)} is an ALIAS record, not a service", hint)
    return None


def update_services(draft: Draft, command: Command, result: Accepted) -> Result:
    """Create, change and delete the services of the ALIAS records that a command changed; return its final result."""
    changes, draft.changed_aliases = draft.changed_aliases, {}
    refusal = quotas.refuse_many_aliases(draft, sorted({zone for zone, _ in changes}))
    if refusal is not None:
        return refusal
    first_event, author = draft.event_count, _read_author(command, changes)
    unusable: dict[Name, list[RRset]] = {}
    # Deletions come first, so that no new ALIAS takes its addresses from one that goes.
    for zone, name in sorted(changes, key=lambda key: (changes[key][1] is not None, key)):
        before, after = changes[zone, name]
        if after is None:
            refusal = _delete_service(draft, zone, name)
        else:
            refusal = _put_service(draft, author, zone, before, after)
            if isinstance(command, PromoteZone):
                # Nobody can correct a secondary zone whose primary is lost, so no ALIAS may prevent its promotion.
                _allow_loop(draft, name)
                if refusal is not None:
                    unusable.setdefault(zone, []).append(after)
                continue
        if refusal is not None:
            return refusal
    # The event of the zone tells what happened.
    draft.drop_events(first_event, lambda event: not event.kind.startswith("endpoint."))
    for zone, aliases in unusable.items():
        _disable(draft, zone, aliases)
    draft.make_later_changes()
    if result.serial is not None and isinstance(command, RecordsCommand):
        return draft.accepted(draft.state.zones[command.zone].serial)  # the addresses have moved it again
    return result


def _read_author(command: Command, changes: Iterable[tuple[Name, Name]]) -> _Author:
    if isinstance(command, RecordsCommand):
        return _Author(command.is_limited, frozenset(command.limited), dict(scan(command.first_addresses)))
    # Other commands bring an ALIAS only by promoting a secondary zone. Its foreign primary counts as limited,
    # although an administrator sends the command.
    return _Author(True, frozenset(name for _, name in changes), {})


def _allow_loop(draft: Draft, name: Name) -> None:
    """Let the service of an ALIAS report a loop as an unresolved name, instead of refusing the entry."""
    draft.defined_services.pop(name, None)
    draft.stale_services.add(name)


def _disable(draft: Draft, apex: Name, aliases: list[RRset]) -> None:
    """Disable ALIAS records that have no service. No answer changes, so the serial and its signature stay."""
    zone = draft.state.zones[apex]
    disabled = [
        Replacement(alias.name, ALIAS, msgspec.structs.replace(alias, disabled=True)) for alias in aliases
    ]
    after = draft.next_version(zone, disabled, zone.serial)
    draft.put_zone(
        draft.with_serial(after, zone.serial, tuple(zone.history)), {alias.name for alias in aliases}
    )
    draft.changed_aliases.clear()
    text, names = to_text(apex), list_values("names", [plain(alias.name) for alias in aliases])
    draft.add_event("zone.aliases_disabled", text, zone=text, **names)


def _delete_service(draft: Draft, apex: Name, name: Name) -> Refused | None:
    present = draft.state.services.get(name)
    if present is None or present.service.zone != apex:
        return None  # the ALIAS was in a secondary zone
    charge(_DELETION_STEPS)
    zone = draft.state.zones.get(apex)
    result = services.delete_service(draft, DeleteService(name))
    # The command has removed the addresses of the ALIAS already. What is there now has replaced them, and stays.
    if zone is not None:
        for type_ in (A, AAAA, CNAME):
            draft.change_later(apex, Replacement(name, type_, zone.get(name, type_)))
    return result if isinstance(result, Refused) else None


def _put_service(
    draft: Draft, author: _Author, zone: Name, before: RRset | None, alias: RRset
) -> Refused | None:
    text, target = to_text(alias.name), target_of(alias)
    service = alias_service(zone, alias)
    if service is None:
        hint = "give a name such as lb.example.net, without scheme or port; for an address, use A or AAAA"
        return draft.refused("invalid", f"{text} ALIAS: {target} is not a host name", hint)
    present = draft.state.services.get(alias.name)
    if present is not None and before is None:
        hint = f"qdns endpoint add {plain(alias.name)}/{target}"
        return draft.refused("conflict", f"{text} is a service, and cannot have an ALIAS", hint)
    if present is not None and before is not None and target_of(before) != target:
        # The author of the new target decides whether it is limited, not the author of the former one.
        draft.put_row("services", alias.name, msgspec.structs.replace(present, has_limited_check=False))
    # A command can have thousands of ALIAS records, and each service gets only its own addresses.
    lookups = names_to_look_up(draft.state, service, draft.entry.own_zones)
    put = PutService(
        service,
        is_limited=author.is_limited,
        limited=(target,) if alias.name in author.limited else (),
        first_addresses=tuple((name, author.addresses[name]) for name in lookups if name in author.addresses),
    )
    result = services.put_service(draft, put)
    return result if isinstance(result, Refused) else None
