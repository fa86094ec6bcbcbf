"""Random zones, changes and queries, to compare the answer table with ``respond``."""

import random
from collections.abc import Iterable

from hypothesis import strategies as st

from node.state.state import Changed
from node.zone.name import Name, from_text
from node.zone.rrset import RRset, make_rrset
from node.zone.zone import Replacement, Zone, new_zone, with_changes
from tests.support.dns.answer_table import AnswerTable, packet

A = 1
NS = 2
CNAME = 5
SOA = 6
MX = 15
TXT = 16
AAAA = 28
SRV = 33
DNAME = 39
DS = 43
RRSIG = 46
NSEC = 47
HTTPS = 65
ANY = 255
ORIGINS = ("example.", "sub.example.", "other.")
LABELS = ("a", "b", "ns1", "*")


def names_under(origin: str) -> list[Name]:
    """Return the origin and names of up to three labels below it."""
    shorter = [origin]
    for _ in range(3):
        shorter += [f"{label}.{name}" for label in LABELS for name in shorter[-(len(LABELS) ** 2) :]]
    return [from_text(name) for name in dict.fromkeys(shorter)][:40]


NAMES = {origin: names_under(origin) for origin in ORIGINS}
TARGETS = [name for origin in ORIGINS for name in NAMES[origin][:14]] + [from_text("out.side.")]


def soa(origin: Name, number: int = 0) -> RRset:
    mname = from_text("ns1." if not number else "a.b.", None)[:-1] + origin
    return make_rrset(
        origin,
        SOA,
        300 + number,
        [mname + b"\x0ahostmaster" + origin + bytes(4) + (60 + number).to_bytes(16, "big")],
    )


@st.composite
def random_rrsets(draw: st.DrawFn, origin: str) -> RRset:
    """An RRset at a name of the zone."""
    name = draw(st.sampled_from(NAMES[origin]))
    targets = st.lists(st.sampled_from(TARGETS), min_size=1, max_size=3, unique=True)
    match draw(st.sampled_from([A, A, AAAA, NS, CNAME, CNAME, MX, TXT, SRV, DNAME, DS, RRSIG, NSEC, HTTPS])):
        case 1 | 28 as type_:
            width = 4 if type_ == A else 16
            rdatas = [bytes((number,)) * width for number in range(draw(st.integers(1, 4)))]
        case 2 | 5 | 39 as type_:
            rdatas = list(map(bytes, draw(targets)))[: 3 if type_ == NS else 1]
        case 15 as type_:
            rdatas = [b"\x00\x01" + target for target in draw(targets)]
        case 33 as type_:
            rdatas = [bytes(6) + target for target in draw(targets)]
        case 65 as type_:
            rdatas = [
                draw(st.sampled_from([b"\x00\x00", b"\x00\x01"])) + draw(st.sampled_from([b"\x00", *TARGETS]))
            ]
        case 46 as type_:
            rdatas = [b"\x00\x01" + bytes(16) + from_text(origin) + b"signature"]
        case 47 as type_:
            rdatas = [from_text(origin) + b"\x00\x01\x40"]
        case type_:
            rdatas = (
                [b"\x3f" + b"x" * 63] * 1
                if draw(st.booleans())
                else [bytes((200,)) + b"y" * 200 + bytes((n,)) for n in range(8)]
            )
    rrset = make_rrset(name, type_, draw(st.sampled_from([60, 300])), rdatas)
    return RRset(rrset.name, rrset.type, rrset.ttl, rrset.rdatas, "", draw(st.integers(0, 9)) == 0)


@st.composite
def random_zones(draw: st.DrawFn) -> dict[Name, Zone]:
    """Up to three zones, one inside another."""
    found = {}
    for origin in ORIGINS:
        if origin == "example." or draw(st.booleans()):
            apex = from_text(origin)
            drawn = draw(st.lists(random_rrsets(origin), max_size=12))
            found[apex] = new_zone(apex, list(without_conflicts([soa(apex), *drawn])), 1)
    return found


def without_conflicts(drawn: Iterable[RRset]) -> Iterable[RRset]:
    """Leave out RRsets that no zone accepts: a CNAME beside other data (RFC 2181 section 10.1)."""
    types_at: dict[Name, set[int]] = {}
    for rrset in drawn:
        types = types_at.setdefault(rrset.name, set())
        if is_allowed(rrset.type, types):
            types.add(rrset.type)
            yield rrset


def is_allowed(type_: int, shared_answers: Iterable[int]) -> bool:
    """Return whether an RRset of the type may be added to a name with these types."""
    others = {*shared_answers, type_} - {CNAME, RRSIG, NSEC}
    return not others or CNAME not in (*shared_answers, type_)


def random_queries(seed: int, count: int) -> Iterable[bytes]:
    """Queries for names that exist and that do not, in any case, with and without EDNS."""
    rng = random.Random(seed)
    for _ in range(count):
        name: bytes = rng.choice(TARGETS + NAMES["example."] + NAMES["sub.example."] + NAMES["other."])
        for _ in range(rng.choice([0, 0, 1, 2])):
            label = rng.choice(
                [
                    b"a",
                    b"b",
                    b"zz",
                    b"yy",
                    b"ns1",
                    b"ns7",
                    b"hostmaster",
                    b"hostmistre",
                    b"*",
                    b"\x00\xff",
                    b"x" * 40,
                ]
            )
            name = bytes((len(label),)) + label + name
        if rng.random() < 0.4:
            name = bytes(rng.choice((byte, *bytes((byte,)).upper())) for byte in name)
        type_ = rng.choice(
            [A, A, AAAA, NS, CNAME, SOA, MX, TXT, SRV, DNAME, DS, RRSIG, ANY, HTTPS, HTTPS, 97, 99, 252]
        )
        edns = rng.choice([None, None, 0, 512, 700, 1232, 4096])
        yield packet(
            name[-255:] if len(name) <= 255 else b"\x00",
            type_,
            edns=edns,
            dnssec=edns is not None and rng.random() < 0.4,
            flags=rng.choice([0, 0x0100, 0x0010, 0x0130]),
        )


def compare(table: AnswerTable, seed: int, count: int = 60) -> int:
    """Compare the table with ``respond``."""
    answered = 0
    for query in random_queries(seed, count):
        response = table.answer(query)
        if response is not None:
            answered += 1
            assert table.is_expected(query, response), (query, response, table.expected(query))
    return answered


@st.composite
def random_changes(draw: st.DrawFn) -> tuple[dict[Name, Zone], list[list[tuple[str, RRset, int]]]]:
    """Zones, and changes to them."""
    steps = []
    for _ in range(draw(st.integers(1, 5))):
        changes = []
        for _ in range(draw(st.integers(1, 3))):
            origin = draw(st.sampled_from(ORIGINS))
            kind = draw(st.integers(0, 9))
            rrset = draw(random_rrsets(origin))
            changes.append((origin, rrset, kind))
        steps.append(changes)
    return draw(random_zones()), steps


def apply_changes(
    zone_map: dict[Name, Zone], changes: list[tuple[str, RRset, int]], index: int
) -> tuple[dict[Name, Zone], Changed]:
    """Apply changes as the state machine does; return the zones and what changed."""
    after = dict(zone_map)
    names: dict[tuple[Name, Name], None] = {}
    touched: dict[Name, None] = {}
    for origin, rrset, kind in changes:
        apex = from_text(origin)
        touched[apex] = None
        if apex not in after:
            after[apex] = new_zone(apex, list(without_conflicts([soa(apex), rrset])), index)
            continue
        if kind == 0:
            del after[apex]
            continue
        replacement = Replacement(rrset.name, rrset.type, None if kind in (1, 2, 3) else rrset)
        if kind == 4:
            replacement = Replacement(apex, SOA, soa(apex, index))
        if kind == 5 and after[apex].node(rrset.name):
            first = after[apex].nodes[rrset.name].rrsets[:1]
            replacement = Replacement(rrset.name, first[0].type, None) if first else replacement
        before = after[apex]
        node = after[apex].node(replacement.name)
        types_at = [] if node is None or replacement.rrset is None else [each.type for each in node.rrsets]
        if not is_allowed(replacement.type, types_at):
            continue
        after[apex] = with_changes(before, [replacement], index)
        if after[apex] is not before:
            delta = after[apex].history[-1]
            names.update({(apex, each.name): None for each in (*delta.removed, *delta.added)})
    return after, Changed(names=tuple(names), zones=tuple(touched))


PLAIN = {
    "example.": "www A 192.0.2.1\nwww A 192.0.2.2\nwww A 192.0.2.3\nal CNAME www\nfar CNAME host.other.\nmx MX 1 www\n"
    "sub NS ns.sub\nns.sub A 192.0.2.9\n*.wild A 192.0.2.7\n*.wild TXT hello\n*.alias CNAME www\nent.a.b A 192.0.2.8\n"
    '_srv._tcp SRV 0 0 1 www\nbig TXT "' + "x" * 250 + '" "' + "y" * 250 + '" "' + "z" * 250 + '"\n',
    "other.": "host A 192.0.2.4\n",
}

PLAIN_QUESTIONS = [
    "www.example. A",
    "www.example. AAAA",
    "www.example. ANY",
    "ns1.example. AAAA",
    "nothing.example. A",
    "hostmaster.example. A",
    "x.hostmaster.example. A",
    "deep.down.nothing.example. TXT",
    "example. SOA",
    "example. NS",
    "example. A",
    "al.example. A",
    "al.example. AAAA",
    "al.example. CNAME",
    "al.example. HTTPS",
    "al.example. ANY",
    "far.example. A",
    "far.example. MX",
    "mx.example. MX",
    "sub.example. A",
    "x.sub.example. A",
    "ns.sub.example. A",
    "sub.example. DS",
    "x.wild.example. A",
    "x.y.wild.example. TXT",
    "x.wild.example. AAAA",
    "*.wild.example. A",
    "x.alias.example. A",
    "x.alias.example. HTTPS",
    "b.example. A",
    "_srv._tcp.example. SRV",
    "big.example. TXT",
    "outside. A",
    ". NS",
]


def is_answered(table: AnswerTable, name: str, type_: int) -> bool:
    """Return whether the table answers, and check the response."""
    query = packet(from_text(name), type_)
    answer = table.answer(query)
    assert answer is None or table.is_expected(query, answer)
    return answer is not None
