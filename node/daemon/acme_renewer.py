"""Gets and renews the certificate of ``[api] acme``, with DNS-01 challenges in the cluster's zones."""

import asyncio
import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import structlog

from node.api.http.names import closest_zone
from node.api.waiting.progress import ServerProgress
from node.certificates.acme_store import AcmeBackoff, AcmeCertificate, AcmeError, AcmeStore
from node.certificates.api import ApiCertificate, choose_by_server_name, report_hidden_names
from node.cluster.cluster import Cluster
from node.config.schema import AcmeTable
from node.state.model.command import ChangeZone
from node.state.model.command_types import AddRdatas, LeaseRequest, RemoveRdatas
from node.state.state import Refused
from node.util.faults import Fault, faults
from node.util.threads import run_in_own_thread
from node.util.timers import next_period
from node.zone.lease import LeaseKey
from node.zone.name import BadName, Name, from_text
from node.zone.rrset import TXT, RRset, make_rrset
from raft.proposal import Committed

if TYPE_CHECKING:
    from node.certificates.acme_order import AcmeOrder

logger = structlog.get_logger()

ORDER_S_MAX = 600
"""Time limit of an order, and so the lease of its TXT records."""
CONFIRM_S_MAX = 120.0
"""Seconds to wait until all servers confirm the TXT records. After that, only an outdated server stops the order."""
_PAUSE_S_MIN = 120
"""Shortest pause between orders, in seconds. The pause doubles with each failure.

That allows five orders in the first hour, which is Let's Encrypt's limit for failed validations.
"""
_PAUSE_S_MAX = 6 * 3600
"""Longest pause between orders, in seconds."""
_RETRY_AFTER_S_MAX = 7 * 86_400
_ASK_PAUSE_S_MIN = 3600
_ASK_PAUSE_S_MAX = 86_400
"""Limits of the pause that the CA sets between two requests for renewal information, in seconds."""
_PROPOSAL_S = 30.0
"""Timeout of a write in seconds. It outlasts an election, which would otherwise make the order fail."""
_PERIOD_S = 5.0
_CAUSE_LENGTH_MAX = 500


class AcmeRenewer:
    """Runs in the main loop of a voter. The CA and the disk are waited for in threads."""

    def __init__(
        self,
        table: AcmeTable,
        data_dir: Path,
        own: ApiCertificate,
        cluster: Cluster,
        confirm: Callable[[dict[Name, list[RRset]]], Awaitable[ServerProgress]],
    ) -> None:
        """Set up the renewal of the certificate for the names in ``table``.

        ``own`` is the certificate that is configured in ``[api] tls``. ``confirm`` asks all servers whether
        they have the given records of each zone.
        """
        self._table = table
        self._names = sorted({name.lower().removesuffix(".") for name in table.names})
        self._store = AcmeStore(data_dir, table.directory, self._names)
        self._own = own
        self._cluster = cluster
        self._confirm = confirm
        self._certificate: AcmeCertificate | None = None
        self._ask_at_s = 0.0
        """When to ask for renewal information. A renewal keeps it, so that a CA cannot cause a flood of orders."""

    async def run(self) -> None:
        """Serve the stored certificate and renew it, until cancelled."""
        with contextlib.suppress(OSError):  # an order replaces a missing or damaged file
            await self._load_certificate()
        while True:
            await self.check()
            await next_period(_PERIOD_S)

    async def check(self) -> None:
        """Order a certificate if one is due and the backoff permits it. A failure becomes a fault."""
        report_hidden_names(self._own, self._names)
        if self._certificate is not None and not self._is_due() and self._now_s() >= self._ask_at_s:
            await self._follow_renewal_information(self._certificate)
        try:
            if self._is_due():
                await self._renew()
        except (AcmeError, OSError) as error:
            self._report(str(error))
        if not self._is_due():
            faults.end("acme_failed")

    def _now_s(self) -> float:
        return self._cluster.latest_ms() / 1000

    def _is_due(self) -> bool:
        return self._certificate is None or self._now_s() >= self._certificate.renew_at_s

    async def _follow_renewal_information(self, certificate: AcmeCertificate) -> None:
        """Bring the renewal forward if the CA advises that (RFC 9773), as it does before it revokes a certificate."""
        from node.certificates.acme_order import ask_renewal_time  # noqa: PLC0415 - the library is large

        table = self._table
        try:
            advised_s, pause_s = await self._in_thread(
                partial(ask_renewal_time, table.directory, table.ca, certificate.leaf)
            )
        except (AcmeError, OSError) as error:
            pause_s = _PAUSE_S_MAX
            text = (
                f"cannot ask the CA whether the public certificate needs an early renewal: {_cause_text(error)}"
            )
            faults.begin(Fault("acme_advice_missing", "note", text))
        else:
            self._certificate = replace(certificate, renew_at_s=min(certificate.renew_at_s, advised_s))
            faults.end("acme_advice_missing")
        self._ask_at_s = self._now_s() + min(max(pause_s, _ASK_PAUSE_S_MIN), _ASK_PAUSE_S_MAX)

    async def _renew(self) -> None:
        backoff = await self._in_thread(self._store.load_backoff)
        # A time that is further away comes from a wrong clock.
        if not 0 < backoff.retry_at_s - self._now_s() <= 2 * _RETRY_AFTER_S_MAX:
            if not self._cluster.status().ready or not await self._cluster.is_current():
                return  # the node is starting, or the status reports the lack of a quorum
            for name in self._names:
                self._challenge_record(name.removeprefix("*."), "")  # a missing zone must not cost an order
            backoff = await self._attempt(backoff.failures + 1)
        if backoff.failures:
            self._report(f"{backoff.cause}; the next attempt is at {_time_text(backoff.retry_at_s)}")

    async def _attempt(self, number: int) -> AcmeBackoff:
        """Order once; save and return the new backoff. ``number`` counts from 1 after each success."""
        pause_s = min(_PAUSE_S_MIN * 2 ** (number - 1), _PAUSE_S_MAX)
        # Count the failure in advance: a node that keeps crashing, or cannot write, must not keep ordering.
        backoff = AcmeBackoff(number, self._now_s() + pause_s, "the last order was interrupted")
        await self._in_thread(partial(self._store.save_backoff, backoff))
        try:
            async with asyncio.timeout(ORDER_S_MAX):
                await self._order()
        except (AcmeError, OSError) as error:
            if isinstance(error, AcmeError):
                pause_s = max(pause_s, min(error.retry_after_s, _RETRY_AFTER_S_MAX))
            backoff = AcmeBackoff(number, self._now_s() + pause_s, _cause_text(error) or "the order timed out")
            logger.warning("acme.failed", detail=backoff.cause)
        else:
            backoff = AcmeBackoff()
            logger.info("acme.issued", names=self._names)
        await self._in_thread(partial(self._store.save_backoff, backoff))
        return backoff

    async def _order(self) -> None:
        order = await self._in_thread(self._place_order)
        records = [self._challenge_record(name, text) for name, text in order.records]
        try:
            await self._publish(records)
            chain_and_key = await self._in_thread(order.finish)
            await self._in_thread(partial(self._store.save_certificate, chain_and_key, self._now_s()))
            await self._load_certificate()
        except AcmeError, OSError:  # not ``finally``: a node that stops leaves the records to their leases
            await self._withdraw(records)
            raise
        await self._withdraw(records)
        if self._is_due():
            raise AcmeError("the new certificate is already due for renewal, so a clock may be wrong")

    def _place_order(self) -> "AcmeOrder":
        from node.certificates.acme_order import AcmeOrder  # noqa: PLC0415 - the library is large

        table = self._table
        return AcmeOrder(table.directory, table.ca, self._store.account_key(), self._names, ORDER_S_MAX)

    def _challenge_record(self, host: str, text: str) -> tuple[Name, RRset]:
        """Return the zone and the TXT record (RFC 8555 section 8.4). Raises ``AcmeError``."""
        try:
            name = from_text(f"_acme-challenge.{host}")
        except BadName as error:
            raise AcmeError(f"{host} cannot have a challenge: {error}") from None
        zone = closest_zone(self._cluster.state, name)
        if zone is None:
            raise AcmeError(
                f"{host} is not in any zone of this cluster; create the zone, or correct [api] acme"
            )
        # With a longer TTL, the CA's resolver could still have the records of another node that shares the name.
        return zone.name, make_rrset(name, TXT, 1, [bytes([len(text)]) + text.encode()])

    async def _publish(self, records: list[tuple[Name, RRset]]) -> None:
        """Add each record beside those of other nodes, and wait for the servers."""
        by_zone: dict[Name, list[RRset]] = {}
        for zone, rrset in records:
            by_zone.setdefault(zone, []).append(rrset)
            lease = LeaseRequest(LeaseKey(zone, rrset.name, TXT, rrset.rdatas[0]), ORDER_S_MAX)
            if failure := await self._propose(ChangeZone(zone, (AddRdatas(rrset),), leases=(lease,))):
                raise AcmeError(f"cannot add the TXT record of the challenge: {failure}")
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + CONFIRM_S_MAX
        while by_zone and (progress := await self._confirm(by_zone)).unconfirmed:
            if loop.time() < ends_s:
                await next_period(_PERIOD_S)
            elif progress.outdated:
                servers = "; ".join(
                    f"{name}: {progress.unconfirmed[name]}" for name in sorted(progress.outdated)
                )
                raise AcmeError(f"not all servers have the TXT record of the challenge: {servers}")
            else:
                return  # if a server does not answer, the CA asks another one

    async def _withdraw(self, records: list[tuple[Name, RRset]]) -> None:
        for zone, rrset in records:
            await self._propose(
                ChangeZone(zone, (RemoveRdatas(rrset),))
            )  # if it fails, the lease ends the record

    async def _propose(self, command: ChangeZone) -> str:
        """Return why the command has failed, or an empty text."""
        outcome = await self._cluster.propose(
            command, actor=self._cluster.status().node, reason="ACME challenge", timeout_s=_PROPOSAL_S
        )
        if not isinstance(outcome, Committed):
            return outcome.detail
        return outcome.result.detail if isinstance(outcome.result, Refused) else ""

    async def _load_certificate(self) -> None:
        self._certificate = await self._in_thread(self._store.load_certificate)
        choose_by_server_name(self._own, self._certificate.served)

    async def _in_thread[T](self, call: Callable[[], T]) -> T:
        return await run_in_own_thread(self, call)

    def _report(self, cause: str) -> None:
        text = f"cannot get a public certificate for {', '.join(self._names)}: {cause}"
        has_expired = False
        if self._certificate is not None:
            ends_at_s = self._certificate.ends_at_s
            has_expired = self._now_s() > ends_at_s
            text += f"; the present certificate {'expired' if has_expired else 'expires'} at {_time_text(ends_at_s)}"
        faults.begin(Fault("acme_failed", "critical" if has_expired else "warning", text))


def _cause_text(error: Exception) -> str:
    """Return a message, which the CA may have written, as one short line."""
    return "".join(filter(str.isprintable, " ".join(str(error)[:_CAUSE_LENGTH_MAX].split())))


def _time_text(at_s: float) -> str:
    return f"{dt.datetime.fromtimestamp(at_s, dt.UTC):%Y-%m-%d %H:%M} UTC"
