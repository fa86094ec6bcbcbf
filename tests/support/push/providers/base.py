"""The base of all stand-ins: an account with zones, a log of requests, and an HTTP server."""

import http.server
import json
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

import dns.exception
import dns.name
import dns.rdata
from requests.structures import CaseInsensitiveDict

TOKEN = "a-token-for-tests"
ZONE = "example.org"

Answer = tuple[int, dict[str, str], Any]
Key = tuple[str, str]
RRsets = dict[Key, tuple[Any, list[str]]]


class LoggedRequest(NamedTuple):
    time: float
    method: str
    path: str
    query: dict[str, str]
    status: int
    """The status is 0 if the connection was closed instead."""
    is_throttled: bool


class RefusedRequest(Exception):
    """Ends a request with this response, and undoes its changes of ``rrsets``."""

    def __init__(self, answer: Answer) -> None:
        super().__init__(answer)
        self.answer = answer


class Fake:
    """An account at a provider. A new zone has no records, not even SOA and NS."""

    token = TOKEN
    header = ("Authorization", f"Bearer {TOKEN}")
    prefix = ""
    """The path of the API's URL."""
    types: frozenset[str] = frozenset()
    ttl_min = 0
    ttl_max = 2**31 - 1
    page_rows = 0
    """The largest page of a listing."""

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        self.clock: Callable[[], float] = time.monotonic
        """The source of time for all rates and for the log. Replace it before the first request."""
        self.has_rates = True
        self.zones: dict[str, int] = {}
        """The number of each zone, from which the service derives its ID."""
        self.rrsets: RRsets = {}
        """The RRsets of all zones, as {(name without final dot, type): (TTL, values in the service's syntax)}."""
        self.versions: Counter[str | None] = Counter()
        """The number of changes in each zone, including those that a test makes with ``put``."""
        self.history: list[RRsets] = []
        """A copy of ``rrsets`` after each request that changed them."""
        self.writes = 0
        self.requests: list[str] = []
        self.log: list[LoggedRequest] = []
        self.throttled = 0
        self.next_answers: list[Answer | None] = []
        self.refused_word = ""
        """Every write that mentions it is refused."""
        self._lock = threading.RLock()
        for zone in zones:
            self.add_zone(zone)

    # --- for tests --------------------------------------------------------------------------------

    def add_zone(self, zone: str) -> None:
        """Create a zone; one that exists gets a new ID, as if it had been deleted and created again."""
        self.zones[zone] = max(self.zones.values(), default=0) + 1

    def put(self, name: str, type_: str, ttl: int | None, texts: Sequence[str]) -> None:
        """Replace or delete an RRset without any check."""
        with self._lock:
            self.versions[self.zone_of(name)] += 1
            if texts:
                self.rrsets[name, type_] = (ttl, list(texts))
            else:
                self.rrsets.pop((name, type_), None)

    def served(self, name: str, type_: str) -> tuple[int, list[str]]:
        """Return the TTL and the sorted values that the provider's name servers would send."""
        ttl, texts = self.rrsets.get((name, type_), (0, []))
        return ttl, sorted(texts)

    def limited(self) -> Answer:
        """Return a response for ``next_answers`` that asks to wait 7 seconds, even if the service never says."""
        status, headers, data = self.too_many_requests()
        return status, headers | retry_after(7), data

    @contextmanager
    def running(self) -> Iterator[str]:
        """Serve on loopback; yield the URL for the target."""
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), _handler(self))
        server.daemon_threads = True
        thread = threading.Thread(target=server.serve_forever, args=(0.003,), daemon=True)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}{self.prefix}"
        finally:
            server.shutdown()
            server.server_close()
            thread.join()

    def request(
        self, method: str, path: str, query: Mapping[str, Any], headers: Mapping[str, str], body: bytes | None
    ) -> tuple[int, dict[str, str], bytes]:
        """Answer a request without a socket. Raises ``ConnectionResetError`` for a None in ``next_answers``."""
        answer = self.handle(
            method,
            path.removeprefix(self.prefix),
            {name: str(value) for name, value in query.items()},
            CaseInsensitiveDict(headers),
            self.read_body(body) if body else None,
        )
        if answer is None:
            raise ConnectionResetError
        status, response_headers, data = answer
        content = b"" if data is None else data if isinstance(data, bytes) else json.dumps(data).encode()
        return status, response_headers, content

    def handle(self, method: str, path: str, query: dict[str, str], headers: Any, body: Any) -> Answer | None:
        """Answer a request whose path lacks the prefix and whose body is parsed. None closes the connection."""
        with self._lock:
            path = unquote(path)
            now = self.clock()
            throttled_before = self.throttled
            self.requests.append(f"{method} {path}")
            if self.next_answers:
                answer = self.next_answers.pop(0)
            elif not self.is_allowed(method, path, query, headers, body):
                answer = self.unauthorized()
            else:
                status, own_headers, data = self._answer_within_rates(now, method, path, query, body)
                answer = (status, self.rate_headers(now) | own_headers, data)
            status = answer[0] if answer else 0
            self.log.append(LoggedRequest(now, method, path, query, status, self.throttled > throttled_before))
            return answer

    def _answer_within_rates(
        self, now: float, method: str, path: str, query: dict[str, str], body: Any
    ) -> Answer:
        if self.has_rates and (refusal := self.throttle(now, method, _split(path), body)):
            self.throttled += 1
            return refusal
        if method == "GET":
            return self.answer(method, path, query, body)
        if self.refused_word and self.refused_word in f"{path} {body}":
            return 422, {}, {"message": "not accepted"}
        before = dict(self.rrsets)
        answer = self.answer(method, path, query, body)
        if self.rrsets != before:
            self.writes += 1
            self.history.append(dict(self.rrsets))
        return answer

    def answer(self, method: str, path: str, query: dict[str, str], body: Any) -> Answer:
        """Answer a request that has passed the token and the rates. A refused one changes nothing."""
        saved = None if method == "GET" else self.save()
        try:
            return self.route(method, _split(path), query, body)
        except RefusedRequest as refusal:
            answer = refusal.answer
        except (KeyError, TypeError, ValueError) as error:
            answer = self.invalid(f"a field is missing or malformed: {error!r}")
        vars(self).update(saved or {})
        return answer

    # --- for the services -------------------------------------------------------------------------

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        """Answer a request; ``parts`` are those of its path. Raises ``RefusedRequest``."""
        raise NotImplementedError

    def save(self) -> dict[str, Any]:
        """Return copies of the attributes that a refused request must leave as they are."""
        return {"rrsets": dict(self.rrsets), "versions": self.versions.copy()}

    def throttle(self, now: float, method: str, parts: list[str], body: Any) -> Answer | None:
        """Count a request, and return the response if it exceeds a rate."""
        return None

    def rate_headers(self, now: float) -> dict[str, str]:
        return {}

    def is_allowed(self, method: str, path: str, query: dict[str, str], headers: Any, body: Any) -> bool:
        return bool(headers.get(self.header[0]) == self.header[1])

    def read_body(self, data: bytes) -> Any:
        return json.loads(data)

    def unauthorized(self) -> Answer:
        return 401, {}, {"message": "unauthorized"}

    def too_many_requests(self) -> Answer:
        return 429, {}, {"message": "too many requests"}

    def invalid(self, text: str) -> Answer:
        """Return the service's response to a request with a bad field."""
        return 400, {}, {"message": text}

    def require(self, condition: object, text: str) -> None:
        if not condition:
            raise RefusedRequest(self.invalid(text))

    def require_type(self, type_: str) -> None:
        self.require(type_ in self.types, f"the type {type_} is not supported")

    def require_ttl(self, ttl: int) -> None:
        self.require(
            self.ttl_min <= ttl <= self.ttl_max, f"the TTL must be from {self.ttl_min} to {self.ttl_max}"
        )

    def require_values(self, type_: str, texts: Sequence[str], origin: str | None = None) -> None:
        """Refuse bad or repeated values. Without ``origin``, the names in them need a final dot."""
        rdatas = [parse_value(type_, text, origin) for text in texts]
        self.require(None not in rdatas, f"a value is not valid for the type {type_}")
        self.require(len(set(rdatas)) == len(rdatas), "a value is repeated")
        self.require(type_ != "CNAME" or len(texts) <= 1, "a name can have only one CNAME record")

    def has_cname_conflict(self, name: str, type_: str) -> bool:
        if type_ != "CNAME":
            return (name, "CNAME") in self.rrsets
        return name in self.zones or any(key[0] == name and key[1] != "CNAME" for key in self.rrsets)

    def zone_of(self, name: str) -> str | None:
        """Return the closest zone that contains a name."""
        while name and name not in self.zones:
            name = name.partition(".")[2]
        return name or None

    def zone_with(self, number: int) -> str | None:
        return next((zone for zone, own in self.zones.items() if own == number), None)

    def keys_in(self, zone: str, name: str | None = None, type_: str | None = None) -> list[Key]:
        """Return the sorted keys of a zone's RRsets, or only those with this name or type."""
        return self.select(self.rrsets, zone, name, type_)

    def select(self, keys: Iterable[Key], zone: str, name: str | None, type_: str | None) -> list[Key]:
        return sorted(
            key
            for key in keys
            if key[0].endswith(zone)
            and name in (None, key[0])
            and type_ in (None, key[1])
            and self.zone_of(key[0]) == zone
        )

    def page[Row](
        self, rows: Sequence[Row], query: Mapping[str, str], default_size: int
    ) -> tuple[list[Row], int, int]:
        """Return the rows that ``page`` and ``per_page`` select, the page's number and the number of pages."""
        number = int(query.get("page", 1))
        size = min(int(query.get("per_page", default_size)), self.page_rows)
        self.require(number > 0 and size > 0, "page and per_page must be positive")
        return list(rows[(number - 1) * size : number * size]), number, max(1, math.ceil(len(rows) / size))


def parse_value(type_: str, text: str, origin: str | None = None) -> dns.rdata.Rdata | None:
    """Parse a value in the syntax of zone files; return None if it is not valid."""
    try:
        origin_name = None if origin is None else dns.name.from_text(origin)
        rdata = dns.rdata.from_text("IN", type_, text, origin_name, relativize=False)
        rdata.to_wire()  # this fails for a relative name
    except dns.exception.DNSException:
        return None
    return rdata


def absolute(node: str, zone: str) -> str:
    return zone if node in ("@", "") else f"{node}.{zone}"


def relative(name: str, zone: str, apex: str = "@") -> str:
    return apex if name == zone else name.removesuffix(f".{zone}")


def retry_after(wait_s: float) -> dict[str, str]:
    return {"Retry-After": str(math.ceil(wait_s))}


def unix_time_in(wait_s: float) -> str:
    """Return a time for a header. It is relative to the real time, which is what a client compares it with."""
    return str(math.ceil(time.time() + wait_s))


def _split(path: str) -> list[str]:
    return path.strip("/").split("/")


def _handler(fake: Fake) -> type[http.server.BaseHTTPRequestHandler]:
    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = -1
        disable_nagle_algorithm = True  # else a long response waits 40 ms for a delayed ACK

        def _serve(self) -> None:
            url = urlsplit(self.path)
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            query = dict(parse_qsl(url.query, keep_blank_values=True))
            try:
                status, headers, content = fake.request(self.command, url.path, query, dict(self.headers), body)
            except ConnectionResetError:
                self.close_connection = True
                self.connection.close()
                return
            self.send_response(status)
            for name, value in {"Content-Length": str(len(content)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _serve  # noqa: N815 - the library's names

        def log_message(self, *_: object) -> None:
            pass

    return Handler
