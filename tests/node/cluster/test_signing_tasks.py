"""The leader signs zones, renews signatures and follows the DS."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from unittest.mock import Mock, patch

import msgspec
import pytest
from structlog.testing import capture_logs

from node.api_types.builders.dnssec import signing_row
from node.cluster.parent_ds import DsUnknown, ParentDs
from node.cluster.signing_tasks import BUSY_NAMES_MAX, DAY_S, DS_QUERIES_PER_PARENT_MAX, SigningTasks
from node.config.schema import ZoneDnssecTable
from node.state.apply.signing import SIGNED_NAMES_MAX, SIGNED_ZONES_MAX, signing_work
from node.state.machine import apply_entry
from node.state.model.command import BatchCommand, ChangeZone, Command, DeleteZone, Entry, Member, PutZone, Seed
from node.state.model.command_types import KeepSignatures, NoteDs, PutRRset, RollKey, SignZone, UnsignZone
from node.state.state import Accepted, State, ZoneSigning
from node.util.faults import faults
from node.zone.dnssec.key_algorithms import ED25519
from node.zone.dnssec.keys import Keyring
from node.zone.name import Name, from_text
from node.zone.rrset import DS, NS, RRSIG, A, make_rrset
from raft.consensus.clocks import ClockStatus
from raft.formats import FORMAT
from raft.proposal import Committed, NotCommitted, Outcome
from raft.status import RaftStatus
from tests.support.cluster.fake_log import LEADER
from tests.support.probe.virtual_time import run_virtually
from tests.support.state.machine import SETTINGS, ZONE
from tests.support.state.signing import findings, many

KEYRING = Keyring(bytes(32))
NOW_S = 1_700_000_000


@dataclass
class Scene:
    """A cluster of one node, its clocks, and the parent zone."""

    configured: dict[Name, ZoneDnssecTable] = field(default_factory=dict)
    ds: frozenset[bytes] | None = frozenset()
    """None: the servers do not answer, except with ``some_answers``."""
    some_answers: tuple[ParentDs, ...] = ()
    now_s: int = NOW_S
    clock_error_s: int = 0
    role: RaftStatus = LEADER
    state: State = field(default_factory=lambda: State(format=FORMAT))
    proposed: list[Command] = field(default_factory=list)
    unanswered: int = 0
    """Parts of a zone that were signed since the leader waited for its answer table."""
    problem: str = ""
    keyring: Keyring = KEYRING
    refusals: int = 0
    """How many of the next proposals are not committed."""

    def __post_init__(self) -> None:
        self.do(Seed((Member("ns1"),), (PutZone(ZONE, SETTINGS),), ()))
        self.tasks = SigningTasks(
            self,  # type: ignore[arg-type]
            self.configured,
            self.find_ds,
            lambda: float(self.now_s),
        )

    def do(self, command: Command) -> object:
        applied = apply_entry(self.state, self.state.index + 1, Entry(command, 0), KEYRING)
        self.state = applied.state
        return applied.result

    def now_ms(self) -> int:
        return 1000 * (self.now_s + self.clock_error_s)

    def status(self) -> RaftStatus:
        return self.role

    def signing_problem(self) -> str:
        return self.problem

    async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
        self.proposed.append(command)
        self.unanswered += isinstance(command, KeepSignatures) and bool(command.names)
        assert self.unanswered <= 1, "other writes would wait for all these parts"
        if self.refusals:
            self.refusals -= 1
            return NotCommitted("busy", "too many changes are waiting for a majority")
        return Committed(self.state.index, self.do(command))

    async def wait_answered(self, timeout_s: float, index: int | None) -> bool:
        self.unanswered = 0
        return True

    async def find_ds(self, zone: Name, servers: Sequence[str]) -> ParentDs:
        if self.ds is None:
            raise DsUnknown("no answer", self.some_answers)
        return ParentDs(self.ds, 3_600)

    def run(self, seconds: int = 0) -> list[type[Command]]:
        """Let time pass; return the types of the commands that the leader then proposed."""
        self.now_s += seconds
        self.proposed.clear()

        async def work() -> None:
            while await self.tasks.sign_once():
                pass
            await self.tasks.check_ds_once()

        asyncio.run(work())
        return [type(each) for each in self.proposed]

    def sign(self) -> ZoneSigning:
        assert isinstance(self.do(SignZone(ZONE, KEYRING.new_key(ZONE), self.now_s)), Accepted)
        return self.state.signing[ZONE]


def test_any_leader_signs_the_queued_zones() -> None:
    scene = Scene()
    zones = [from_text(f"z{number}.test") for number in range(SIGNED_ZONES_MAX + 1)]
    creations = [PutZone(zone, SETTINGS) for zone in zones]
    scene.do(BatchCommand((*creations, *(SignZone(zone, KEYRING.new_key(zone), NOW_S) for zone in zones))))
    asyncio.run(scene.tasks.check_ds_once())
    assert scene.proposed == []
    scene.run()
    assert {signing.step for signing in scene.state.signing.values()} == {"signed"}
    assert findings(scene.state.zones[zones[-1]], NOW_S) == []


def test_the_configuration_does_not_sign_a_queued_zone_again() -> None:
    scene = Scene({ZONE: ZoneDnssecTable()})
    queued = ZoneSigning((KEYRING.new_key(ZONE),), False, NOW_S, "signing", NOW_S, 1, is_queued=True)
    scene.state = msgspec.structs.replace(scene.state, signing=scene.state.signing.set(ZONE, queued))
    assert SignZone not in scene.run()
    assert scene.state.zones[ZONE].is_signed


def test_the_configuration_signs_zones() -> None:
    scene = Scene(
        {ZONE: ZoneDnssecTable(algorithm="ed25519", nsec3=True)}, problem="ns2 has no [encryption] secret"
    )
    assert scene.run() == []
    scene.problem = ""
    assert SignZone in scene.run(60)
    assert scene.state.signing[ZONE].keys[0].algorithm == 15
    assert scene.state.signing[ZONE].nsec3 is True
    assert SignZone not in scene.run(60)


def test_signatures_never_end() -> None:
    """The leader looks at each zone every hour; a follower does nothing."""
    scene = Scene()
    scene.sign()
    assert KeepSignatures in scene.run()
    scene.run(DAY_S)  # the CDS appears
    scene.run()
    assert scene.run(60) == []
    for _ in range(60):
        scene.run(DAY_S)
        scene.run(60)
        end_s = min(
            int.from_bytes(rdata[8:12], "big")
            for rrset in scene.state.zones[ZONE].iter_rrsets()
            if rrset.type == RRSIG
            for rdata in rrset.rdatas
        )
        assert scene.now_s + 9 * DAY_S < scene.state.signing[ZONE].valid_until_s <= end_s
    scene.role = replace(LEADER, role="follower")
    assert scene.run(DAY_S) == []


def test_a_roll_over_follows_the_ds() -> None:
    """Only the DS needs a person; without an answer of the parent's servers the old key stays."""
    scene = Scene()
    old = scene.sign().keys[0]
    scene.ds = frozenset({old.ds(ZONE)})
    scene.run()
    assert scene.state.signing[ZONE].ds_tags == (old.tag,)
    new = KEYRING.new_key(ZONE)
    scene.do(RollKey(ZONE, new, scene.now_s))
    scene.ds = None
    scene.run(DAY_S)
    assert NoteDs not in scene.run(30 * DAY_S)
    assert scene.state.signing[ZONE].step == "replace-ds"
    scene.ds = frozenset({new.ds(ZONE)})
    for _ in range(5):
        scene.run(DAY_S)
    assert scene.state.signing[ZONE].step == "signed"
    assert scene.state.signing[ZONE].keys == (new,)


def test_zones_below_a_signed_one_are_delegated() -> None:
    """Otherwise the parent's NSEC records deny them. A signed zone gets its DS, too."""
    scene = Scene()
    scene.sign()
    child = from_text("sub.example.org")
    scene.do(PutZone(child, SETTINGS))
    scene.run()
    assert scene.state.zones[ZONE].get(child, NS)
    key = KEYRING.new_key(child)
    scene.do(SignZone(child, key, scene.now_s))
    scene.run(DAY_S)
    scene.run()
    assert scene.state.zones[ZONE].get(child, DS).rdatas == (key.ds(child),)
    assert scene.state.signing[child].ds_tags == (key.tag,)


PUBLIC = from_text("firm.org")
APP = from_text("app", PUBLIC)


def scene_with_unused_parent(parent: Name = PUBLIC) -> tuple[Scene, Name]:
    """Return a scene with a signed subzone, whose DS is both in the cluster's parent and in one elsewhere."""
    scene = Scene()
    child = from_text("app", parent)
    settings = msgspec.structs.replace(SETTINGS, nameservers=(from_text("ns.example.net"),))
    key = KEYRING.new_key(child)
    for command in (
        PutZone(parent, settings),
        SignZone(parent, KEYRING.new_key(parent), NOW_S),
        PutZone(child, settings),
        SignZone(child, key, NOW_S),
    ):
        assert isinstance(scene.do(command), Accepted)
    scene.run(DAY_S)
    scene.ds = frozenset({key.ds(child)})
    return scene, child


def pass_days(scene: Scene) -> None:
    for _ in range(6):
        scene.run(DAY_S)


def test_old_key_stays_until_the_public_parent_has_the_new_ds() -> None:
    scene, _ = scene_with_unused_parent()
    old_tag = scene.state.signing[APP].ds_key.tag
    key = KEYRING.new_key(APP)
    scene.do(RollKey(APP, key, scene.now_s))
    pass_days(scene)
    assert scene.state.signing[APP].step == "replace-ds"
    assert signing_row(scene.state, APP).text.endswith(f"has a DS for key {old_tag}")
    scene.ds = frozenset({key.ds(APP)})
    pass_days(scene)
    assert signing_row(scene.state, APP).text == "signed, and the parent zone has the DS"
    assert scene.state.signing[APP].keys == (key,)


@pytest.mark.parametrize("is_ds_foreign", [False, True])
def test_signatures_stay_while_the_public_parent_has_a_ds(is_ds_foreign: bool) -> None:
    scene, _ = scene_with_unused_parent()
    if is_ds_foreign:
        scene.ds = frozenset({KEYRING.new_key(APP).ds(APP)})
    scene.do(UnsignZone(APP, scene.now_s))
    scene.run()
    pass_days(scene)
    assert scene.state.signing[APP].step == "withdraw-ds"
    scene.ds = frozenset()
    pass_days(scene)
    assert APP not in scene.state.signing


@pytest.mark.parametrize(("has_answered", "step"), [(False, "signed"), (True, "replace-ds")])
def test_unreachable_public_parent_counts_only_if_it_had_the_old_ds(has_answered: bool, step: str) -> None:
    scene, _ = scene_with_unused_parent()
    scene.do(RollKey(APP, KEYRING.new_key(APP), scene.now_s))
    if has_answered:
        pass_days(scene)
    scene.ds = None
    pass_days(scene)
    assert scene.state.signing[APP].step == step


def test_one_server_of_the_public_parent_with_the_old_ds_keeps_the_old_key() -> None:
    scene, _ = scene_with_unused_parent()
    key = KEYRING.new_key(APP)
    scene.some_answers = (ParentDs(frozenset({key.ds(APP)})), ParentDs(scene.ds))
    scene.ds = None
    scene.do(RollKey(APP, key, scene.now_s))
    pass_days(scene)
    assert scene.state.signing[APP].step == "replace-ds"
    scene.some_answers = scene.some_answers[:1]
    pass_days(scene)
    assert scene.state.signing[APP].step == "signed"


def test_order_of_the_public_parents_servers_does_not_matter() -> None:
    scene, _ = scene_with_unused_parent()
    key = KEYRING.new_key(APP)
    old = ParentDs(scene.ds)
    scene.some_answers = (ParentDs(old.rdatas | {key.ds(APP)}), old)
    scene.ds = None
    scene.do(RollKey(APP, key, scene.now_s))
    pass_days(scene)
    assert scene.state.signing[APP].step == "replace-ds"


def test_public_parent_does_not_count_for_an_internal_zone() -> None:
    scene, child = scene_with_unused_parent(from_text("firm.internal"))
    scene.do(RollKey(child, KEYRING.new_key(child), scene.now_s))
    pass_days(scene)
    assert scene.state.signing[child].step == "signed"


def test_a_zone_below_a_delegation_has_its_ds_elsewhere() -> None:
    """The zone above both is in the cluster, but does not delegate it."""
    scene = Scene()
    scene.sign()
    middle = from_text("dept.example.org")
    child = from_text("lab.dept.example.org")
    servers = make_rrset(middle, NS, 60, [from_text("ns.example.net")])
    scene.do(ChangeZone(ZONE, (PutRRset(servers),)))
    scene.do(PutZone(child, SETTINGS))
    key = KEYRING.new_key(child)
    scene.do(SignZone(child, key, scene.now_s))
    assert scene.state.zones[ZONE].node(child) is None
    scene.ds = frozenset({key.ds(child)})
    scene.run()
    scene.do(RollKey(child, KEYRING.new_key(child), scene.now_s))
    for _ in range(5):
        scene.run(DAY_S)
    assert scene.state.signing[child].step == "replace-ds"


def test_a_ds_must_fit_the_key() -> None:
    """The tag alone says little: it has 16 bits."""
    scene = Scene()
    ds = scene.sign().keys[0].ds(ZONE)
    scene.ds = frozenset({ds[:-1] + bytes((ds[-1] ^ 1,))})
    scene.run()
    assert scene.state.signing[ZONE].ds_tags == ()


def test_the_signatures_stay_while_the_parent_zone_has_any_ds() -> None:
    """It may name a key that the zone no longer has."""
    scene = Scene()
    scene.sign()
    scene.ds = frozenset({KEYRING.new_key(ZONE).ds(ZONE)})
    scene.do(UnsignZone(ZONE, scene.now_s))
    for _ in range(3):
        scene.run(DAY_S)
    assert scene.state.signing[ZONE].step == "withdraw-ds"
    scene.ds = frozenset()
    for _ in range(3):
        scene.run(DAY_S)
    assert ZONE not in scene.state.signing


@pytest.mark.parametrize("seconds", [-1, -60])
def test_a_leader_whose_time_is_a_little_behind_changes_nothing(seconds: int) -> None:
    scene = Scene()
    scene.sign()
    scene.run(3_600)
    before = scene.state.signing
    scene.tasks = SigningTasks(scene, {}, scene.find_ds, lambda: 0.0)  # type: ignore[arg-type]
    scene.run(seconds)
    assert scene.state.signing[ZONE].time_s == before[ZONE].time_s


def test_nothing_is_signed_without_an_agreed_time() -> None:
    scene = Scene()
    scene.sign()
    scene.role = replace(LEADER, clock=ClockStatus(is_agreed=False, is_disputed=True))
    assert scene.run(12 * DAY_S) == []
    scene.role = LEADER
    assert KeepSignatures in scene.run()


@pytest.mark.parametrize("error_s", [3 * 3_600, 400 * DAY_S, -400 * DAY_S])
def test_a_corrected_clock_is_noticed_at_once(error_s: int) -> None:
    """The leader would look at the zone again only after an hour."""
    scene = Scene(clock_error_s=error_s)
    records = [make_rrset(from_text(f"h{number}.example.org"), A, 60, [bytes(4)]) for number in range(250)]
    scene.do(ChangeZone(ZONE, tuple(map(PutRRset, records))))
    scene.do(SignZone(ZONE, KEYRING.new_key(ZONE), NOW_S + error_s))
    scene.run()
    scene.run(1)
    assert findings(scene.state.zones[ZONE], scene.now_s)
    scene.clock_error_s = 0
    scene.run(1)
    assert findings(scene.state.zones[ZONE], scene.now_s) == []


def test_new_signatures_have_the_time_at_which_they_are_made() -> None:
    """Renewals of a large zone take hours, and the next step of its keys must not wait for their end."""
    scene = Scene()
    records = [make_rrset(from_text(f"h{number}.example.org"), A, 60, [bytes(4)]) for number in range(700)]
    scene.do(ChangeZone(ZONE, tuple(map(PutRRset, records))))
    scene.sign()
    scene.run()
    scene.run(DAY_S)
    scene.run(9 * DAY_S)
    times = []
    for _ in range(3):
        scene.run(3_600)
        times.append(scene.now_s)
        assert scene.now_s == scene.state.signing[ZONE].time_s
        assert not any(isinstance(each, KeepSignatures) and each.complete for each in scene.proposed)


def test_a_large_zone_is_signed_in_parts() -> None:
    """Each entry signs a part; the zone is complete after one run."""
    scene = Scene()
    records = [make_rrset(from_text(f"h{number}.example.org"), A, 60, [bytes(4)]) for number in range(600)]
    scene.do(ChangeZone(ZONE, tuple(map(PutRRset, records))))
    assert scene.sign().step == "signing"
    assert scene.run().count(KeepSignatures) > 3
    assert scene.state.signing[ZONE].step == "signed"
    assert all(scene.state.zones[ZONE].get(each.name, RRSIG) for each in records)


def test_parts_of_a_large_zone_do_not_wait_for_the_next_second() -> None:
    """After a restore, resolvers reject each name until its expired signatures are renewed."""
    scene = Scene()
    records = [make_rrset(from_text(f"h{number}.example.org"), A, 60, [bytes(4)]) for number in range(150)]
    scene.do(ChangeZone(ZONE, tuple(map(PutRRset, records))))
    scene.sign()
    periods = Mock(side_effect=asyncio.CancelledError)
    with patch("node.cluster.signing_tasks.next_period", periods), pytest.raises(asyncio.CancelledError):
        asyncio.run(scene.tasks._repeat(scene.tasks.sign_once))
    assert scene.state.signing[ZONE].step == "signed"


def test_parts_are_small_while_others_write() -> None:
    scene = Scene()
    records = [make_rrset(from_text(f"h{number}.example.org"), A, 60, [bytes(4)]) for number in range(600)]
    scene.do(ChangeZone(ZONE, tuple(map(PutRRset, records))))
    scene.sign()

    def next_part(after_s: int) -> int:
        scene.now_s += after_s
        assert asyncio.run(scene.tasks.sign_once())
        return len(scene.proposed[-1].names)  # type: ignore[union-attr]

    sizes = [next_part(0), next_part(1), next_part(2), next_part(0)]
    assert sizes == [BUSY_NAMES_MAX, BUSY_NAMES_MAX, SIGNED_NAMES_MAX - 2 * BUSY_NAMES_MAX, SIGNED_NAMES_MAX]
    scene.do(ChangeZone(ZONE, (PutRRset(make_rrset(from_text("other.example.org"), A, 60, [bytes(4)])),)))
    assert next_part(0) == BUSY_NAMES_MAX
    scene.run()
    assert all(scene.state.zones[ZONE].get(each.name, RRSIG) for each in records)


def test_end_of_signatures_is_recorded_right_after_the_last_renewal() -> None:
    scene = Scene()
    scene.sign()
    for _ in range(15):
        scene.run(DAY_S)
        assert scene.state.signing[ZONE].valid_until_s >= scene.now_s + 10 * DAY_S


def test_slow_parent_does_not_delay_the_ds_of_other_zones() -> None:
    scene = Scene()
    slow = [from_text(f"z{number}.slow") for number in range(20)]
    quick = [from_text(f"z{number}.quick") for number in range(20)]
    for zone in (*slow, *quick):
        scene.do(PutZone(zone, SETTINGS))
        assert isinstance(scene.do(SignZone(zone, KEYRING.new_key(zone), NOW_S)), Accepted)
    asked = []

    async def find_ds(zone: Name, _servers: Sequence[str]) -> ParentDs:
        asked.append(zone)
        await asyncio.sleep(30 if zone in slow else 0.1)
        raise DsUnknown("no answer")

    async def main() -> None:
        tasks = SigningTasks(scene, {}, find_ds, lambda: 0.0)  # type: ignore[arg-type]
        async with asyncio.timeout(10):
            while await tasks.check_ds_once():
                pass

    run_virtually(main)
    assert sorted(quick) == sorted(zone for zone in asked if zone in quick)
    assert len(asked) == len(quick) + DS_QUERIES_PER_PARENT_MAX


def test_new_step_waits_for_the_running_query_of_its_zone() -> None:
    """Further queries would escape the limits, and could end in the wrong order."""
    scene = Scene()
    scene.sign()
    asked = []

    async def find_ds(zone: Name, _servers: Sequence[str]) -> ParentDs:
        asked.append(zone)
        await asyncio.sleep(30)
        raise DsUnknown("no answer")

    async def main() -> None:
        tasks = SigningTasks(scene, {}, find_ds, lambda: 0.0)  # type: ignore[arg-type]
        await tasks.check_ds_once()
        assert isinstance(scene.do(UnsignZone(ZONE, NOW_S)), Accepted)
        await tasks.check_ds_once()

    run_virtually(main)
    assert asked == [ZONE]


def test_the_old_algorithm_stays_while_any_ds_has_it() -> None:
    scene = Scene()
    old = scene.sign().keys[0]
    new = KEYRING.new_key(ZONE, 15)
    scene.ds = frozenset({old.ds(ZONE)})
    scene.do(RollKey(ZONE, new, scene.now_s))
    for other in (old, KEYRING.new_key(ZONE)):
        for _ in range(4):
            scene.run(DAY_S)
        assert scene.state.signing[ZONE].step == "replace-ds"
        scene.ds = frozenset({new.ds(ZONE), other.ds(ZONE)})
    for _ in range(3):
        scene.run(DAY_S)
    assert scene.state.signing[ZONE].step == "replace-ds"
    scene.ds = frozenset({new.ds(ZONE)})
    for _ in range(5):
        scene.run(DAY_S)
    assert scene.state.signing[ZONE].keys == (new,)


def test_the_old_algorithm_signs_again_without_pauses_when_its_ds_returns() -> None:
    """Its DNSKEY is back at once, and strict resolvers reject each name that lacks its signature."""
    scene = Scene()
    old = KEYRING.new_key(ZONE)
    new = KEYRING.new_key(ZONE, ED25519)
    scene.do(ChangeZone(ZONE, many(3 * SIGNED_NAMES_MAX)))
    scene.do(SignZone(ZONE, old, NOW_S))
    scene.ds = frozenset({old.ds(ZONE)})
    scene.run()
    scene.do(RollKey(ZONE, new, NOW_S))
    for _ in range(10):
        scene.run(DAY_S)
        if scene.state.signing[ZONE].step == "replace-ds":
            scene.ds = frozenset({new.ds(ZONE)})
        if scene.state.signing[ZONE].step == "withdraw-key":
            break
    scene.now_s += DAY_S
    scene.do(KeepSignatures(ZONE, scene.now_s, scene.state.signing[ZONE].index))
    assert scene.state.signing[ZONE].step == "resign"
    for command in filter(None, signing_work(scene.state, ZONE, scene.now_s)):
        if not command.complete:
            scene.do(command)
    scene.ds = frozenset({old.ds(ZONE)})
    scene.do(NoteDs(ZONE, scene.now_s, (old.tag,), 3_600))
    scene.run()
    signatures = [rrset for rrset in scene.state.zones[ZONE].iter_rrsets() if rrset.type == RRSIG]
    assert all(old.algorithm in {rdata[2] for rdata in rrset.rdatas} for rrset in signatures)


def test_ds_is_not_judged_by_the_step_from_before_the_query() -> None:
    """A foreign DS would count as none, and the zone would lose its signatures while resolvers expect them."""

    class SlowParent(Scene):
        async def find_ds(self, zone: Name, servers: Sequence[str]) -> ParentDs:
            if self.state.signing[ZONE].step == "signed":
                assert isinstance(self.do(UnsignZone(ZONE, self.now_s)), Accepted)
            return await super().find_ds(zone, servers)

    scene = SlowParent(ds=frozenset({KEYRING.new_key(ZONE).ds(ZONE)}))
    scene.sign()
    assert NoteDs not in scene.run() + scene.run(60)
    assert scene.state.signing[ZONE].step == "withdraw-ds"
    assert scene.state.signing[ZONE].next_s == 0


def test_ds_does_not_count_for_a_step_that_was_committed_before_it() -> None:
    class BusyLog(Scene):
        async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
            if isinstance(command, NoteDs) and self.state.signing[ZONE].step == "signed":
                assert isinstance(self.do(UnsignZone(ZONE, self.now_s)), Accepted)
            return await super().propose(command)

    scene = BusyLog(ds=frozenset({KEYRING.new_key(ZONE).ds(ZONE)}))
    scene.sign()
    assert NoteDs in scene.run() + scene.run(60)
    assert scene.state.signing[ZONE].step == "withdraw-ds"
    assert scene.state.signing[ZONE].next_s == 0


@pytest.mark.parametrize(("had_ds", "wait_s"), [(True, 7_200), (False, 3_600)])
def test_unsigning_waits_for_the_key_if_there_was_a_ds(had_ds: bool, wait_s: int) -> None:
    scene = Scene()
    key = scene.sign().ds_key
    scene.ds = frozenset({key.ds(ZONE)} if had_ds else ())
    scene.run(DAY_S)
    scene.do(UnsignZone(ZONE, scene.now_s))
    scene.ds = frozenset()
    scene.run(DAY_S)
    assert scene.state.signing[ZONE].next_s == scene.now_s + wait_s


def test_days_with_the_ds_do_not_lengthen_the_wait_after_its_removal() -> None:
    scene = Scene()
    scene.ds = frozenset({scene.sign().ds_key.ds(ZONE)})
    scene.run(DAY_S)
    scene.do(UnsignZone(ZONE, scene.now_s))
    scene.run(DAY_S)
    scene.ds = frozenset()
    scene.run(DAY_S)
    assert scene.state.signing[ZONE].next_s == scene.now_s + 7_200


def test_zone_below_another_of_the_cluster_can_be_unsigned() -> None:
    """The leader reads in the parent zone that the DS is gone."""
    scene = Scene()
    scene.sign()
    child = from_text("sub.example.org")
    scene.do(PutZone(child, SETTINGS))
    scene.do(SignZone(child, KEYRING.new_key(child), scene.now_s))
    scene.run(DAY_S)
    scene.do(UnsignZone(child, scene.now_s))
    with capture_logs() as logs:
        scene.run()
    assert "signing_task.failed" not in [log["event"] for log in logs]
    for _ in range(4):
        scene.run(DAY_S)
    assert child not in scene.state.signing


@pytest.mark.parametrize(
    "role",
    [replace(LEADER, role="follower"), replace(LEADER, has_quorum=False), replace(LEADER, ready=False)],
    ids=["follower", "no quorum", "not ready"],
)
def test_only_a_leader_with_the_current_state_signs_a_configured_zone(role: RaftStatus) -> None:
    assert Scene({ZONE: ZoneDnssecTable()}, role=role).run() == []


def test_configured_zone_that_does_not_exist_keeps_no_other_from_being_signed() -> None:
    scene = Scene({from_text("deleted.example"): ZoneDnssecTable(), ZONE: ZoneDnssecTable()})
    scene.run()
    assert list(scene.state.signing) == [ZONE]


def test_refused_signing_is_reported_and_tried_again_after_a_minute() -> None:
    scene = Scene({ZONE: ZoneDnssecTable()}, refusals=1)
    assert scene.run() == [SignZone]
    assert [fault.code for fault in faults.present()] == ["zone_not_signed"]
    assert scene.run(59) == []
    assert SignZone in scene.run(1)
    assert faults.present() == []


def test_refused_step_of_a_roll_over_is_tried_again_after_a_minute() -> None:
    scene = Scene(ds=None)
    scene.sign()
    scene.run(DAY_S)
    scene.do(RollKey(ZONE, KEYRING.new_key(ZONE), scene.now_s))
    scene.run()
    step = scene.state.signing[ZONE].step
    scene.refusals = 1
    assert scene.run(DAY_S) == [KeepSignatures]
    assert scene.run(59) == []
    scene.run(1)
    assert scene.state.signing[ZONE].step != step


def test_refused_renewal_after_a_corrected_clock_is_tried_again_after_a_minute() -> None:
    scene = Scene(ds=None, refusals=1)
    scene.do(SignZone(ZONE, KEYRING.new_key(ZONE), NOW_S + DAY_S))
    assert scene.run() == [KeepSignatures]
    assert scene.run(59) == []
    assert KeepSignatures in scene.run(1)


def test_names_of_a_refused_part_are_signed_later() -> None:
    scene = Scene(refusals=1)
    scene.do(ChangeZone(ZONE, many(SIGNED_NAMES_MAX + 1)))
    scene.sign()
    scene.run()
    assert scene.state.signing[ZONE].step == "signing"
    scene.run(60)
    assert scene.state.signing[ZONE].step == "signed"
    assert all(scene.state.zones[ZONE].get(put.rrset.name, RRSIG) for put in many(SIGNED_NAMES_MAX + 1))


def test_signatures_are_renewed_in_a_zone_with_a_thousand_names_that_need_none() -> None:
    """The search pauses after so many names."""
    scene = Scene()
    scene.sign()
    child = from_text("sub.example.org")
    glue = [make_rrset(from_text(f"h{number}", child), A, 60, [bytes(4)]) for number in range(1_000)]
    scene.do(ChangeZone(ZONE, (PutRRset(make_rrset(child, NS, 60, [glue[0].name])),)))
    for start in range(0, len(glue), 250):
        assert isinstance(scene.do(ChangeZone(ZONE, tuple(map(PutRRset, glue[start : start + 250])))), Accepted)
    scene.run(20 * DAY_S)
    assert scene.state.signing[ZONE].valid_until_s >= scene.now_s + 10 * DAY_S


def test_leader_whose_time_becomes_disputed_while_it_waits_proposes_nothing() -> None:
    """Its time would decide when signatures end, and when an old key goes."""
    disputed = replace(LEADER, clock=ClockStatus(is_agreed=False, is_disputed=True))

    class ClockJump(Scene):
        async def wait_answered(self, timeout_s: float, index: int | None) -> bool:
            self.role = disputed
            return True

        async def find_ds(self, zone: Name, servers: Sequence[str]) -> ParentDs:
            self.role = disputed
            return ParentDs()

    scene = ClockJump()
    scene.sign()
    scene.now_s += 20 * DAY_S
    for work in (scene.tasks.sign_once, scene.tasks.check_ds_once):
        scene.role = LEADER
        asyncio.run(work())
        assert scene.proposed == []


@pytest.mark.parametrize("work", [SigningTasks.sign_once, SigningTasks.check_ds_once])
def test_zones_that_go_while_the_leader_waits_cause_no_internal_error(
    work: Callable[[SigningTasks], Coroutine[None, None, bool]],
) -> None:
    zones = [from_text("a.example"), from_text("b.example")]

    class Deletion(Scene):
        def delete_zones(self) -> None:
            for zone in zones:
                self.do(DeleteZone(zone))

        async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
            outcome = await super().propose(command)
            self.delete_zones()
            return outcome

        async def find_ds(self, zone: Name, servers: Sequence[str]) -> ParentDs:
            self.delete_zones()
            return ParentDs()

    scene = Deletion()
    for zone in zones:
        scene.do(PutZone(zone, SETTINGS))
        scene.do(SignZone(zone, KEYRING.new_key(zone), NOW_S))
    with capture_logs() as logs:
        asyncio.run(work(scene.tasks))
    assert not scene.state.signing
    assert "signing_task.failed" not in [log["event"] for log in logs]


def test_idle_tasks_run_once_a_second() -> None:
    rounds = count()

    class CountedScene(Scene):
        def status(self) -> RaftStatus:
            if next(rounds) > 100:
                pytest.fail("the tasks do not pause")
            return LEADER

    async def main() -> None:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(CountedScene().tasks.run(), 9.5)

    run_virtually(main)
    assert next(rounds) == 2 * 10  # one task signs, and one looks for DS records
