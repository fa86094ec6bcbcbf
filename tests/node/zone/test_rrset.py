"""RRsets and rdata in wire and text format."""

import re

import dns.name
import dns.rdata
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_input, rdata_from_text, rdata_from_wire, rdata_to_text
from node.zone.rrset import (
    CNAME,
    MX,
    TXT,
    A,
    BadRdata,
    is_same,
    lowercase_names,
    make_rrset,
    names_in,
    rrset_problem,
    type_from_text,
    type_to_text,
)

NAME = from_text("www.example.org")
ORIGIN = from_text("example.org")

TEXTS = {
    "A": "192.0.2.1",
    "AAAA": "2001:db8::1",
    "CNAME": "target.example.org.",
    "DNAME": "target.example.org.",
    "NS": "ns1.example.org.",
    "SOA": "ns1.example.org. host.example.org. 1 2 3 4 5",
    "PTR": "host.example.org.",
    "MX": "10 mail.example.org.",
    "TXT": '"one" "two\\"quoted\\""',
    "SRV": "1 2 443 host.example.org.",
    "CAA": '0 issue "ca.example.net"',
    "NAPTR": '100 50 "s" "z3950+I2L" "" _z3950._tcp.example.org.',
    "SSHFP": "4 2 123456789abcdef67890123456789abcdef67890123456789abcdef123456789",
    "TLSA": "3 1 1 d2abde240d7cd3ee6b4b28c54df034b97983a1d16e8a410e4561cb106618e971",
    "SMIMEA": "3 1 1 d2abde240d7cd3ee6b4b28c54df034b97983a1d16e8a410e4561cb106618e971",
    "OPENPGPKEY": "AQIDBA==",
    "SVCB": '1 svc.example.org. alpn="h2" port="8443"',
    "HTTPS": '1 . alpn="h2,h3" ipv4hint="192.0.2.1"',
    "URI": '10 1 "ftp://ftp.example.org/public"',
    "LOC": "52 22 23.000 N 4 53 32.000 E -2.00m",
    "HINFO": '"PC" "Linux"',
    "RP": "admin.example.org. info.example.org.",
    "CERT": "PGP 0 0 AQIDBA==",
    "DS": "12345 13 2 d2abde240d7cd3ee6b4b28c54df034b97983a1d16e8a410e4561cb106618e971",
    "CDS": "12345 13 2 d2abde240d7cd3ee6b4b28c54df034b97983a1d16e8a410e4561cb106618e971",
    "DNSKEY": "257 3 13 AQIDBA==",
    "CDNSKEY": "257 3 13 AQIDBA==",
    "CSYNC": "66 3 A NS AAAA",
    "ZONEMD": "2018031500 1 1 " + "ab" * 48,
    "EUI48": "00-00-5e-00-53-2a",
    "EUI64": "00-00-5e-ef-10-00-00-2a",
    "TYPE65280": "\\# 3 abcdef",
}


@pytest.mark.parametrize("type_", TEXTS)
def test_text_and_wire_round_trip(type_: str) -> None:
    """RFC 3597."""
    number = type_from_text(type_)
    rdata = rdata_from_text(number, TEXTS[type_], ORIGIN)
    assert rdata_from_text(number, rdata_to_text(number, rdata), ORIGIN) == rdata
    assert rdata_from_wire(number, rdata, 0, len(rdata)) == rdata
    assert type_to_text(number) == type_


WITH_NAMES = {
    "NS": "Ns1.Example.",
    "CNAME": "Host.Example.",
    "SOA": "Ns1.Example. Host.Example. 1 2 3 4 5",
    "PTR": "Host.Example.",
    "MX": "1 Mail.Example.",
    "RP": "Admin.Example. Info.Example.",
    "AFSDB": "1 Host.Example.",
    "RT": "1 Host.Example.",
    "PX": "1 Host.Example. Mail.Example.",
    "SRV": "1 2 443 Host.Example.",
    "NAPTR": '1 2 "S" "SIP+D2U" "" _Sip._Udp.Example.',
    "KX": "1 Host.Example.",
    "DNAME": "Other.Example.",
    "IPSECKEY": "10 3 2 Gw.Example. AQNRU3mG",
    "HIP": "2 20010010 AwEAAbdx Rvs1.Example. Rvs2.Example.",
    "SVCB": '1 Svc.Example. alpn="H2"',
    "HTTPS": '1 Svc.Example. alpn="H2"',
    "LP": "1 Host.Example.",
    "AMTRELAY": "10 1 3 Relay.Example.",
}


@pytest.mark.parametrize("type_", WITH_NAMES)
def test_names_in_rdata_ignore_case(type_: str) -> None:
    """RFC 4343. The first spelling is kept."""
    number = type_from_text(type_)
    text = WITH_NAMES[type_]
    lowercase = re.sub(r"[\w.]+\.(?= |$)", lambda found: found[0].lower(), text)
    written, other = (rdata_from_text(number, each, ORIGIN) for each in (text, lowercase))
    assert written != other
    assert other == lowercase_names(number, written) == lowercase_names(number, other)
    rrset = make_rrset(NAME, number, 5, [written, other])
    assert rrset.rdatas == (written,)
    assert is_same(rrset, make_rrset(NAME, number, 5, [other]))
    assert not is_same(rrset, make_rrset(NAME, number, 6, [other]))


@pytest.mark.parametrize("type_", WITH_NAMES)
def test_names_in(type_: str) -> None:
    number = type_from_text(type_)
    text = WITH_NAMES[type_]
    names = [from_text(each) for each in re.findall(r"[\w.]+\.(?= |$)", text)]
    assert names_in(number, rdata_from_text(number, text, ORIGIN)) == names


@pytest.mark.parametrize("type_", sorted(TEXTS.keys() - WITH_NAMES.keys()))
def test_types_without_names_are_case_sensitive(type_: str) -> None:
    number = type_from_text(type_)
    rdata = rdata_from_text(number, TEXTS[type_], ORIGIN)
    assert lowercase_names(number, rdata) == rdata
    parsed = dns.rdata.from_wire(1, number, rdata, 0, len(rdata))
    assert [slot for slot in parsed.__slots__ if isinstance(getattr(parsed, slot), dns.name.Name)] == []


@given(st.integers(1, 300), st.binary(max_size=40))
def test_any_bytes_can_be_compared(type_: int, rdata: bytes) -> None:
    """The log may have invalid rdata."""
    assert len(rdata) == len(lowercase_names(type_, rdata))


@pytest.mark.parametrize("type_", WITH_NAMES)
def test_names_in_api_input_need_no_final_dot(type_: str) -> None:
    number = type_from_text(type_)
    text = WITH_NAMES[type_].replace(".Example.", ".Other.Example.")
    expected = rdata_from_text(number, text, ORIGIN)
    without_dots = re.sub(r"\.(?= |$)", "", text)
    assert expected == rdata_from_input(number, text, None) == rdata_from_input(number, without_dots, ORIGIN)
    with pytest.raises(BadRdata, match="has no final dot"):
        rdata_from_input(number, without_dots, None)


def test_name_without_dot_is_relative_to_zone() -> None:
    for text, name in (("mail", "mail.example.org."), ("@", "example.org."), ("a\\.b", "a\\.b.example.org.")):
        assert rdata_to_text(MX, rdata_from_input(MX, f"1 {text}", ORIGIN)) == f"1 {name}"


@pytest.mark.parametrize(
    ("text", "strings"),
    [
        ("v=spf1 a mx -all", ["v=spf1 a mx -all"]),
        ('"v=spf1 a mx -all"', ["v=spf1 a mx -all"]),
        ('"a b" "c"', ["a b", "c"]),
        ('v=DKIM1; p="(x\\', ['v=DKIM1; p="(x\\']),
        ("x" * 400, ["x" * 255, "x" * 145]),
        (f'"{"x" * 400}"', ["x" * 255, "x" * 145]),
        ("", [""]),
    ],
)
def test_txt_input(text: str, strings: list[str]) -> None:
    """Readers join the strings of a long text again."""
    expected = b"".join(bytes((len(each),)) + each.encode() for each in strings)
    assert rdata_from_input(TXT, text, ORIGIN) == expected


@pytest.mark.parametrize("text", ['"a" b', '"a', '"a"\n"b"'])
def test_ambiguous_txt_input_is_rejected(text: str) -> None:
    with pytest.raises(BadRdata):
        rdata_from_input(TXT, text, ORIGIN)


def test_relative_names() -> None:
    """RFC 1035 section 5.1."""
    assert rdata_to_text(MX, rdata_from_text(MX, "10 mail", ORIGIN)) == "10 mail.example.org."
    assert rdata_to_text(MX, rdata_from_text(MX, "10 mail", ORIGIN), ORIGIN) == "10 mail"


@pytest.mark.parametrize(
    ("type_", "text", "error"),
    [
        ("A", "2001:db8::1", "is not an IPv4 address"),
        ("A", "010.0.0.1", "is not an IPv4 address"),
        ("AAAA", "192.0.2.1", "is not an IPv6 address"),
        ("MX", "mail", "is not a record of type MX"),
        ("SRV", "1 2 70000 host", "is not a record of type SRV"),
    ],
)
def test_errors_of_rdata_text(type_: str, text: str, error: str) -> None:
    with pytest.raises(BadRdata, match=error):
        rdata_from_text(type_from_text(type_), text, ORIGIN)


def test_rdatas_are_sorted_and_unique() -> None:
    """RFC 2181 section 5."""
    assert make_rrset(
        NAME, A, 5, [b"\x02\x00\x00\x01", b"\x01\x00\x00\x01", b"\x02\x00\x00\x01"]
    ) == make_rrset(NAME, A, 5, (b"\x01\x00\x00\x01", b"\x02\x00\x00\x01"))


@pytest.mark.parametrize(
    ("type_", "ttl", "rdatas", "error"),
    [
        (A, 5, [], "empty"),
        (A, -1, [b"\x01\x02\x03\x04"], "ttl"),
        (A, 2**31, [b"\x01\x02\x03\x04"], "ttl"),
        (A, 5, [b"\x01\x02\x03"], "4 bytes"),
        (CNAME, 5, [b"\x01a\x00", b"\x01b\x00"], "only one CNAME"),
        (MX, 5, [b"\x00\x01\x01a"], "ends too early"),
        (41, 5, [b""], "not a type that a zone can hold"),
        (252, 5, [b""], "not a type that a zone can hold"),
        (0, 5, [b""], "not a type that a zone can hold"),
        (TXT, 5, [b"x" * 65_536], "a DNS message at most 65535"),
        (TXT, 5, [number.to_bytes(2, "big") for number in range(1001)], "at most 1000"),
    ],
)
def test_invalid_rrsets(type_: int, ttl: int, rdatas: list[bytes], error: str) -> None:
    """RFC 2181 sections 5 and 8, and our own limits."""
    assert error in (rrset_problem(make_rrset(NAME, type_, ttl, rdatas)) or "")


def test_valid_rrsets() -> None:
    for type_, text in TEXTS.items():
        number = type_from_text(type_)
        assert None is rrset_problem(make_rrset(NAME, number, 5, [rdata_from_text(number, text, ORIGIN)]))


@pytest.mark.parametrize(("type_", "rdata"), [(52, b"\3\1\0"), (48, b"\1\1\3\15"), (61, b""), (42, b"")])
def test_records_with_an_empty_last_field_can_be_read_back(type_: int, rdata: bytes) -> None:
    assert rdata_from_text(type_, rdata_to_text(type_, rdata), from_text("example.org")) == rdata


@pytest.mark.parametrize(("type_", "fields"), [(47, b"\0"), (50, b"\1\0\0\0\0\1a"), (62, bytes(6))])
def test_long_lists_of_types_are_written_in_hexadecimal(type_: int, fields: bytes) -> None:
    all_types = fields + b"".join(bytes((window, 32)) + b"\xff" * 32 for window in range(1, 256))
    text = rdata_to_text(type_, all_types)
    assert len(text) < 3 * len(all_types)
    assert rdata_from_text(type_, text, from_text("example.org")) == all_types
    assert rdata_to_text(type_, fields + b"\0\1\x60").endswith(" A NS")
