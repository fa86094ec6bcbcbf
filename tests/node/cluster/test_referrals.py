"""A secondary zone below a delegation of ours is not in DNS before its first transfer."""

import pytest
from msgspec.structs import replace

from node.dns.explain import explain
from node.dns.lookup import AnswerKind, lookup
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.command import ChangeZone, DeleteZone, PutZone
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.model.secondary_types import FinishRefresh, SecondaryZone
from node.zone.name import from_text
from node.zone.rrset import NS, A
from tests.support.cluster.leases import Node
from tests.support.state.machine import SETTINGS, ZONE, rrset

AD = from_text("ad.example.org")
HOST = from_text("pc.ad.example.org")
DELEGATE = ChangeZone(ZONE, (PutRRset(rrset("ad", "NS", "dc.example.net.")),))
FOLLOW = SECONDARY_ZONE.put(SecondaryZone(AD, ("192.0.2.53:53",)))


def answer_kind(node: Node) -> AnswerKind:
    return lookup(node.served.zones, HOST, A).kind


@pytest.fixture(name="node")
def _node() -> Node:
    node = Node()
    node.do(DELEGATE)
    node.do(FOLLOW)
    return node


def test_parent_answers_with_its_referral(node: Node) -> None:
    assert answer_kind(node) is AnswerKind.REFERRAL
    assert explain(node.state, HOST, A).rcode == 0


def test_referral_also_covers_a_zone_further_down(node: Node) -> None:
    node.do(SECONDARY_ZONE.put(SecondaryZone(HOST, ("192.0.2.53:53",))))
    assert answer_kind(node) is AnswerKind.REFERRAL


def test_first_transfer_ends_the_referral(node: Node) -> None:
    soa = replace(rrset("@", "SOA", "ns1 host 7 600 60 3600 60"), name=AD)
    node.do(FinishRefresh(AD, node.state.index, node.state.zones[AD].serial, 7, (PutRRset(soa),)))
    assert answer_kind(node) is AnswerKind.NXDOMAIN


def test_without_a_delegation_the_parent_denies_no_name(node: Node) -> None:
    node.do(ChangeZone(ZONE, (DeleteRRset(AD, NS),)))
    assert answer_kind(node) is AnswerKind.BROKEN
    assert AD in node.told[-1].zones


def test_later_delegation_reaches_the_answer_table() -> None:
    node = Node()
    node.do(FOLLOW)
    node.do(DELEGATE)
    assert answer_kind(node) is AnswerKind.REFERRAL
    assert AD in node.told[-1].zones


def test_own_zone_of_the_same_name_is_served(node: Node) -> None:
    node.do(DeleteZone(AD))
    node.do(PutZone(AD, SETTINGS))
    assert answer_kind(node) is AnswerKind.NXDOMAIN
