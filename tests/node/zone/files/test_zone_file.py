"""Parsing and writing of zone files."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.zone.files.zone_file import (
    BadZoneFile,
    ZoneFilePosition,
    format_zone_file,
    open_text,
    parse,
)
from node.zone.files.zone_file_entries import ENTRY_CHARACTERS_MAX
from node.zone.name import from_labels, from_text, iter_labels, to_text
from node.zone.rdata_text import rdata_from_text, rdata_to_text
from node.zone.rrset import TXT, A, make_rrset, type_to_text

ORIGIN = from_text("example.com")
SOA = "SOA ns h 1 2 3 4 60\n"


def records_of(text, **options):
    """Return owner, TTL, type and data of every record."""
    return [
        f"{to_text(rrset.name)} {rrset.ttl} {type_to_text(rrset.type)} {rdata_to_text(rrset.type, rdata)}"
        for rrset in parse(text, ORIGIN, 5, **options).rrsets
        for rdata in rrset.rdatas
    ]


def problems_of(text, **options):
    with pytest.raises(BadZoneFile) as caught:
        parse(text, ORIGIN, 5, **options)
    return [(each.place.line, each.text) for each in caught.value.problems]


def test_relative_names_and_default_ttl():
    """RFC 1035 section 5.1."""
    text = "@ MX 10 mail\nmail 60 A 192.0.2.1\nother.example.com. IN A 192.0.2.2\n"
    expected = [
        "example.com. 5 MX 10 mail.example.com.",
        "mail.example.com. 60 A 192.0.2.1",
        "other.example.com. 5 A 192.0.2.2",
    ]
    assert records_of(text) == expected


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_stream(end):
    lines = ["a A 192.0.2.1", "", "  TXT ( x", "  y )", "b A 192.0.2.2", ""]
    data = end.join(lines).encode()
    assert records_of("\n".join(lines)) == records_of(open_text(data))
    assert [line for line, _ in problems_of(open_text(data.replace(b"b A", b"b AA")))] == [5]


def test_too_long_line_is_rejected():
    problems = problems_of(open_text(b"a" * 3 * ENTRY_CHARACTERS_MAX))
    assert len(problems) == 3
    assert "characters" in problems[0][1]


def test_directives():
    """RFC 1035 section 5.1 ($ORIGIN), RFC 2308 section 4 ($TTL), and BIND's $GENERATE."""
    text = "$TTL 1h\n$ORIGIN sub\na A 192.0.2.1\n$GENERATE 1-2 h$ A 10.0.0.$\n$ORIGIN example.com.\nb A 192.0.2.2\n"
    expected = [
        "a.sub.example.com. 3600 A 192.0.2.1",
        "h1.sub.example.com. 3600 A 10.0.0.1",
        "h2.sub.example.com. 3600 A 10.0.0.2",
        "b.example.com. 3600 A 192.0.2.2",
    ]
    assert records_of(text) == expected


def test_blank_owner_and_parentheses():
    """RFC 1035 section 5.1."""
    text = '\n; a comment (\nw A 192.0.2.1\n  TXT ( "a;(" ; why )\n  "b" )\n  MX 1 m'
    expected = [
        "w.example.com. 5 A 192.0.2.1",
        'w.example.com. 5 TXT "a;(" "b"',
        "w.example.com. 5 MX 1 m.example.com.",
    ]
    assert records_of(text) == expected


def test_records_are_grouped_into_rrsets():
    """RFC 2181 section 5."""
    rrsets = parse("w A 192.0.2.2\nv A 192.0.2.9\nw A 192.0.2.1\nw A 192.0.2.2\n", ORIGIN, 5).rrsets
    assert [(rrset.name, len(rrset.rdatas)) for rrset in rrsets] == [
        (from_text("w.example.com"), 2),
        (from_text("v.example.com"), 1),
    ]


def test_include():
    """RFC 1035 section 5.1: the parent file keeps its origin."""
    files = {"more": "x A 192.0.2.7\n$ORIGIN deep\ny A 192.0.2.8\n"}
    text = '$INCLUDE "more" sub ; so\nz A 192.0.2.9\n'
    expected = [
        "x.sub.example.com. 5 A 192.0.2.7",
        "y.deep.sub.example.com. 5 A 192.0.2.8",
        "z.example.com. 5 A 192.0.2.9",
    ]
    assert records_of(text, include=files.__getitem__) == expected


def test_include_not_allowed_or_too_deep():
    assert problems_of("$INCLUDE more\n") == [(1, "$INCLUDE is not allowed here")]
    assert "deeper than 8" in problems_of("$INCLUDE a\n", include=lambda _: "$INCLUDE a\n")[0][1]


def test_missing_included_file():
    def missing(name):
        raise FileNotFoundError(2, "No such file or directory")

    expected = [(2, "cannot include gone: No such file or directory")]
    assert problems_of("\n$INCLUDE gone\n", include=missing) == expected


def test_problem_in_included_file():
    with pytest.raises(BadZoneFile) as caught:
        parse("$INCLUDE more\n", ORIGIN, 5, file="main", include=lambda _: "\nx A no\n")
    assert [each.place for each in caught.value.problems] == [ZoneFilePosition("more", 2)]


@pytest.mark.parametrize(
    ("text", "ttls"),
    [
        (f"@ {SOA}a A 192.0.2.1\nb 700 A 192.0.2.1\nc A 192.0.2.1\n", [60, 60, 700, 60]),
        (f"@ 900 {SOA}a A 192.0.2.1\nb 700 A 192.0.2.1\nc A 192.0.2.1\n", [900, 900, 700, 700]),
        (f"$TTL 99\n@ {SOA}a 7 A 192.0.2.1\nb A 192.0.2.1\n", [99, 7, 99]),
        ("a 7 A 192.0.2.1\nb A 192.0.2.1\n", [7, 5]),
    ],
)
def test_missing_ttl(text, ttls):
    """RFC 2308 section 4: $TTL. Without it the SOA's last number, or the last TTL stated (RFC 1035 section 5.1)."""
    assert [rrset.ttl for rrset in parse(text, ORIGIN, 5).rrsets] == ttls


@pytest.mark.parametrize(
    ("line", "records", "warning"),
    [
        (
            "a 60 A 192.0.2.2",
            ["a.example.com. 5 A 192.0.2.1", "a.example.com. 5 A 192.0.2.2"],
            "ttl 60 differs",
        ),
        (
            "ns.example.net. A 192.0.2.2\n AAAA ::1",
            ["a.example.com. 5 A 192.0.2.1"],
            "left out: it is not inside",
        ),
        (
            "b 3000000000 A 192.0.2.1",
            ["a.example.com. 5 A 192.0.2.1", "b.example.com. 0 A 192.0.2.1"],
            "becomes 0",
        ),
        ("@ WINS L2 C900 ( 192.0.2.9 )", ["a.example.com. 5 A 192.0.2.1"], "WINS is left out"),
        (
            "key. 0 ANY TSIG hmac-sha256. 1 300 0 2 NOERROR 0",
            ["a.example.com. 5 A 192.0.2.1"],
            "TSIG is left out",
        ),
        (
            "a TXT " + "x" * 256,
            ["a.example.com. 5 A 192.0.2.1", f'a.example.com. 5 TXT "{"x" * 255}" "x"'],
            "several",
        ),
        (
            "ü A 192.0.2.1",
            ["a.example.com. 5 A 192.0.2.1", "xn--tda.example.com. 5 A 192.0.2.1"],
            "is stored as",
        ),
    ],
)
def test_warnings(line, records, warning):
    """For files that other servers accept."""
    text = f"a A 192.0.2.1\n{line}\n"
    assert records_of(text) == records
    result = parse(text, ORIGIN, 5).warnings
    assert result[0].place.line == 2
    assert warning in str(result[0])


@pytest.mark.parametrize(
    "line",
    [
        "[example.com.] w.example.com. 60 A 192.0.2.1",  # knotc zone-read
        "w [AGE:3551024]\t60\tA\t192.0.2.1",  # Windows, with aging
        "w IN 60 A 192.0.2.1\r",
        "$DATE 20240101000000\nw 1M A ( 192.0.2.1 ) ; x",
        "$GENERATE 1-1 w 60 IN A 192.0.2.$",
        '$GENERATE 1-1 w 60 A "192.0.2.$"',
        "$GENERATE 4-4/2 w 60 A 192.0.2.${-3,0,x} ; x",
    ],
)
def test_formats_of_other_tools(line):
    assert records_of(f"{line}\n") == ["w.example.com. 60 A 192.0.2.1"]


def test_generate_nibbles():
    """BIND's bases n and N, for reverse zones of IPv6."""
    expected = ["f.1.example.com. 5 PTR h31.", "f.1.0.example.com. 5 PTR h31."]
    text = "$GENERATE 31-31 ${0,3,n} PTR h$.\n$GENERATE 31-31 ${0,5,N} PTR h$.\n"
    assert records_of(text) == expected


def test_encodings():
    """Bytes of data that are not UTF-8 are kept."""
    text = 'a TXT "Zürich" ; für\n'
    latin, utf8 = (
        parse(open_text(text.encode(each)), ORIGIN, 5).rrsets[0].rdatas for each in ("latin-1", "utf-8")
    )
    assert latin == (b"\6Z\xfcrich",)
    assert utf8 == (b"\7Z\xc3\xbcrich",)
    for encoding in ("utf-8-sig", "utf-16"):
        assert open_text(text.encode(encoding)).read() == text


def test_soa_name_without_final_dot():
    """Cloudflare exports ``example.com 3600 IN SOA``, which is example.com.example.com. by RFC 1035."""
    contents = parse(f"example.com 5 IN {SOA}\t7 NS ns.\n", ORIGIN, 5)
    assert [rrset.name for rrset in contents.rrsets] == [ORIGIN, ORIGIN]
    assert "no final dot" in contents.warnings[0].text


def test_all_problems_are_reported():
    text = "a A 192.0.2.300\nb AAAA x\nc MX mail\nd NOTYPE 1\nok A 192.0.2.1\ne\n$TTL soon\n"
    expected = [
        (1, "192.0.2.300 is not an IPv4 address"),
        (2, "x is not an IPv6 address"),
        (3, "'mail' is not a record of type MX: expecting an integer"),
        (4, "'NOTYPE' is not a record type"),
        (6, "e: a record needs a name, an optional ttl, a type and data"),
    ]
    result = problems_of(text)
    assert result[:5] == expected
    assert result[5][0] == 7
    assert result[5][1].startswith("$TTL soon: ")


@pytest.mark.parametrize(
    ("text", "line", "fragment"),
    [
        ("\nw.example.org. A 192.0.2.1\n", 2, "w.example.org. is not inside the zone example.com."),
        ("a A 192.0.2.1\nexample.org. SOA a b 1 2 3 4 5\n", 2, "is this another zone's file?"),
        (f"@ {SOA}example.org. NS a\n", 2, "is this another zone's file?"),
        ("a A 192.0.2.1\na CNAME b\n", 2, "cannot have a CNAME beside A"),
        ("a CNAME b\na CNAME c\n", 1, "only one CNAME"),
        ("a SOA ns h 1 2 3 4 5\n", 1, "an SOA is only allowed at the top"),
        (f"$ORIGIN example.com\n@ {SOA}", 2, "example.com.example.com. SOA: an SOA is only allowed at the top"),
        ("$GENERATE 1-999999 h$ A 10.0.0.1\n", 1, "more than 100 records"),
        ("$GENERATE x h$ A 10.0.0.1\n", 1, "$GENERATE"),
        ("a A 192.0.2.1 )\n", 1, "a"),
        ('a TXT "open\n', 1, "TXT"),
        ("a CH A 192.0.2.1\n", 1, "a"),
    ],
)
def test_invalid_zones(text, line, fragment, monkeypatch):
    """RFC 2181 sections 5.2 and 8, RFC 1034 section 3.6.2, and the limits."""
    monkeypatch.setattr("node.zone.files.zone_file.RECORDS_MAX", 100)
    problems = problems_of(text)
    assert problems[0][0] == line, problems
    assert fragment in problems[0][1], problems


def test_number_of_problems_is_limited():
    assert len(problems_of("nonsense\n" * 10_000)) == 100


def test_write_and_parse():
    rrsets = parse('@ MX 10 mail\n@ TXT "a b" c;x\nw 60 A 192.0.2.1\n', ORIGIN, 5).rrsets
    reparsed = parse(format_zone_file(rrsets, ORIGIN), ORIGIN, 77).rrsets
    assert rrsets == reparsed


def test_write_comment_and_disabled_rrset():
    rdata = rdata_from_text(A, "192.0.2.1", ORIGIN)
    rrset = make_rrset(from_text("w", ORIGIN), A, 5, [rdata])
    commented = type(rrset)(rrset.name, A, 5, rrset.rdatas, comments="old\nbox", disabled=True)
    assert (
        format_zone_file([commented], ORIGIN)
        == "$ORIGIN example.com.\n; qdns-disabled: w 5 IN A 192.0.2.1 ; old box\n"
    )


def test_parse_comment_and_disabled_rrset():
    rdatas = [rdata_from_text(A, f"192.0.2.{last}", ORIGIN) for last in (1, 2)]
    rrset = make_rrset(from_text("w", ORIGIN), A, 5, rdatas)
    disabled = type(rrset)(rrset.name, A, 5, rrset.rdatas, comments="rack 4; [keys 1=ab]", disabled=True)
    text = type(rrset)(rrset.name, TXT, 5, (b"\x03a;b",), comments='say "hi"')
    assert parse(format_zone_file([disabled, text], ORIGIN), ORIGIN, 77).rrsets == (disabled, text)


def test_each_record_keeps_its_comment():
    text = (
        "; about\nw A 192.0.2.1\nw A 192.0.2.2 ; first\n"
        "w A 192.0.2.3 ; second\nm MX ( 10 ; no\n m )\nl LOC 1 N 1 E 1m ; slow\n"
    )
    rrsets = parse(text, ORIGIN, 5).rrsets
    comments = [rrset.comment_of(rdata) for rrset in rrsets for rdata in rrset.rdatas]
    assert comments == ["", "first", "second", "", "slow"]


def test_long_comment_is_cut_with_a_warning():
    contents = parse(f"w A 192.0.2.1 ; {'x' * 256}\n", ORIGIN, 5)
    assert [rrset.comments for rrset in contents.rrsets] == ["x" * 255]
    assert [warning.kind.name for warning in contents.warnings] == ["LONG_COMMENT"]


def test_partly_disabled_rrset():
    text = "$ORIGIN example.com.\nw 5 IN A 192.0.2.1\n; qdns-disabled: w 5 IN A 192.0.2.2\n"
    assert records_of(text) == ["w.example.com. 5 A 192.0.2.1"]
    assert format_zone_file(parse(text, ORIGIN, 5).rrsets, ORIGIN) == text
    assert "only one CNAME" in problems_of("w CNAME a\n; qdns-disabled: w CNAME b\n")[0][1]


@given(st.text(st.sampled_from('aw@ \t\n\r;"()$\\.0123456789AMXTINCLUDEORG{}'), max_size=120))
def test_any_text_is_parsed_or_rejected(text):
    try:
        keys = set(parse(text, ORIGIN, 5).places)
        problems = ()
    except BadZoneFile as bad:
        keys = set()
        problems = bad.problems
    assert not (keys and problems)


@given(st.lists(st.tuples(st.binary(min_size=1, max_size=10), st.binary(max_size=40)), max_size=6))
def test_binary_labels_and_strings_round_trip(pairs):
    texts = {}
    for label, value in pairs:
        name = from_labels([label, *iter_labels(ORIGIN)])
        texts.setdefault(name, []).append(bytes([len(value)]) + value)
    rrsets = tuple(make_rrset(name, TXT, 5, rdatas) for name, rdatas in texts.items())
    assert parse(format_zone_file(rrsets, ORIGIN), ORIGIN, 5).rrsets == rrsets


def test_generate_too_many_records():
    expected = [(2, "$GENERATE 0-1000000 h$ A 192.0.2.1: these are more than 1000000 records: split the range")]
    assert problems_of("a A 192.0.2.1\n$GENERATE 0-1000000 h$ A 192.0.2.1\n") == expected


def test_pauses_during_generate():
    pauses = []
    parse("$GENERATE 1-5000 h$ A 192.0.2.1\n", ORIGIN, 5, pause=lambda: pauses.append(1))
    assert len(pauses) >= 5


def test_pauses_during_long_entries():
    pauses = []
    parse(f"a TXT ({' x' * 5_000}\n)\n" * 3, ORIGIN, 5, pause=lambda: pauses.append(1))
    assert len(pauses) >= 3


def test_unclosed_parenthesis():
    [(line, text)] = problems_of("a A 192.0.2.1\nb TXT (\n" + "c A 192.0.2.1\n" * 50_000)
    assert line == 2, text
    assert text.startswith("b TXT ( c A 192.0.2.1 c A"), text
    assert text.endswith("is a parenthesis not closed?")


def test_generated_text_is_limited(monkeypatch):
    """A short line must not become more text than a file can have."""
    monkeypatch.setattr("node.zone.files.zone_file.GENERATED_CHARACTERS_MAX", 10_000)
    line = f'$GENERATE 1-30 h$ TXT "{"x" * 200}"\n'
    assert len(parse(line, ORIGIN, 5).rrsets) == 30
    assert [(number, "more than 10000" in text) for number, text in problems_of(line * 2)] == [(2, True)]


def test_invalid_disabled_entry():
    assert [line for line, _ in problems_of("; qdns-disabled: ; a\rb\n")] == [1]


@pytest.mark.parametrize("comment", ["see ticket 12", "old A 192.0.2.9", "w A 192.0.2.2", "(for now"])
def test_comment_of_a_person_is_no_disabled_record(comment):
    (rrset,) = parse(f"; disabled: {comment}\nw A 192.0.2.1\n", ORIGIN, 5).rrsets
    assert len(rrset.rdatas) == 1
    assert rrset.disabled is False


@pytest.mark.parametrize(
    ("primary", "other_line", "has_alias"),
    [
        ("ns1.dnsimple.com.", "", True),
        ("ns1.dnsimple.com.", "@ A 192.0.2.1", False),
        ("ns1.example.net.", "", False),
    ],
)
def test_dnsimple_exports_alias_as_comment(primary, other_line, has_alias):
    text = f"@ SOA {primary} admin 1 60 60 600 5\n; example.com. 60 IN ALIAS lb.example.net.\n{other_line}\n"
    assert ("example.com. 60 ALIAS lb.example.net." in records_of(text)) == has_alias
    assert [warning.place.line for warning in parse(text, ORIGIN, 5).warnings] == ([2] if has_alias else [])


@pytest.mark.parametrize(
    "comment", [r"C:\build\x86\bin", r"it\xe2\x80\x99s", r"\x1b \x5c \\x1b \001 ü", "\x1b[2J"]
)
def test_comment_is_read_and_written_as_it_is(comment: str) -> None:
    (rrset,) = parse(f"a A 192.0.2.1 ; {comment}", ORIGIN, 60).rrsets
    assert rrset.comments == comment
    assert format_zone_file([rrset], ORIGIN).endswith(f" ; {comment}\n")


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        (r"\052 A 192.0.2.1", "write * or 4"),
        (r"5 CNAME 5.0\05725.example.net.", "write / or 9"),
        (r"$ORIGIN a\100b", r"write \064 or d"),
    ],
)
def test_octal_escape_of_route_53_is_refused(line, advice):
    ((_, text),) = problems_of(line)
    assert advice in text


def test_decimal_escapes_are_no_octal_ones():
    assert records_of(r'\042.a\\052 TXT "\052"') == [r'*.a\\052.example.com. 5 TXT "4"']


@pytest.mark.parametrize("line", ["www 300 IN A 192.0.2.1", "@ MX ( 10\nmail )", '@ TXT "a" "b" '])
def test_no_break_space_is_named(line):
    for position in (position for position, char in enumerate(line) if char == " "):
        ((_, text),) = problems_of(f"{line[:position]}\N{NO-BREAK SPACE}{line[position + 1 :]}")
        assert text.endswith("has the invisible character U+00A0 (no-break space)")
