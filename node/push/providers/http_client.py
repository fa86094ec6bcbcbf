"""The base class of providers with an HTTP API; it turns responses into data or a ``PushError``."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any
from xml.etree import ElementTree as ET

import requests
from requests.auth import AuthBase

from node.push.errors import PushError, Scope
from node.push.pacing import PacedRequest, Pacer, Rate
from node.util.http_client import ConnectionPool, HttpError, Limits, fetch, retry_after_s
from node.util.text import one_line
from node.util.threads import run_in_own_thread
from node.zone.name import Name, to_text

CONNECT_TIMEOUT_S = 3.0
READ_TIMEOUT_S = 10.0
DEADLINE_S = 20.0
BODY_BYTES_MAX = 32 * 1024 * 1024
PAGES_MAX = 1_000
_MESSAGE_CHARACTERS_MAX = 120
_MESSAGE_KEYS = (
    "error_chain",
    "message",
    "description",
    "detail",
    "error",
    "errors",
    "cause",
    "exception",
    "non_field_errors",
)
_REFUSALS = frozenset({400, 403, 405, 406, 409, 413, 415, 422, 423, 501})
"""Responses that may concern only the records of a write, or the zone of a reading."""


@dataclass(frozen=True, slots=True)
class Reply:
    """A successful response, or 404."""

    status: int
    links: Mapping[str, Mapping[str, str]]
    """The entries of the ``Link`` header by their ``rel``, each with its ``url``."""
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
    rates: Sequence[Rate] = ()
    """The limits that the service publishes."""

    def __init__(self, url: str, token: str) -> None:
        self._url = (url or self.url).rstrip("/")
        self._headers = {"Accept": "application/json", **self.headers(token)}
        self._auth: AuthBase | None = None
        self._pool = ConnectionPool()
        self._zone_paths: dict[Name, str] = {}
        self.pacer = Pacer(self.rates, self.service)

    def headers(self, token: str) -> dict[str, str]:
        """Return the headers of each request, with the token."""
        return {"Authorization": f"Bearer {token}"}

    def parse(self, body: bytes) -> Any:
        """Parse a body. Raises ``ValueError``."""
        return json.loads(body)

    def status_of(self, status: int, data: Any) -> int:  # noqa: ARG002
        """Return the status that counts; some services put the real one into the body."""
        return status

    def is_refusal(self, status: int, data: Any) -> bool:  # noqa: ARG002
        """Return whether the service works, and refuses only this request."""
        return status in _REFUSALS

    def find_wait_s(self, headers: Mapping[str, str]) -> float:
        """Return the seconds that a response asks us to wait, or 0 if it does not say."""
        return retry_after_s(headers)

    async def look_up_path(self, zone: Name) -> str:
        """Ask for the path of a zone, if the service addresses zones by their IDs. Raises ``PushError``."""
        raise NotImplementedError

    async def zone_path(self, zone: Name) -> str:
        """Return the result of ``look_up_path``, which is kept until the zone has an error."""
        if zone not in self._zone_paths:
            self._zone_paths[zone] = await self.look_up_path(zone)
        return self._zone_paths[zone]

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
        """Make one request, within the service's rates; with ``zone``, a 404 raises an error for the missing zone.

        Raises ``PushError``; its text never holds the token or the URL's query.
        """
        request = PacedRequest(zone, is_write=method != "GET")
        while True:
            # This always yields, so an attempt that was cancelled while it made the body does not send it.
            await self.pacer.wait(request)
            response = await self._send(request, partial(self._request, method, path, query, body))
            status, data = self._parse_response(response)
            if status != 429:
                break
            self.pacer.note_refusal(request, self.find_wait_s(response.headers))
        self.pacer.note_response(request)
        await asyncio.sleep(
            0
        )  # a caller that was cancelled during the parsing must store nothing in the client

        is_success = 200 <= status < 300 and not isinstance(data, str)
        if is_success or (status == 404 and zone is None):
            return Reply(status, response.links, data)
        if zone is not None:
            self._zone_paths.pop(zone, None)  # it may have been deleted and created again, with a new ID
            if status == 404:
                raise self.no_zone(zone)
        if self.is_refusal(status, data):
            raise self._refusal_error(status, error_message(data), is_write=request.is_write)
        error = self._status_error(status, error_message(data), retry_after_s(response.headers))
        if request.is_write and status == 500:  # some servers crash over a record that they should refuse
            error.scope = "records"
        raise error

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

    async def _send(self, request: PacedRequest, send: Callable[[], requests.Response]) -> requests.Response:
        try:
            # The request may also wait for the lookup of the host name.
            async with asyncio.timeout(DEADLINE_S):
                return await run_in_own_thread(self._url, send)
        except TimeoutError:
            raise self._connection_error(HttpError("timeout", "timed out")) from None
        except HttpError as error:
            raise self._connection_error(error) from None
        finally:
            self.pacer.note_request(request)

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

    def _parse_response(self, response: requests.Response) -> tuple[int, Any]:
        """Return the status that counts, and the parsed body. A body that cannot be parsed becomes a text."""
        raw = response.content
        try:
            data = self.parse(raw) if raw.strip() else None
        except ValueError, RecursionError:
            data = raw[:_MESSAGE_CHARACTERS_MAX].decode(errors="replace")
        return self.status_of(response.status_code, data), data

    def _refusal_error(self, status: int, message: str, *, is_write: bool) -> PushError:
        where = self._location()
        scope: Scope = "records" if is_write else "zone"
        answer = f"({status}){_quote(message)}"
        if status == 403 and is_write:
            text = f"{where} refuses the change {answer}; is the token allowed to change this name?"
            return PushError("permanent", "refused", text, scope=scope)
        if status == 403:
            return PushError("permanent", "token", f"{where} does not accept the token {answer}", scope=scope)
        if status == 409:
            return PushError("permanent", "conflict-there", f"{where} reports a conflict {answer}", scope=scope)
        return PushError("permanent", "rejected", f"{where} rejected a request {answer}", scope=scope)

    def _status_error(self, status: int, message: str, wait_s: float) -> PushError:
        """Return the error of the whole target for a status; ``wait_s`` is the delay that the response asks for."""
        where = self._location()
        answer = f"({status}){_quote(message)}"
        if 200 <= status < 300:
            return PushError("retryable", "garbage", f"{where} sent a response that cannot be read")
        if 300 <= status < 400:
            return PushError(
                "permanent", "redirect", f"{where} redirects to another URL ({status}); set that URL instead"
            )
        if status == 401:
            return PushError("permanent", "token", f"{where} does not accept the token {answer}")
        if 400 <= status < 500:
            return PushError("permanent", "rejected", f"{where} rejected a request {answer}")
        return PushError("retryable", "server-failure", f"{where} failed {answer}", wait_s)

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


def _quote(text: str) -> str:
    shown = one_line(text, _MESSAGE_CHARACTERS_MAX)
    return f": {shown}" if shown else ""
