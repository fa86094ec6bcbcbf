"""Record data that the nodes take apart is validated, whatever the way in."""

import dns.exception
import dns.rdata
import pytest

from node.state.model.command import ChangeZone, PutZone, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.state import Refused
from node.zone.name import ROOT, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import NSEC3PARAM, RRset, rdata_problem, type_from_text
from tests.support.state.machine import SETTINGS, ZONE, seeded

RECORDS = (
    "A 192.0.2.1",
    "AAAA 2001:db8::1",
    "NS ns.example.",
    "CNAME www.example.",
    "DNAME example.",
    "PTR www.example.",
    "SOA ns.example. host.example. 1 2 3 4 5",
    "MX 10 mail.example.",
    "RP host.example. text.example.",
    "PX 1 a.example. b.example.",
    "SRV 1 2 3 www.example.",
    'NAPTR 1 2 "u" "sip" "" www.example.',
    'TXT "one" "" "two"',
    'HINFO "cpu" "os"',
    'CAA 0 issue "ca.example"',
    "HTTPS 1 . mandatory=port alpn=h2,h3 no-default-alpn port=443 ipv4hint=192.0.2.1 ipv6hint=2001:db8::1",
    "SVCB 0 www.example.",
    f"DS 1 13 2 {'ab' * 32}",
    "CDS 0 0 0 00",
    "DNSKEY 257 3 13 YWJj",
    "CDNSKEY 0 3 0 AA==",
    "RRSIG A 13 2 60 20300101000000 20290101000000 1 example. YWJj",
    "NSEC www.example. A RRSIG TYPE1000",
    f"NSEC3 1 0 0 abcd {'0' * 32} A RRSIG",
    "NSEC3PARAM 1 0 0 abcd",
    "CSYNC 1 0 A NS",
)


def is_read_by_dnspython(type_: int, rdata: bytes) -> bool:
    try:
        dns.rdata.from_wire(1, type_, rdata, 0, len(rdata))  # type: ignore[arg-type]
    except dns.exception.DNSException, ValueError:
        return False
    return True


@pytest.mark.parametrize("record", RECORDS)
def test_cut_and_extended_records_are_judged_as_by_dnspython(record: str) -> None:
    type_text, text = record.split(maxsplit=1)
    type_ = type_from_text(type_text)
    rdata = rdata_from_text(type_, text, ROOT)
    assert rdata_problem(type_, rdata) is None
    variants = [rdata[:length] for length in range(len(rdata))] + [rdata + b"\x00", rdata + b"\xff"]
    for variant in variants:
        if variant == rdata[:3] or type_text not in ("HTTPS", "CDS"):  # dnspython also checks their meaning
            assert (rdata_problem(type_, variant) is None) == is_read_by_dnspython(type_, variant), variant


@pytest.mark.parametrize(
    ("type_text", "data", "problem"),
    [
        ("NS", "c00c", "compression pointer"),
        ("NS", "0161" * 128 + "00", "more than 255 bytes"),
        ("NSEC", "00 010140 000140", "list of types"),
        ("NSEC3", "01000000 00 00", "empty"),
        ("HTTPS", "0001 00 0003000201bb 0001000302 6832", "order of their keys"),
        ("HTTPS", "0001 00 00040003 c00002", "key4"),
        ("HTTPS", "0001 00 00010002 0268", "key1"),
        ("HTTPS", "0001 00 00090002 00", "ends too early"),
    ],
)
def test_malformed_fields(type_text: str, data: str, problem: str) -> None:
    assert problem in (rdata_problem(type_from_text(type_text), bytes.fromhex(data)) or "")


def test_no_command_stores_a_short_nsec3param() -> None:
    short = RRset(ZONE, NSEC3PARAM, 0, (b"\x01",))
    new = from_text("new.test")
    for command in (
        PutZone(new, SETTINGS, (RRset(new, NSEC3PARAM, 0, (b"\x01",)),)),
        ChangeZone(ZONE, (AddRdatas(short),), serial=9),
        StageImport("id", ZONE, 0, (PutRRset(short),)),
    ):
        result = seeded().do(command).result
        assert isinstance(result, Refused)
        assert "NSEC3PARAM is malformed: it ends too early" in result.detail
