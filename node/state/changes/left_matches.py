"""List what has the value of a bulk change, but is not changed by it.

Somebody who replaces an address will switch the old server off, so every use of it must be named.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from ipaddress import ip_address
from itertools import chain, islice

from msgspec.structs import replace

from node.state.apply.classes import describe_key, iter_class_rrsets
from node.state.changes.plan import record_name
from node.state.changes.plan_difference import PlanDifference
from node.state.changes.record_selection import DataChange, RecordSelection
from node.state.publishers import addresses_of
from node.state.state import ServiceState, State
from node.state.zone_queries import find_apex
from node.util.shell import quote_word
from node.zone.mail_records import SpfMechanism, read_spf_mechanisms
from node.zone.name import ROOT, Name, format_name, from_text, sort_key
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, ALIAS, CNAME, TXT, A, RRset
from node.zone.zone import sort_names

SPF_RECORDS_LISTED_MAX = 30
"""A longer list would push the changes themselves out of a preview."""
MATCHES_LISTED_MAX = 1_000
_SPF_TERM_LENGTH_MAX = 60
"""Any network fits. A term can be far longer, as in ``ip4:192.0.2.1/000...032``."""

HasOldAddress = Callable[[RRset, bytes], bool]
"""Returns whether a record of any type has the old address, and not the new one too."""


@dataclass(frozen=True)
class LeftMatches:
    """A search for the uses of a value outside the ordinary records of the selected type."""

    state: State
    selected: RecordSelection
    data_in: Callable[[Name], DataChange]
    has_old_address: HasOldAddress | None
    """None unless an address is replaced."""
    pause: Callable[[], None]

    def find(self) -> list[PlanDifference]:
        """Return the matches, in the same order on every node."""
        matches = chain(self._iter_services(), self._iter_class_records(), self._iter_zone_records())
        listed = list(islice(matches, MATCHES_LISTED_MAX))
        advice = "this stays too, and there may be more; see: qdns find"
        listed += [_left(match.kind, match.name, advice) for match in islice(matches, 1)]
        return [*self._list_spf_records(), *listed]

    @cached_property
    def _apexes(self) -> list[Name]:
        return list(sort_names(self.state.zones if self.selected.zones is None else self.selected.zones))

    @cached_property
    def _is_named(self) -> Callable[[Name, Name], bool]:
        return self.selected.matcher()

    def _is_selected(self, name: Name, apex: Name) -> bool:
        return (self.selected.zones is None or apex in self.selected.zones) and self._is_named(name, apex)

    # --- services -----------------------------------------------------------------------------------

    def _iter_services(self) -> Iterator[PlanDifference]:
        if self.selected.type not in (None, A, AAAA, CNAME):
            return
        for fqdn in sorted(self.state.services, key=sort_key):
            self.pause()
            stored = self.state.services[fqdn]
            if self._is_selected(fqdn, stored.service.zone) and (why := self._explain_service(stored)):
                yield _left("service", format_name(fqdn), why)

    def _explain_service(self, stored: ServiceState) -> str | None:
        """Return how to change a service that has the value; None if it does not have it."""
        service = stored.service
        advice = f"change it with: qdns service edit {quote_word(format_name(service.fqdn))}"
        old = self.data_in(service.zone).old
        if old is None:
            return advice if self.selected.type != CNAME or service.answer == "cname" else None

        value = rdata_to_text(self.selected.type or A, old).lower().removesuffix(".")
        if any(endpoint.key == value for endpoint in service.endpoints):
            return advice
        if value in service.fallback_keys:
            return f"it is a fallback; {advice}"
        for host in sorted(stored.hosts):
            # A host name in our own zones follows its records, which this plan changes or lists.
            if value in addresses_of(stored, host) and find_apex(self.state, from_text(host)) is None:
                return f"it is an address of {host}, whose records are on other name servers"
        return None

    # --- records ------------------------------------------------------------------------------------

    def _iter_class_records(self) -> Iterator[PlanDifference]:
        for stored in sorted(iter_class_rrsets(self.state), key=lambda row: (sort_key(row.key[1]), row.key)):
            self.pause()
            rrset = stored.rrset
            if not self._is_selected(rrset.name, stored.zone):
                continue
            data = self.data_in(stored.zone)
            if any(self._has_value(rrset, rdata, data) for rdata in rrset.rdatas + rrset.disabled_rdatas):
                why = f"it belongs to a class; change it with qdns record set --class {stored.class_name}"
                yield _left("record", describe_key(stored.key), why)

    def _iter_zone_records(self) -> Iterator[PlanDifference]:
        if self.data_in(ROOT).new is None:  # a new TTL applies to whole RRsets of the selected type
            return
        for apex in self._apexes:
            data = self.data_in(apex)
            matches: list[tuple[RRset, str]] = []
            for name, node in self.state.zones[apex].nodes.items():
                self.pause()
                matches += [
                    (rrset, why)
                    for rrset in node.plain
                    if (why := self._explain_rrset(rrset, data)) and self._is_named(name, apex)
                ]
            matches.sort(key=lambda match: (sort_key(match[0].name), match[0].type))
            yield from (_left("record", record_name(rrset.name, rrset.type), why) for rrset, why in matches)

    def _explain_rrset(self, rrset: RRset, data: DataChange) -> str | None:
        """Return why an RRset of a zone keeps the old value; None if it does not have it, or it is replaced."""
        if rrset.disabled_rdatas and any(
            self._has_value(rrset, rdata, data) for rdata in rrset.disabled_rdatas
        ):
            return "a disabled record has the old value; delete it, or enable it first"
        if rrset.type in (self.selected.type, A, AAAA):
            return None
        for rdata in rrset.rdatas:
            if self._has_value(rrset, rdata, data) and not _is_spf(rrset, rdata):
                return "a record of this other type has the old value; edit it by hand"
        return None

    def _has_value(self, rrset: RRset, rdata: bytes, data: DataChange) -> bool:
        type_ = self.selected.type
        if type_ in (None, rrset.type):
            return data.apply(rrset.type, rdata) is not None
        if (type_, rrset.type) == (CNAME, ALIAS):
            return data.new is not None and data.apply(CNAME, rdata) is not None
        return self.has_old_address is not None and self.has_old_address(rrset, rdata)

    # --- SPF ----------------------------------------------------------------------------------------

    def _list_spf_records(self) -> list[PlanDifference]:
        """List the SPF records that have a term for the old address, but none with the same effect for the new one.

        The pattern of names does not apply, because the SPF record of a mail server is usually at another name.
        """
        addresses = self.data_in(ROOT)
        old = addresses.old
        new = addresses.new
        if self.selected.type not in (A, AAAA) or not old or not new:
            return []
        outdated = self._iter_outdated_spf_terms(old, new)
        reasons = [
            (name, f"its SPF term {term} stays, and does not cover {ip_address(new)}; edit it by hand")
            for name, term in islice(outdated, SPF_RECORDS_LISTED_MAX)
        ]
        advice = f"this SPF record stays too, and there may be more; see: qdns find TXT {ip_address(old)}"
        reasons += [(name, advice) for name, _ in islice(outdated, 1)]
        return [_left("record", record_name(name, TXT), why) for name, why in reasons]

    def _iter_outdated_spf_terms(self, old: bytes, new: bytes) -> Iterator[tuple[Name, str]]:
        """Yield the name and the first outdated term of each SPF record."""
        for apex in self._apexes:
            terms: dict[Name, str] = {}
            for name, node in self.state.zones[apex].nodes.items():
                self.pause()
                rrset = node.get(TXT)
                if rrset is None:
                    continue
                mechanisms = read_spf_mechanisms(rrset)
                old_match = _find_match(mechanisms, old)
                new_match = _find_match(mechanisms, new)
                if old_match and (new_match is None or new_match.allows != old_match.allows):
                    terms[name] = old_match.term[:_SPF_TERM_LENGTH_MAX]
            yield from ((name, terms[name]) for name in sort_names(terms))


def _left(kind: str, name: str, why: str) -> PlanDifference:
    return PlanDifference("left", kind, name, why)


def _is_spf(rrset: RRset, rdata: bytes) -> bool:
    """Return whether a record is SPF, which has its own list: the order and the qualifiers of its terms count."""
    return rrset.type == TXT and bool(read_spf_mechanisms(replace(rrset, rdatas=(rdata,))))


def _find_match(mechanisms: Sequence[SpfMechanism], address: bytes) -> SpfMechanism | None:
    """Return the first ``ip4`` or ``ip6`` that covers an address; later ones do not count (RFC 7208 section 4.6.2)."""
    return next((mechanism for mechanism in mechanisms if mechanism.covers(address)), None)
