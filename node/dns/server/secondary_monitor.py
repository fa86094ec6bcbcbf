"""Asks secondaries for their serials. A transfer that was sent does not prove that the secondary serves it."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace

import structlog

from node.api_types.builders.secondaries import Serial, find_lag
from node.api_types.secondaries import SecondaryLag
from node.dns.server.name_servers import find_host
from node.dns.server.notify import NotifySettings, configured_targets, other_targets
from node.dns.server.requester import Requester
from node.dns.sockets import ListenAddress, read_address
from node.dns.tsig import SharedKey
from node.dns_client import BadResponse, build_query, read_response
from node.state.state import State, is_served
from node.util.egress import EgressPolicy
from node.zone.name import Name
from node.zone.rrset import SOA

logger = structlog.get_logger()

QUERIES_MAX = 256
"""A survey ends with the zone that reaches this number."""
ZONES_MAX = 256
ANSWER_S = 0.75
PERIOD_S = 10.0
WARNINGS_MAX = 20
_BURST = 32
"""More queries at once may overflow the socket of a secondary."""


class SecondaryMonitor:
    """Surveys on request. The leader also goes through all zones, one survey every ``PERIOD_S``."""

    def __init__(
        self,
        state: Callable[[], State],
        settings: Callable[[], NotifySettings],
        now_ms: Callable[[], int],
        egress: EgressPolicy,
    ) -> None:
        self._egress = egress
        self._state = state
        self._settings = settings
        self._now_ms = now_ms
        self._surveys = asyncio.Semaphore(4)
        self._rest: list[Name] = []
        self._suspects: list[Name] = []
        self.warnings: list[str] = []
        """A warning for each configured secondary with a problem."""

    def has_secondaries(self, name: Name) -> bool:
        """Return whether servers outside the cluster get NOTIFY for a zone."""
        state = self._state()
        settings = self._settings()
        return bool(
            configured_targets(state, name, settings)
            or other_targets(state, name, settings, self._egress).targets
        )

    def find_ns_host(self, name: Name, secondary: str) -> Name | None:
        """Return the host name of the NS record that makes a server a zone's secondary.

        ``secondary`` has the form ``ip:port``. The result is None if that secondary is configured explicitly.
        """
        state = self._state()
        target = read_address(secondary)
        if target in configured_targets(state, name, self._settings()):
            return None
        return find_host(state, name, target.host)

    async def survey(self, names: Sequence[Name]) -> dict[Name, list[SecondaryLag]]:
        """Ask the targets of NOTIFY about the first of these zones. The result has each zone that is done.

        It runs in the API's event loop.
        """
        return await self._survey(names, self._surveys, name_servers=True)

    async def _survey(
        self, names: Sequence[Name], slot: AbstractAsyncContextManager[object], *, name_servers: bool
    ) -> dict[Name, list[SecondaryLag]]:
        state = self._state()
        settings = self._settings()
        if not name_servers:
            settings = replace(settings, name_servers=False)
        lags: dict[Name, list[SecondaryLag]] = {}
        asked: dict[ListenAddress, list[Name]] = {}
        for name in names[:ZONES_MAX]:
            lags[name] = []
            if not is_served(state, name):
                continue
            others = other_targets(state, name, settings, self._egress)
            for target in (*configured_targets(state, name, settings), *others.targets):
                asked.setdefault(target, []).append(name)
            await asyncio.sleep(0)
            if sum(map(len, asked.values())) >= QUERIES_MAX:
                break
        async with slot:
            with contextlib.closing(Requester(settings.listen)) as requester:
                answers = await asyncio.gather(
                    *(self._ask(requester, target, asked[target]) for target in asked)
                )
        state = self._state()
        now_ms = self._now_ms()
        for target, serials in zip(asked, answers, strict=True):
            silence: Serial = "unsigned" if requester.has_answered_unsigned(target) else "unreachable"
            for name in filter(state.zones.__contains__, asked[target]):
                lags[name].append(find_lag(state, name, str(target), serials.get(name, silence), now_ms))
        return lags

    async def _ask(self, requester: Requester, target: ListenAddress, names: list[Name]) -> dict[Name, Serial]:
        """Return the answers of one secondary; give up when it is silent twice."""
        serials: dict[Name, Serial] = {}
        key = self._settings().keys.get(target)
        silences = 0
        while silences < 2:
            burst = [name for name in names if name not in serials][:_BURST]
            if not burst:
                break
            answers = await asyncio.gather(*(_ask_serial(requester, target, name, key) for name in burst))
            answered = {
                name: serial for name, serial in zip(burst, answers, strict=True) if serial != "unreachable"
            }
            serials |= answered
            silences += not answered
        return serials

    async def run(self, is_leader: Callable[[], bool]) -> None:
        """Keep ``warnings`` up to date, until cancelled."""
        while True:
            await asyncio.sleep(PERIOD_S)
            if not is_leader() or not (self._settings().also or self._state().catalogs):
                self.warnings = []
                continue
            try:
                await self.check_some()
            except Exception:
                logger.exception("dns.failed")

    async def check_some(self) -> None:
        """Check the next zones. A problem becomes a warning when the following check finds it again."""
        again = await self._survey(self._suspects, contextlib.nullcontext(), name_servers=False)
        self._rest = self._rest or list(self._state().zones)
        fresh = await self._survey(self._rest, contextlib.nullcontext(), name_servers=False)
        del self._rest[: len(fresh)]
        warnings: dict[str, str] = {}
        for lags in again.values():
            warnings |= {lag.secondary: lag.warning for lag in lags if lag.warning}
        # One zone for each secondary is enough to confirm its problem.
        suspects: dict[str, Name] = {}
        for name, lags in (fresh | again).items():
            suspects |= {lag.secondary: name for lag in lags if lag.warning}
        self.warnings = sorted(warnings.values())[:WARNINGS_MAX]
        self._suspects = sorted(set(suspects.values()))


async def _ask_serial(requester: Requester, target: ListenAddress, zone: Name, key: SharedKey | None) -> Serial:
    response = await requester.ask(target, build_query(zone, SOA), key, ANSWER_S)
    if not response:
        return "unreachable"
    serial = read_serial(response, zone)
    if serial is not None:
        return serial
    header = read_response(response, zone, SOA)
    if header is not None and header.is_truncated:  # as from a rate limit; it may well have the zone
        return "unreachable"
    # A secondary that rejects our key may still answer everybody else from an old copy.
    return "missing" if key is None else await _ask_serial(requester, target, zone, None)


def read_serial(packet: bytes, zone: Name) -> int | None:
    """Return the serial in an authoritative response to a query for the SOA; None for any other packet."""
    response = read_response(packet, zone, SOA)
    if response is not None and response.is_authoritative:
        with contextlib.suppress(BadResponse):
            for record in response.read_answer():
                # The serial is the first of five 32-bit numbers after the two names.
                if (record.name, record.type) == (zone, SOA) and len(record.rdata) >= 22:
                    return int.from_bytes(record.rdata[-20:-16], "big")
    return None
