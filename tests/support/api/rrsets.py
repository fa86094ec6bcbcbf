"""RRsets for tests of the API."""

from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import RRset, make_rrset, type_from_text
from tests.support.api.fake_cluster import ZONE


def rrset(name: str, type_: str, data: str, comment: str = "") -> RRset:
    kind = type_from_text(type_)
    owner = from_text(name)
    made = make_rrset(owner, kind, 60, [rdata_from_text(kind, data, ZONE)])
    return RRset(made.name, made.type, made.ttl, made.rdatas, comment)
