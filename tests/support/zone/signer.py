"""A signed zone, its signer, and changes of it."""

from node.zone.dnssec.key_algorithms import P256
from node.zone.dnssec.keys import Keyring
from node.zone.dnssec.signer import Signer
from node.zone.name import Name, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import DNAME, DNSKEY, DS, NS, NSEC3PARAM, SOA, TXT, A, RRset, make_rrset
from node.zone.zone import Replacement, Zone, new_zone

APEX = from_text("example.com.")
TIME_S = 1_900_000_000
KEYRING = Keyring(b"0123456789abcdef0123456789abcdef")
KEY = KEYRING.new_key(APEX)
RDATAS = {A: "192.0.2.1", TXT: '"x"', NS: "Ns.Example.COM.", DNAME: "Other.example.", DS: "1 13 2 " + "00" * 32}


def rrset(name: Name, type_: int, text: str) -> RRset:
    """Build an RRset of one record."""
    return make_rrset(name, type_, 300, [rdata_from_text(type_, text, APEX)])


def zone_and_signer(*, is_hashed: bool, algorithm: int = P256, time_s: int = TIME_S) -> tuple[Zone, Signer]:
    """Build a small signed zone."""
    key = KEY if algorithm == P256 else KEYRING.new_key(APEX, algorithm)
    rrsets = [
        rrset(APEX, SOA, "ns host 1 3600 600 604800 60"),
        rrset(APEX, NS, "ns"),
        make_rrset(APEX, DNSKEY, 3600, [key.dnskey]),
        *([make_rrset(APEX, NSEC3PARAM, 0, [b"\x01\x00\x00\x00\x00"])] if is_hashed else []),
    ]
    keys = [(key, KEYRING.signer(APEX, key))]
    signer = Signer(APEX, keys, keys, time_s, is_hashed=is_hashed)
    return signer.with_changes(new_zone(APEX, rrsets, 1), [], 1, renewed=[APEX]), signer


def replacement(name: Name, type_: int, *, is_put: bool) -> Replacement:
    """Put an RRset or delete it."""
    return Replacement(name, type_, rrset(name, type_, RDATAS[type_]) if is_put else None)
