"""Random steps of operators, other writers and the network around one push target."""

import asyncio
import random

from msgspec.structs import replace

from node.health.service import Endpoint
from node.push.delivery import sentinel_name
from node.state.apply.push_targets import TARGET
from node.state.model.command import (
    AddressReport,
    ChangeZone,
    DeleteEndpoint,
    DeleteService,
    DeleteZone,
    ExpireLeases,
    LeasePeriod,
    PutEndpoint,
    PutService,
    PutZone,
    ReportAddresses,
)
from node.state.model.command_types import ControlPush, DeleteRRset, LeaseRequest, PutRRset
from node.state.state import Accepted
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import ALIAS, NS, TXT, A, make_rrset
from tests.support.push.memory_target import NODES, SETTINGS, Log, addresses, service, target, until
from tests.support.push.nodes import PusherNodes
from tests.support.push.promises import (
    ADDRESS_KEYS,
    PLAIN_KEYS,
    PLAIN_LABELS,
    SERVICE_LABELS,
    ZONE_BY_KEY,
    ZONES,
    WatchedTarget,
    now,
)
from tests.support.state.hosts import LB, put_alias
from tests.support.state.restore import restore

ADDRESSES = tuple(f"192.0.2.{number}" for number in range(1, 6))
FOREIGN = {A: addresses("198.51.100.7")[0], NS: from_text("ns.provider.example")}
RETRY_MAX_S = 30
RATE_LIMIT_S = 45


class Steps:
    """Two zones with services, ALIAS and ordinary records; the seed decides what happens to them."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.log = Log(*(PutZone(zone, SETTINGS) for zone in ZONES), TARGET.put(target(zones=ZONES)))
        self.server = WatchedTarget(self.log)
        self.is_fence_ahead = False

    def _some_addresses(self) -> list[str]:
        return self.rng.sample(ADDRESSES, self.rng.randint(1, 3))

    # --- records ----------------------------------------------------------------------------------

    def change_records(self) -> None:
        zone = self.rng.choice(ZONES)
        if zone not in self.log.state.zones:
            self.log.do(PutZone(zone, SETTINGS))
            return
        changes = (self._change_service, self._change_alias, self._change_plain_record, self._change_apex_ns)
        self.rng.choices(changes, weights=(5, 3, 5, 1))[0](zone)

    def _change_service(self, zone: Name) -> None:
        name = from_text(self.rng.choice(SERVICE_LABELS), zone)
        address = self.rng.choice(ADDRESSES)
        action = self.rng.choice(("put", "vote", "vote", "add", "remove", "delete"))
        if action == "put" or name not in self.log.state.services:
            definition = service(*self._some_addresses(), fqdn=name, ttl=self.rng.choice((30, 60)))
            self.log.do(PutService(replace(definition, zone=zone)))
        elif action == "vote":
            address, _ = self.rng.choice(self.log.state.services[name].endpoints)
            self.log.vote(address, up=self.rng.random() < 0.5, fqdn=name)
        elif action == "add":
            self.log.do(PutEndpoint(name, Endpoint(address)))
        elif action == "remove":
            self.log.do(DeleteEndpoint(name, address))
        else:
            self.log.do(DeleteService(name))

    def _change_alias(self, zone: Name) -> None:
        name = from_text("alias", zone)
        if name not in self.log.state.aliases:
            self.log.do(put_alias(name, zone, LB))
        elif self.rng.random() < 0.3:
            self.log.do(ChangeZone(zone, (DeleteRRset(name, ALIAS),)))
            return
        report = AddressReport(name, LB, tuple(sorted(self._some_addresses())))
        self.log.do(*(ReportAddresses(node, (report,)) for node in NODES))
        self.server.seen["alias"] += self.server.answered((name, A)) is not None

    def _change_plain_record(self, zone: Name) -> None:
        name = from_text(self.rng.choice(PLAIN_LABELS), zone)
        rrset = make_rrset(name, A, self.rng.choice((60, 300)), addresses(*self._some_addresses()))
        lease = LeaseRequest(LeaseKey(zone, name, A, rrset.rdatas[0]), 60)
        periods = tuple(LeasePeriod(key, row.index) for key, row in sorted(self.log.state.leases.items()))
        commands = {
            "put": ChangeZone(zone, (PutRRset(rrset),)),
            "disable": ChangeZone(zone, (PutRRset(replace(rrset, disabled=True)),)),
            "delete": ChangeZone(zone, (DeleteRRset(name, A),)),
            "lease": ChangeZone(zone, (PutRRset(rrset),), leases=(lease,)),
            "expire": ExpireLeases(periods),
        }
        action = self.rng.choice([action for action in commands if periods or action != "expire"])
        self.server.seen[action] += isinstance(self.log.do(commands[action]).result, Accepted)

    def _change_apex_ns(self, zone: Name) -> None:
        name_server = from_text(f"ns{self.rng.randint(1, 3)}.cluster.example")
        self.log.do(ChangeZone(zone, (PutRRset(make_rrset(zone, NS, 3600, [name_server])),)))

    def delete_zone(self) -> None:
        zone = self.rng.choice(ZONES)
        self.log.do(*(DeleteService(from_text(label, zone)) for label in SERVICE_LABELS))
        self.server.seen["deleted zone"] += isinstance(self.log.do(DeleteZone(zone)).result, Accepted)

    # --- the target -------------------------------------------------------------------------------

    def change_definition(self) -> None:
        records = self.rng.choice(("services", "all", "all"))
        definition = target(
            zones=self.rng.choice(((), ZONES, ZONES[:1], ZONES[1:])),
            records=records,
            apex_ns=records == "all" and self.rng.random() < 0.5,
            ownership=self.rng.choice(("addresses", "addresses", "name")),
            fence=self.rng.random() < 0.5,
        )
        assert isinstance(self.log.do(TARGET.put(definition)).result, Accepted)

    def control_target(self) -> None:
        self.log.do(ControlPush("far", self.rng.choice(("pause", "resume", "resume", "refresh"))))

    def delete_target(self) -> None:
        self.log.do(TARGET.delete("far"))
        if self.is_fence_ahead:
            # The target takes with it what a restore adds to its fence. The operator does what the error would ask.
            self.is_fence_ahead = False
            for zone in ZONES:
                self.server.rrsets.pop((sentinel_name(zone), TXT), None)

    def restore_backup(self) -> None:
        """Replace the cluster, whose pushers must be stopped, with one from its backup."""
        self.log.state = replace(restore(self.log.state).state, members=self.log.state.members)
        self.server.nodes = PusherNodes(self.log, self.server)
        self.is_fence_ahead = True

    # --- failures ---------------------------------------------------------------------------------

    def change_failure(self) -> None:
        server = self.server
        kind = self.rng.choice(("network", "quorum", "refusal", "rate limit", "none"))
        if kind == "network":
            server.unreachable_for = set(self.rng.sample(NODES, self.rng.randint(1, 3)))
        elif kind == "quorum":
            self._cut_off(self.rng.sample(NODES, self.rng.choice((1, 3))))
        elif kind == "refusal":
            server.refused = {name for name, _ in self.rng.sample(sorted(ADDRESS_KEYS), 3)}
        elif kind == "rate limit":
            server.limited_until = now() + self.rng.choice((5, RATE_LIMIT_S))
        else:
            self._end_failures()

    def _cut_off(self, nodes: list[str]) -> None:
        server = self.server
        server.quorum_lost_at = {node: server.quorum_lost_at.get(node, now()) for node in nodes}
        server.nodes.without_quorum = set(nodes)

    def _end_failures(self) -> None:
        self.server.unreachable_for, self.server.refused, self.server.limited_until = set(), set(), 0.0
        self._cut_off([])

    # --- promises about time ----------------------------------------------------------------------

    async def wait_until_right(self, what: str, limit_s: float) -> None:
        def is_right() -> bool:
            return self.server.reported_state in ("synced", "idle") and not self.server.find_wrong_keys()

        await until(is_right, what, limit_s, every_s=limit_s / 20)

    async def recover(self) -> None:
        """End all failures. Refused records are tried again at least each minute."""
        self._end_failures()
        if self.server.definition is None:
            self.change_definition()
        self.log.do(ControlPush("far", "resume"))
        await self.wait_until_right("right after the failures", 65)
        await asyncio.sleep(RATE_LIMIT_S)  # the nodes that did not push may still be waiting

    async def check_prompt_push(self) -> None:
        for _ in range(6):
            self.rng.choices((self.change_records, self.change_definition), weights=(5, 1))[0]()
            await self.wait_until_right("a change is pushed at once", 0.2)

    async def check_repair(self) -> None:
        """Another writer replaces the records, and the nodes learn of it in one of three ways."""
        server = self.server
        server.is_tampered = True
        for key in self.rng.sample(sorted(ZONE_BY_KEY), 5):
            server.put(make_rrset(*key, 77, [FOREIGN[key[1]]]))
            server.foreign[key] = {FOREIGN[key[1]]}
        way, limit_s = self.rng.choice((("serial", 10.5), ("full reading", 60.5), ("refresh", 0.2)))
        server.seen[way] += bool(server.find_wrong_keys())
        if way == "serial":
            server.serials.update(ZONES)
        elif way == "refresh":
            self.log.do(ControlPush("far", "refresh"))
        await self.wait_until_right(f"repaired after a {way}", limit_s)
        server.is_tampered = False

    async def check_outage(self) -> None:
        """Check that an unreachable target is reported although no push is due, and recovers.

        Each node may need two attempts of 4 seconds to notice the outage.
        """
        if self.server.reported_state == "idle":
            return
        self.server.unreachable_for = set(NODES)
        await until(lambda: self.server.reported_state == "failing", "failing", 10 + 3 * 10, every_s=1)
        self.server.unreachable_for = set()
        await self.wait_until_right("right after the outage", RETRY_MAX_S + 5)

    async def check_deleted_zone(self) -> None:
        before = {key: self.server.rdatas(*key) for key in PLAIN_KEYS}
        self.delete_zone()
        await self.wait_until_right("the services of the zone are removed", 0.2)
        await asyncio.sleep(11)
        assert {key: self.server.rdatas(*key) for key in PLAIN_KEYS} == before
