"""The records of a subzone in its parent zone, if the cluster has both.

1. In a parent, the cluster changes only its own records. These are the NS records that ``Draft.delegate`` has copied
   from the subzone, and the DS records of the subzone's present and former keys. The others may be those of a provider
   that has a copy of the subzone.
2. A CNAME that is in the way of a delegation refuses the entry.
3. A deleted subzone takes the cluster's delegation and every DS along. If that delegation names other servers, it stays
   beside a foreign DS, and otherwise its loss must be accepted. An edited delegation stays.
4. The first DS waits until resolvers ask no other servers, whose unsigned answers they would reject. Beside a foreign
   DS, ours is added at once: resolvers already expect signatures.

Before format 5, the cluster replaces a CNAME and foreign DS records, and deletes its delegation without asking.
"""

from collections.abc import Iterable

from node.state.delegations import DELEGATED, is_own_delegation
from node.state.draft import KEY_TTL, Draft
from node.state.event_values import format_some
from node.state.model.command import DeleteZone
from node.state.name_servers import name_servers_at, node_addresses, other_name_servers, our_name_servers
from node.state.state import FormerRecord, Refused, State, ZoneSigning
from node.state.zone_queries import is_read_only, parent_zone
from node.util import format_rules
from node.util.shell import quote_word
from node.zone.budget import charge, charge_for_loop
from node.zone.dnssec.keys import is_ds_of
from node.zone.name import Name, format_name, is_within, to_text
from node.zone.rrset import CDNSKEY, CDS, DS, NS, RRset, make_rrset, split_records, with_records
from node.zone.zone import Replacement, Zone

_DS_STEPS = 10
"""Budget steps to compare one DS with the keys of a zone."""
_SERVERS_STEPS = 200
"""Budget steps to find out which servers of a delegation are ours."""


def is_kept(state: State, zone: Name, rrset: RRset) -> bool:
    """Return whether the cluster wrote this RRset for another of its zones, which resolvers could refuse without it.

    These are NS and DS records, and signals of the first DS (RFC 9615). NS records are the operator's once their
    servers differ from those of the child zone, or that zone is gone. So are DS records if one is for a foreign key.
    """
    if rrset.type == DS:
        return foreign_ds(state, rrset) is None
    if rrset.type == NS:
        child = state.whole.zones.get(rrset.name)
        return rrset.name != zone and child is not None and is_own_delegation(rrset, child.get(child.name, NS))
    return rrset.type in (CDS, CDNSKEY) and rrset.name.startswith(b"\x07_dsboot")


def is_needed(state: State, zone: Name, rrset: RRset) -> bool:
    """Return whether an RRset stays if a file lacks it: it ``is_kept``, or is the edited delegation of a child zone.

    A file from before the edit would otherwise cut off the child, or be refused.
    """
    if rrset.type == NS:
        return rrset.name != zone and rrset.name in state.whole.zones and DELEGATED in rrset.comment_texts
    return is_kept(state, zone, rrset)


# --- NS records -------------------------------------------------------------------------------------


def undelegated_zones(state: State, zone: Zone) -> list[Name]:
    """Return the zones of the cluster directly below this one for which it has no NS records."""
    below = sorted(
        name for name in charge_for_loop(state.zones) if name != zone.name and is_within(name, zone.name)
    )
    charge(sum(map(len, below)) // 4)
    undelegated = []
    for child in below:
        if parent_zone(state, child) is zone:
            cut = zone.get(child, NS)
            if cut is None or cut.disabled:
                undelegated.append(child)
    return undelegated


def refuse_undelegated(draft: Draft) -> Refused | None:
    """Refuse an entry after which a signed zone would deny another zone of the cluster."""
    if not draft.changed_delegations:
        return None
    for name in sorted(draft.changed_delegations):
        before = draft.base.zones.get(name)
        zone = draft.state.zones.get(name)
        signing = draft.state.signing.get(name)
        if zone is None or signing is None or signing.step == "unsign":
            continue
        # Only the delegations that this entry removed count: an older gap must not block other changes.
        is_newly_signed = name not in draft.base.signing and not _is_restore(draft)
        if is_newly_signed and format_rules.checks_whole_batches(draft.state.format):
            older = []  # signing has closed all gaps
        elif before is not None:
            older = undelegated_zones(draft.base, before)
        else:
            continue
        missing = set(undelegated_zones(draft.state, zone)).difference(older)
        if missing:
            child = to_text(min(missing))
            detail = f"{to_text(name)} is signed: without its NS records for {child}, resolvers would reject that zone"
            return draft.refused(
                "conflict", detail, f"keep them, or first: qdns zone delete {quote_word(child)}"
            )
    return None


def retry_blocked_delegations(draft: Draft) -> None:
    """Add the delegations whose CNAME a later step of the batch has deleted."""
    for name in sorted(draft.blocked_delegations):
        draft.blocked_delegations.remove(name)
        if name in draft.state.zones:
            draft.delegate(draft.state.zones[name])


def refuse_blocked_delegations(draft: Draft) -> Refused | None:
    """Refuse an entry after which a CNAME of a signed zone is in the way of a delegation.

    A restore goes on without the delegation, and the status then reports ``not_delegated``.
    """
    if not draft.blocked_delegations or _is_restore(draft):
        return None
    name = min(draft.blocked_delegations)
    parent = parent_zone(draft.state, name)
    assert parent is not None
    return draft.refused("conflict", *describe_blocked_delegation(parent.name, name))


def describe_blocked_delegation(parent: Name, name: Name) -> tuple[str, str]:
    """Return that a CNAME is in the way of a delegation, and the command that deletes it."""
    child = format_name(name)
    above = format_name(parent)
    return (
        f"the CNAME of {child} in {above} is in the way: a signed zone must delegate the zone {child}",
        f"qdns record delete {quote_word(child)} CNAME --zone {quote_word(above)}",
    )


def _is_restore(draft: Draft) -> bool:
    return draft.base.restoring is not None or _purpose(draft) == "restore"


def _purpose(draft: Draft) -> str:
    return "" if draft.entry.purpose is None else draft.entry.purpose.kind


def undelegate(draft: Draft, before: State, command: DeleteZone) -> None:
    """Remove the NS and DS records that the cluster wrote for a zone, which the State ``before`` still has.

    The NS would hide later records of the parent zone. With the DS, an unsigned zone of the same name would be bogus.
    """
    name = command.zone
    parent = parent_zone(draft.state, name)
    if parent is None or is_read_only(draft.state, parent):
        return
    # A delegation that somebody has edited stays, as the zone may move to other servers.
    is_deleted = is_own_delegation(parent.get(name, NS), before.zones[name].get(name, NS))
    kept_ds = None
    if format_rules.spares_parent_records(draft.state.format):
        charge(_SERVERS_STEPS)
        kept_ds = foreign_ds(before, parent.get(name, DS))
        # A limited client must not be able to test guesses at the private addresses of the nodes.
        nodes = () if draft.entry.has_small_budget else node_addresses(before).values()
        others = other_name_servers(before, parent, name, nodes) if is_deleted else set()
        if others and _is_enabled(kept_ds):
            is_deleted = False  # somebody has entered that DS for these servers, so they have the zone
        elif others and not command.accept_loss:
            draft.lost_delegations[name] = parent, others

    changes = []
    if is_deleted:
        changes = [Replacement(name, NS, None), Replacement(name, DS, None)]
    elif name in before.signing:
        changes = [Replacement(name, DS, kept_ds)]
    draft.change_zone(parent, changes)
    # The zones below the deleted one now have the zone above as their parent.
    for child in sorted(apex for apex in charge_for_loop(draft.state.zones) if is_within(apex, name)):
        draft.delegate(draft.state.zones[child])


def refuse_lost_delegations(draft: Draft) -> Refused | None:
    """Refuse to delete a delegation to other servers with its zone.

    It does not simply stay, as a former customer would then keep the name. A batch may delete the parent too, or write
    the delegation again.
    """
    if not draft.lost_delegations or draft.entry.command.is_automatic or _purpose(draft) == "undo":
        return None
    for name, (before, others) in sorted(draft.lost_delegations.items()):
        parent = draft.state.zones.get(before.name)
        if parent is not None and parent.get(name, NS) is None:
            child = quote_word(format_name(name))
            servers = " ".join(quote_word(to_text(server)) for server in name_servers_at(before, name))
            writable = draft.entry.writable_zones
            who = "" if writable is None or parent.name in writable else "ask your operator to "
            return draft.refused(
                "conflict",
                f"this would also delete the delegation of {format_name(name)} to {format_servers(others)}",
                f"to keep it, first {who}run: qdns record set {child} NS {servers} "
                f"--zone {quote_word(format_name(parent.name))} --comment moved; "
                f"to delete it too: qdns zone delete {child} --accept-loss",
            )
    return None


def format_servers(servers: Iterable[Name]) -> str:
    """Return the first names of these servers, for a message."""
    return format_some(sorted(map(format_name, servers)))


# --- DS records -------------------------------------------------------------------------------------


def zone_for_ds(state: State, name: Name) -> Zone | None:
    """Return the parent zone if the cluster writes the DS of this zone into it."""
    zone = parent_zone(state, name)
    if zone is None:
        return None
    cut = zone.get(name, NS)
    if cut is None or cut.disabled or is_read_only(state, zone):
        return None
    return zone


def foreign_ds(state: State, rrset: RRset | None) -> RRset | None:
    """Return an RRset without the DS records for the cluster's present and former keys; None if nothing is left."""
    if rrset is None or rrset.type != DS or rrset.name not in state.whole.signing:
        return rrset
    signing = state.whole.signing[rrset.name]
    enabled, disabled = (
        [rdata for rdata in charge_for_loop(rdatas, _DS_STEPS) if not _is_own_ds(signing, rrset.name, rdata)]
        for rdatas in split_records(rrset)
    )
    return with_records(rrset, enabled, disabled) if enabled or disabled else None


def _is_own_ds(signing: ZoneSigning, name: Name, rdata: bytes) -> bool:
    return rdata in signing.retired_ds or any(is_ds_of(name, key.dnskey, rdata) for key in signing.keys)


def with_present_own_ds(state: State, present: RRset | None, desired: RRset | None) -> RRset | None:
    """Return the ``desired`` RRset with the cluster's DS records as they are now.

    They change with the keys, so a file or an entry of the audit log lacks them, or has outdated ones.
    """
    if present is None or present.type != DS or present.disabled:
        return desired
    foreign = foreign_ds(state, present)
    own = set(present.rdatas).difference(foreign.rdatas if foreign else ())
    if not own:
        return desired
    return _beside(foreign_ds(state, desired), with_records(present, own, ()))


def _beside(foreign: RRset | None, own: RRset) -> RRset:
    """Join DS records. With foreign ones, the RRset keeps the TTL and the comments that the operator gave it."""
    if foreign is None:
        return own
    enabled, disabled = split_records(foreign)
    return with_records(foreign, (*own.rdatas, *enabled), disabled)


def _is_enabled(rrset: RRset | None) -> bool:
    return rrset is not None and not rrset.disabled


def settle_ds(state: State, parent: Zone, name: Name) -> RRset | None:
    """Return the DS records that a parent should have now for a subzone that the cluster signs."""
    signing = state.signing[name]
    present = parent.get(name, DS)
    is_due = signing.wants_ds and signing.time_s >= signing.ds_from_s
    is_first = (
        is_due and not _is_enabled(present) and not find_unsigned_servers(state, parent, name, signing.time_s)
    )
    return _with_current_ds(state, name, present, is_first=is_first)


def complete_written_ds(state: State, zone: Name, overlay: dict[tuple[Name, int], RRset | None]) -> None:
    """Add the DS of the cluster's present key to the DS records that a client writes for a subzone.

    With only a foreign or an outdated DS, resolvers would reject the answers of the nodes.
    """
    if not format_rules.spares_parent_records(state.format) or not state.signing:
        return
    for name in [name for name, type_ in overlay if type_ == DS and name in state.signing]:
        parent = parent_zone(state, name)
        if parent is not None and parent.name == zone and _is_enabled(overlay[name, DS]):
            overlay[name, DS] = _with_current_ds(state, name, overlay[name, DS], is_first=False)


def _with_current_ds(state: State, name: Name, rrset: RRset | None, *, is_first: bool) -> RRset | None:
    """Return DS records in which the cluster's own are those of the subzone's present step."""
    signing = state.signing[name]
    foreign = foreign_ds(state, rrset)
    if signing.wants_ds and (is_first or _is_enabled(rrset)):
        return _beside(foreign, make_rrset(name, DS, KEY_TTL, [signing.ds_key.ds(name)]))
    # While "signing", our DS is that of an imported key. And ours must outlast a foreign DS, with which alone
    # resolvers would reject the answers of the nodes.
    if signing.step == "signing" or (signing.step == "withdraw-ds" and _is_enabled(foreign)):
        return rrset
    return foreign


def find_unsigned_servers(state: State, parent: Zone, name: Name, now_s: int) -> set[Name]:
    """Return the other servers that resolvers may ask for a signed subzone, now or by NS records in their caches.

    The addresses of the nodes make no server ours here: the DS is public, and would confirm a customer's guess.
    """
    charge(_SERVERS_STEPS)
    rows = _cached_rows(state, parent, name, NS, now_s)
    cached = {Name(row.server) for row in rows if row.server}
    cached.difference_update(name_servers_at(parent, name), name_servers_at(parent, parent.name))
    return other_name_servers(state, parent, name) | cached.difference(our_name_servers(state, cached))


def former_ds_wait_s(state: State, name: Name, now_s: int) -> int:
    """Return for how many seconds resolvers may use former DS records of a subzone, or a key verified with them.

    Beside a foreign DS, ours had the TTL that the operator gave that one.
    """
    parent = parent_zone(state, name) if format_rules.spares_parent_records(state.format) else None
    rows = [] if parent is None else _cached_rows(state, parent, name, DS, now_s)
    return max((min(row.ttl, row.until_ms // 1000 - now_s) + KEY_TTL for row in rows), default=0)


def _cached_rows(state: State, parent: Zone, name: Name, type_: int, now_s: int) -> list[FormerRecord]:
    former = state.former_records.get(parent.name)
    rows = () if former is None else former.rows
    charge(len(rows) // 4)
    return [row for row in rows if (row.name, row.type) == (name, type_) and row.until_ms > 1000 * now_s]
