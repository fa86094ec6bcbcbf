"""Registers of the simulation: TXT records of one zone."""

from node.state.model.command import ChangeZone, ZoneSettings
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.state import State
from node.zone.dnssec.keys import Keyring
from node.zone.name import Name, from_text
from node.zone.rrset import make_rrset

ZONE = from_text("sim.test")
TXT = 16
KEYRING = Keyring(b"a secret that all simulated nodes have")
_SETTINGS = ZoneSettings(nameservers=(from_text("ns.sim.test"),), contact=from_text("host.sim.test"))


def name_of(key: str) -> Name:
    return from_text(key, ZONE)


def put(key: str, value: str, if_index: int | None = None) -> ChangeZone:
    """Return the command that writes a value of up to 255 bytes; the first one creates the zone."""
    text = value.encode()
    rrset = make_rrset(name_of(key), TXT, 60, [bytes((len(text),)) + text])
    return ChangeZone(ZONE, (PutRRset(rrset),), create=_SETTINGS, if_index=if_index)


def delete(key: str) -> ChangeZone:
    return ChangeZone(ZONE, (DeleteRRset(name_of(key), TXT),), create=_SETTINGS)


def value_of(state: State, key: str) -> str | None:
    zone = state.zones.get(ZONE)
    rrset = zone.get(name_of(key), TXT) if zone is not None else None
    return rrset.rdatas[0][1:].decode() if rrset is not None else None


def index_of_value(state: State, key: str) -> int:
    """Return the index of the last change of a key; 0 for never."""
    zone = state.zones.get(ZONE)
    node = zone.node(name_of(key)) if zone is not None else None
    return node.index if node is not None else 0
