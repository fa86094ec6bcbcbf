"""Client classes with their maps and records."""

import ipaddress
import zlib

from node.state.apply.classes import CLASS
from node.state.model.class_types import ChangeClassRRset, ClassMap, ClientClass, PutClassMap
from node.state.model.command import ChangeZone, Command
from node.state.model.command_types import DeleteRRset, PutRRset, SignZone
from node.state.state import Accepted
from node.zone.class_map import make_layer, network_range
from node.zone.dnssec.keys import Keyring
from node.zone.name import from_text
from node.zone.rrset import type_from_text
from tests.support.state.machine import ZONE, MemoryCluster, rrset, seeded

KEYRING = Keyring(bytes(32))
SIGN = SignZone(ZONE, KEYRING.new_key(ZONE), 1_900_000_000)


def put_map(name: str, **networks: str) -> PutClassMap:
    ranges = (
        network_range(ipaddress.ip_network(each), number)
        for number, texts in enumerate(networks.values(), 1)
        for each in texts.split()
    )
    return PutClassMap(ClassMap(name, tuple(networks), zlib.compress(make_layer(ranges))))


def for_class(name: str, label: str, type_: str, *texts: str) -> ChangeClassRRset:
    """Return the command that sets records; without any it deletes them."""
    key = ZONE, from_text(label, ZONE), type_from_text(type_), name
    return ChangeClassRRset(
        key, (PutRRset(rrset(label, type_, *texts)) if texts else DeleteRRset(key[1], key[2]),)
    )


def with_classes(*more: Command) -> MemoryCluster:
    cluster = seeded()
    cluster.keyring = KEYRING
    for command in (
        CLASS.put(ClientClass("office", ("10.0.0.0/8", "198.51.100.128/25"))),
        put_map("regions", eu="198.51.100.0/24 2001:db8::/32", us="203.0.113.0/24 10.1.0.0/16 2001:db8::8/126"),
        ChangeZone(ZONE, (PutRRset(rrset("mail", "A", "192.0.2.25")),)),
        for_class("office", "mail", "A", "10.0.0.25"),
        *more,
    ):
        assert isinstance(result := cluster.do(command).result, Accepted), result
    return cluster
