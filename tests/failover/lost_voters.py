"""Three nodes in virtual time, each with its real prober, leader's tasks and handler of heartbeats."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, Literal, Self

import msgspec

from node.api.http.problem_details import Problem
from node.api.v1.services import post_heartbeat
from node.cluster.leader_tasks import LeaderTasks, LeaderTaskSettings
from node.config.schema import ChecksTable
from node.health.service import Service
from node.state.model.command import Command, Seed
from node.state.state import State
from node.zone.name import format_name
from raft.consensus.halt import Halt
from raft.proposal import Outcome
from raft.status import PeerStatus, RaftStatus
from tests.failover.cluster import now_s
from tests.support.cluster.fake_log import LEADER, PEER
from tests.support.probe.virtual_time import REFUSED, World, not_committed

Loss = Literal["dead", "cut off", "halted"]
NODES = ("ns1", "ns2", "ns3")
HEARTBEAT_S = 20


class Node:
    """A node with the interface of ``Cluster``. While it is lost, it keeps its last State and cannot propose."""

    def __init__(self, name: str, cluster: "LosingCluster") -> None:
        self.name = name
        self.loss: Loss | None = None
        self._cluster = cluster
        self._last_state = cluster.state
        self._lost_at_s = 0.0

    @property
    def state(self) -> State:
        return self._last_state if self.loss else self._cluster.state

    async def propose(self, command: Command, **_: str) -> Outcome:
        return not_committed() if self.loss else await self._cluster.propose(command)

    def blocked_s(self) -> float:
        return 0.0

    def status(self) -> RaftStatus:
        """The last node that works is the leader."""
        nodes = self._cluster.nodes.values()
        leader = max(node.name for node in nodes if node.loss is None)
        return replace(
            LEADER,
            node=self.name,
            role="leader" if self.name == leader else "follower",
            has_quorum=self._cluster.has_leader and self.loss in (None, "halted"),
            halt=self.as_peer().halt,
            peers=tuple(node.as_peer() for node in nodes if node is not self),
        )

    def as_peer(self) -> PeerStatus:
        peer = replace(PEER, name=self.name)
        if self.loss == "halted":
            return replace(peer, halt=Halt(self._last_state.index, "the disk is full"))
        return replace(peer, connected=False, last_contact_s=now_s() - self._lost_at_s) if self.loss else peer

    async def start(self) -> None:
        """Start the node, or end its loss."""
        self.loss = None
        probers = self._cluster.probers
        if self.name not in probers:
            await self._cluster.prober(self.name, cluster=self, table=self._cluster.checks).start()
        probers[self.name].services_changed()

    async def lose(self, loss: Loss) -> None:
        self._last_state = self.state
        self._lost_at_s = now_s()
        self.loss = loss
        if loss == "dead":
            await self._cluster.probers.pop(self.name).stop()

    async def send_heartbeat(self, server: str) -> bool:
        """Return whether the node accepts a heartbeat of this server."""
        if self.loss == "dead":
            return False

        async def run_call(function: Any, *arguments: Any) -> Any:
            return function(*arguments)

        context = SimpleNamespace(
            node=self.name,
            state=lambda: self.state,
            cluster=self,
            prober=self._cluster.probers[self.name],
            main_loop=SimpleNamespace(run_call=run_call),
        )
        request = SimpleNamespace(
            values={"fqdn": format_name(self._cluster.service.fqdn), "address": server},
            identity=SimpleNamespace(scopes=("heartbeat",)),
        )
        try:
            await post_heartbeat(context, request)
        except Problem as problem:
            if problem.code != "not_ready":
                raise
            return False
        return True


class LosingCluster(World):
    """A cluster with one service, whose nodes and servers can fail."""

    def __init__(self, service: Service, format_: int, references: tuple[str, ...] = ()) -> None:
        self.service = service
        self.checks = ChecksTable(references=references)
        self.has_leader = True
        self.answers_in_dns: list[set[str]] = []
        """Each change of the published addresses."""
        super().__init__(service, nodes=NODES)
        self.state = msgspec.structs.replace(self.state, format=format_)
        self.nodes = {name: Node(name, self) for name in NODES}
        self._tasks: list[asyncio.Task[None]] = []

    def do(self, command: Command):
        result = super().do(command)
        published = set(self.state.services[self.service.fqdn].published)
        if self.answers_in_dns[-1:] != [published]:
            self.answers_in_dns.append(published)
        return result

    async def __aenter__(self) -> Self:
        for node in self.nodes.values():
            await node.start()
            tasks = LeaderTasks(node, lambda: Seed(()), LeaderTaskSettings(), asyncio.sleep, now_s)
            self._tasks.append(asyncio.create_task(tasks.run()))
        if self.service.check.kind == "push":
            for number, endpoint in enumerate(self.service.endpoints):
                self._tasks.append(asyncio.create_task(self._send_heartbeats(endpoint.key, 10 + 5 * number)))
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            assert task.cancel(), task.exception()
        for prober in self.probers.values():
            await prober.stop()

    def stop_server(self, server: str) -> None:
        self.answers[server] = REFUSED

    def start_server(self, server: str) -> None:
        del self.answers[server]

    async def _send_heartbeats(self, server: str, first_s: float) -> None:
        """Send each heartbeat to the first node that accepts it, as ``qdns`` does."""
        await asyncio.sleep(first_s)
        while True:
            for node in self.nodes.values():
                if server in self.answers or await node.send_heartbeat(server):
                    break
            await asyncio.sleep(HEARTBEAT_S)
