"""Fills the events and the audit log at full speed, and goes on writing to see whether memory then levels off."""

import itertools
import threading
from collections.abc import Iterator
from functools import partial

from tests.live.soak.figures import FILL_SAMPLE_WRITES, FILL_WRITES
from tests.support.nodes import Nodes
from tests.support.wait import wait_until
from tests.support.write_log import PATIENCE_S, ZONE
from tests.support.writers import PAUSE_S, Client, create_text, threads

WRITERS_PER_NODE = 6


def fill(nodes: Nodes) -> Iterator[int]:
    """Write through all nodes; yield the number of confirmed writes after each ``FILL_SAMPLE_WRITES``.

    Each name is new, and is deleted at once, so the zone keeps its size.
    """
    numbers = itertools.count()
    confirmed = [0] * (WRITERS_PER_NODE * len(nodes.numbers))

    def write(writer: int, node: int, over: threading.Event) -> None:
        client = Client(nodes.lab.address(node))
        while not over.is_set():
            name = f"fill{next(numbers)}"
            created = create_text(client, name)
            deleted, _ = client.request("DELETE", f"/v1/zones/{ZONE}/rrsets/{name}.{ZONE}./TXT")
            confirmed[writer] += (created, deleted).count("ok")
            if created != "ok":
                over.wait(PAUSE_S)
        client.close()

    def has_confirmed(writes: int) -> bool:
        return sum(confirmed) >= writes

    writers = enumerate(list(nodes.numbers) * WRITERS_PER_NODE)
    with threads(*(partial(write, writer, node) for writer, node in writers)):
        for writes in range(0, FILL_WRITES + 1, FILL_SAMPLE_WRITES):
            wait_until(
                partial(has_confirmed, writes), f"{writes} writes are confirmed", PATIENCE_S, every_s=0.2
            )
            yield writes
