"""A probe gives back all its places, however it ends. Otherwise the checks of a zone would stop one day."""

import asyncio

import pytest
from msgspec.structs import replace

from node.health.check import CHECK_KINDS, NO_CHECK, PORTLESS_KINDS, Check, Part
from node.probe.result import ProbeResult
from node.state.model.command import DeleteService
from tests.failover.cluster import FailoverCluster
from tests.failover.settings import SERVERS, ClusterSettings
from tests.support.probe.probers import taken_places
from tests.support.probe.virtual_time import ALONE, run_virtually, service, until

OPTIONS = {
    "exec": {"command": "queue"},
    "composite": {"parts": (Part(Check("tcp", 25)), Part(Check("icmp", 0)))},
}
POOL = "pool.example.net"


class CrashingCluster(FailoverCluster):
    async def _probe(self, *arguments) -> ProbeResult:
        await super()._probe(*arguments)
        raise RuntimeError("a bug in a check")


@pytest.mark.parametrize("end", ["success", "refusal", "hang", "exception", "edit", "deletion"])
@pytest.mark.parametrize(("answer", "endpoint"), [("addresses", SERVERS[0]), ("cname", POOL)])
@pytest.mark.parametrize("kind", [kind for kind in CHECK_KINDS if kind != "none"])
def test_places_are_free_after_a_probe(kind, answer, endpoint, end):
    check = Check(kind, 0 if kind in PORTLESS_KINDS else 443, **OPTIONS.get(kind, {}))
    definition = service("www", endpoint, check=check, answer=answer, timeout_ms=500)
    settings = ClusterSettings(ALONE, (definition,), SERVERS, is_limited=True, response_s=0.4)

    async def main():
        cluster = CrashingCluster(settings) if end == "exception" else FailoverCluster(settings)
        cluster.resolver.put(POOL, *SERVERS[:3])
        if end in ("refusal", "hang"):
            cluster.failures = dict.fromkeys(SERVERS, end)
        await cluster.start_node("ns1")
        prober = cluster.probers["ns1"]
        await until(lambda: cluster.started, every_s=0.1)
        if kind != "push":  # looking for a heartbeat takes no time
            assert taken_places(prober).keys() == {"node", "all zones", "zone", "server"}

        if end == "edit":
            cluster.save(replace(definition, check=NO_CHECK))
        elif end == "deletion":
            cluster.do(DeleteService(definition.fqdn))
        else:
            await asyncio.sleep(0.5)
        await asyncio.sleep(0.1)
        assert taken_places(prober) == {}
        await prober.stop()

    run_virtually(main)
