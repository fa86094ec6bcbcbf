"""The DNS answers that follow from a write, for dry runs and plans.

Records that the client writes itself are in the list of changes. These are the answers that the cluster derives: those
of services and ALIAS records, also for each client class and site, and records with automatic hints.
"""

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from immutables import Map
from msgspec.structs import replace

from node.api_types.plans import AnswerChange
from node.dns.lookup import lookup
from node.dns.selection import SelectionRules
from node.health.selection import SERVICE_TYPES, address_rrsets
from node.state.publishers import (
    find_publisher,
    iter_publishers,
    mirrored_names,
    record_values,
)
from node.state.state import Changed, Publisher, State, ZoneView
from node.util.cancellation import until_cancelled
from node.zone.address_hints import SVCB_TYPES, auto_targets
from node.zone.name import Name, format_name
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, A, RRset, served_rrset, type_to_text, with_ttl_limit

_ALL_CLIENTS = ""


class _Answer(NamedTuple):
    ttl: int | None = None
    records: tuple[str, ...] = ()


_Answers = dict[tuple[int, str], _Answer]
"""The answers at one name, by type and by ``AnswerChange.clients``."""


def find_changed_answers(visible: State, before: State, after: State, changed: Changed) -> list[AnswerChange]:
    """Return the answers that differ between two States, in the zones that the client of ``visible`` may read."""
    rows: list[AnswerChange] = []
    names = sorted(key for key in _affected_names(before, after, changed) if _is_readable(visible, key[0]))
    sides = [(state, _ChosenAnswers(visible, state)) for state in (before, after)] if names else []
    for zone, name in until_cancelled(names):
        old, new = (_answers(visible, state, chosen, zone, name) for state, chosen in sides)
        rows += _iter_differences(name, old, new)
    for zone, name in until_cancelled(changed.names):
        if _is_readable(visible, zone):
            rows += _iter_hint_differences(before, after, zone, name)
    return sorted(rows, key=lambda row: (row.name, row.type, row.clients))


def _is_readable(visible: State, zone: Name) -> bool:
    return not isinstance(visible, ZoneView) or zone in visible.readable


def _affected_names(before: State, after: State, changed: Changed) -> set[tuple[Name, Name]]:
    """Return zone and name of the services and ALIAS records whose answers may differ."""
    publishers = [find_publisher(state, fqdn) for fqdn in changed.publishers for state in (before, after)]
    if any(
        getattr(before, table) is not getattr(after, table) for table in ("classes", "class_rrsets", "signing")
    ):
        publishers += [publisher for _, publisher in iter_publishers(after)]
    return {(publisher.zone, publisher.definition.fqdn) for publisher in publishers if publisher is not None}


def _answers(visible: State, state: State, chosen: "_ChosenAnswers", zone: Name, name: Name) -> _Answers:
    publisher = find_publisher(state, name)
    answers: _Answers = {}
    sources = [name]

    if publisher is not None and publisher.zone == zone:
        answers |= _published_answers(publisher)
        answers |= chosen.find(publisher)
        _add_unknown_addresses(answers, publisher)
        sources += mirrored_names(state, publisher)
    elif zone in state.zones:  # a service replaces these records, or those of a wildcard, or leaves them behind
        zones = {zone: state.zones[zone]}
        rrsets = (rrset for type_ in (A, AAAA) for rrset in lookup(zones, name, type_).answer)
        answers |= {(rrset.type, _ALL_CLIENTS): _answer_of(rrset) for rrset in rrsets if rrset.name == name}
    for source in reversed(sources):  # the class records of a nearer name replace the others
        for row in state.class_rrsets.get(source, ()):
            is_address = row.rrset.type in (SERVICE_TYPES if source == name else (A, AAAA))
            common = answers.get((row.rrset.type, _ALL_CLIENTS))
            # In a signed zone, a class can only replace an RRset that others get, and never with a longer TTL.
            is_signed = zone in state.signing
            if is_address and _is_readable(visible, row.zone) and (common or not is_signed):
                ttl = row.rrset.ttl if publisher is None or source == name else publisher.ttl
                if is_signed and common and common.ttl is not None:
                    ttl = min(ttl, common.ttl)
                answers[row.rrset.type, f"class {row.class_name}"] = _answer_of(with_ttl_limit(row.rrset, ttl))
    return answers


def _published_answers(publisher: Publisher) -> _Answers:
    rrsets = address_rrsets(publisher.definition, record_values(publisher), publisher.ttl)
    return {(rrset.type, _ALL_CLIENTS): _answer_of(rrset) for rrset in rrsets}


def _add_unknown_addresses(answers: _Answers, publisher: Publisher) -> None:
    """Mention new foreign host names. A dry run looks nothing up, so their addresses are not known."""
    unknown = tuple(
        f"the addresses of {key}"
        for key, host in publisher.hosts.items()
        if host.lookup and not host.reports and not host.addresses and not host.unresolved_ms
    )
    if unknown and publisher.definition.answer != "cname":
        known = answers.get((A, _ALL_CLIENTS), _Answer()).records
        answers[A, _ALL_CLIENTS] = _Answer(publisher.ttl, (*known, *unknown))


class _ChosenAnswers:
    """Finds the records that the rules of a State let each kind of client get."""

    def __init__(self, visible: State, state: State) -> None:
        self._classes = visible.classes if isinstance(visible, ZoneView) else state.classes
        self._node_sites = {member.site for member in state.all_members if member.site}
        if isinstance(visible, ZoneView):  # the weights, sites and classes of other zones are hidden
            readable = {fqdn: row for fqdn, row in state.services.items() if row.zone in visible.readable}
            state = replace(state, services=Map(readable))
        if isinstance(state, ZoneView):  # the rules would find the hidden pools in its source
            state = replace(state, source=state)
        self._rules = {site: SelectionRules(state, (site,)) for site in ("", *self._node_sites)}

    def find(self, publisher: Publisher) -> _Answers:
        """Return the answers for all clients, and for each class and site of nodes that gets other records."""
        rule = self._rules[""].find(publisher)
        if rule is None:
            return {}
        clients = {_ALL_CLIENTS: rule.find_offers}
        for name, row in self._classes.items():
            if rule.uses_class_sites or name in rule.for_classes:
                clients[f"class {name}"] = partial(
                    rule.find_offers, class_sites=row.spec.sites, class_name=name
                )
        for site in self._node_sites:
            if rule_at_site := self._rules[site].find(publisher):
                clients[f"site {site}"] = rule_at_site.find_offers

        answers: _Answers = {}
        for type_ in rule.types:
            for label, find_offers in clients.items():
                offers = find_offers(type_)
                rdatas = () if offers is None else offers.rdatas
                answer = _Answer(publisher.ttl, tuple(rdata_to_text(type_, rdata) for rdata in rdatas))
                if rdatas and answer != answers.get((type_, _ALL_CLIENTS)):
                    answers[type_, label] = answer
        return answers


def _answer_of(rrset: RRset) -> _Answer:
    return _Answer(rrset.ttl, tuple(rdata_to_text(rrset.type, rdata) for rdata in sorted(rrset.rdatas)))


def _iter_differences(name: Name, before: _Answers, after: _Answers) -> Iterator[AnswerChange]:
    for type_, clients in before.keys() | after.keys():
        general = tuple(answers.get((type_, _ALL_CLIENTS), _Answer()) for answers in (before, after))
        old = before.get((type_, clients), general[0])
        new = after.get((type_, clients), general[1])
        if old != new and (clients == _ALL_CLIENTS or (old, new) != general):
            yield AnswerChange(
                format_name(name),
                type_to_text(type_),
                clients,
                before=list(old.records),
                after=list(new.records),
                ttl_before=old.ttl,
                ttl=new.ttl,
            )


def _iter_hint_differences(before: State, after: State, zone: Name, name: Name) -> Iterator[AnswerChange]:
    if zone not in before.zones or zone not in after.zones:
        return
    for type_ in SVCB_TYPES:
        old = before.zones[zone].get(name, type_)
        new = after.zones[zone].get(name, type_)
        if old is not None and new is not None and not new.disabled and auto_targets(name, new.rdatas):
            was, now = ({(type_, _ALL_CLIENTS): _answer_of(served_rrset(rrset))} for rrset in (old, new))
            yield from _iter_differences(name, was, now)
