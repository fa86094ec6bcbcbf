"""A service owns its name only in its own zone."""

import pytest
from msgspec.structs import replace

from node.state.model.command import ChangeZone, PutService, PutZone
from node.state.model.command_types import DeleteRRset, PutRRset
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.state.commands import accept, refusal
from tests.support.state.machine import SETTINGS, MemoryCluster, rrset, service

APEX = from_text("example.net")
NAME = "app.lab.example.net."
PUSHED = replace(service("192.0.2.9", fqdn=from_text(NAME)), zone=from_text("lab.example.net"))
MOVE = PutService(replace(PUSHED, zone=APEX))


def add_zone_above(cluster: MemoryCluster, type_: str, text: str) -> None:
    record = ChangeZone(APEX, (PutRRset(rrset(NAME, type_, text)),))
    accept(cluster, PutService(PUSHED), PutZone(APEX, SETTINGS), record)


@pytest.mark.parametrize(
    ("type_", "text"), [("A", "192.0.2.1"), ("AAAA", "2001:db8::1"), ("CNAME", "example.")]
)
def test_move_onto_a_record_is_refused(cluster: MemoryCluster, type_: str, text: str) -> None:
    add_zone_above(cluster, type_, text)
    assert refusal(cluster, MOVE) == f"{NAME} already has a record of type {type_}"


def test_move_works_once_the_record_is_gone(cluster: MemoryCluster) -> None:
    add_zone_above(cluster, "A", "192.0.2.1")
    accept(cluster, ChangeZone(APEX, (DeleteRRset(PUSHED.fqdn, A),)), MOVE)
    assert cluster.state.zones[APEX].get(PUSHED.fqdn, A).rdatas == (bytes([192, 0, 2, 9]),)
