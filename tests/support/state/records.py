"""Records as a plan takes them."""

from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import A, RRset, make_rrset

ZONE = from_text("example.org")


def record(name: str, type_: int = A, *texts: str, ttl: int = 60) -> RRset:
    owner = from_text(name, ZONE)
    return make_rrset(
        owner, type_, ttl, [rdata_from_text(type_, text, ZONE) for text in texts or ("192.0.2.1",)]
    )
