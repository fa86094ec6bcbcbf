"""Plan one change of many records in all zones."""

from collections.abc import Callable, Collection, Container, Iterator, Sequence
from functools import cached_property
from ipaddress import ip_address
from itertools import islice

import msgspec

from node.health.selection import SERVICE_TYPES
from node.state.apply.subzones import is_kept
from node.state.changes.plan import Plan, PlanBuilder, record_name
from node.state.changes.plan_difference import PlanDifference
from node.state.state import State
from node.state.zone_queries import is_read_only, why_read_only
from node.util.shell import quote_word
from node.util.text import Glob
from node.zone.dnssec.signer import SIGNING_TYPES
from node.zone.mail_records import SpfMechanism, read_spf_mechanisms
from node.zone.name import ROOT, Name, format_name, is_full_name, relative_text, sort_key
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, DS, NS, SOA, TXT, A, RRset, lowercase_names, with_rdatas
from node.zone.text_words import replace_word
from node.zone.zone import Zone, sort_names

SPF_RECORDS_LISTED_MAX = 30
"""A longer list would push the changes themselves out of a preview."""
_SPF_TERM_LENGTH_MAX = 60
"""Any network fits. A term can be far longer, as in ``ip4:192.0.2.1/000...032``."""

Pair = tuple[RRset | None, RRset | None]
"""An RRset as it is and as it should be; None if there is none."""


def any_version(pair: Pair) -> RRset:
    """Return one of the RRsets of a change, which both have the same name and type."""
    rrset = pair[0] or pair[1]
    assert rrset is not None
    return rrset


def key_of(pair: Pair) -> tuple[Name, int]:
    """Return the name and type that a change is for."""
    rrset = any_version(pair)
    return rrset.name, rrset.type


class RecordSelection(msgspec.Struct, frozen=True):
    """RRsets to change; None and an empty pattern select all."""

    zones: Collection[Name] | None = None
    names: str = ""
    """Pattern of full names. With ``zones``, it may also be relative to each."""
    type: int | None = None

    def matcher(self) -> Callable[[Name, Name], bool]:
        """Return a test of whether a name in a zone matches ``names``."""
        # With empty variables, "$HOST.$ZONE" is a dot. It must not become the empty pattern, which matches all names.
        pattern = Glob(self.names.removesuffix(".") or self.names)

        def is_named(name: Name, apex: Name) -> bool:
            if not self.names or pattern.matches(format_name(name)):
                return True
            may_be_relative = self.zones is not None and pattern.matches(relative_text(name, apex))
            return may_be_relative and not is_full_name(self.names, apex)

        return is_named


class DataChange(msgspec.Struct, frozen=True):
    """The record that an RRset must have, and the one that replaces it; None selects all, and keeps them."""

    old: bytes | None = None
    new: bytes | None = None
    is_word: bool = False
    """Whether the two are words inside TXT records."""

    def apply(self, type_: int, rdata: bytes) -> bytes | None:
        """Return what becomes of a record; None if it is not selected."""
        if self.old is None:
            return rdata
        if self.is_word:
            return replace_word(rdata, self.old, self.new or self.old)
        is_equal = rdata == self.old or lowercase_names(type_, rdata) == lowercase_names(type_, self.old)
        return (self.new or rdata) if is_equal else None


class RecordPlanBuilder(PlanBuilder):
    """Collects changes of records, and says why some stay."""

    @cached_property
    def managed(self) -> Container[Name]:
        """Names whose addresses a service or ALIAS decides."""
        return {*self.state.services, *self.state.aliases}

    def select_editable(self, zone: Zone, pairs: Sequence[Pair], own: Container[Name] = ()) -> list[Pair]:
        """Return the changes of a zone, except for records that are managed automatically or cannot be edited.

        ``own`` has the names whose NS and DS records are left to the cluster.
        """
        changed: list[Pair] = []
        is_foreign = is_read_only(self.state, zone)
        for before, after in pairs:
            rrset = before or after
            assert rrset is not None
            if rrset.type in SERVICE_TYPES and rrset.name in self.managed:
                continue
            if is_foreign:
                why = f"the zone is {why_read_only(self.state, zone.name)}"
            elif rrset.type in (NS, DS) and rrset.name in own:
                why = "the cluster writes it for another of its zones"
            elif self.is_leased(zone.name, rrset):
                why = "it is leased"
            else:
                changed.append((before, after))
                continue
            self.keep("record", record_name(rrset.name, rrset.type), why)
        return changed


def plan_change(
    state: State,
    selected: RecordSelection,
    data_in: Callable[[Name], DataChange],
    ttl: int | None,
    pause: Callable[[], None],
    why_skipped: Callable[[Name, RRset], str | None] = lambda _zone, _rrset: None,
) -> Plan:
    """Plan to change the data of the selected records and to set the TTL of their RRsets; None keeps it.

    ``data_in`` returns the change for a zone, as names in the data may be relative. ``why_skipped`` returns the
    reason for which an RRset of a zone is only listed. Raises ``TooManyDifferences``.
    """
    builder = RecordPlanBuilder(state, pause)
    is_named = selected.matcher()
    addresses = data_in(ROOT)
    _keep_services(builder, selected, addresses.old, is_named)
    apexes = list(sort_names(state.zones if selected.zones is None else selected.zones))
    for apex in apexes:
        zone = state.zones[apex]
        data = data_in(apex)
        pairs: list[tuple[RRset, RRset]] = []
        for name, node in zone.nodes.items():
            pause()
            for rrset in node.plain:
                after = _changed(rrset, data, ttl) if _has_type(rrset, selected.type) else rrset
                if after != rrset and is_named(name, apex):
                    pairs.append((rrset, after))
        pairs.sort(key=lambda pair: (sort_key(pair[0].name), pair[0].type))
        own = {rrset.name for rrset, _ in pairs if is_kept(state, apex, rrset)}
        permitted = []
        for pair in builder.select_editable(zone, pairs, own):
            if why := why_skipped(apex, any_version(pair)):
                builder.keep("record", record_name(*key_of(pair)), why)
            else:
                permitted.append(pair)
        builder.change_records(apex, permitted)
    plan = builder.finish()
    if selected.type in (A, AAAA) and addresses.old and addresses.new:
        # These come first, because a long preview is cut off. They are not in the digest, so that the user can edit
        # them and then still confirm the plan.
        spf_records = _list_spf_records(builder, apexes, addresses.old, addresses.new)
        return msgspec.structs.replace(plan, differences=(*spf_records, *plan.differences))
    return plan


def _has_type(rrset: RRset, type_: int | None) -> bool:
    return type_ in (None, rrset.type) and rrset.type != SOA and rrset.type not in SIGNING_TYPES


def _changed(rrset: RRset, data: DataChange, ttl: int | None) -> RRset:
    """Return the RRset after the change; as it is if none of its records is selected."""
    results = [data.apply(rrset.type, rdata) for rdata in rrset.rdatas]
    if results.count(None) == len(results):
        return rrset
    rdatas = tuple(result or rdata for result, rdata in zip(results, rrset.rdatas, strict=True))
    return with_rdatas(rrset, rdatas, rrset.ttl if ttl is None else ttl)


def _keep_services(
    builder: PlanBuilder, selected: RecordSelection, rdata: bytes | None, is_named: Callable[[Name, Name], bool]
) -> None:
    """List the matching services as unchanged, because they manage their own records."""
    if selected.type not in (None, A, AAAA):
        return
    type_ = selected.type or A
    address = None if rdata is None else rdata_to_text(type_, rdata)
    for fqdn in sorted(builder.state.services, key=sort_key):
        service = builder.state.services[fqdn].service
        has_address = address is None or any(endpoint.key == address for endpoint in service.endpoints)
        is_in_zones = selected.zones is None or service.zone in selected.zones
        if has_address and is_in_zones and is_named(fqdn, service.zone):
            builder.keep(
                "service",
                format_name(fqdn),
                f"change it with: qdns service edit {quote_word(format_name(fqdn))}",
            )


def _list_spf_records(
    builder: PlanBuilder, apexes: Sequence[Name], old: bytes, new: bytes
) -> list[PlanDifference]:
    """List the SPF records that have a term for the old address, but none with the same effect for the new one.

    The pattern of names does not apply, because the SPF record of a mail server is usually at another name.
    """
    outdated = _iter_outdated_spf_terms(builder, apexes, old, new)
    reasons = [
        (name, f"its SPF term {term} stays, and does not cover {ip_address(new)}; edit it by hand")
        for name, term in islice(outdated, SPF_RECORDS_LISTED_MAX)
    ]
    advice = f"this SPF record stays too, and there may be more; see: qdns find TXT {ip_address(old)}"
    reasons += [(name, advice) for name, _ in islice(outdated, 1)]
    return [PlanDifference("left", "record", record_name(name, TXT), why) for name, why in reasons]


def _iter_outdated_spf_terms(
    builder: PlanBuilder, apexes: Sequence[Name], old: bytes, new: bytes
) -> Iterator[tuple[Name, str]]:
    """Yield the name and the first outdated term of each SPF record, in the same order on every node."""
    for apex in apexes:
        terms: dict[Name, str] = {}
        for name, node in builder.state.zones[apex].nodes.items():
            builder.pause()
            rrset = node.get(TXT)
            if rrset is None:
                continue
            mechanisms = read_spf_mechanisms(rrset)
            old_match = _find_match(mechanisms, old)
            new_match = _find_match(mechanisms, new)
            if old_match and (new_match is None or new_match.allows != old_match.allows):
                terms[name] = old_match.term[:_SPF_TERM_LENGTH_MAX]
        yield from ((name, terms[name]) for name in sort_names(terms))


def _find_match(mechanisms: Sequence[SpfMechanism], address: bytes) -> SpfMechanism | None:
    """Return the first ``ip4`` or ``ip6`` that covers an address; later ones do not count (RFC 7208 section 4.6.2)."""
    return next((mechanism for mechanism in mechanisms if mechanism.covers(address)), None)
