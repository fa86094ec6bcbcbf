"""Generated record data for every type: valid examples, and copies of them with small faults."""

import random
from collections.abc import Iterator

from node.zone.name import ROOT
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import rdata_problem, type_from_text

_SIGNATURE = "A 13 2 60 20300101000000 20200101000000 1 a.test. AQIDBA=="
_DIGEST = f"1 13 2 {'ab' * 32}"
_KEY = "256 3 13 AQIDBA=="
_EXAMPLES = {
    "A": ["192.0.2.1"],
    "AAAA": ["2001:db8::1"],
    "NS CNAME MB MG MR PTR NSAP-PTR DNAME": ["a.test."],
    "MD MF": [r"\# 3 016100"],
    "NULL UNSPEC TYPE31 TYPE32 TYPE54 HHIT BRID TYPE100 TYPE101 TYPE102 TYPE263 TYPE65280 TYPE65533": [
        r"\# 2 0102"
    ],
    "WKS": ["192.0.2.1 6 25 80"],
    "HINFO ISDN": ['"12" "3"'],
    "MINFO RP": ["a.test. b.test."],
    "MX AFSDB RT KX LP": ["1 a.test."],
    "TXT SPF NINFO AVC RESINFO WALLET": ['"a" "bc"'],
    "X25": ["12345"],
    "NSAP": ["0x4700"],
    "SIG RRSIG": [_SIGNATURE, _SIGNATURE.replace("A 13", "A 253"), _SIGNATURE.replace("A 13", "A 254")],
    "KEY DNSKEY CDNSKEY": [_KEY, "256 3 253 AWEAAQ==", "256 3 254 AwYBKgE=", "256 3 254 BgEqAQ=="],
    "KEY": ["49152 3 13"],
    "TYPE57": [r"\# 6 0000030d0102"],
    "PX": ["1 a.test. b.test."],
    "GPOS": ["1.5 2.5 3"],
    "LOC": ["52 22 23 N 4 53 32 E 2m 1m 100m 10m", "90 0 0 S 180 0 0 W 0m"],
    "NXT": [r"\# 5 0161004001"],
    "SRV": ["1 2 3 a.test."],
    "TYPE34": [r"\# 3 013132", r"\# 3 000102"],
    "NAPTR": ['1 2 "u" "sip" "!^(.*)$!a!" .'],
    "CERT": ["1 2 13 AQID"],
    "A6": [r"\# 12 410102030405060708016100", r"\# 2 8000", rf"\# 17 00{'01' * 16}"],
    "TYPE40": [r"\# 4 01020304"],
    "APL": ["1:192.0.2.0/24 !2:2001:db8::/32"],
    "DS CDS DLV": [_DIGEST, "1 13 9 abcd", f"1 13 5 {'ab' * 32}"],
    "TA": [rf"\# 36 00010d02{'ab' * 32}", r"\# 6 00010d09abcd"],
    "SSHFP": [f"1 1 {'ab' * 20}", f"4 2 {'ab' * 32}", "1 9 ab"],
    "IPSECKEY": ["1 0 2 . AQID", "1 1 2 192.0.2.1 AQ==", "1 2 2 2001:db8::1 AQ==", "1 3 2 a.test. AQ=="],
    "NSEC": ["a.test. A MX CAA"],
    "DHCID OPENPGPKEY": ["AQIDBA=="],
    "NSEC3": [f"1 0 0 ab {'1' * 32} A MX", "2 0 0 - 11111111", f"2 0 0 - {'1' * 64}"],
    "NSEC3PARAM": ["1 0 0 ab"],
    "TLSA SMIMEA": [f"3 1 1 {'ab' * 32}", "3 1 0 ab"],
    "HIP": ["2 abcd AQID a.test."],
    "TYPE58": [r"\# 6 016100016200"],
    "CSYNC": ["1 3 A NS"],
    "ZONEMD": [f"1 1 1 {'ab' * 48}", f"1 1 9 {'ab' * 12}"],
    "SVCB HTTPS": [
        "0 a.test.",
        "1 . mandatory=alpn,port alpn=h2,h3 no-default-alpn port=53",
        "1 a.test. ipv4hint=192.0.2.1 ech=AAT+DQAA ipv6hint=::1",
        '1 . alpn=h2 key7="/q{?dns}" key8 key9=ab',
    ],
    "DSYNC": ["CDS 1 53 a.test."],
    "NID L64": ["1 1:2:3:4"],
    "L32": ["1 192.0.2.1"],
    "EUI48": ["01-02-03-04-05-06"],
    "EUI64": ["01-02-03-04-05-06-07-08"],
    "URI": ['1 2 "a:b"'],
    "CAA": ['0 iodef "mailto:a@b"'],
    "TYPE259": [r"\# 12 000000010000000203016101"],
    "AMTRELAY": ["1 0 0 .", "1 1 1 192.0.2.1", "1 0 2 2001:db8::1", "1 0 3 a.test."],
}
_BYTES = (0, 0, 1, 2, 3, 4, 5, 6, 32, 34, 44, 92, 127, 128, 192, 253, 254, 255)
_PATTERN_PIECES = r"""
a a z 0 . ( ) (a) (a|b) | * + ? ^ $ [ ] [a-z] [^ - { } {2} {1,} {3,2} {256} {,2} \1 \2 \. \!
[[:digit:]] [:alpha:] [:odd:] [=a=] [.a.] [.ch.] [z-a] []a] [a-] [a-z-] [0-9 é
"""
_PATH_PIECES = (
    "/ q {?dns} {?dns} {dns} {dns,a} {&a,dns*} {dns:5} {dns:0} {a:1,dns} {a} {a.b} {} { } % %2f ? dns é"
)


def iter_odd_records(seed: int, count: int) -> Iterator[tuple[int, bytes]]:
    """Yield types and data that a log entry may store. ``count`` is the number of faulty copies of each example."""
    chance = random.Random(seed)
    for type_, rdata in dict.fromkeys(_iter_candidates(chance, count)):
        if rdata_problem(type_, rdata) is None:
            yield type_, rdata


def _iter_candidates(chance: random.Random, count: int) -> Iterator[tuple[int, bytes]]:
    for mnemonics, texts in _EXAMPLES.items():
        for type_ in map(type_from_text, mnemonics.split()):
            yield type_, b""
            for text in texts:
                rdata = rdata_from_text(type_, text, ROOT)
                yield type_, rdata
                yield from ((type_, _damage(chance, rdata)) for _ in range(count))
    for size in (62, 63, 64, 65, 66, 300):  # NSD has a limit on the number of fields
        yield 16, b"\1a" * size
        yield 42, b"\0\1\x08\1\x0a" * size
        yield 55, b"\1\2\0\1ab" + b"\1a\0" * size
        yield 64, b"\0\1\0" + b"".join(key.to_bytes(2) + bytes(2) for key in range(100, 100 + size))
    for _ in range(30 * count):
        pattern = "".join(chance.choices(_PATTERN_PIECES.split(), k=chance.randint(0, 4)))
        ending = chance.choice(("!b!",) * 8 + ("!b!i", "!b", "!b!x", r"!\1!", r"!\0!", "!!!"))
        expression = f"!{pattern}{ending}".encode()
        yield 35, b"\0\1\0\1\1u\0" + bytes([len(expression)]) + expression + b"\0"
    for _ in range(10 * count):
        path = (
            chance.choice(("/", "/", "/", "")) + "".join(chance.choices(_PATH_PIECES.split(), k=2))
        ).encode()
        yield 64, b"\0\1\0\0\1\0\3\2h2\0\7" + len(path).to_bytes(2) + path


def _damage(chance: random.Random, rdata: bytes) -> bytes:
    # Most fields that decide about the others are near the start.
    position = chance.randrange(min(len(rdata), chance.choice((6, len(rdata)))))
    byte = bytes([chance.choice((*_BYTES, chance.randrange(256)))])
    replaced = rdata[:position] + byte + rdata[position + 1 :]
    return chance.choice(
        (replaced, replaced, replaced, rdata[:position], rdata[:-1], rdata + byte, replaced[:-1])
    )
