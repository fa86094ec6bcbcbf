"""Keys, and a cluster with a signed zone."""

from msgspec.structs import replace

from node.state.apply.signing import signing_work
from node.state.model.command import ChangeZone, Member, PutZone, Seed
from node.state.model.command_types import Change, PutRRset, SignZone
from node.state.state import Accepted, State, ZoneSigning
from node.zone.dnssec.key_algorithms import RSASHA256
from node.zone.dnssec.keys import Keyring, ZoneKey
from node.zone.dnssec.signatures import SignatureCheck
from node.zone.name import Name
from node.zone.zone import Zone
from tests.support.state import machine
from tests.support.state.machine import SETTINGS, ZONE, rrset

KEYRING = Keyring(b"0123456789abcdef0123456789abcdef")
KEY = KEYRING.new_key(ZONE)
NEW_KEY = KEYRING.new_key(ZONE)
TIME_S = 1_900_000_000
DAY_S = 86_400


class SigningCluster(machine.MemoryCluster):
    """A cluster with one zone."""

    def __init__(self, keyring: Keyring = KEYRING) -> None:
        super().__init__(keyring)
        self.do(Seed((Member("ns1"),), (PutZone(ZONE, SETTINGS),)))

    @property
    def zone(self) -> Zone:
        return self.state.zones[ZONE]

    @property
    def step(self) -> str:
        return self.state.signing[ZONE].step

    def keep(self, now_s: int, zone: Name = ZONE) -> None:
        """Do the leader's work at this time."""
        for command in signing_work(self.state, zone, now_s):
            if command is not None:
                assert isinstance(self.do(command).result, Accepted)


def findings(zone: Zone, now_s: int = TIME_S) -> list[str]:
    nodes = {
        name: {each.type: each for each in node.rrsets if each.is_served} for name, node in zone.nodes.items()
    }
    names = {name: types for name, types in nodes.items() if types}
    return [str(each) for each in SignatureCheck(names, zone.name, now_s, 100_000).findings(lambda: None)]


def signed(*, nsec3: bool = False) -> SigningCluster:
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.7")),)))
    assert isinstance(cluster.do(SignZone(ZONE, KEY, TIME_S, nsec3)).result, Accepted)
    return cluster


def many(count: int) -> tuple[Change, ...]:
    return tuple(PutRRset(rrset(f"n{number:04}", "A", "192.0.2.1")) for number in range(count))


def with_slow_key(state: State, zone: Name) -> State:
    """Return the State with a key that counts as RSA with 4,096 bits, for a zone that only push targets have."""
    key = ZoneKey(RSASHA256, b"\x01\x03" + bytes(512), b"")
    signing = ZoneSigning(keys=(key,), nsec3=False, time_s=TIME_S, step="signed", since_s=TIME_S, index=1)
    return replace(state, signing=state.signing.set(zone, signing))
