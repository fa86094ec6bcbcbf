"""Signs a zone through the API."""

from typing import Any

from node.state.model.command_types import SignZone
from tests.support.api.fake_cluster import KEYRING, ZONE, FakeCluster


def sign(cluster: FakeCluster, zone: Any = ZONE) -> None:
    cluster.do(SignZone(zone, KEYRING.new_key(zone), cluster.now_ms // 1000))
