"""Serves one fake cluster at two nodes, for tests that move between them or restart one."""

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from node.api.server import ApiServer
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import SETTINGS, stop_without_pauses
from tests.support.ports import free_ports


class TwoNodes:
    """The nodes ns1 and ns2. The third node, ns3, does not answer."""

    def __init__(self, cluster: FakeCluster, loop: asyncio.AbstractEventLoop, fields: dict[str, Any]) -> None:
        self.cluster = cluster
        self.addresses = {
            name: f"127.0.0.1:{port}" for name, port in zip(("ns1", "ns2", "ns3"), free_ports(3), strict=True)
        }
        self.running: dict[str, ApiServer] = {}
        self._loop = loop
        self._fields = fields

    def start(self, name: str) -> None:
        """Start a node with a new context, as a new process would have."""
        urls = {node: f"http://{address}" for node, address in self.addresses.items()}
        settings = replace(SETTINGS, listen=(self.addresses[name],))
        self.running[name] = ApiServer(
            settings, self.cluster.context(node=name, peer_urls=urls, **self._fields)
        )
        self._wait_for(self.running[name].start())

    def stop(self, name: str) -> None:
        self._wait_for(stop_without_pauses(self.running.pop(name)))

    def _wait_for(self, work: Coroutine[Any, Any, Any]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result(60)


@contextmanager
def two_nodes(cluster: FakeCluster, **fields: Any) -> Iterator[TwoNodes]:
    """Run both nodes in a thread; ``make_context`` explains the fields."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    nodes = TwoNodes(cluster, loop, fields)
    try:
        nodes.start("ns1")
        nodes.start("ns2")
        yield nodes
    finally:
        for name in list(nodes.running):
            nodes.stop(name)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
