"""Lookup of names: the kind of result and its sections."""

from itertools import product

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.lookup import STEPS_MAX, AnswerKind, lookup
from node.dns.tree_walk import TARGET_LABELS_MAX
from node.zone.name import Name, from_labels, from_text, is_within, iter_ancestors, to_text
from node.zone.rrset import CNAME, DNAME, NS, SOA, TXT, A, RRset, make_rrset, type_to_text
from node.zone.zone import Replacement, new_zone, with_changes
from tests.node.dns.signed_zones import signer
from tests.support.dns.zones import ask, lines, zone, zones

ZONES = zones(
    {
        "example.": """
www A 192.0.2.10
www A 192.0.2.11
www AAAA 2001:db8::10
mail MX 10 mx1
mail MX 20 mx.other.
mx1 A 192.0.2.25
_sip._tcp SRV 0 0 5060 sip
sip AAAA 2001:db8::5060
alias CNAME www
alias2 CNAME alias
capitals CNAME Www.Example.
out CNAME www.elsewhere.
over CNAME host.other.
overalias CNAME over
overgone CNAME nothing.other.
tochild CNAME www.child
gone CNAME nothing
into CNAME a.sub
loop1 CNAME loop2
loop2 CNAME loop1
self CNAME self
a.b.c TXT "deep"
*.wild A 192.0.2.77
*.wild TXT "any"
host.wild A 192.0.2.78
x.ent.wild A 192.0.2.79
*.cwild CNAME www
sub NS ns.sub
sub NS ns.other.
sub NS ns1
sub DS 12345 13 2 0000000000000000000000000000000000000000000000000000000000000000
ns.sub A 192.0.2.53
below.sub A 192.0.2.54
plain NS ns.plain
ns.plain AAAA 2001:db8::53
tree DNAME forest.other.
tree TXT "at the dname"
under.tree TXT "hidden"
inner DNAME wild
totree CNAME x.tree
alone HTTPS 1 . alpn=h2
alone A 192.0.2.90
*.made HTTPS 1 . alpn=h2
*.made A 192.0.2.91
to-made CNAME x.made
svc SVCB 0 alone
""",
        "other.": "host A 198.51.100.1\nns A 198.51.100.53\nx.forest A 198.51.100.7\nmx A 198.51.100.25\n",
        "child.example.": "www A 203.0.113.1\n",
    }
)

SOA_EXAMPLE = ["example. SOA ns1.example. hostmaster.example. 1 7200 900 1209600 60"]

CASES = [
    ("www.example. A", AnswerKind.ANSWER, ["www.example. A 192.0.2.10", "www.example. A 192.0.2.11"]),
    ("www.example. TXT", AnswerKind.NODATA, []),
    ("b.c.example. A", AnswerKind.NODATA, []),
    ("c.example. TXT", AnswerKind.NODATA, []),
    ("nothing.example. A", AnswerKind.NXDOMAIN, []),
    ("x.www.example. A", AnswerKind.NXDOMAIN, []),
    ("alias.example. CNAME", AnswerKind.ANSWER, ["alias.example. CNAME www.example."]),
    (
        "alias2.example. AAAA",
        AnswerKind.ANSWER,
        [
            "alias.example. CNAME www.example.",
            "alias2.example. CNAME alias.example.",
            "www.example. AAAA 2001:db8::10",
        ],
    ),
    (
        "capitals.example. AAAA",
        AnswerKind.ANSWER,
        ["capitals.example. CNAME Www.Example.", "www.example. AAAA 2001:db8::10"],
    ),
    ("alias.example. TXT", AnswerKind.NODATA, ["alias.example. CNAME www.example."]),
    ("out.example. A", AnswerKind.ANSWER, ["out.example. CNAME www.elsewhere."]),
    ("over.example. A", AnswerKind.ANSWER, ["over.example. CNAME host.other."]),
    ("overgone.example. A", AnswerKind.ANSWER, ["overgone.example. CNAME nothing.other."]),
    ("tochild.example. A", AnswerKind.ANSWER, ["tochild.example. CNAME www.child.example."]),
    (
        "overalias.example. A",
        AnswerKind.ANSWER,
        ["over.example. CNAME host.other.", "overalias.example. CNAME over.example."],
    ),
    ("gone.example. A", AnswerKind.NXDOMAIN, ["gone.example. CNAME nothing.example."]),
    (
        "loop1.example. A",
        AnswerKind.ANSWER,
        ["loop1.example. CNAME loop2.example.", "loop2.example. CNAME loop1.example."],
    ),
    ("self.example. A", AnswerKind.ANSWER, ["self.example. CNAME self.example."]),
    ("q.wild.example. A", AnswerKind.ANSWER, ["q.wild.example. A 192.0.2.77"]),
    ("q.r.wild.example. A", AnswerKind.ANSWER, ["q.r.wild.example. A 192.0.2.77"]),
    ("q.wild.example. MX", AnswerKind.NODATA, []),
    ("*.wild.example. A", AnswerKind.ANSWER, ["*.wild.example. A 192.0.2.77"]),
    ("host.wild.example. TXT", AnswerKind.NODATA, []),
    ("q.host.wild.example. A", AnswerKind.NXDOMAIN, []),
    ("ent.wild.example. A", AnswerKind.NODATA, []),
    ("q.ent.wild.example. A", AnswerKind.NXDOMAIN, []),
    ("wild.example. A", AnswerKind.NODATA, []),
    (
        "q.cwild.example. AAAA",
        AnswerKind.ANSWER,
        ["q.cwild.example. CNAME www.example.", "www.example. AAAA 2001:db8::10"],
    ),
    ("sub.example. A", AnswerKind.REFERRAL, []),
    ("sub.example. NS", AnswerKind.REFERRAL, []),
    ("below.sub.example. A", AnswerKind.REFERRAL, []),
    ("ns.sub.example. A", AnswerKind.REFERRAL, []),
    (
        "sub.example. DS",
        AnswerKind.ANSWER,
        ["sub.example. DS 12345 13 2 0000000000000000000000000000000000000000000000000000000000000000"],
    ),
    ("plain.example. DS", AnswerKind.NODATA, []),
    ("x.sub.example. DS", AnswerKind.REFERRAL, []),
    ("into.example. A", AnswerKind.REFERRAL, ["into.example. CNAME a.sub.example."]),
    (
        "x.tree.example. A",
        AnswerKind.ANSWER,
        ["tree.example. DNAME forest.other.", "x.tree.example. CNAME x.forest.other."],
    ),
    (
        "q.host.inner.example. A",
        AnswerKind.NXDOMAIN,
        ["inner.example. DNAME wild.example.", "q.host.inner.example. CNAME q.host.wild.example."],
    ),
    (
        "under.tree.example. TXT",
        AnswerKind.ANSWER,
        ["tree.example. DNAME forest.other.", "under.tree.example. CNAME under.forest.other."],
    ),
    (
        "q.host.inner.example. CNAME",
        AnswerKind.ANSWER,
        ["inner.example. DNAME wild.example.", "q.host.inner.example. CNAME q.host.wild.example."],
    ),
    (
        "totree.example. A",
        AnswerKind.ANSWER,
        [
            "totree.example. CNAME x.tree.example.",
            "tree.example. DNAME forest.other.",
            "x.tree.example. CNAME x.forest.other.",
        ],
    ),
    ("tree.example. TXT", AnswerKind.ANSWER, ['tree.example. TXT "at the dname"']),
    ("tree.example. A", AnswerKind.NODATA, []),
    ("tree.example. DNAME", AnswerKind.ANSWER, ["tree.example. DNAME forest.other."]),
    ("www.child.example. A", AnswerKind.ANSWER, ["www.child.example. A 203.0.113.1"]),
    ("child.example. DS", AnswerKind.NODATA, []),
    ("child.example. NS", AnswerKind.ANSWER, ["child.example. NS ns1.child.example."]),
    ("example. DS", AnswerKind.NODATA, []),
    ("www.elsewhere. A", AnswerKind.OUTSIDE, []),
    (". NS", AnswerKind.OUTSIDE, []),
]


@pytest.mark.parametrize(("query", "kind", "answer"), CASES, ids=[case[0] for case in CASES])
def test_kind_and_answer(query: str, kind: AnswerKind, answer: list[str]) -> None:
    """RFC 1034 section 4.3.2, RFC 4592, RFC 6672."""
    result = ask(ZONES, query)
    assert result.kind == kind
    assert lines(result.answer) == answer


@pytest.mark.parametrize(
    "query", ["www.example. TXT", "nothing.example. A", "b.c.example. A", "q.wild.example. MX"]
)
def test_negative_response_has_soa(query: str) -> None:
    """RFC 2308 section 3: its TTL is the lesser of the SOA's TTL and MINIMUM."""
    result = ask(ZONES, query)
    assert lines(result.authority) == SOA_EXAMPLE
    assert [rrset.ttl for rrset in result.authority] == [60]


def test_only_a_chain_that_ends_in_its_zone_has_a_soa() -> None:
    """RFC 2308 section 2.1."""
    assert lines(ask(ZONES, "gone.example. A").authority) == SOA_EXAMPLE
    assert ask(ZONES, "overgone.example. A").authority == ()


def test_referral_has_glue() -> None:
    """RFC 1034 section 4.3.2, RFC 9471."""
    result = ask(ZONES, "deep.below.sub.example. A")
    assert result.authoritative is False
    assert lines(result.authority) == [
        "sub.example. NS ns.other.",
        "sub.example. NS ns.sub.example.",
        "sub.example. NS ns1.example.",
    ]
    assert lines(result.glue) == ["ns.sub.example. A 192.0.2.53"]
    assert lines(result.additional) == ["ns1.example. A 192.0.2.1"]


def test_referral_after_cname_is_authoritative() -> None:
    """AA is for the first owner name of the answer (RFC 1035 section 4.1.1)."""
    assert ask(ZONES, "into.example. A").authoritative


@pytest.mark.parametrize(
    ("query", "additional"),
    [
        ("mail.example. MX", ["mx1.example. A 192.0.2.25"]),
        ("_sip._tcp.example. SRV", ["sip.example. AAAA 2001:db8::5060"]),
        ("example. NS", ["ns1.example. A 192.0.2.1"]),
        ("alone.example. HTTPS", ["alone.example. A 192.0.2.90"]),
        ("x.made.example. HTTPS", ["x.made.example. A 192.0.2.91"]),
        ("to-made.example. HTTPS", ["x.made.example. A 192.0.2.91"]),
        ("svc.example. SVCB", ["alone.example. A 192.0.2.90"]),
        ("www.example. A", []),
    ],
)
def test_additional_has_addresses_of_targets(query: str, additional: list[str]) -> None:
    """RFC 1035 section 3.3, RFC 2782, RFC 9460 section 4.1."""
    assert lines(ask(ZONES, query).additional) == additional


def test_any_query_gets_one_rrset() -> None:
    """RFC 8482 section 4.1."""
    assert lines(ask(ZONES, "www.example. ANY").answer) == [
        "www.example. A 192.0.2.10",
        "www.example. A 192.0.2.11",
    ]
    assert lines(ask(ZONES, "alias.example. ANY").answer) == ["alias.example. CNAME www.example."]


def test_too_long_dname_target_gets_yxdomain() -> None:
    """RFC 6672 section 2.2."""
    target = ".".join(["t" * 60] * 3)
    zone_map = {from_text("d."): zone("d.", f"a DNAME {target}.d.\n")}
    longest = lookup(zone_map, from_labels([b"q" * 63, b"q" * 4, b"a", b"d"]), A)
    assert len(longest.answer[-1].rdatas[0]) == 255
    result = lookup(zone_map, from_labels([b"q" * 63, b"q" * 5, b"a", b"d"]), A)
    assert result.kind == AnswerKind.OVERFLOW
    assert result.kind.rcode == 6
    assert [line[:10] for line in lines(result.answer)] == ["a.d. DNAME"]


def test_cname_chain_is_limited() -> None:
    zone_map = {
        from_text("c."): zone("c.", "".join(f"n{number} CNAME n{number + 1}\n" for number in range(100)))
    }
    assert len(ask(zone_map, "n0.c. A").answer) == STEPS_MAX + 1


def test_labels_of_a_cname_chain_are_limited() -> None:
    suffix = "x." * 30 + "c."  # each name has 32 labels
    zone_map = zones(
        {"c.": "".join(f"n{number}.{suffix} CNAME n{number + 1}.{suffix}\n" for number in range(20))}
    )
    assert len(ask(zone_map, f"n0.{suffix} A").answer) == 1 + TARGET_LABELS_MAX // 32


def test_recursive_dname_is_limited() -> None:
    zone_map = {from_text("c."): zone("c.", "a DNAME b.a\n")}
    assert AnswerKind.ANSWER is ask(zone_map, "x.a.c. A").kind
    assert len(ask(zone_map, "x.a.c. A").answer) == 1 + STEPS_MAX + 1


def test_dname_is_in_answer_once() -> None:
    """RFC 2181 section 5. Its CNAMEs are there for each name."""
    zone_map = {from_text("c."): zone("c.", "a DNAME c.\nx A 192.0.2.1\n")}
    assert [rrset.type for rrset in ask(zone_map, "x.a.a.a.c. A").answer] == [DNAME, CNAME, CNAME, CNAME, A]


def test_disabled_rrset_does_not_exist() -> None:
    name = from_text("off.example.")
    hidden = make_rrset(name, A, 5, [b"\x00" * 4])
    hidden = msgspec.structs.replace(hidden, disabled=True)
    base = ZONES[from_text("example.")]
    zone_map = {base.name: with_changes(base, [Replacement(name, A, hidden)], 2)}
    assert AnswerKind.NXDOMAIN is ask(zone_map, "off.example. A").kind
    deep = from_text("x.y.off2.example.")
    below = msgspec.structs.replace(hidden, name=deep)
    zone_map = {base.name: with_changes(base, [Replacement(deep, A, below)], 2)}
    assert AnswerKind.NXDOMAIN is ask(zone_map, "off2.example. A").kind
    beside = msgspec.structs.replace(hidden, name=from_text("sip.example."))
    zone_map = {base.name: with_changes(base, [Replacement(beside.name, A, beside)], 2)}
    assert lines(ask(zone_map, "sip.example. ANY").answer) == ["sip.example. AAAA 2001:db8::5060"]


def test_root_zone() -> None:
    zone_map = {from_text("."): zone(".", "com NS ns.com\nns.com A 192.0.2.53\n"), **ZONES}
    assert AnswerKind.REFERRAL is ask(zone_map, "www.com. A").kind
    assert AnswerKind.NXDOMAIN is ask(zone_map, "nothing. A").kind
    assert AnswerKind.ANSWER is ask(zone_map, "www.example. A").kind
    assert AnswerKind.ANSWER is ask(zone_map, ". SOA").kind
    assert AnswerKind.NODATA is ask(zone_map, ". DS").kind


def test_zone_without_soa_is_broken() -> None:
    name = from_text("broken.")
    zone_map = {name: new_zone(name, [make_rrset(name, A, 5, [b"\x00" * 4])], 1)}
    assert AnswerKind.BROKEN is ask(zone_map, "broken. A").kind


@pytest.mark.parametrize(
    ("name", "source"), [("www.", "www."), ("q.wild.", "*.wild."), ("q.sub.", "sub."), ("q.", "")]
)
def test_invented_names_share_the_source_that_the_rate_limit_counts(name: str, source: str) -> None:
    assert to_text(ask(ZONES, f"{name}example. A").source) == f"{source}example."


UNSIGNED = zone(
    "s.",
    f"""
caa 31536000 CAA 0 issue "ca"
*.hop CNAME x.wild
insecure NS ns.elsewhere.
mx MX 1 mx
mx A 192.0.2.25
secure NS ns.elsewhere.
secure DS 1 13 2 {"00" * 32}
tree DNAME wild
*.wild A 192.0.2.7
m.wild A 192.0.2.8
""",
)
SIGNED = {
    UNSIGNED.name: signer(UNSIGNED.name, is_hashed=False).with_changes(
        UNSIGNED, [], 2, renewed=list(UNSIGNED.nodes)
    )
}


@pytest.mark.parametrize(
    ("query", "always", "only_with_dnssec"),
    [
        ("ns1.s. A", "ns1.s. A", "ns1.s. RRSIG"),
        ("mx.s. MX", "mx.s. MX, mx.s. A", "mx.s. RRSIG, mx.s. RRSIG"),
        ("caa.s. ANY", "caa.s. CAA", "caa.s. RRSIG"),
        ("ns1.s. TXT", "s. SOA", "s. RRSIG, ns1.s. NSEC, ns1.s. RRSIG"),
        ("a.s. A", "s. SOA", "s. RRSIG, s. NSEC, s. RRSIG"),
        ("d.s. A", "s. SOA", "s. RRSIG, s. NSEC, s. RRSIG, caa.s. NSEC, caa.s. RRSIG"),
        ("x.wild.s. A", "x.wild.s. A", "x.wild.s. RRSIG, m.wild.s. NSEC, m.wild.s. RRSIG"),
        (
            "x.wild.s. TXT",
            "s. SOA",
            "s. RRSIG, *.wild.s. NSEC, *.wild.s. RRSIG, m.wild.s. NSEC, m.wild.s. RRSIG",
        ),
        (
            "x.hop.s. A",
            "x.hop.s. CNAME, x.wild.s. A",
            "x.hop.s. RRSIG, x.wild.s. RRSIG, *.hop.s. NSEC, *.hop.s. RRSIG, m.wild.s. NSEC, m.wild.s. RRSIG",
        ),
        ("x.secure.s. A", "secure.s. NS", "secure.s. DS, secure.s. RRSIG"),
        ("x.insecure.s. A", "insecure.s. NS", "insecure.s. NSEC, insecure.s. RRSIG"),
        (
            "x.tree.s. RRSIG",
            "tree.s. DNAME, x.tree.s. CNAME, x.wild.s. RRSIG, x.wild.s. RRSIG",
            "tree.s. RRSIG, m.wild.s. NSEC, m.wild.s. RRSIG",
        ),
    ],
)
def test_dnssec_adds_signatures_and_proofs(query: str, always: str, only_with_dnssec: str) -> None:
    """RFC 4035 sections 3.1.1 to 3.1.4."""

    def owners_and_types(**options: bool) -> list[str]:
        result = ask(SIGNED, query, **options)
        rrsets = result.answer + result.authority + result.additional
        return sorted(f"{to_text(rrset.name)} {type_to_text(rrset.type)}" for rrset in rrsets)

    assert owners_and_types() == sorted(always.split(", "))
    assert owners_and_types(dnssec=True) == sorted(f"{always}, {only_with_dnssec}".split(", "))


def test_signatures_have_the_ttl_of_their_rrset() -> None:
    """RFC 4034 section 3. The name has an NSEC and a CAA record."""
    result = ask(SIGNED, "caa.s. RRSIG")
    assert result.kind == AnswerKind.ANSWER
    assert sorted(rrset.ttl for rrset in result.answer) == [60, 31_536_000]


APEX = from_text("z")
ZONE_LABELS = ("a", "b", "*")
NAMES = [
    from_text(".".join((*path, "z"))) for depth in (1, 2, 3) for path in product(ZONE_LABELS, repeat=depth)
]
RDATAS = {A: b"\x01\x02\x03\x04", TXT: b"\x01x", NS: from_text("ns.elsewhere"), CNAME: from_text("x.elsewhere")}
APEX_RRSETS = [make_rrset(APEX, SOA, 5, [b"\x00\x00" + bytes(20)]), make_rrset(APEX, NS, 5, [RDATAS[NS]])]

RANDOM_RECORDS = st.dictionaries(
    st.sampled_from(NAMES), st.sets(st.sampled_from(sorted(RDATAS)), min_size=1), max_size=8
)


def rrsets_of(records: dict[Name, set[int]]) -> list[RRset]:
    return [
        *APEX_RRSETS,
        *(
            make_rrset(name, type_, 5, [RDATAS[type_]])
            for name, types in records.items()
            for type_ in ([CNAME] if CNAME in types else sorted(types))
        ),
    ]


def reference_lookup(rrsets: list[RRset], name: Name, type_: int) -> tuple[AnswerKind, list[Name]]:
    """Look through all records, by the text of RFC 1034 section 4.3.2 and RFC 4592 section 3.3."""
    existing = {above for rrset in rrsets for above in iter_ancestors(rrset.name) if is_within(above, APEX)}
    cuts = [
        each.name for each in rrsets if each.type == NS and each.name != APEX and is_within(name, each.name)
    ]
    cuts = [cut for cut in cuts if not any(is_within(cut, other) and cut != other for other in cuts)]
    if cuts:
        return AnswerKind.REFERRAL, []
    source = name
    if name not in existing:
        encloser = next(above for above in iter_ancestors(name) if above in existing)
        source = Name(b"\x01*" + encloser)
        if source not in existing:
            return AnswerKind.NXDOMAIN, []
    records = [rrset for rrset in rrsets if rrset.name == source]
    result = [rrset for rrset in records if rrset.type in (type_, CNAME)]
    return (AnswerKind.ANSWER, [name]) if result else (AnswerKind.NODATA, [])


@given(
    RANDOM_RECORDS,
    st.sampled_from([*NAMES, from_text("q.z"), from_text("q.a.z"), from_text("q.q.b.z")]),
    st.sampled_from([A, TXT, CNAME]),
)
def test_lookup_agrees_with_reference(records: dict[Name, set[int]], name: Name, type_: int) -> None:
    """In random zones with wildcards, delegations and empty non-terminals."""
    rrsets = rrsets_of(records)
    result = lookup({APEX: new_zone(APEX, rrsets, 1)}, name, type_)
    assert reference_lookup(rrsets, name, type_) == (result.kind, [rrset.name for rrset in result.answer])
