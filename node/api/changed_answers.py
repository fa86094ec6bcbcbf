"""The DNS answers that follow from a write, for dry runs and plans.

Records that the client writes itself are in the list of changes. These are the answers that the cluster derives: those
of services and ALIAS records, also for each client class and site, and records with automatic hints.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from node.api_types.plans import AnswerChange
from node.dns.lookup import lookup
from node.dns.selection import Candidate, SelectionRule, make_rule
from node.health.selection import SERVICE_TYPES, address_rrsets
from node.health.service import HostName
from node.state.endpoints import iter_shared_addresses
from node.state.publishers import (
    answering_publisher,
    find_publisher,
    iter_publishers,
    mirrored_names,
    record_values,
)
from node.state.state import Changed, Publisher, ServiceState, State, ZoneView
from node.util.cancellation import until_cancelled
from node.zone.address_hints import SVCB_TYPES, auto_targets
from node.zone.name import Name, format_name
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, CNAME, A, RRset, served_rrset, type_to_text, with_ttl_limit

_ALL_CLIENTS = ""


class _Answer(NamedTuple):
    ttl: int | None = None
    records: tuple[str, ...] = ()


_Answers = dict[tuple[int, str], _Answer]
"""The answers at one name, by type and by ``AnswerChange.clients``."""


def find_changed_answers(visible: State, before: State, after: State, changed: Changed) -> list[AnswerChange]:
    """Return the answers that differ between two States, in the zones that the client of ``visible`` may read."""
    rows: list[AnswerChange] = []
    for zone, name in until_cancelled(sorted(_affected_names(before, after, changed))):
        if _is_readable(visible, zone):
            old, new = (_answers(visible, state, zone, name) for state in (before, after))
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


def _answers(visible: State, state: State, zone: Name, name: Name) -> _Answers:
    publisher = find_publisher(state, name)
    answers: _Answers = {}
    sources = [name]

    if publisher is not None and publisher.zone == zone:
        answers |= _published_answers(publisher)
        answering = answering_publisher(state, publisher)
        if not _is_readable(visible, answering.zone):  # its sites and classes are hidden from this client
            answering = publisher
        if isinstance(answering, ServiceState):
            answers |= _weighted_answers(answering, publisher.ttl)
            answers |= _site_answers(visible, state, answering, publisher.ttl)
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
    definition = publisher.definition
    if isinstance(publisher, ServiceState) and definition.answer == "cname":
        # With a selection by weight, each published name can be the answer.
        keys = publisher.published[:1] if publisher.service.selection == "all" else publisher.published
        names = tuple(f"{HostName(key).text}." for key in keys)
        return {(CNAME, _ALL_CLIENTS): _Answer(publisher.ttl, names)} if names else {}
    rrsets = address_rrsets(definition, record_values(publisher), publisher.ttl)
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


def _weighted_answers(service_state: ServiceState, ttl: int) -> _Answers:
    """Return the answers that can lack published addresses.

    Example: A and B have weight 0, so both are published. But A also belongs to a host name with a weight,
    and gets all queries.
    """
    if service_state.service.selection == "all" or not any(iter_shared_addresses(service_state)):
        return {}

    rule = make_rule(service_state, ())
    return {
        (type_, _ALL_CLIENTS): _chosen_answer(rule, type_, candidates, ttl)
        for type_, candidates in rule.published.items()
    }


def _chosen_answer(rule: SelectionRule, type_: int, candidates: Sequence[Candidate], ttl: int) -> _Answer:
    """Return all records that queries can get from these candidates."""
    if rule.selection != "all":
        candidates = [candidate for candidate in candidates if candidate.weight] or candidates
    elif type_ == CNAME:
        candidates = candidates[:1]

    rdatas = sorted({rdata for candidate in candidates for rdata in candidate.rdatas})
    return _Answer(ttl, tuple(rdata_to_text(type_, rdata) for rdata in rdatas))


def _site_answers(visible: State, state: State, service_state: ServiceState, ttl: int) -> _Answers:
    """Return the answers of a service with ``prefer`` for each site of nodes, or each class, that gets its own."""
    if service_state.service.prefer == "none":
        return {}

    preferences: dict[str, tuple[str, ...]]
    if service_state.service.prefer == "site":
        preferences = {f"site {member.site}": (member.site,) for member in state.all_members if member.site}
    else:
        classes = visible.classes if isinstance(visible, ZoneView) else state.classes
        preferences = {f"class {name}": row.spec.sites for name, row in classes.items()}

    rule = make_rule(service_state, ())
    answers: _Answers = {}
    for clients, sites in preferences.items():
        for type_ in rule.published:
            site = next((site for site in sites if (type_, site) in rule.healthy), None)
            if site is not None:
                answers[type_, clients] = _chosen_answer(rule, type_, rule.healthy[type_, site], ttl)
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
