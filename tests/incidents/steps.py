"""The random steps of a run. Each returns a line that says what it has done, or None if it is not possible now."""

import asyncio
from random import Random

from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback, FlapLimit
from node.notify.settings import Chat, Mail, Receiver, Subscription, Webhook
from node.state.endpoints import iter_voted_endpoints
from node.state.model.command import (
    AddressReport,
    CastVotes,
    ClearVotes,
    Command,
    DeleteService,
    HealthVote,
    PutService,
    ReportAddresses,
)
from node.state.model.command_types import ClearOverrides, EndHolds, EndpointKey, SetMaintenance, SetOverrides
from node.state.state import Accepted, ServiceState
from node.zone.name import Name, format_name, from_text
from tests.incidents.cluster import OBSERVED, IncidentCluster, now_s, wall_ms
from tests.support.state.hosts import LB, NODES, alias, pool, unchecked
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, EU_2, US, US_1

SERVICES = ("www.example.org", "api.example.org")
LB_ADDRESSES = ("192.0.2.11", "192.0.2.12", "192.0.2.13")
ENDPOINT_LISTS = ((LB,), (LB, "192.0.2.1"), ("192.0.2.1",), ("192.0.2.1", "192.0.2.2"), ("192.0.2.2", LB))
PROBLEMS = (
    ("answers_slow", "ns1"),
    ("answers_slow", "ns2"),
    OBSERVED,
    ("signatures_end", "example.org"),
    ("no_address", "www.example.org"),
)
HOOK = Receiver("hook", Webhook("https://hooks.example.net/"))
OTHER_RECEIVERS = (
    Receiver("mail", Mail("mail.example.net", 25, "none", "dns@example.net", ("ops@example.net",))),
    Receiver("pager", Chat("pagerduty://key@token"), Subscription(severity="critical")),
    Receiver("chat", Chat("ntfy://chat.example.net/dns")),
    Receiver("team", HOOK.channel, Subscription(("service.*", "problem.*"), services=("www.*",))),
)


def fail_services(cluster: IncidentCluster, numbers: range) -> None:
    """Create services whose only server is dead, which causes a burst of alerts."""
    for number in numbers:
        name = f"s{number}.example.org"
        cluster.commit(PutService(pool(name, "192.0.2.1").service))
        for node in NODES:
            cluster.commit(CastVotes(node, (HealthVote(from_text(name), "192.0.2.1", up=False),)))


class ServiceSteps:
    """Servers fail and recover, host names change, and operators act."""

    services = SERVICES
    move_chance = 0.1
    """The chance that a step turns to another service. Faults need several steps on one."""

    def __init__(self, cluster: IncidentCluster, random: Random) -> None:
        self._cluster = cluster
        self._random = random
        self._dead: set[str] = set()
        self._lb_addresses = LB_ADDRESSES[:1]
        self._fqdn = from_text(self.services[0])

    def take(self) -> str | None:
        if not self._cluster.majority:
            return None
        if self._random.random() < self.move_chance:
            self._fqdn = from_text(self._random.choice(self.services))
        if self._fqdn not in self._cluster.state.services:
            return self._define()

        weights = {
            self._fail_or_repair: 8,
            self._flap: 1.5,
            self.probe: 3,
            self._override: 3,
            self._clear_override: 3,
            self._fail_over: 1,
            self._switch_maintenance: 3,
            self._change_addresses: 3,
            self._end_holds: 1,
            self._define: 1,
            self._delete: 0.4,
        }
        (step,) = self._random.choices(list(weights), list(weights.values()))
        return step()

    @property
    def _stored(self) -> ServiceState:
        return self._cluster.state.services[self._fqdn]

    def _commit(self, command: Command, text: str) -> str | None:
        is_accepted = isinstance(self._cluster.commit(command), Accepted)
        return f"{format_name(self._fqdn)}: {text}" if is_accepted else None

    def _pick_endpoint(self) -> EndpointKey:
        return EndpointKey(self._fqdn, self._random.choice(self._stored.endpoints)[0])

    def _pick_end_ms(self) -> int:
        return self._random.choice((0, 0, wall_ms() + 8000))

    def _define(self) -> str | None:
        choice = self._random.choice
        endpoints = choice(ENDPOINT_LISTS)
        settings = {
            "mode": choice(("active-active", "active-standby")),
            "fail_open": choice((FailOpen(0), FailOpen(1, "endpoints"), FailOpen(2, "endpoints"))),
            "failback": choice((Failback(), Failback("manual"), Failback("after", 10_000))),
            "flap_limit": choice((None, FlapLimit(changes=3, per_ms=60_000, hold_ms=10_000))),
        }
        if endpoints == (LB,):
            settings["answer"] = choice(("addresses", "addresses", "cname"))
        definition = pool(format_name(self._fqdn), *endpoints, **settings).service
        command = PutService(definition, first_addresses=((LB, self._lb_addresses),))
        return self._commit(command, f"define {endpoints} {settings}")

    def _delete(self) -> str | None:
        return self._commit(DeleteService(self._fqdn), "delete")

    def _fail_or_repair(self) -> str | None:
        keys = [endpoint.key for endpoint, _ in iter_voted_endpoints(self._stored)]
        if not keys:
            return None
        self._dead ^= {self._random.choice(keys)}
        return self.probe()

    def _flap(self) -> str | None:
        keys = [endpoint.key for endpoint, _ in iter_voted_endpoints(self._stored)]
        if not keys:
            return None
        key = self._random.choice(keys)
        for _ in range(4):
            self._dead ^= {key}
            self.probe()
        return f"{key} changes four times; dead servers: {sorted(self._dead)}"

    def repair_all(self) -> str:
        self._dead.clear()
        self._lb_addresses = LB_ADDRESSES[:1]
        for fqdn in sorted(self._cluster.state.services):
            self._report_addresses(fqdn)
        return self.probe()

    def probe(self) -> str:
        """Let the nodes with a quorum vote on all endpoints. Until then, new and undrained ones have no votes."""
        cluster = self._cluster
        for node in cluster.majority:
            votes = [
                HealthVote(fqdn, endpoint.key, endpoint.key not in self._dead)
                for fqdn, stored in sorted(cluster.state.services.items())
                for endpoint, row in iter_voted_endpoints(stored)
                if (node, endpoint.key not in self._dead) not in [(name, vote.up) for name, vote in row.votes]
            ]
            if votes:
                cluster.commit(CastVotes(node, tuple(votes), cluster.state.vote_epochs.get(node, 0)))
        return f"probe; dead servers: {sorted(self._dead)}"

    def _override(self) -> str | None:
        endpoint = self._pick_endpoint()
        until_ms = self._pick_end_ms()
        kind = self._random.choice(("drain", "drain", "drain", "drain", "up", "down"))
        text = f"override {endpoint.address}: {kind}, until {until_ms}"
        return self._commit(SetOverrides((endpoint,), kind, until_ms), text)

    def _clear_override(self) -> str | None:
        if not self._stored.overrides:
            return None
        key, _ = self._random.choice(self._stored.overrides)
        return self._commit(ClearOverrides((EndpointKey(self._fqdn, key),)), f"clear the override of {key}")

    def _fail_over(self) -> str | None:
        source = self._pick_endpoint()
        target = self._pick_endpoint()
        command = SetOverrides((source,), "down", cleared=(target,))
        return self._commit(command, f"fail over from {source.address} to {target.address}")

    def _switch_maintenance(self) -> str | None:
        if self._stored.maintenance is not None and self._random.random() < 0.85:
            return self._commit(SetMaintenance(self._fqdn, False), "end the maintenance")
        from_ms = self._random.choice((0, 0, 0, wall_ms() + 3000))
        until_ms = self._pick_end_ms()
        command = SetMaintenance(self._fqdn, True, from_ms, until_ms)
        return self._commit(command, f"maintenance from {from_ms} until {until_ms}")

    def _end_holds(self) -> str | None:
        held = tuple(EndpointKey(self._fqdn, key) for key, row in self._stored.endpoints if row.hold)
        return self._commit(EndHolds(held), "end the holds") if held else None

    def _change_addresses(self) -> str | None:
        if LB not in self._stored.hosts:
            return None
        count = self._random.choice((0, 1, 1, 1, 2))
        self._lb_addresses = tuple(sorted(self._random.sample(LB_ADDRESSES, count)))
        self._report_addresses(self._fqdn)
        return f"{format_name(self._fqdn)}: {LB} has {self._lb_addresses}"

    def _report_addresses(self, fqdn: Name) -> None:
        for node in self._cluster.majority:
            self._cluster.commit(ReportAddresses(node, (AddressReport(fqdn, LB, self._lb_addresses),)))


class TreeSteps(ServiceSteps):
    """The same for two pools below a name that has an ALIAS, beside a flat service."""

    services = (EU, US, APP, SERVICES[0])
    move_chance = 0.3

    def __init__(self, cluster: IncidentCluster, random: Random) -> None:
        super().__init__(cluster, random)
        for name in self.services:
            self._fqdn = from_text(name)
            self._define()
        cluster.commit(alias(CUSTOMER, APP))
        self.probe()

    def _define(self) -> str | None:
        name = format_name(self._fqdn)
        if name == APP:
            mode = self._random.choice(("active-active", "active-standby"))
            return self._commit(unchecked(APP, EU, US, mode=mode), f"define {mode}")
        if name not in (EU, US):
            return super()._define()
        fail_open = self._random.choice((FailOpen(1, "endpoints"), FailOpen(2, "endpoints")))
        addresses = (EU_1, EU_2) if name == EU else (US_1,)
        return self._commit(pool(name, *addresses, pool=True, fail_open=fail_open), f"define {fail_open}")

    def end_all(self) -> str:
        """End all failures, and what keeps them from ending."""
        for fqdn, stored in sorted(self._cluster.state.services.items()):
            self._cluster.commit(SetMaintenance(fqdn, False))
            self._cluster.commit(ClearOverrides(tuple(EndpointKey(fqdn, key) for key, _ in stored.overrides)))
        self._cluster.commit(DeleteService(from_text(SERVICES[0])))
        self._dead.clear()
        return self.probe()

    def _delete(self) -> str | None:
        return super()._delete() if format_name(self._fqdn) in SERVICES else None


class ClusterSteps:
    """Nodes stop and are cut off, receivers fail, and problems of the status come and go."""

    def __init__(self, cluster: IncidentCluster, random: Random) -> None:
        self._cluster = cluster
        self._random = random

    async def change_nodes(self) -> str:
        cluster = self._cluster
        random = self._random
        name = random.choice(NODES)
        is_complete = len(cluster.majority) == len(NODES)
        if not is_complete and random.random() < 0.7:
            return await self.restore_nodes()

        action = random.choice(("cut off", "cut off", "stop", "restart", "restart all"))
        if action == "restart all":
            await asyncio.gather(*map(cluster.stop, list(cluster.nodes)))
            await self.restore_nodes()
            return action
        if action == "cut off":
            cluster.cut_off.add(name)
            cluster.note_node_change()
        elif name in cluster.nodes:
            await cluster.stop(name)

        if action == "restart":
            await cluster.start(name)
        elif random.random() < 0.3:
            cluster.unnoticed.add(name)
        elif cluster.majority:
            cluster.commit(ClearVotes(name))
        return f"{action} {name}"

    async def restore_nodes(self) -> str:
        cluster = self._cluster
        cluster.cut_off.clear()
        cluster.unnoticed.clear()
        cluster.note_node_change()
        for name in NODES:
            if name not in cluster.nodes:
                await cluster.start(name)
                await asyncio.sleep(0.7)  # so that their rounds do not coincide
        return "all nodes run and are connected"

    def change_receivers(self, subjects: list[str]) -> str:
        """A receiver may reject the messages about one of these subjects."""
        cluster = self._cluster
        random = self._random
        inbox = random.choice(list(cluster.inboxes.values()))
        if cluster.firewalled or any(other.is_refusing for other in cluster.inboxes.values()):
            return self.restore_receivers()

        name = inbox.receiver.name
        action = random.choice(("refuse", "refuse", "reject", "delay", "firewall"))
        if action == "refuse":
            inbox.is_refusing = True
            return f"{name} refuses all messages"
        if action == "reject":
            inbox.rejected_subject = None if inbox.rejected_subject else random.choice(subjects)
            return f"{name} rejects messages about {inbox.rejected_subject}"
        if action == "delay":
            inbox.reply_s = 0.05 if inbox.reply_s > 1 else 1.3
            return f"{name} replies after {inbox.reply_s} s"
        cluster.firewalled = random.choice(NODES)
        return f"{cluster.firewalled} reaches no receiver"

    def restore_receivers(self) -> str:
        self._cluster.firewalled = None
        for inbox in self._cluster.inboxes.values():
            inbox.is_refusing = False
        return "no receiver refuses or is unreachable"

    def change_problem(self) -> str:
        problems = dict(self._cluster.problems)
        key = self._random.choice(PROBLEMS)
        if key in problems and self._random.random() < 0.7:
            del problems[key]
        else:
            problems[key] = self._random.choice(("warning", "critical"))
        return self.set_problems(problems)

    def set_problems(self, problems: dict[tuple[str, str], str]) -> str:
        self._cluster.problems = problems
        self._cluster.problem_changes.append((now_s(), problems))
        return f"problems: {problems}"
