"""Signs a zone through the API."""

from typing import Any

from node.state.model.command_types import SignZone
from tests.node.api.conftest import KEYRING, ZONE, FakeCluster


def sign(cluster: FakeCluster, zone: Any = ZONE) -> None:
    cluster.do(SignZone(zone, KEYRING.new_key(zone), cluster.now_ms // 1000))
