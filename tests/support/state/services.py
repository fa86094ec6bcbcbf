"""A cluster with one service, whose votes the test casts."""

import msgspec

from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, Service
from node.state.model.command import Member, PutService, Seed
from tests.support.state.strategies import NODES, WWW, ZONE, TimedState

ONE = "192.0.2.1"
TWO = "192.0.2.2"
THREE = "192.0.2.3"
ADDRESSES = (ONE, TWO, THREE)


class ServiceCluster(TimedState):
    """One service with three endpoints, whose zone is on other servers."""

    def __init__(self, **fields: object) -> None:
        super().__init__(now_ms=1_000_000)
        self.do(Seed(tuple(Member(name) for name in NODES)))
        service = Service(WWW, ZONE, Check("tcp", 80), tuple(map(Endpoint, ADDRESSES)), fail_open=FailOpen(0))
        self.do(PutService(msgspec.structs.replace(service, **fields)))

    @property
    def published(self) -> tuple[str, ...]:
        return self.state.services[WWW].published
