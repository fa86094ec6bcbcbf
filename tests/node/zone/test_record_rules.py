"""The rules for new records. ``tests/live/interop/test_record_rules.py`` compares them with other servers."""

import pytest

from node.zone.check import check_zone
from node.zone.contact import contact_problem, extract_address
from node.zone.files.zone_file import parse
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text, rdata_to_text
from node.zone.record_rules import record_problem
from node.zone.rrset import CAA, TXT, RRset, type_from_text
from tests.support.zone.odd_records import iter_odd_records

ZONE = from_text("example.org")
APEX = "@ SOA ns.invalid. host 1 3600 600 604800 60\n@ NS a.invalid.\n@ NS b.invalid.\n"


def problem_of(line: str) -> str | None:
    mnemonic, data = line.split(" ", 1)
    type_ = type_from_text(mnemonic)
    return record_problem(ZONE, type_, rdata_from_text(type_, data, ZONE))


def substitution_problem(expression: str) -> str | None:
    escaped = expression.replace("\\", "\\\\")
    return problem_of(f'NAPTR 1 1 "u" "sip" "{escaped}" .')


def findings(text: str) -> list[str]:
    return list(map(str, check_zone(parse(text, ZONE, 60).rrsets, ZONE)))


@pytest.mark.parametrize(
    "expression",
    ["", r"!^\+49(.*)$!sip:\1@a!", "/[[:digit:]a-f]{2,4}|x/y/i", r"!a\!b!!", "![]a-]!b!", "!a{,2})!b!"],
)
def test_valid_substitution_is_accepted(expression: str) -> None:
    assert substitution_problem(expression) is None


@pytest.mark.parametrize(
    ("expression", "reason"),
    [
        ("!^.*$!sip:a@b", "must have the form"),
        ("!a!b!x", "must have the form"),
        ("!^+49!b!", "nothing to repeat before +"),
        ("!a*?!b!", "nothing to repeat before ?"),
        ("!(a!b!", "unclosed ("),
        ("![a!b!", "unclosed ["),
        ("!(a|)!b!", "empty alternative"),
        ("!a{3,2}!b!", "must ascend"),
        ("![z-a]!b!", "invalid range"),
        ("![a-z-]!b!", "invalid range"),
        (r"!\1(a)!b!", "refers to a group"),
        (r"!(a)!\2!", "refers to group 2"),
    ],
)
def test_bad_substitution_is_explained(expression: str, reason: str) -> None:
    assert reason in str(substitution_problem(expression))


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ('SVCB 1 . alpn=h2 key7="/dns-query"', "dohpath must be"),
        (r"SVCB \# 9 0001 00 0000 0002 0003", "mandatory must list"),
        (r"HTTPS \# 7 0001 00 0002 0000", "no-default-alpn needs alpn"),
        (r"SSHFP \# 4 0102abcd", "needs 32 bytes, not 2"),
        (r"TLSA \# 3 030101", "last field is missing"),
        (r"CAA \# 4 00022d61", "only letters and digits"),
        (r"NULL \# 0", "last field is missing"),
        (r"EUI48 \# 5 0102030405", "ends too early"),
        ("APL" + " 1:10.0.0.0/8" * 65, "at most 64 prefixes"),
        (f"NSEC3 1 0 0 - {'1' * 32} A", "must start with a hash"),
    ],
)
def test_data_that_a_secondary_rejects_is_explained(line: str, reason: str) -> None:
    assert reason in str(problem_of(line))


def test_record_must_leave_room_for_the_longest_signature() -> None:
    largest = 65_535 - 12 - len(ZONE) - 10 - 358
    assert record_problem(ZONE, TXT, bytes(largest)) is None
    assert "signed zone transfer" in str(record_problem(ZONE, TXT, bytes(largest + 1)))


def test_all_stored_data_is_read_as_it_is_written() -> None:
    # Otherwise an export would fail, and nobody could name the record in order to delete it.
    for type_, rdata in iter_odd_records(seed=1, count=10):
        assert rdata_from_text(type_, rdata_to_text(type_, rdata), ZONE) == rdata


@pytest.mark.parametrize(
    ("mnemonic", "text"),
    [("WKS", r"\# 7 c0000201064000"), ("CSYNC", r"\# 9 0000000100030001c0"), ("NSEC", r"\# 4 000001c0")],
)
def test_bitmap_that_its_usual_text_would_change_is_written_in_the_generic_form(
    mnemonic: str, text: str
) -> None:
    type_ = type_from_text(mnemonic)
    assert rdata_to_text(type_, rdata_from_text(type_, text, ZONE)) == text


@pytest.mark.parametrize(
    "value", ["", ";", " ca.example ", "ca.example;", "a-b.example; x=1 ; y = https://a/b", "; a="]
)
def test_valid_issuer_is_accepted(value: str) -> None:
    assert problem_of(f'CAA 0 issue "{value}"') is None


@pytest.mark.parametrize("tag", ["issue", "ISSUEWILD"])
@pytest.mark.parametrize(
    "value", ["https://ca.example", "a.example, b.example", "ca.example.", "a; b", "a; b=1;", "-a"]
)
def test_issuer_that_forbids_all_is_refused(tag: str, value: str) -> None:
    assert "forbids every" in str(problem_of(f'CAA 0 {tag} "{value}"'))


def test_long_issuer_takes_linear_time() -> None:
    assert record_problem(ZONE, CAA, b"\0\5issue" + b"a;" + b"aa=  ;" * 10_000 + b"\0") is not None


@pytest.mark.parametrize(
    ("records", "start"),
    [
        (r"a TLSA \# 3 030101", r"error: a.example.org. TLSA: \# 3 030101: secondaries would reject"),
        ('@ CAA 0 isue "a"', "warning: example.org. CAA: authorities that do not know the tag 'isue' ignore"),
        (
            '@ CAA 128 isue "a"',
            "warning: example.org. CAA: authorities that do not know the tag 'isue' issue no",
        ),
        ("$GENERATE 0-100 a A 192.0.2.$", "warning: a.example.org. A: has 101 records"),
        ("".join(f"a TYPE{1000 + n} \\# 0\n" for n in range(101)), "warning: a.example.org.: has 101 types"),
    ],
    ids=["data", "tag", "critical tag", "records", "types"],
)
def test_zone_check_finds_it(records: str, start: str) -> None:
    (finding,) = findings(APEX + records)
    assert finding.startswith(start)


def test_zone_check_reports_all_stored_data_that_would_be_refused() -> None:
    for type_, rdata in iter_odd_records(seed=1, count=10):
        texts = [finding.text for finding in check_zone([RRset(ZONE, type_, 60, (rdata,))], ZONE)]
        problem = record_problem(ZONE, type_, rdata)
        assert problem is None or any(problem in text for text in texts)


def test_zone_check_allows_a_hundred_records() -> None:
    assert findings(APEX + "$GENERATE 1-100 a A 192.0.2.$") == []


def test_zone_check_warns_of_a_bad_contact() -> None:
    (finding,) = findings(APEX.replace("host", r"jane\@example.com."))
    assert "neither one e-mail address nor a plain name" in finding


@pytest.mark.parametrize(
    "text",
    [
        " j+d@example.com ",
        "Jane Doe <j+d@example.com>",
        '"Doe, Jane @home" <j+d@example.com>',
        "<mailto:j+d@example.com>",
        "MAILTO:j%2Bd@example.com?subject=DNS",
        "j+d@example.com (Jane Doe)",
    ],
)
def test_address_is_extracted(text: str) -> None:
    assert extract_address(text) == "j+d@example.com"


def test_default_contact_of_a_zone_with_an_odd_name_is_valid() -> None:
    assert contact_problem(from_text(r"hostmaster.a\032b.example"), from_text(r"a\032b.example")) is None
