"""Settings of the interpreter for a node: open files, thread switches and the garbage collector."""

import asyncio
import gc
import resource
import sys
import time

from node.state.state import Changed, State

DESCRIPTORS = 65_536
LONG_COLLECTION_S = 0.03
"""Seconds of processor time above which a collection counts as long. Waiting for a processor is excluded."""
SWITCH_INTERVAL_S = 0.001
NEW_OBJECTS_MAX = 10_000
"""Number of new objects that start a collection, which visits them within half a millisecond."""
YOUNG_COLLECTIONS_MAX = 5
LARGE_ZONE_NAMES = 10_000
COLLECT_AFTER_NAMES = 500
"""Number of changed names of a large zone that start a collection, which then takes at most 5 ms."""
FULL_COLLECTION_EVERY = 50


def raise_descriptor_limit() -> None:
    """Raise the limit on open files, because a thousand concurrent probes need more than the usual 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = DESCRIPTORS if hard == resource.RLIM_INFINITY else min(hard, DESCRIPTORS)
    if soft != resource.RLIM_INFINITY and soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))


def tune_interpreter() -> None:
    """Keep the pauses of threads short; turns the garbage collector on.

    A thread that waits for the interpreter lock gets it after the switch interval, 5 ms by default. The Raft thread
    waits for it after every write to disk and every message, about ten times per tick.

    A full collection visits every object while no thread runs: half a second with a million names, in which no
    heartbeat and no response is sent. So what a long collection has visited is frozen. The State needs no collector:
    reference counts free it.
    """
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    gc.freeze()
    gc.set_threshold(NEW_OBJECTS_MAX, YOUNG_COLLECTIONS_MAX)
    gc.callbacks.append(_FreezeAfterLongCollection())
    gc.enable()


class _FreezeAfterLongCollection:
    """The collector calls this before and after each collection, in any thread."""

    def __init__(self) -> None:
        self._started_s = 0.0

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if info["generation"] != 2:
            return
        if phase == "start":
            self._started_s = time.thread_time()
        elif time.thread_time() - self._started_s > LONG_COLLECTION_S:
            gc.freeze()


class CollectAfterChanges:
    """Runs the garbage collector while large zones change.

    The collector only starts by itself when the number of objects grows, but a change merely replaces objects.
    So the collector would start late, and visit all parts of the zone that were replaced meanwhile: for 0.3 s
    after 50,000 changes of a million names.
    """

    def __init__(self) -> None:
        self._names = 0

    def state_changed(self, state: State, changed: Changed | None) -> None:
        """Count the changed names, and start a collection after enough of them."""
        if changed is None:
            return
        zones = (state.zones[name] for name in changed.zones if name in state.zones)
        if any(len(zone.nodes) >= LARGE_ZONE_NAMES for zone in zones):
            self._names += len(changed.names)
        if self._names >= COLLECT_AFTER_NAMES:
            self._names = 0
            generation = 2 if gc.get_count()[2] >= FULL_COLLECTION_EVERY else 1
            asyncio.get_running_loop().call_soon(gc.collect, generation)  # after the other listeners
