"""Runs probers, and collects their probes and votes."""

import contextlib

from node.probe.prober import Prober
from node.state.model.command import CastVotes
from tests.support.probe.virtual_time import run_virtually


@contextlib.asynccontextmanager
async def running_probers(world, *nodes, **options):
    probers = [world.prober(node, **options) for node in nodes or ("ns1",)]
    for prober in probers:
        await prober.start()
    try:
        yield probers[0]
    finally:
        for prober in probers:
            await prober.stop()


def run_probers(world, script, *nodes, **options):
    """Run the probers of these nodes and a script; return the script's result."""

    async def main():
        async with running_probers(world, *nodes, **options) as prober:
            return await script(prober)

    return run_virtually(main)


def taken_places(prober: Prober) -> dict[str, int]:
    """Return each of the prober's counts of taken places that is not zero."""
    shares = prober._shares
    counts = {
        "node": prober.summary().running,
        "all zones": prober._limits.probes_max // 2 - shares._free_connections,
        "zone": sum(share.connections for share in shares._shares.values()),
        "server": sum(share.server_connections.total() for share in shares._shares.values()),
    }
    return {limit: count for limit, count in counts.items() if count}


def vote_commands(world):
    return [command for command in world.proposed if isinstance(command, CastVotes)]


def probe_times(world, address):
    return [at for at, _, _, probed in world.probed if probed == address]
