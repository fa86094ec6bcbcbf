"""Checks whether other servers have the same TSIG key."""

import asyncio

from node.api.context import ApiContext
from node.api.http.problem_details import Problem
from node.api_types.tsig import TsigTestResult
from node.certificates.client import client_context
from node.state.publishers import iter_publishers
from node.state.state import State
from node.zone.name import ROOT, Name

TESTED_SERVERS_MAX = 64


async def check_tsig_key(context: ApiContext, name: str) -> list[TsigTestResult]:
    """Send a signed query to the push targets and primaries that use a key. Raises ``Problem``."""
    from node.push.rfc2136 import Rfc2136  # noqa: PLC0415 - few nodes need its memory
    from node.push.rfc2136_errors import explain_failure  # noqa: PLC0415

    key = context.tables.tsig_secrets.get(name)
    servers = _servers_with_key(context.state().whole, name)
    if key is None:
        raise Problem("not_found", f"this node has no usable TSIG key {name[:80]}", "qdns tsig list")
    if not servers:
        hint = "test it from its client: dig -k KEY-FILE @NODE ZONE SOA"
        raise Problem("conflict", f"no push target or secondary zone uses the key {name}", hint)

    async def ask(server: str, tls_name: str) -> TsigTestResult:
        zone = servers[server, tls_name]
        try:
            tls = await asyncio.to_thread(client_context, context.dns.settings.tls) if tls_name else None
            await Rfc2136(server, name, key).test_key(zone, tls, tls_name)
        except Exception as error:
            return TsigTestResult(server, ok=False, detail=str(explain_failure(error, server, zone)))
        return TsigTestResult(server, ok=True, detail=f"{server} accepts the key")

    return await asyncio.gather(
        *(ask(server, tls_name) for server, tls_name in sorted(servers)[:TESTED_SERVERS_MAX])
    )


def _servers_with_key(state: State, name: str) -> dict[tuple[str, str], Name]:
    """Return one zone of each server that gets requests with a key, by address and name for TLS."""
    servers: dict[tuple[str, str], Name] = {}
    for zone, secondary in state.secondary_zones.items():
        if secondary.spec.tsig == name:
            for primary in secondary.spec.primaries:
                servers[primary, secondary.spec.tls] = zone
    for row in state.targets.values():
        target = row.spec
        if target.server and target.tsig.lower().rstrip(".") == name:
            zones = target.zones or [publisher.zone for _, publisher in iter_publishers(state)] or state.zones
            servers[target.server, ""] = min(zones, default=ROOT)
    return servers
