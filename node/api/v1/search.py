"""/v1/search: find zones, records and endpoints by any part of them.

A million records are searched in their wire format. Only what can match is converted to text and compared. In a
large zone that the record editor has an index of, that index tells which names to look at.
"""

import ipaddress
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import cache, partial
from itertools import chain, islice, starmap

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Parameter, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_limit
from node.api.http.routes import LIMIT, Route
from node.api.name_order import LARGE_ZONE_RRSETS
from node.api.record_index import RecordList, cut_zone_name, joined_text, natural_key
from node.api.waiting.caches import find_withdrawn_use
from node.api_types.records import MatchKind, SearchMatch, SearchResult
from node.health.selection import SERVICE_TYPES
from node.state.apply.classes import iter_class_rrsets
from node.state.apply.signing import own_rrsets
from node.state.endpoints import current_selection, has_address_rows, iter_endpoints
from node.state.publishers import addresses_of, current_ttl, has_publisher
from node.state.state import ServiceState, State
from node.util.addresses import Network
from node.util.cancellation import until_cancelled
from node.util.failures import Failures
from node.util.text import PATTERN_CHARACTERS_MAX, has_any
from node.zone.name import (
    Name,
    format_name,
    iter_labels,
    search_spellings,
    sort_key,
    to_text,
    try_encode_labels,
    unescape_hyphen,
)
from node.zone.name_tree import NO_NODE, NameNode
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import (
    AAAA,
    CAA,
    CNAME,
    DNAME,
    GENERATED_TYPES,
    MX,
    NS,
    PTR,
    SOA,
    SRV,
    TXT,
    A,
    BadRdata,
    RRset,
    type_from_text,
    type_to_text,
)
from node.zone.zone import Zone, sort_names

_READABLE_TYPES = frozenset({NS, CNAME, SOA, PTR, MX, TXT, SRV, DNAME, CAA})
"""Types whose names and strings can be found in the wire format."""
_ADDRESS = re.compile(r"(?<![0-9a-f])[0-9a-f]*[.:][0-9a-f.:]+(?:/[0-9]{1,3})?")
"""Finds text that may be an address or a network.

A match can begin only at the start of a run of digits. Otherwise searching a long record would take minutes,
during which no other thread could run.
"""


class SearchQuery:
    """Words that a match has, in any order. One may be an address or network, and one a record type in capitals."""

    def __init__(self, text: str) -> None:
        """Read the words of a search. Raises ``Problem`` if there is nothing to look for."""
        words = list(map(unescape_hyphen, text.split()))
        if not words or len(text) > PATTERN_CHARACTERS_MAX:
            detail = f"enter 1 to {PATTERN_CHARACTERS_MAX} characters to search for"
            raise Problem("invalid", detail, "part of a name or record, an address or a network")
        self.network, words = _take(words, _read_network)
        ends = (self.network.network_address, self.network.broadcast_address) if self.network else ()
        self._first, self._last = [address.packed for address in ends] or (b"", b"")
        # Thousands of services may have the same few addresses, and parsing one is slow.
        self._is_in_network = cache(partial(_is_in_network, self.network))
        self.type, words = _take(words, _read_type)
        self._words = [word.lower() for word in words]
        self._spellings = [search_spellings(word) for word in words]
        # The quick filter ``may_match`` looks for one word only. A long one that is not a number matches the
        # fewest names.
        longest = max(words, key=lambda word: (not word.isdigit(), len(word)), default="")
        self._longest = try_encode_labels(longest).lower()
        self._longest_spellings = search_spellings(longest)
        self._part = max(re.split(rb"\.|\\[0-9]{0,3}", self._longest.encode()), key=len)
        """The longest part of that word without a dot or an escape.

        We cannot search for dots, because the wire format has length bytes in their place (RFC 1035 section 3.1).
        It has no escapes either.
        """
        is_address_part = _ADDRESS.fullmatch(self._longest) is not None
        self._ignored_types = GENERATED_TYPES if is_address_part else GENERATED_TYPES | {A, AAAA}

    def matches(self, text: str) -> bool:
        """Return whether the text has all words, apart from the address and the type."""
        text = text.lower()
        return all(has_any(text, spellings) for spellings in self._spellings)

    def matches_endpoint(self, type_: int, addresses: Iterable[str], text: str) -> bool:
        """Return whether an endpoint or a fallback has the type, the address and all words."""
        is_in_network = self.network is None or any(map(self._is_in_network, addresses))
        return is_in_network and self.type in (None, type_) and self.matches(text)

    def may_match_service(self, stored: ServiceState) -> bool:
        """Return whether a service can have a match; there may be thousands, so this is fast."""
        if self.network is None or stored.hosts:
            return True
        addresses = chain(dict(stored.endpoints), stored.service.fallback_keys, stored.class_addresses.values())
        return any(map(self._is_in_network, addresses))

    def may_match(self, name: Name, node: NameNode) -> bool:
        """Return whether a name can have a match; a zone may have a million, so this is fast."""
        if self.network is not None:
            records = ((rrset, rdata) for rrset in node.plain for rdata in rrset.rdatas + rrset.disabled_rdatas)
            return any(starmap(self.has_address, records))
        if self.type is not None and node.get(self.type) is None:
            return False
        if name.find(self._part) >= 0:
            return True
        for rrset in node.plain:
            if rrset.comments and has_any(" ".join(rrset.comment_texts).lower(), self._longest_spellings):
                return True
            if rrset.type in self._ignored_types:
                continue
            for rdata in rrset.rdatas + rrset.disabled_rdatas:
                if rrset.type in _READABLE_TYPES:
                    if self._part in rdata.lower() or self._longest in joined_text(rrset.type, rdata).lower():
                        return True
                elif self._longest in rdata_to_text(rrset.type, rdata).lower():
                    return True
        return False

    def narrow(self, listing: RecordList) -> Iterable[Name]:
        """Return the names of a zone that can have a match, by its index and in its order."""
        apex = listing.zone.name
        words = [_as_indexed(word, to_text(apex)) for word in self._words]
        or_types: Collection[int] = ()
        if self.network is not None:
            words = [_address_prefix(self.network)]
            or_types = set(listing.type_counts) - {A, AAAA} - GENERATED_TYPES - (_READABLE_TYPES - {TXT, PTR})
        names = listing.iter_names([word for word in words if word], or_types)
        return chain([apex], (name for name in names if name != apex))  # the index lacks the SOA

    def has_address(self, rrset: RRset, rdata: bytes) -> bool:
        """Return whether a record has an address of the wanted network, or a network that overlaps it."""
        if self.network is None:
            return True
        if rrset.type in (A, AAAA):
            # Packed addresses of one family compare like their numbers.
            return len(rdata) == len(self._first) and self._first <= rdata <= self._last
        if rrset.type == PTR:
            return _overlaps(_reverse_address(rrset.name), self.network)
        if rrset.type in GENERATED_TYPES or (rrset.type in _READABLE_TYPES and rrset.type != TXT):
            return False
        if rrset.type == TXT and b"." not in rdata and b":" not in rdata:
            return False  # such as a DKIM key, which is long
        text = f"{rdata_to_text(rrset.type, rdata)} {joined_text(rrset.type, rdata)}"
        text = re.sub("ip[46]:", " ", text.lower())  # SPF (RFC 7208 section 5.6)
        return any(_overlaps(_read_network(address), self.network) for address in _ADDRESS.findall(text))


def _as_indexed(word: str, zone_text: str) -> str:
    """Return the part of a word that the index must have for a match; it can be empty.

    Its lines lack the zone's name, final dots, quotes and the remark "disabled". So ``mail.exam`` gives ``mail``.
    A word outside ASCII gives nothing, because a line may have either of its spellings.
    """
    if not word.isascii() or word in f".{zone_text}" or word in "disabled," or '"' in word or "\\" in word:
        return ""
    return cut_zone_name(word, zone_text)


def _address_prefix(network: Network) -> str:
    """Return the text with which all addresses of a network begin: ``192.0`` for 192.0.2.0/23."""
    if network.version == 6:
        return ":"
    return ".".join(str(network.network_address).split(".")[: network.prefixlen // 8])


def _take[T](words: list[str], read: Callable[[str], T | None]) -> tuple[T | None, list[str]]:
    """Return the value of the first word that can be parsed, and the remaining words."""
    for position, word in enumerate(words):
        value = read(word)
        if value is not None:
            return value, words[:position] + words[position + 1 :]
    return None, words


def _read_type(word: str) -> int | None:
    try:
        return type_from_text(word) if word.isupper() else None
    except BadRdata:
        return None


def _read_network(text: str) -> Network | None:
    try:
        network = ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None
    mapped = network.network_address.ipv4_mapped if isinstance(network, ipaddress.IPv6Network) else None
    return network if mapped is None or network.prefixlen < 128 else ipaddress.ip_network(mapped)


def _is_in_network(network: Network | None, address: str) -> bool:
    return network is not None and _overlaps(_read_network(address), network)


def _overlaps(network: Network | None, other: Network) -> bool:
    return network is not None and network.version == other.version and network.overlaps(other)


def _reverse_address(name: Name) -> Network | None:
    """Return the address that a name in a reverse zone stands for."""
    # Two empty labels are added, so that a name with fewer than two can be unpacked, too.
    top, kind, *labels = [*list(iter_labels(name))[::-1], b"", b""]
    texts = [label.decode("latin-1") for label in labels if label]
    if (top, kind) == (b"arpa", b"in-addr") and len(texts) == 4:
        return _read_network(".".join(texts))
    if (top, kind) == (b"arpa", b"ip6") and len(texts) == 32:
        return _read_network(":".join("".join(texts[at : at + 4]) for at in range(0, 32, 4)))
    return None


def search(context: ApiContext, query: SearchQuery, failures: Failures) -> Iterator[SearchMatch]:
    """Yield matching endpoints, zones and records, each in the order of their names."""
    state = context.state()
    services = [
        fqdn for fqdn, stored in until_cancelled(state.services.items()) if query.may_match_service(stored)
    ]
    for fqdn in sorted(services, key=sort_key):
        with failures.isolate(format_name(fqdn)):
            yield from _service_rows(state.services[fqdn], query)
            yield from _fallback_rows(state.services[fqdn], query)
            yield from _class_address_rows(state.services[fqdn], query)
    zones = [state.zones[name] for name in sort_names(until_cancelled(state.zones))]
    if query.network is None and query.type is None:
        for zone in zones:
            if query.matches(format_name(zone.name)):
                yield _row("zone", zone.name, zone.name, "", f"serial {zone.serial}")
    for zone in zones:
        with failures.isolate(f"records of {format_name(zone.name)}"):
            yield from _record_rows(context, state, zone, query)
    for class_rrset in sorted(iter_class_rrsets(state), key=lambda stored: sort_key(stored.rrset.name)):
        if query.type in (None, class_rrset.rrset.type):
            remark = f"for {class_rrset.class_name}"
            with failures.isolate(f"{format_name(class_rrset.rrset.name)} {remark}"):
                yield from _rrset_rows(state, class_rrset.zone, class_rrset.rrset, query, remark)


def _service_rows(stored: ServiceState, query: SearchQuery) -> Iterator[SearchMatch]:
    service = stored.service
    # The search for an address finds that address of a host name, which may be out of DNS while the name is not.
    by_address = query.network is not None and has_address_rows(stored)
    reasons: dict[str, str] = {}

    for endpoint, health in iter_endpoints(stored):
        if (endpoint.key in stored.hosts and by_address) or (health.host and not by_address):
            continue

        addresses = addresses_of(stored, endpoint.key)
        type_ = _answer_type(stored, addresses, query)

        text = " ".join(
            (format_name(service.fqdn), endpoint.key, health.host, endpoint.name, *endpoint.tags, *addresses)
        )
        if query.matches_endpoint(type_, addresses, text):
            place = "in DNS" if endpoint.key in stored.published else "not in DNS"
            reasons = reasons or dict(current_selection(stored).reasons)
            name = f"an address of {health.host}" if health.host else endpoint.name
            note = ", ".join(filter(None, (name, place, reasons.get(endpoint.key))))
            yield _row(
                "endpoint", service.zone, service.fqdn, type_to_text(type_), endpoint.key, note, stored.ttl
            )


def _fallback_rows(stored: ServiceState, query: SearchQuery) -> Iterator[SearchMatch]:
    service = stored.service
    for key in service.fallback_keys:
        addresses = addresses_of(stored, key)
        type_ = _answer_type(stored, addresses, query)
        if query.matches_endpoint(type_, addresses, " ".join((format_name(service.fqdn), key, *addresses))):
            yield _row("endpoint", service.zone, service.fqdn, type_to_text(type_), key, "fallback", stored.ttl)


def _class_address_rows(stored: ServiceState, query: SearchQuery) -> Iterator[SearchMatch]:
    service = stored.service
    for (class_name, key), address in stored.class_addresses.items():
        type_ = _answer_type(stored, (address,), query)
        if query.matches_endpoint(type_, (address,), f"{format_name(service.fqdn)} {address} {class_name}"):
            note = (
                f"for {class_name} in place of {key}, {'in DNS' if key in stored.published else 'not in DNS'}"
            )
            yield _row("endpoint", service.zone, service.fqdn, type_to_text(type_), address, note, stored.ttl)


def _answer_type(stored: ServiceState, addresses: Iterable[str], query: SearchQuery) -> int:
    """Return the type of the records of an endpoint or fallback; of several, the one that is searched for."""
    if stored.service.answer == "cname":
        return CNAME
    types = [AAAA if ":" in address else A for address in addresses]
    return query.type if query.type is not None and query.type in types else min(types, default=A)


def _record_rows(context: ApiContext, state: State, zone: Zone, query: SearchQuery) -> Iterator[SearchMatch]:
    listing = None
    # Building an index takes far longer than one search, and only few zones can have one.
    if zone.rrset_count > LARGE_ZONE_RRSETS and context.record_indexes.has_index(zone.name):
        listing = context.record_indexes.list_records(zone.name, context.state)
    names: Iterable[Name]
    if listing is None:
        names = [name for name, node in until_cancelled(zone.nodes.items()) if query.may_match(name, node)]
        names = sort_names(until_cancelled(names), natural_key) if names else ()
    else:
        state = listing.state
        zone = listing.zone
        candidates = until_cancelled(query.narrow(listing))
        names = (name for name in candidates if query.may_match(name, zone.nodes.get(name, NO_NODE)))
    for name in names:
        for rrset in own_rrsets(state, zone, name):
            if query.type not in (None, rrset.type) or (
                rrset.type in SERVICE_TYPES and has_publisher(state, name)
            ):
                continue  # endpoints of services are found on their own
            yield from _rrset_rows(state, zone.name, rrset, query, "")


def _rrset_rows(
    state: State, zone: Name, rrset: RRset, query: SearchQuery, remark: str
) -> Iterator[SearchMatch]:
    for rdata in until_cancelled(rrset.rdatas + rrset.disabled_rdatas):
        is_disabled = rrset.disabled or rdata in rrset.disabled_rdatas
        note = ", ".join(filter(None, (remark, "disabled" if is_disabled else "", rrset.comment_of(rdata))))
        data = rdata_to_text(rrset.type, rdata)
        text = f"{to_text(rrset.name)} {data} {joined_text(rrset.type, rdata)} {note}"
        if query.matches(text) and query.has_address(rrset, rdata):
            yield _row(
                "record", zone, rrset.name, type_to_text(rrset.type), data, note, current_ttl(state, rrset)
            )


def _row(
    kind: MatchKind, zone: Name, name: Name, type_: str, data: str, note: str = "", ttl: int | None = None
) -> SearchMatch:
    return SearchMatch(kind, format_name(zone), format_name(name), type_, ttl, data, note)


def find_rows(context: ApiContext, request: Request, text: str) -> tuple[list[SearchMatch], bool]:
    """Return the first matches, and whether there are more. Raises ``Problem``."""
    limit = read_limit(request)
    rows = list(islice(search(context, SearchQuery(text), request.failures), limit + 1))
    return rows[:limit], len(rows) > limit


@Route(
    "GET",
    "/v1/search",
    "read",
    returns=SearchResult,
    query=(
        Parameter(
            "q",
            {"type": "string", "maxLength": PATTERN_CHARACTERS_MAX, "examples": ["192.0.2.0/24"]},
            "words to search for, in any order; an address also finds networks that contain it, and vice versa",
        ),
        LIMIT,
    ),
    accepts_zone_scopes=True,
    shows_verdicts=True,
)
def get_search(context: ApiContext, request: Request) -> Response:
    """Find zones, records and endpoints of services by any part of them."""
    words = request.query.get("q", "").strip()
    items, is_cut = find_rows(context, request, words)
    withdrawn = find_withdrawn_use(context, words)
    return json_response(SearchResult(items, is_cut, withdrawn), context.state().index)
