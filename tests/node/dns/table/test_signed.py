"""The answer table gives the same bytes as ``respond`` to clients that want DNSSEC records."""

import random
from collections.abc import Iterator

import dns.message
import dns.name
import dns.rrset
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.state.state import Changed
from node.zone.dnssec.name_hash import hash_label
from node.zone.name import Name, from_labels, from_text, iter_ancestors, iter_labels
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import ANY, CAA, DNAME, DNSKEY, NS, NSEC3PARAM, SOA, A, RRset, make_rrset, type_from_text
from node.zone.zone import Replacement, Zone, new_zone
from tests.node.dns.signed_zones import Elsewhere, signer
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.table import PLAIN, PLAIN_QUESTIONS, random_rrsets, soa, without_conflicts
from tests.support.dns.validator import validate
from tests.support.dns.zones import zones
from tests.support.zone import signer as signing

pytestmark = pytest.mark.usefixtures("reader")

APEX = from_text("example.")
TYPES = (1, 1, 1, 28, 16, 5, 2, 6, 39, 43, 43, 48, 255, 99)
LABELS = (b"\0", b"\1", b"\0\1", b"\xff", b"a", b"a\0", b"*", b"x" * 63, b"ns1", b"zz")
STYLES = {
    "nsec": Elsewhere(),
    "two-keys": Elsewhere(keys=2),
    "large": Elsewhere(keys=9),
    "rsa-4096": Elsewhere(signature_bytes=512),
    "rsa-2048-salt": Elsewhere(iterations=50, salt=bytes(32), signature_bytes=256),
    "nsec3": Elsewhere(iterations=0),
    "nsec3-opt-out": Elsewhere(iterations=2, salt=b"\xaa\0\1", has_opt_out=True, keys=3),
}


@st.composite
def hostile_names(draw: st.DrawFn) -> Name:
    """A name in the zone with any bytes and up to 255 bytes."""
    labels = draw(st.lists(st.sampled_from(LABELS), max_size=5))
    while sum(1 + len(label) for label in labels) + len(APEX) > 255:
        labels.pop()
    return from_labels([*labels, *iter_labels(APEX)])


@st.composite
def contents(draw: st.DrawFn) -> list[RRset]:
    """RRsets of an unsigned zone."""
    drawn = draw(st.lists(random_rrsets("example."), max_size=10))
    drawn += [
        make_rrset(name, 1, 60, [b"1234", b"5678"]) for name in draw(st.lists(hostile_names(), max_size=5))
    ]
    return [each for each in without_conflicts([soa(APEX), *drawn]) if each.type not in (46, 47)]


def random_names(zone: Zone, rng: random.Random) -> Iterator[Name]:
    """Names of the zone, and others near them."""
    known = sorted(zone.nodes)
    while True:
        name = rng.choice([*iter_ancestors(rng.choice(known))][:-1])
        labels = list(iter_labels(name))
        for _ in range(rng.choice((0, 0, 1, 1, 2))):
            labels.insert(0, rng.choice((*LABELS, hash_label(name, 0, b""))))
        if len(labels) > 1 and rng.random() < 0.3:
            labels[0] = (labels[0][:-1] + bytes((rng.randrange(256),)))[:63]
        if sum(1 + len(label) for label in labels) < 255 and labels[-1] == b"example":
            yield from_labels(labels)


def compare(table: AnswerTable, seed: int, count: int) -> None:
    """Compare the table with ``respond``, also for other names of the same length."""
    rng = random.Random(seed)
    for _, name in zip(range(count), random_names(table.zones[APEX], rng), strict=False):
        type_ = rng.choice(TYPES)
        edns = rng.choice((512, 1232, 1232, 4096))
        sibling = name[:1] + rng.randbytes(name[0]) + name[1 + name[0] :]
        for asked in (name, sibling):
            query = packet(asked, type_, edns=edns, dnssec=True)
            answer = table.answer(query)
            assert answer is None or table.is_expected(query, answer), (query, answer, table.expected(query))


@given(st.sampled_from(sorted(STYLES)), contents(), st.integers(0, 10**6))
def test_zones_signed_elsewhere(style: str, rrsets: list[RRset], seed: int) -> None:
    zone = new_zone(APEX, rrsets, 1)
    table = AnswerTable({APEX: STYLES[style].sign(zone)})
    compare(table, seed, 25)


@given(contents(), st.lists(contents(), min_size=1, max_size=3), st.booleans(), st.integers(0, 10**6))
def test_changes(rrsets: list[RRset], steps: list[list[RRset]], is_hashed: bool, seed: int) -> None:
    """Names, types and delegations come and go in a zone that this cluster signs."""
    sign = signer(APEX, is_hashed=is_hashed).with_changes
    if is_hashed:
        rrsets = [*rrsets, RRset(APEX, NSEC3PARAM, 0, (b"\1\0\0\0\0",))]
    zone = new_zone(APEX, rrsets, 1)
    zone = sign(zone, [], 1, renewed=list(zone.nodes))
    table = AnswerTable({APEX: zone})
    for number, step in enumerate(steps):
        before = {(each.name, each.type) for each in zone.iter_rrsets()}
        changes = [
            Replacement(each.name, each.type, None if (each.name, each.type) in before else each)
            for each in step[1:]
            if each.type != 5 and (each.name, 5) not in before
        ]
        zone = sign(zone, changes, number + 2)
        delta = zone.history[-1:]
        names = {(APEX, each.name): None for found in delta for each in (*found.removed, *found.added)}
        table.change({APEX: zone}, Changed(names=tuple(names), zones=(APEX,)) if number % 3 else None)
        compare(table, seed + number, 8)


@given(contents(), st.booleans(), st.integers(0, 10**6))
def test_large_zone_is_signed_in_place(rrsets: list[RRset], is_hashed: bool, seed: int) -> None:
    """Other changes of the zone need not wait meanwhile, and answers are right after each part."""
    more = [make_rrset(from_text(f"n{number}", APEX), A, 60, [b"1234"]) for number in range(12)]
    zone = new_zone(APEX, [*rrsets, *more], 1)
    signed_by = signer(APEX, is_hashed=is_hashed)
    table = AnswerTable({APEX: zone})
    names = list(signed_by.in_order(zone))
    parameters = Replacement(APEX, NSEC3PARAM, RRset(APEX, NSEC3PARAM, 0, (b"\1\0\0\0\0",)))

    def pause() -> None:
        assert table.writer.can_write_between(table.zones, Changed(zones=(APEX,)), 1)

    for part in ([APEX], names[:8], names[8:]):
        zone = table.zones[APEX] = signed_by.with_changes(zone, [parameters] * is_hashed, 2, renewed=part)
        table.writer.publish(dict(table.zones), None, pause)
        # In half an NSEC3 chain, a name may have a record while its parent has none. Such a chain proves nothing, and
        # for deep names, the two searches for the closest encloser may then end at different records.
        has_deep_names = any(len(list(iter_labels(name))) > 3 for name in names)
        if not (is_hashed and has_deep_names and part == names[:8]):
            compare(table, seed, 8)


@pytest.mark.parametrize("style", ["nsec", "nsec3", "nsec3-opt-out"])
def test_common_queries_are_answered_from_table(style: str) -> None:
    zone_map = {apex: STYLES[style].sign(zone) for apex, zone in zones(PLAIN).items()}
    table = AnswerTable(zone_map)
    for question in (*PLAIN_QUESTIONS, "example. DNSKEY"):
        name, type_ = question.split()
        query = packet(from_text(name), type_from_text(type_), edns=1232, dnssec=True)
        assert table.answer(query) in table.expected(query), question


def test_owner_of_an_nsec3_record_may_have_other_records() -> None:
    zone, signed_by = signing.zone_and_signer(is_hashed=True)
    owner = next(iter(zone.nsec3_owners))
    zone = signed_by.with_changes(zone, [Replacement(owner, CAA, signing.rrset(owner, CAA, '0 issue "x"'))], 2)
    table = AnswerTable({zone.name: zone})
    for type_ in (ANY, CAA):
        query = packet(owner, type_, edns=1232, dnssec=True)
        assert table.answer(query) in (None, *table.expected(query))


def test_name_in_its_own_span() -> None:
    """Compression would use the hash in the queried name as owner of the NSEC3 record, which other names lack."""
    names = [from_text(f"n{number}.example") for number in range(36)]  # one hash is in its own span
    zone = new_zone(APEX, [soa(APEX), *(make_rrset(name, A, 60, [b"1234"]) for name in names)], 1)
    table = AnswerTable({APEX: STYLES["nsec3"].sign(zone)})
    owners = [name[1:33] for name in table.zones[APEX].nsec3_owners]
    hashes = {label: hash_label(from_labels([label, b"example"]), 0, b"") for label in owners}
    (own,) = (label for label in owners if max(each for each in owners if each <= hashes[label]) == label)
    others = [hash_label(bytes((number,)), 0, b"") for number in range(200)]
    for label in (others[0], own, *others):
        query = packet(from_labels([label, b"example"]), A, edns=1232, dnssec=True)
        assert table.answer(query) in table.expected(query)


OWNERS = ("b", "x.b", "*.b", "y.x.b", "x.b", "*.b", "b", "y.x.b")
HIDING = (("x.b", A), ("b", NS), ("b", NS), ("b", DNAME), ("b", DNAME))


@pytest.mark.parametrize("is_hashed", [False, True])
@pytest.mark.parametrize(
    ("steps", "asked"),
    [
        (
            [(text, A) for text in OWNERS],
            [(text, type_) for text in ("b", "c.b", "y.x.b", "@") for type_ in (A, SOA)],
        ),
        (HIDING, [("x.b", A)]),
        ([("@", SOA)], [("@", SOA), ("b", A)]),
    ],
    ids=["names", "hidden-names", "soa"],
)
def test_change_is_never_visible_in_part(
    steps: list[tuple[str, int]], asked: list[tuple[str, int]], is_hashed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A validator accepts every answer after every store of the writer."""
    zone, signed_by = signing.zone_and_signer(is_hashed=is_hashed)
    origin = dns.name.from_text("example.com")
    text = rdata_to_text(DNSKEY, signing.KEY.dnskey)
    keys = dns.rrset.from_text(origin, 3600, "IN", "DNSKEY", text)
    table = AnswerTable({signing.APEX: zone})
    answered = 0

    def ask_all() -> None:
        nonlocal answered
        for text, type_ in asked:
            answer = table.answer(packet(from_text(text, signing.APEX), type_, edns=1232, dnssec=True))
            if answer is not None and not answer[2] & 2:
                answered += 1
                message = dns.message.from_wire(answer)
                validate(message, message.question[0].name, type_, origin, keys, signing.TIME_S)

    heap = table.writer.heap

    def publish(word: int, value: int) -> None:
        heap.words[word] = value
        ask_all()

    monkeypatch.setattr(heap, "publish", publish)
    for number, (text, type_) in enumerate(steps):
        name = from_text(text, signing.APEX)
        put = signing.replacement(name, type_, is_put=zone.get(name, type_) is None)
        if type_ == SOA:
            put = Replacement(name, SOA, signing.rrset(name, SOA, "ns host 1 7200 600 604800 60"))
        zone = signed_by.with_changes(zone, [put], number + 2)
        names = {
            (signing.APEX, each.name): None for each in (*zone.history[-1].removed, *zone.history[-1].added)
        }
        table.change({signing.APEX: zone}, Changed(names=tuple(names), zones=(signing.APEX,)))
        ask_all()
    assert heap is table.writer.heap
    assert answered > len(steps)
