"""HTTP and HTTPS checks. They connect only to the endpoint, never to a proxy or to another host."""

import asyncio
import re
from collections.abc import Callable
from functools import lru_cache

from node.health.check import Check
from node.probe.pattern import NotSearched, Patterns
from node.probe.protocols.http_request import HttpRequest, describe_location, encode_request, follow_redirect
from node.probe.protocols.http_response import HttpReader
from node.probe.protocols.tcp import CheckExchange, run_exchange
from node.probe.protocols.tls import NOT_FOR_NAME, expiry_warning, listed_names
from node.probe.protocols.transport import Tls
from node.probe.result import ProbeFailed, Progress
from node.probe.shares import within_share
from node.util.text import pluralize

REDIRECTS_MAX = 10
_SEARCH_EVERY_S = 0.1
"""Seconds that a body may take to end before its beginning is searched."""
_NEEDS_END = re.compile(r"(?<!\\)(?:\\\\)*(?:\$|\\[ZbB]|\(\?!)")
"""Patterns that can match the beginning of a body and not the whole: ``^ok$`` matches the "ok" of "ok: no"."""

_encode_cached = lru_cache(maxsize=16_384)(encode_request)


class HttpProbe:
    """One probe of an endpoint: a request, and those that follow from redirects."""

    def __init__(
        self,
        address: str,
        patterns: Patterns,
        progress: Progress,
        tls_for: Callable[[HttpRequest], Tls],
        refusal: Callable[[Check, str], str | None],
    ) -> None:
        """For the request that follows from a redirect, ``tls_for`` returns the TLS settings, ``refusal`` why it is forbidden."""
        self._refusal = refusal
        self._address = address
        self._patterns = patterns
        self._progress = progress
        self._tls_for = tls_for
        self._advice = ""
        """For a failure that suggests that the endpoint lacks the name that a redirect has led to.

        After any other failure, accepting the redirect would only hide that the application is down.
        """

    async def run(self, request: HttpRequest, tls: Tls | None) -> str:
        """Return the evidence of a good response. Raises ``ProbeFailed`` or ``OSError``."""
        check, first_host = request.check, request.host
        exchange = _HttpExchange(check, _encode_cached(request), self._progress)
        redirects = 0
        while True:
            try:
                await self._fetch(exchange, request.check.port, tls)
            except ProbeFailed as error:
                if str(error).startswith(NOT_FOR_NAME):
                    self._progress.advice = self._advice
                raise
            if (
                request.needs_listed_name
                and request.host != first_host
                and request.host not in exchange.listed_names
            ):
                self._progress.advice = self._advice
                # With *.example.com, the default page would answer for an error page at status.example.com.
                raise ProbeFailed(f"certificate has only a wildcard for {request.host}")
            if not exchange.must_follow():
                break
            with within_share():
                redirect = _describe(exchange.reader, check)
                if redirects == REDIRECTS_MAX:
                    self._progress.advice = (
                        f"if it needs cookies, accept it with expect_status {exchange.reader.status}"
                    )
                    raise ProbeFailed(f"{redirect}: more than {REDIRECTS_MAX} redirects")
                request = self._follow(request, exchange.reader, redirect)
            redirects += 1
            self._progress.redirect = redirect
            self._progress.missing = "no connection"
            tls = self._tls_for(request) if request.check.kind == "https" else None
            exchange = _HttpExchange(request.check, encode_request(request), self._progress)
            exchange.wants_names = request.needs_listed_name
        if 400 <= exchange.reader.status <= 499:
            self._progress.advice = self._advice
        evidence = await self._verify_response(exchange, check)
        return f"{evidence} after {pluralize(redirects, 'redirect')}" if redirects else evidence

    def _follow(self, request: HttpRequest, reader: HttpReader, redirect: str) -> HttpRequest:
        advice = f"if it leads to another server, accept it with expect_status {reader.status}"
        try:
            redirected = follow_redirect(request, reader.status, reader.location, self._address)
        except ProbeFailed as error:
            self._progress.advice = advice
            raise ProbeFailed(f"{redirect}: {error}") from None
        if reason := self._refusal(redirected.check, self._address):
            raise ProbeFailed(f"{redirect}: {reason}")
        if redirected.host not in (request.host, request.host.partition(":")[0]):
            self._advice = advice
        return redirected

    async def _fetch(self, exchange: "_HttpExchange", port: int, tls: Tls | None) -> None:
        """Read the response until it ends, or until an unfinished body has the expected text."""
        pattern = exchange.check.expect_body
        if not pattern or _NEEDS_END.search(pattern):
            await run_exchange(exchange, self._address, port, tls)
            return
        watcher = asyncio.create_task(self._search_unfinished_body(exchange))
        try:
            await run_exchange(exchange, self._address, port, tls)
        finally:
            watcher.cancel()

    async def _search_unfinished_body(self, exchange: "_HttpExchange") -> None:
        """End the exchange once the text has come. Streams never end, and some servers forget the last chunk."""
        while not exchange.has_matched:
            await exchange.has_more_body.wait()
            await asyncio.sleep(_SEARCH_EVERY_S)
            exchange.has_more_body.clear()
            try:
                exchange.has_matched = await self._search(exchange)
            except (ProbeFailed, OSError) as error:
                if not exchange.finished.done():
                    exchange.finished.set_exception(error)
                return
            self._progress.wait_for_endpoint("no match in the unfinished body")
        exchange.succeed("")

    async def _verify_response(self, exchange: "_HttpExchange", check: Check) -> str:
        reader = exchange.reader
        with within_share():
            evidence = _describe(reader, check)
        if not exchange.has_expected_status():
            raise ProbeFailed(evidence)
        if not check.expect_body or exchange.has_matched or await self._search(exchange):
            return evidence
        mismatch = "body does not match"
        if reader.is_cut:
            mismatch += f" in its first {len(reader.body) // 1024} KiB"
        raise ProbeFailed(mismatch if reader.status == 200 else f"{evidence}: {mismatch}")

    async def _search(self, exchange: "_HttpExchange") -> bool:
        check = exchange.check
        with within_share():
            text = exchange.reader.body.decode("utf-8", "replace")
        self._progress.wait_for_node("expect_body not searched")
        try:
            return await self._patterns.search(check.expect_body, text, f"{self._address}:{check.port}")
        except NotSearched as error:
            raise ProbeFailed(str(error), tried=False) from None


def _describe(reader: HttpReader, check: Check) -> str:
    """Return ``HTTP 200``, or ``HTTP 302 to /login``."""
    target = f" to {describe_location(reader.location, check)}" if reader.location else ""
    return f"HTTP {reader.status}{target}"


class _HttpExchange(CheckExchange):
    """Sends one request and reads as much of the response as the check needs."""

    def __init__(self, check: Check, request: bytes, progress: Progress) -> None:
        super().__init__(progress)
        self.check = check
        self.reader = HttpReader(wants_body=bool(check.expect_body), method=check.method.upper())
        self.has_more_body = asyncio.Event()
        self.has_matched = False
        self.wants_names = False
        self.listed_names: set[str] = set()
        """With ``wants_names``, the names in the certificate."""
        self._request = request

    def check_connection(self, transport: asyncio.Transport) -> None:
        if self.check.kind != "https":
            return
        session = transport.get_extra_info("ssl_object")
        if self.wants_names:
            self.listed_names = listed_names(session)
        if self.check.warn_expiry_days:
            self.progress.warning = expiry_warning(session, self.check.warn_expiry_days)

    def begin(self, transport: asyncio.Transport) -> None:
        transport.write(self._request)

    def read(self, data: bytes) -> None:
        size_before = len(self.reader.body)
        try:
            is_complete = self.reader.feed(data)
        except ProbeFailed:
            if not self._is_decided_by_header():  # for a 503, the status says more than a fault in its body
                raise
            is_complete = True
        if is_complete or self._is_decided_by_header():
            self.succeed("")
            return
        self.progress.missing = "no complete answer"
        if len(self.reader.body) > size_before:
            self.has_more_body.set()

    def eof_received(self) -> None:
        if self.finished.done():
            return
        try:
            self.reader.finish()
            self.succeed("")
        except ProbeFailed as error:
            self.fail(str(error))

    def must_follow(self) -> bool:
        if not self.check.follow_redirects or not self.reader.location:
            return False
        # A check that names the status of a redirect, unlike the default 200-399, wants that redirect as its answer.
        return not any(300 <= low <= self.reader.status <= high for low, high in self.check.expect_status)

    def has_expected_status(self) -> bool:
        return any(low <= self.reader.status <= high for low, high in self.check.expect_status)

    def _is_decided_by_header(self) -> bool:
        return bool(self.reader.status) and (self.must_follow() or not self.has_expected_status())
