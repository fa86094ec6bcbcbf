"""The base class of providers with an HTTP API; it turns responses into data or a ``PushError``."""

import asyncio
import email.utils
import json
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any
from xml.etree import ElementTree as ET

import requests
from requests.auth import AuthBase

from node.push.errors import PushError
from node.util.http_client import ConnectionPool, HttpError, Limits, fetch
from node.util.text import one_line
from node.util.threads import run_in_own_thread
from node.zone.name import Name, to_text

CONNECT_TIMEOUT_S = 3.0
READ_TIMEOUT_S = 10.0
DEADLINE_S = 20.0
BODY_BYTES_MAX = 32 * 1024 * 1024
PAGES_MAX = 1_000
RETRY_AFTER_MAX_S = 3_600.0
_MESSAGE_CHARACTERS_MAX = 120
_MESSAGE_KEYS = ("message", "detail", "error", "errors", "cause", "exception", "non_field_errors")
_REFUSED_RECORDS = frozenset({400, 403, 405, 406, 409, 413, 415, 422, 500, 501})
"""Responses to a write that may refuse only its records; the same token has just read the zone."""


@dataclass(frozen=True, slots=True)
class Reply:
    """A successful response, or 404."""

    status: int
    headers: Mapping[str, str]
    data: Any

    @property
    def is_missing(self) -> bool:
        return self.status == 404


class HttpApi:
    """Base class for clients of HTTP APIs."""

    service = ""
    """The name of the service, for messages."""
    url = ""
    """The URL for targets that give none."""

    def __init__(self, url: str, token: str) -> None:
        self._url = (url or self.url).rstrip("/")
        self._headers = {"Accept": "application/json", **self.headers(token)}
        self._auth: AuthBase | None = None
        self._pool = ConnectionPool()

    def headers(self, token: str) -> dict[str, str]:
        """Return the headers of each request, with the token."""
        return {"Authorization": f"Bearer {token}"}

    def parse(self, body: bytes) -> Any:
        """Parse a body. Raises ``ValueError``."""
        return json.loads(body)

    def status_of(self, status: int, data: Any) -> int:  # noqa: ARG002
        """Return the status that counts; some services put the real one into the body."""
        return status

    def close(self) -> None:
        self._pool.close()

    async def call(
        self,
        method: str,
        path: str,
        *,
        zone: Name | None = None,
        query: Mapping[str, Any] | None = None,
        body: Any = None,
    ) -> Reply:
        """Make one request; with ``zone``, a 404 raises an error for the missing zone.

        Raises ``PushError``; its text never holds the token or the URL's query.
        """
        await asyncio.sleep(0)  # an attempt that was cancelled while it made the body must not send it
        try:
            # The request may also wait for the lookup of the host name.
            async with asyncio.timeout(DEADLINE_S):
                response = await run_in_own_thread(self._url, partial(self._request, method, path, query, body))
        except TimeoutError:
            raise self._connection_error(HttpError("timeout", "timed out")) from None
        except HttpError as error:
            raise self._connection_error(error) from None
        reply = self._parse_response(response, is_write=method != "GET")
        if reply.is_missing and zone is not None:
            raise self.no_zone(zone)
        return reply

    async def pages(
        self,
        path: str,
        *,
        zone: Name,
        query: Mapping[str, Any],
        next_page: Callable[[Reply, int], Mapping[str, Any] | None],
    ) -> AsyncIterator[Reply]:
        """Yield the pages of a list; ``next_page`` returns the query parameters of the next page, or None."""
        asked = query
        for number in range(2, PAGES_MAX + 2):
            reply = await self.call("GET", path, zone=zone, query=asked)
            yield reply
            more = next_page(reply, number)
            if more is None:
                return
            asked = {**query, **more}
        raise self.unexpected_response("too many pages")

    @contextmanager
    def parsing(self) -> Iterator[None]:
        """Raise ``PushError`` if a response lacks expected fields."""
        try:
            yield
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            raise self.unexpected_response(type(error).__name__) from None

    def _request(self, method: str, path: str, query: Any, body: Any) -> requests.Response:
        return fetch(
            method,
            f"{self._url}{path}",
            Limits(DEADLINE_S, BODY_BYTES_MAX, CONNECT_TIMEOUT_S, READ_TIMEOUT_S),
            headers=self._headers,
            query=query,
            json=None if isinstance(body, bytes) else body,
            body=body if isinstance(body, bytes) else None,
            auth=self._auth,
            pool=self._pool,
        )

    def _connection_error(self, error: HttpError) -> PushError:
        where = self._location()
        if error.kind == "certificate":
            return PushError("permanent", "certificate", f"the certificate of {where} cannot be verified")
        if error.kind == "timeout":
            return PushError("retryable", "silent", f"{where} did not respond in time")
        if error.kind == "url":
            return PushError("permanent", "url", f"{where} is not a usable URL")
        return PushError("retryable", "unreachable", f"{where} cannot be reached ({error})")

    def _parse_response(self, response: requests.Response, *, is_write: bool) -> Reply:
        raw = response.content
        try:
            data = self.parse(raw) if raw.strip() else None
        except (ValueError, RecursionError):
            data = raw[:_MESSAGE_CHARACTERS_MAX].decode(errors="replace")
        status = self.status_of(response.status_code, data)
        if status == 404 or (200 <= status < 300 and not isinstance(data, str)):
            return Reply(status, dict(response.headers.lower_items()), data)
        error = self.error_of(status, error_message(data), retry_after_s(response.headers))
        if not is_write or status not in _REFUSED_RECORDS:
            raise error
        if status == 403:
            text = (
                f"{self._location()} refuses the change (403){_quote(error_message(data))}; "
                "is the token allowed to change this name?"
            )
            raise PushError("permanent", "refused", text, scope="records")
        error.scope = "records"
        raise error

    def error_of(self, status: int, text: str, wait_s: float = 0.0) -> PushError:
        """Return the error for a status; ``text`` is the message, and ``wait_s`` the delay that it asks for."""
        where = self._location()
        if 200 <= status < 300:
            return PushError("retryable", "garbage", f"{where} sent a response that cannot be read")
        if 300 <= status < 400:
            return PushError(
                "permanent", "redirect", f"{where} redirects to another URL ({status}); set that URL instead"
            )
        if status in (401, 403):
            return PushError(
                "permanent", "token", f"{where} does not accept the token ({status}){_quote(text)}"
            )
        if status == 429:
            waiting = f"; it asks to wait {wait_s:g} s" if wait_s else ""
            return PushError("retryable", "rate", f"{where} reports too many requests{waiting}", wait_s)
        if status == 409:
            return PushError("permanent", "conflict-there", f"{where} reports a conflict (409){_quote(text)}")
        if 400 <= status < 500 or status == 501:
            return PushError("permanent", "rejected", f"{where} rejected a request ({status}){_quote(text)}")
        return PushError("retryable", "server-failure", f"{where} failed ({status}){_quote(text)}", wait_s)

    def no_zone(self, zone: Name) -> PushError:
        text = f"{self._location()} has no zone {to_text(zone)} for this token"
        return PushError("permanent", "no-zone", text, scope="zone")

    def unexpected_response(self, what: str) -> PushError:
        """Return the error for a response that cannot be used."""
        return PushError(
            "retryable", "garbage", f"{self._location()} answered with something unexpected ({what})"
        )

    def _location(self) -> str:
        host = self._url.split("://")[-1].split("/")[0].split("@")[-1]
        return f"{self.service} at {host}"


def error_message(data: Any) -> str:
    """Return the first message in the parsed body of an error; each provider puts it somewhere else."""
    if isinstance(data, str):
        return data
    if isinstance(data, ET.Element):
        texts = [element.text for element in data.iter() if element.text]
        return data.findtext("{*}Error/{*}Message") or "; ".join(texts)
    candidates = []
    if isinstance(data, list):
        candidates = data
    elif isinstance(data, dict):
        candidates = [data.get(key) for key in _MESSAGE_KEYS]
        candidates += [
            value for key, value in data.items() if isinstance(value, list) and key not in _MESSAGE_KEYS
        ]
    for candidate in candidates:
        if message := error_message(candidate):
            return message
    return ""


def retry_after_s(headers: Mapping[str, str]) -> float:
    """Return the delay that the response asks for, in seconds; 0 without one."""
    value = headers.get("Retry-After", "").strip()
    wait_s = 0.0
    if value.isdecimal():
        wait_s = float(value)
    elif value:
        try:
            wait_s = email.utils.parsedate_to_datetime(value).timestamp() - time.time()
        except (ValueError, OverflowError):
            wait_s = 0.0
    elif headers.get("RateLimit-Remaining") == "0" and headers.get("RateLimit-Reset", "").isdecimal():
        wait_s = float(headers["RateLimit-Reset"]) - time.time()
    return min(max(wait_s, 0.0), RETRY_AFTER_MAX_S)


def _quote(text: str) -> str:
    shown = one_line(text, _MESSAGE_CHARACTERS_MAX)
    return f": {shown}" if shown else ""
