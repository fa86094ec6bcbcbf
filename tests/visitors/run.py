"""One run of the model: random steps on the real state machine, with all checks after each of them."""

import random
from collections import Counter
from collections.abc import Iterable
from itertools import islice
from typing import Literal

from node.state.apply.overrides import due_publishers
from node.state.apply.signing import signing_work
from node.state.endpoints import iter_voted_endpoints
from node.state.model.command import AddressReport, CastVotes, Command, HealthVote, ReportAddresses, SetFormat
from node.state.model.command_types import ApplySchedule
from node.state.publishers import iter_publishers
from node.state.state import Accepted, Refused, State
from node.zone.name import format_name, from_text
from raft.formats import FORMAT
from tests.visitors.lagging_node import LaggingNode
from tests.visitors.nodes import Nodes
from tests.visitors.observer import Observer
from tests.visitors.oracle import BrokenPromise, Condition, check_not_worse, check_successors
from tests.visitors.scenes import Scenes
from tests.visitors.steps import Step, seed_command
from tests.visitors.world import (
    FOREIGN_HOSTS,
    Failure,
    Target,
    World,
    is_address,
)

HistoryKind = Literal["random", "scenes", "upgrade"]

USUAL_SEEDS = range(20)
UPGRADE_SEEDS = (*USUAL_SEEDS, 42)
"""The last one needs the evaluation at the end of an upgrade."""
STEPS = 50
OLD_FORMAT = 4
_MAJORITY = ("ns1", "ns2")
_PAUSES_S = (0, 0, 0, 1, 1, 3, 10, 45)


def run_seed(seed: int, kind: HistoryKind = "random") -> Counter[str]:
    """Run the steps of one seed, and return ``World.reached``. Raises ``BrokenPromise``, with the history as a note."""
    run = Run(seed, has_old_format=kind == "upgrade")
    play = {"random": run.play, "scenes": run.play_scenes, "upgrade": run.play_upgrade}[kind]
    try:
        play()
    except Exception as error:
        error.add_note("\n".join([f"Repeat it with QDNS_VISITORS_SEEDS={seed}. The history:", *run.history]))
        raise
    return run.reached


class Run:
    def __init__(self, seed: int, *, has_old_format: bool = False) -> None:
        self._rng = random.Random(seed)
        self._world = World(has_old_format=has_old_format)
        self._nodes = Nodes(OLD_FORMAT if has_old_format else FORMAT)
        self._start_ms = self._world.now_ms
        self._commit(seed_command())
        self._observer = Observer(random.Random(seed), self._world, self._nodes)
        self._lagging_node = LaggingNode(random.Random(seed), self._world, self._nodes, self._log)
        self._steps = Scenes(
            self._rng, self._world, lambda host: sorted(self._observer.oracle.resolve(host)), self._nodes
        )
        self.history: list[str] = []
        self._reports: list[AddressReport] = []

    @property
    def state(self) -> State:
        return self._nodes.state

    @property
    def reached(self) -> Counter[str]:
        return self._world.reached

    def play(self) -> None:
        steps = self._steps
        makers = [*steps.opening(), *[steps.random_step] * STEPS, *steps.maintenance(), *steps.closing()]
        self._play(make_step() for make_step in makers)
        self._play(make_step() for make_step in steps.dual_stack())

    def play_scenes(self) -> None:
        steps = self._steps
        self._play(map(steps.change_foreign_host, FOREIGN_HOSTS))
        for scene in steps.all_scenes():
            self._log(f"scene: {scene.__name__}")
            self._play(steps.play(scene))

    def play_upgrade(self) -> None:
        """Play a scene that begins in the old format, and finish the upgrade after one of its steps."""
        steps = self._steps
        self._play(map(steps.change_foreign_host, FOREIGN_HOSTS))
        scene = self._rng.choice(steps.all_scenes())
        self._log(f"scene: {scene.__name__}")
        rest = filter(None, steps.play(scene))
        self._play(islice(rest, self._rng.randint(3, 9)))
        self._finish_upgrade()
        self._play(rest)

    def _finish_upgrade(self) -> None:
        """Raise the format. The services follow when the timers run, and no visitor may be worse off then."""
        self._pause(0)
        before = self._observer.served
        self._log("upgrade finish")
        self._commit(SetFormat(FORMAT))
        self._commit(ApplySchedule(self._world.now_ms))
        self._world.has_old_format = False
        self._observer.check()
        for name, after in self._observer.served.items():
            if Condition.HEALTHY in before[name].given.values():
                check_not_worse(name, self._world.pools[name], before[name], after)

    def _play(self, steps: Iterable[Step | None]) -> None:
        for step in filter(None, steps):
            self._take(step)
            if self._rng.random() < 0.7:  # otherwise the next step comes before the probes
                self._probe()
            self._pause(self._rng.choice(_PAUSES_S))
            self._lagging_node.check()

    def _log(self, text: str) -> None:
        self.history.append(f"{(self._world.now_ms - self._start_ms) // 1000:5} s  {text}")

    def _take(self, step: Step) -> None:
        is_guarded = step.is_guarded
        self._log(step.text)
        if step.command is not None:
            result = self._nodes.apply(step.command, self._world.now_ms)
            needs_consent = isinstance(result, Refused) and "--allow-empty" in result.hint
            if step.is_repair and not self._world.has_old_format:
                self._world.reached["10: repair of a pool"] += 1
                if needs_consent:
                    raise BrokenPromise("repair is refused", result.detail)
            if needs_consent and self._rng.random() < step.insistence:
                self.history[-1] += " --allow-empty"
                result = self._nodes.apply(step.command, self._world.now_ms, allow_empty=True)
                is_guarded = False
            if isinstance(result, Refused):
                self.history.pop()
                return
        step.effect()
        self._follow_targets()
        index = self._nodes.state.index
        before = self._observer.served
        self._look_up()
        self._sign()
        self._observer.check()
        for name, after in self._observer.served.items():
            if self._world.has_old_format:
                break
            if is_guarded:
                check_not_worse(name, self._world.pools[name], before[name], after)
            elif name in before and not step.is_guarded:
                check_successors(name, self._world.pools[name], before[name], after)
        if step.command is not None and self._nodes.state.index == index:
            self._observer.check_write(step)

    def _commit(self, command: Command) -> None:
        result = self._nodes.apply(command, self._world.now_ms)
        assert isinstance(result, Accepted), result
        self._follow_targets()

    def _follow_targets(self) -> None:
        """Start and stop probing as a prober does: the State says what to probe."""
        world = self._world
        world.still_down = {
            (format_name(fqdn), key)
            for fqdn, publisher in iter_publishers(self._nodes.state)
            for key, host in publisher.hosts.items()
            if host.is_down and host.unresolved_ms and host.addresses
        }
        for name, pool in world.pools.items():
            stored = self._nodes.state.services[from_text(name)]
            up = {key for key, target in pool.targets.items() if target.is_up}
            proven = {
                key
                for key, host in stored.hosts.items()
                if pool.is_created or (up.intersection(host.addresses) and not host.is_down)
            }
            targets = {}
            for endpoint, row in iter_voted_endpoints(stored):
                # A service with a check of its own has waited for its addresses already.
                inner = world.pools.get(world.follow(row.host)) if row.host else None
                is_new = not pool.is_created and not (inner and inner.is_checked and row.host in pool.proven)
                # After a failure, they may wait for this service's verdict too, which starts their hold.
                is_new = is_new or (
                    row.is_new and pool.service.failback.kind != "auto" and row.host in pool.may_be_held
                )
                target = targets[endpoint.key] = pool.targets.get(endpoint.key, Target("", is_new))
                has_left_host = target.host not in ("", endpoint.key) and not row.host
                host = stored.hosts.get(row.host)
                is_inner_down = host is not None and host.is_down and not host.awaits_verdict
                has_inner_recovered = target.is_inner_down and not is_inner_down
                if (has_left_host or has_inner_recovered) and target.is_up is None and row.verdict == "down":
                    # It was down with an inner service, and keeps that verdict until its first probe.
                    target.is_up = False
                target.is_inner_down = is_inner_down
                target.host = row.host or endpoint.key
                if target.undrained_index != row.undrained_index:  # good probes from before do not count
                    target.undrained_index = row.undrained_index
                    target.is_new = True
                    target.is_up = None if target.is_up else target.is_up
                    target.has_stale_verdict = target.is_up is False
                target.is_frozen_up = bool(pool.maintenance_until_ms and (target.is_frozen_up or target.is_up))
                if target.is_up and row.host:  # good probes do not count while its inner service is down
                    target.is_new = row.is_new and is_inner_down
            # The addresses that a new host name brings along are new, also if one of them is up already.
            pool.proven = (pool.proven | proven).intersection(pool.keys)
            pool.targets = targets
            pool.is_created = False
            pool.was_all_down = pool.is_reported_down and not pool.is_in_ipv4_outage
            pool.was_down_for_ipv4 = pool.has_lost_ipv4
            pool.has_lost_ipv4 = stored.is_down and stored.has_lost_ipv4
            pool.is_reported_down = stored.is_down
            pool.is_reported_waiting = stored.awaits_verdict
            pool.is_in_ipv4_outage = stored.is_only_ipv4_down
            pool.keepers = {key for key, host in stored.hosts.items() if host.addresses}
            pool.dead_hosts -= pool.keepers
            pool.dead_hosts &= stored.hosts.keys()
            down = {key for key, target in targets.items() if target.is_up is False}
            pool.dead_hosts |= {key for key in pool.keepers if down.issuperset(stored.hosts[key].addresses)}
            pool.hosts = {key: row.host or key for key, row in stored.endpoints}
            pool.priorities |= {endpoint.key: endpoint.priority for endpoint in pool.service.endpoints}
            pool.priorities |= {key: pool.priorities[host] for key, host in pool.hosts.items()}
            for (key, kind), override in list(pool.overrides.items()):
                if key in pool.hosts:
                    override.endpoints.add(pool.hosts[key])
                elif not override.endpoints.issubset(pool.keys):
                    del pool.overrides[key, kind]  # it goes with its endpoint

    def _look_up(self) -> None:
        """Report the addresses of foreign host names, where the cluster has others."""
        reports = []
        for fqdn, publisher in sorted(iter_publishers(self._nodes.state)):
            for name in sorted({host.lookup for host in publisher.hosts.values() if host.lookup}):
                records = self._world.hosts[name]
                reports.append(AddressReport(fqdn, name, tuple(records), ttl=min(records.values())))
        if reports and (reports != self._reports or self._has_silent_voters()):
            for node in _MAJORITY:
                self._commit(ReportAddresses(node, tuple(reports)))
        self._reports = reports

    def _has_silent_voters(self) -> bool:
        publishers = iter_publishers(self._nodes.state)
        return any(
            host.lookup and not host.reports for _, publisher in publishers for host in publisher.hosts.values()
        )

    def _sign(self) -> None:
        for zone, signing in sorted(self._nodes.state.signing.items()):
            if not signing.valid_until_s:
                for command in filter(None, signing_work(self._nodes.state, zone, self._world.now_ms // 1000)):
                    self._commit(command)

    def _probe(self) -> None:
        """Vote on all that has changed. The target of a CNAME passes if one address does, but IPv4 comes first."""
        world = self._world
        world.failures = {key: failure for key, failure in world.failures.items() if key in world.dead}
        changes = []
        for name, pool in world.pools.items():
            for key, target in pool.targets.items():
                addresses = [key] if is_address(key) else self._observer.oracle.resolve(key)
                ipv4 = [address for address in addresses if ":" not in address]
                is_up = not world.dead.issuperset(ipv4 or addresses)
                failure = Failure() if is_up else world.failure_of(key)
                if is_up != target.is_up or failure != target.failure or target.has_stale_verdict:
                    changes.append((target, HealthVote(from_text(name), key, is_up, **failure._asdict())))
        if not changes:
            return
        results = dict.fromkeys(f"{vote.address} {'up' if vote.up else 'down'}" for _, vote in changes)
        self._log(f"probes find {', '.join(results)}")
        frozen = self._observer.frozen_answers([target for target, _ in changes])
        # The verdicts change first, and then the addresses that follow from them, although one entry does both.
        for target, vote in changes:
            if not vote.up and not vote.is_blind:
                # The address may leave its host name in the same entry, so that no check sees it down.
                name = format_name(vote.fqdn)
                pool = world.pools[name]
                pool.may_be_held |= {target.host, *self._observer.oracle.members(name).get(vote.address, ())}
                if target.is_up and vote.address in pool.given:
                    pool.just_failed.add(target.host)
            if target.is_up != vote.up:
                target.verdict_index = self.state.index
            target.is_up = vote.up
            target.is_new = target.is_new and not vote.up
            target.failure = Failure() if vote.up else world.failure_of(vote.address)
            target.has_stale_verdict = False
        recovered = {
            format_name(vote.fqdn)
            for _, vote in changes
            if vote.up and vote.address in self.state.services[vote.fqdn].published
        }
        for node in _MAJORITY:
            self._commit(CastVotes(node, tuple(vote for _, vote in changes)))
        # Such a vote ends an outage, even if an inner service replaces that address in the same entry.
        for pool in (world.pools[name] for name in recovered):
            if not pool.is_reported_down:
                pool.was_all_down = False
                pool.was_down_for_ipv4 = False
        self._observer.check()
        self._observer.check_frozen(frozen)

    def _pause(self, seconds: int) -> None:
        world = self._world
        world.now_ms += 1000 * seconds
        if not due_publishers(self._nodes.state, world.now_ms) and not self._nodes.state.stale_publishers:
            return
        self._log("timers run")
        for pool in world.pools.values():
            overrides = pool.overrides.items()
            pool.overrides = {
                key: override for key, override in overrides if not 0 < override.until_ms <= world.now_ms
            }
            if pool.maintenance_until_ms <= world.now_ms:
                pool.maintenance_until_ms = 0
            if pool.planned_ms and pool.planned_ms[0] <= world.now_ms:
                if pool.planned_ms[1] > world.now_ms:
                    pool.maintenance_until_ms = max(pool.maintenance_until_ms, pool.planned_ms[1])
                pool.planned_ms = None
        self._commit(ApplySchedule(world.now_ms))
        self._observer.check()
