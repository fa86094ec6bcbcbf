"""Keep ``State.aliases`` equal to the enabled ALIAS records.

To clients an ALIAS is a record like any other. The zone stores it, so rights, conditions, zone files, plans, the audit
log and undo work as for all records. DNS never shows it. After each command, ``update_aliases`` gives every enabled
ALIAS a row with the state of its target. ``node.state.apply.hosts`` follows the target and writes the A and AAAA
records, which clients do not see as records of the zone.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from node.health.service import TTL_MAX, Alias, HostName, parse_endpoint
from node.state.apply import hosts, quotas, services
from node.state.apply.health_evaluation import owned_values, remember_removed, with_retired, write_rrsets
from node.state.draft import Draft
from node.state.event_values import list_values
from node.state.host_targets import names_to_look_up
from node.state.model.command import (
    ChangeZone,
    Command,
    CommitImport,
    PutZone,
    RecordsCommand,
)
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.model.secondary_types import PromoteZone
from node.state.publishers import find_publisher
from node.state.state import Accepted, AliasState, Refused, Result, State
from node.util import format_rules
from node.util.shell import quote_word
from node.zone.budget import charge, charge_for_loop
from node.zone.name import Name, format_name, to_text
from node.zone.rrset import ALIAS, RRset
from node.zone.zone import Replacement

LIMITED_ALIASES_MAX = 400
"""Maximum number of ALIAS records that a limited client can write at once. More would exceed its budget."""
_PUT_STEPS = 230
_DELETION_STEPS = 115


class _Author(NamedTuple):
    """What a ``RecordsCommand`` says about its ALIAS records."""

    is_limited: bool
    limited: frozenset[Name]
    addresses: dict[str, tuple[str, ...]]
    ttls: dict[str, int]


def target_of(alias: RRset) -> str:
    """Return the target of an ALIAS in lower case, without the final dot."""
    return format_name(Name(alias.rdatas[0].lower()))


def read_alias(zone: Name, rrset: RRset) -> Alias | None:
    """Return what an ALIAS record defines; None if its target is not a host name."""
    try:
        target = parse_endpoint(target_of(rrset))
    except ValueError:
        return None
    return Alias(rrset.name, zone, target.text, rrset.ttl) if isinstance(target, HostName) else None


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
    """Refuse a client's command for a service at the name of an ALIAS."""
    if command.is_automatic:
        return None
    for fqdn in command.own_services():
        if fqdn in draft.state.aliases:
            name = quote_word(format_name(fqdn))
            hint = f"change it with qdns record set, or replace it: qdns service create {name} --replace"
            return draft.refused("conflict", f"{to_text(fqdn)} is an ALIAS record, not a service", hint)
    return None


def update_aliases(draft: Draft, command: Command, result: Accepted) -> Result:
    """Create, change and delete the rows of the ALIAS records that a command changed; return its final result."""
    changes = draft.changed_alias_records
    draft.changed_alias_records = {}
    refusal = quotas.refuse_many_aliases(draft, sorted({zone for zone, _ in changes}))
    if refusal is not None:
        return refusal
    author = _read_author(command, changes)
    unusable: dict[Name, list[RRset]] = {}
    # Deletions come first, so that no new ALIAS takes its addresses from one that goes.
    for zone, name in sorted(changes, key=lambda key: (changes[key][1] is not None, key)):
        before, after = changes[zone, name]
        if after is None:
            _delete_alias(draft, zone, name)
            continue
        refusal = _put_alias(draft, author, zone, before, after)
        if isinstance(command, PromoteZone):
            # Nobody can correct a secondary zone whose primary is lost, so no ALIAS may prevent its promotion.
            _allow_loop(draft, name)
            if refusal is not None:
                unusable.setdefault(zone, []).append(after)
        elif refusal is not None:
            return refusal
    for zone, aliases in unusable.items():
        _disable(draft, zone, aliases)
    draft.make_later_changes()
    if result.serial is not None and isinstance(command, RecordsCommand):
        return draft.accepted(draft.state.zones[command.zone].serial)  # the addresses have moved it again
    return result


def _read_author(command: Command, changes: Iterable[tuple[Name, Name]]) -> _Author:
    if isinstance(command, RecordsCommand):
        addresses = dict(charge_for_loop(command.first_addresses))
        ttls = dict(charge_for_loop(command.first_ttls))
        return _Author(command.is_limited, frozenset(command.limited), addresses, ttls)
    # Other commands bring an ALIAS only by promoting a secondary zone. Its foreign primary counts as limited,
    # although an administrator sends the command.
    return _Author(True, frozenset(name for _, name in changes), {}, {})


def _allow_loop(draft: Draft, name: Name) -> None:
    """Let an ALIAS report a loop as an unresolved name, instead of refusing the entry."""
    draft.defined_publishers.pop(name, None)
    draft.stale_publishers.add(name)


def _disable(draft: Draft, apex: Name, aliases: list[RRset]) -> None:
    """Disable ALIAS records that cannot work. No answer changes, so the serial and its signature stay."""
    zone = draft.state.zones[apex]
    disabled = [
        Replacement(alias.name, ALIAS, msgspec.structs.replace(alias, disabled=True)) for alias in aliases
    ]
    after = draft.next_version(zone, disabled, zone.serial)
    draft.put_zone(
        draft.with_serial(after, zone.serial, tuple(zone.history)), {alias.name for alias in aliases}
    )
    draft.changed_alias_records.clear()
    text = to_text(apex)
    names = list_values("names", [format_name(alias.name) for alias in aliases])
    draft.add_event("zone.aliases_disabled", text, zone=text, **names)


def _delete_alias(draft: Draft, apex: Name, name: Name) -> None:
    """Forget an ALIAS. The command has removed its addresses already."""
    old = draft.state.aliases.get(name)
    if old is None or old.zone != apex:
        # A row of the same name may belong to a zone below the secondary one, and must stay.
        return  # the ALIAS was in a secondary zone
    charge(_DELETION_STEPS)
    draft.put_row("aliases", name, None)
    hosts.update_watches(draft, name, old)
    hosts.report_removed_hosts(draft, old, ())
    draft.refresh_hints(apex, name)
    remember_removed(draft, old.definition, owned_values(old))


def _put_alias(draft: Draft, author: _Author, zone: Name, before: RRset | None, rrset: RRset) -> Refused | None:
    fqdn = rrset.name
    text = to_text(rrset.name)
    target = target_of(rrset)
    alias = read_alias(zone, rrset)
    if alias is None:
        hint = "give a name such as lb.example.net, without scheme or port; for an address, use A or AAAA"
        return draft.refused("invalid", f"{text} ALIAS: {target} is not a host name", hint)
    if before is None and find_publisher(draft.state, fqdn) is not None:
        hint = f"qdns endpoint add {quote_word(f'{format_name(fqdn)}/{target}')}"
        return draft.refused("conflict", f"{text} is a service, and cannot have an ALIAS", hint)
    charge(_PUT_STEPS + (len(fqdn) + len(target)) // 2)
    if not 1 <= alias.ttl <= TTL_MAX:
        return draft.refused("invalid", f"{text} ALIAS: the TTL must be 1 to {TTL_MAX}, not {alias.ttl}")
    if refusal := services.name_problem(draft, alias):
        return refusal
    # A command can have thousands of ALIAS records, and each checks only its own addresses.
    for name in names_to_look_up(draft.state, alias, draft.entry.writable_zones):
        if problem := hosts.addresses_problem(author.addresses.get(name, ())):
            return draft.refused("invalid", f"{name}: {problem}")
    old = draft.state.aliases.get(fqdn)
    if old is None or old.definition != alias:
        _define(draft, author, old, alias)
    return None


def _define(draft: Draft, author: _Author, old: AliasState | None, alias: Alias) -> None:
    """Store a new or changed ALIAS, and write its addresses. The event of the zone tells what happened."""
    if old is not None and old.definition.target == alias.target:
        new = msgspec.structs.replace(old, definition=alias, index=draft.index)
        if format_rules.remembers_age_of_aliases(draft.state.format):
            new = msgspec.structs.replace(new, target_index=old.target_index or old.index)
    else:
        is_restored = alias.fqdn in author.limited
        host = hosts.new_host(
            draft,
            old,
            alias,
            alias.target,
            author.addresses,
            author.ttls,
            is_limited=author.is_limited,
            is_restored=is_restored,
        )
        new = AliasState(alias, host, draft.index, draft.index)
    if old is not None:
        new = with_retired(draft, old, new)
        hosts.report_removed_hosts(draft, old, new.hosts)
    draft.put_alias(new)
    hosts.update_watches(draft, alias.fqdn, old)
    draft.defined_publishers[alias.fqdn] = None
    write_rrsets(draft, new)
