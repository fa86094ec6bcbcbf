"""Probes of host names. The target of a CNAME passes if any IPv4 address that this node finds for it passes.

Its IPv6 addresses decide only if it has no IPv4 address, or if this node can probe none: most visitors use IPv4, and
those with both fall back to it (RFC 8305).
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

import msgspec

from node.health.check import ENDPOINT_HOST, Check
from node.health.hosts import in_family
from node.probe.endpoint_probe import EndpointProbe
from node.probe.result import ProbeResult
from node.util.text import pluralize

HEAD_START_S = 0.25
"""Seconds for which only the address that passed last is probed, like the delay of RFC 8305 section 5."""
_FAMILY_TRIES_MAX = 16
"""Addresses of each family that one probe tries: it opens all these connections at once."""


def with_host(check: Check, host: str) -> Check:
    """Return the check with an endpoint's host name or address in place of ``ENDPOINT_HOST``."""
    if check.parts:
        parts = (msgspec.structs.replace(part, check=with_host(part.check, host)) for part in check.parts)
        return msgspec.structs.replace(check, parts=tuple(parts))
    if check.host != ENDPOINT_HOST:
        return check
    return msgspec.structs.replace(check, host=host)


def addresses_to_try(addresses: tuple[str, ...]) -> tuple[str, ...]:
    """Return the ``addresses`` for a probe of the target of a CNAME."""
    return (
        *in_family(addresses, "ipv4")[:_FAMILY_TRIES_MAX],
        *in_family(addresses, "ipv6")[:_FAMILY_TRIES_MAX],
    )


async def probe_host(probe: EndpointProbe, run: Callable[[str], Awaitable[ProbeResult]]) -> ProbeResult:
    """Return the first result of ``probe.addresses`` that is up, else one that sums up the failures.

    A node whose lookup has failed may have outdated addresses, so only a success counts for it.
    """
    if not probe.addresses:
        result = ProbeResult(False, 0, f"{probe.target} has no address")
    else:
        results = await _run_until_up(in_family(probe.addresses, "ipv4"), probe.passed_address, run)
        if not any(result.tried for result in results.values()):
            results |= await _run_until_up(in_family(probe.addresses, "ipv6"), probe.passed_address, run)
        passed = next((address for address in results if results[address].up), "")
        probe.passed_address = passed
        if passed:
            return replace(results[passed], evidence=f"{passed}: {results[passed].evidence}")
        result = _sum_up(results)
    return replace(result, evidence=probe.lookup_problem, tried=False) if probe.lookup_problem else result


async def _run_until_up(
    addresses: tuple[str, ...], last_passed: str, run: Callable[[str], Awaitable[ProbeResult]]
) -> dict[str, ProbeResult]:
    """Return the results so far by address. A healthy name costs one connection, however many addresses it has."""
    tasks: dict[str, asyncio.Future[ProbeResult]] = {}
    try:
        if last_passed in addresses:
            first = tasks[last_passed] = asyncio.ensure_future(run(last_passed))
            await asyncio.wait((first,), timeout=HEAD_START_S)
            if first.done() and first.result().up:
                return {last_passed: first.result()}
        for address in addresses:
            if address not in tasks:
                tasks[address] = asyncio.ensure_future(run(address))
        for next_result in asyncio.as_completed(tasks.values()):
            if (await next_result).up:
                break
        return {address: task.result() for address, task in tasks.items() if task.done()}
    finally:
        for task in tasks.values():
            task.cancel()


def _sum_up(results: dict[str, ProbeResult]) -> ProbeResult:
    """Return the most informative failure. Ignore addresses that this node cannot probe, such as for lack of IPv4."""

    def rank(address: str) -> tuple[bool, bool, bool]:
        result = results[address]
        return result.tried, result.connected, result.answered

    address = max(results, key=rank)
    evidence = f"{address}: {results[address].evidence}"
    if len(results) > 1:
        evidence += f"; no success at {pluralize(len(results) - 1, 'other address', 'other addresses')}"
    return replace(results[address], evidence=evidence)
