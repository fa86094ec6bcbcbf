"""Walks all routes and forms with long values of the kinds that make parsers quadratic."""

import asyncio
import json
import re
import threading
import unicodedata
from collections.abc import Callable, Iterator
from itertools import cycle, repeat
from typing import Any
from urllib.parse import quote, urlencode

import dns.name
import dns.ttl
import httpx
import idna
import msgspec
import pytest
from msgspec.structs import replace

from node.api.http.body_budget import LIMITED_BYTES_MAX, PUBLIC_BYTES_MAX, body_bytes_max
from node.api.http.field_limits import DEPTH_MAX, FIELD_CHARACTERS_MAX, HEAD_CHARACTERS_MAX
from node.api.http.http_types import Identity
from node.api.http.routes import ROUTES, Route
from node.api.v1 import zone_files, zone_imports
from node.health.check import Check
from node.probe.protocols.http_request import HttpRequest, follow_redirect
from node.probe.result import ProbeFailed
from node.state.apply.tokens import TOKEN
from node.state.changes.plan import DesiredState, encode
from node.state.model.command_types import ApiToken, PutUser
from node.util import cancellation, passwords
from node.util.addresses import parse_url
from node.zone.files import zone_file_entries
from node.zone.files.zone_file_entries import GENERATE_CHARACTERS_MAX
from node.zone.rdata_text import RDATA_CHARACTERS_MAX
from tests.support.api.fake_cluster import Api, FakeCluster, service
from tests.support.api.forms import fields
from tests.support.api.tokens import ADMIN, SECRET, bearer, digest_of
from tests.support.api.users import password_hash, session_of
from tests.support.long_values import KINDS, long_value

FILE = "/v1/zones/example.org/file"
TXT = "/v1/zones/example.org/rrsets/a.example.org/TXT"
SEGMENTS = {
    "zone": "example.org",
    "id": "example.org.",
    "fqdn": "www.example.org",
    "name": "a.example.org",
    "type": "MX",
    "address": "192.0.2.10",
    "key...": "helix/org/example/a/TXT",
}
HEADERS = (
    "Authorization",
    "X-API-Key",
    "Cookie",
    "Host",
    "Origin",
    "If-Match",
    "Idempotency-Key",
    "Qdns-Confirmation",
)
PARAMETERS = ("name", "q", "zone", "hostname", "myip", "value", "code", "state")
"""For the routes that do not declare theirs."""
FORM_FIELDS = (
    "name",
    "zone",
    "fqdn",
    "type",
    "ttl",
    "rdatas",
    "address",
    "endpoints",
    "nameservers",
    "contact",
    "scopes",
    "record",
    "value",
    "user",
    "password",
    "token",
    "code",
    "confirmation",
)
LONG_FIELD = re.compile(rb'(rdatas|add|remove|targets|zone|data)(":|=)')
"""Records and files have higher limits."""
WRITES = [route for route in ROUTES if route.method != "GET"]
WAIT_S = 30


@pytest.fixture(name="api")
def _api(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Api:
    """An API with a limited token, an administrator's token and a user, whom no quota slows down."""
    monkeypatch.setattr("node.api.auth.authentication.TokenUses.record", lambda *_: None)
    monkeypatch.setattr("node.api.client_time.processor_share", lambda *_: 100.0)
    monkeypatch.setattr("node.cluster.write_rates.WriteRates.wait_s", lambda *_: 0.0)
    monkeypatch.setattr("node.api.context.AttemptCounter.wait_s", lambda *_: 0)
    for name, secret, scope in (("admin", ADMIN, "admin"), ("shop", SECRET, "write")):
        cluster.do(TOKEN.put(ApiToken(name, bytes.fromhex(digest_of(secret)), (scope,)), force=True))
    cluster.do(PutUser("alice", ("write",), password_hash()))
    api = Api(cluster)
    assert api.put("/v1/zones/example.org/dnssec", json={}, headers=bearer(ADMIN)).is_success
    return api


@pytest.fixture(autouse=True)
def _expensive_functions_get_short_values(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    long_calls: list[str] = []

    def watch(owner: object, name: str, position: int) -> None:
        function = getattr(owner, name)

        def watched(*arguments: Any, **options: Any) -> Any:
            if len(arguments[position]) > GENERATE_CHARACTERS_MAX:
                long_calls.append(name)
                raise AssertionError(f"{name} got a long value")
            return function(*arguments, **options)

        monkeypatch.setattr(owner, name, watched)

    watch(unicodedata, "normalize", 1)
    watch(idna, "encode", 0)
    watch(dns.name, "from_text", 0)
    watch(dns.ttl, "from_text", 0)
    watch(zone_file_entries, "_fill_template", 0)
    yield
    assert long_calls == []


def path_of(route: Route, **values: str) -> str:
    parts = route.pattern.split("/")
    return "/".join((SEGMENTS | values).get(part[1:-1], "1") if "{" in part else part for part in parts)


def secret_for(route: Route) -> str:
    """Return the limited token if it may use the route."""
    return SECRET if Identity("shop", ("write",)).has_scope(route.scope or "read") else ADMIN


Case = tuple[Route, str, dict[str, Any]]
"""A route, a URL, and the options of the request."""


def send_all(api: Api, cases: Iterator[Case], check: Callable[[Route, httpx.Response], bool]) -> list[str]:
    """Send each request to the same State; return those that fail the check, or that are refused and change it."""
    state = api.cluster.state

    async def walk(client: httpx.AsyncClient) -> list[str]:
        failures = []
        for route, url, options in cases:
            headers = bearer(secret_for(route)) | options.pop("headers", {})
            response = await client.request(route.method, url, headers=headers, **options)
            has_changed = api.cluster.state.zones != state.zones or api.cluster.state.events != state.events
            if not check(route, response) or (response.is_error and has_changed):
                failures.append(f"{route.method} {url[:80]}: {response.status_code} {response.text[:200]}")
            api.cluster.state = state
        return failures

    return list(api.run(walk))


def names_limit(response: httpx.Response, limit: int) -> bool:
    """Return whether a response rejects the request and mentions the limit.

    DynDNS gives the reason in a header instead of the body. Its clients and external-dns exit after a 4xx.
    """
    text = response.text + response.headers.get("Qdns-Warning", "")
    asks_for_retry = response.url.path.startswith("/external-dns") or response.text == "dnserr\n"
    # PowerDNS-Admin takes 422 after a deletion for success.
    is_deletion_of_powerdns = response.request.method == "DELETE" and response.url.path.startswith("/api/v1/")
    statuses = (503,) if asks_for_retry else (413, 412 if is_deletion_of_powerdns else 422)
    return response.status_code in statuses and f" {limit} " in text.replace('"', " ").replace("<", " ")


def iter_heads(values: Iterator[str]) -> Iterator[Case]:
    """Yield a request with the next value for each path segment, query parameter and header of each route."""
    for route in ROUTES:
        path = path_of(route)
        for part in route.pattern.split("/"):
            if "{" in part:
                yield route, path_of(route, **{part[1:-1]: quote(next(values), safe="")}), {}
        declared = [parameter.name for parameter in route.parameters]
        for name in declared if route.pattern.startswith("/v1/") else PARAMETERS:
            yield route, f"{path}?{urlencode({name: next(values)})}", {}
        for name in HEADERS:
            prefix = {"Authorization": "Basic ", "Cookie": "qdns_token="}.get(name, "")
            yield route, path, {"headers": {name: (prefix + next(values)).encode()}}


def test_long_paths_parameters_and_headers_are_refused(api: Api) -> None:
    values = repeat(long_value("digits", HEAD_CHARACTERS_MAX + 1))
    assert (
        send_all(api, iter_heads(values), lambda _, response: names_limit(response, HEAD_CHARACTERS_MAX)) == []
    )


def test_shorter_paths_parameters_and_headers_reach_no_expensive_function(api: Api) -> None:
    values = cycle(long_value(kind, GENERATE_CHARACTERS_MAX + 1) for kind in KINDS)
    assert send_all(api, iter_heads(values), lambda _, response: response.status_code != 500) == []


def test_bodies_of_limited_clients_and_strangers_have_at_most_1_mib(api: Api) -> None:
    def is_refused(route: Route, response: httpx.Response) -> bool:
        limit = body_bytes_max(route, Identity("shop", ("write",))) or api.settings.body_bytes_max
        return limit <= LIMITED_BYTES_MAX and names_limit(response, limit)

    content = bytes(LIMITED_BYTES_MAX + 1)
    cases = ((route, path_of(route), {"content": content}) for route in WRITES if secret_for(route) == SECRET)
    assert send_all(api, cases, is_refused) == []


def iter_documents(shape: msgspec.inspect.Type, value: str, depth: int = 0) -> Iterator[object]:
    """Yield a document for each place of a model that has a string, with the value there."""
    match shape:
        case msgspec.inspect.Metadata():
            yield from iter_documents(shape.type, value, depth)
        case msgspec.inspect.UnionType():
            for member in shape.types:
                yield from iter_documents(member, value, depth)
        case msgspec.inspect.CollectionType():
            yield from ([item] for item in iter_documents(shape.item_type, value, depth))
        case msgspec.inspect.StructType() if depth < 3:
            for field in shape.fields:
                yield from ({field.encode_name: item} for item in iter_documents(field.type, value, depth + 1))
        case msgspec.inspect.StrType() | msgspec.inspect.BytesType() | msgspec.inspect.AnyType():
            yield value


def iter_bodies(api: Api, values: Iterator[str]) -> Iterator[Case]:
    """Yield a request with the next value for each field of each JSON body and form."""
    forms = {secret: fields(api.get("/new-zone", headers=bearer(secret))) for secret in (SECRET, ADMIN)}

    def iter_cases() -> Iterator[Case]:
        for route in WRITES:
            path = path_of(route)
            if route.body is not None:
                for document in iter_documents(msgspec.inspect.type_info(route.body), "VALUE"):
                    text = json.dumps(document).replace('"VALUE"', json.dumps(next(values), ensure_ascii=False))
                    yield route, path, {"content": text.encode()}
            elif route.is_form or route.scope is None or route.pattern.startswith("/v2/"):
                for name in FORM_FIELDS:
                    yield route, path, {"data": forms[secret_for(route)] | {name: next(values)}}

    return iter_cases()


def test_long_fields_are_refused(api: Api) -> None:
    def is_refused(route: Route, response: httpx.Response) -> bool:
        content = response.request.content
        if LONG_FIELD.search(content):
            return response.status_code != 500
        limit = body_bytes_max(route, Identity("admin", ("admin",))) or api.settings.body_bytes_max
        return names_limit(response, limit if len(content) > limit else FIELD_CHARACTERS_MAX)

    values = cycle(long_value(kind, FIELD_CHARACTERS_MAX + 1) for kind in KINDS)
    assert send_all(api, iter_bodies(api, values), is_refused) == []


def test_shorter_fields_reach_no_expensive_function(api: Api) -> None:
    values = cycle(long_value(kind, PUBLIC_BYTES_MAX - 500) for kind in KINDS)
    assert send_all(api, iter_bodies(api, values), lambda _, response: response.status_code != 500) == []


@pytest.mark.parametrize("depth", [DEPTH_MAX + 2, 2_000])
def test_deep_nesting_is_refused(api: Api, depth: int) -> None:
    routes = [route for route in WRITES if route.body is not None and route.scope is not None]
    cases = ((route, path_of(route), {"content": b"[" * depth + b"]" * depth}) for route in routes)
    assert send_all(api, cases, lambda _, response: names_limit(response, DEPTH_MAX)) == []


@pytest.mark.parametrize("kind", KINDS)
def test_long_words_in_records_reach_no_expensive_function(api: Api, kind: str) -> None:
    value = long_value(kind, 5_000) + "w"
    index = api.cluster.state.index
    lines = ("{} A 192.0.2.1", "a {} A 192.0.2.1", "a MX 1 {}", "@ SOA a b 1 {} 1 1 1", "$TTL {}", "$ORIGIN {}")
    for line in (*lines, "$GENERATE 1-9 a$ TXT {}"):
        assert api.put(FILE, content=line.format(value), headers=bearer(SECRET)).status_code == 422, line
    rrset = "/v1/zones/example.org/rrsets/a.example.org/CNAME"
    assert api.put(rrset, json={"rdatas": [value]}, headers=bearer(SECRET)).status_code == 422
    assert api.cluster.state.index == index


@pytest.mark.parametrize("data", ["${" * 250_000, "${0,255}" * 100], ids=["line", "record"])
def test_long_generate_is_refused(api: Api, data: str) -> None:
    file = f"$GENERATE 1-9 a$ TXT {data}"
    assert names_limit(api.put(FILE, content=file, headers=bearer(SECRET)), GENERATE_CHARACTERS_MAX)


def test_unclosed_brace_in_generate_is_an_error(api: Api) -> None:
    response = api.put(FILE, content="$GENERATE 1-9 a$ TXT ${${1", headers=bearer(SECRET))
    assert "is not ${OFFSET,WIDTH,BASE}" in response.text


def test_long_fields_in_lines_of_json_are_refused(api: Api) -> None:
    value = long_value("combining marks", FIELD_CHARACTERS_MAX + 1)
    line = {"zone": "example.org", "file": "", "services": [{"healthcheck": value}]}
    assert names_limit(api.put("/v1/zone-files", json=line, headers=bearer(SECRET)), FIELD_CHARACTERS_MAX)
    plan = encode(DesiredState(services=(replace(service("192.0.2.1"), check=Check("http", 80, path=value)),)))
    assert names_limit(api.call("POST", "/v1/plan", content=plan, headers=bearer(SECRET)), FIELD_CHARACTERS_MAX)


@pytest.mark.parametrize(
    ("length", "limit"), [(3_000, passwords.BYTES_MAX), (FIELD_CHARACTERS_MAX + 1, FIELD_CHARACTERS_MAX)]
)
def test_long_confirmation_is_refused(api: Api, length: int, limit: int) -> None:
    headers = {"Cookie": f"qdns_token={session_of(api)}"}
    form = fields(api.get("/new-zone", headers=headers), confirmation=long_value("combining marks", length))
    assert names_limit(api.call("POST", "/new-zone", data=form, headers=headers), limit)


def test_long_password_is_not_normalized() -> None:
    password = long_value("combining marks", 3_000)
    assert not passwords.is_password(password, password_hash())
    assert passwords.password_problem(password) == passwords.TOO_LONG


@pytest.mark.parametrize(
    ("method", "path"), [("PUT", FILE), ("PUT", "/v1/zone-files"), ("POST", "/v1/apply"), ("POST", "/new-zone")]
)
def test_refusal_of_a_large_file_says_what_to_do(api: Api, method: str, path: str) -> None:
    response = api.call(method, path, content=bytes(LIMITED_BYTES_MAX + 1), headers=bearer(SECRET))
    assert names_limit(response, LIMITED_BYTES_MAX)
    assert "an administrator must run qdns import" in response.text


def test_administrator_may_send_a_large_file(api: Api) -> None:
    file = b"; a comment\n" * 100_000 + b"a A 192.0.2.1\n"
    assert api.put(FILE, content=file, headers=bearer(ADMIN)).status_code == 200


def test_powerdns_client_may_send_a_long_zone_file(api: Api) -> None:
    file = "; a comment\n" * 10_000 + "@ 60 NS ns.example.\n"
    body = {"name": "new.test.", "kind": "Native", "zone": file}
    response = api.call("POST", "/api/v1/servers/localhost/zones", json=body, headers=bearer(SECRET))
    assert response.status_code == 201, response.text


def test_longest_records_are_accepted(api: Api) -> None:
    escaped = " ".join(['"' + "\\200" * 255 + '"'] * 250)
    assert api.put(TXT, json={"rdatas": [escaped]}, headers=bearer(SECRET)).status_code == 200
    assert api.put(FILE, content=f"b TXT {escaped}", headers=bearer(SECRET)).status_code == 200
    too_long = api.put(TXT, json={"rdatas": ["a" * (RDATA_CHARACTERS_MAX + 1)]}, headers=bearer(SECRET))
    assert names_limit(too_long, RDATA_CHARACTERS_MAX)


@pytest.mark.parametrize(
    ("path", "module", "step"), [(FILE, zone_files, "plan_file"), ("/v1/zone-files", zone_imports, "_plan_all")]
)
def test_import_ends_when_its_client_leaves(
    api: Api, monkeypatch: pytest.MonkeyPatch, path: str, module: object, step: str
) -> None:
    has_begun = threading.Event()
    has_ended = threading.Event()
    gives_up = threading.Event()

    def endless(*_: object) -> None:
        has_begun.set()
        try:
            while not gives_up.is_set():
                cancellation.raise_if_cancelled()
        finally:
            has_ended.set()

    async def disconnect(_receive: object) -> None:
        await asyncio.to_thread(has_begun.wait, WAIT_S)

    async def work(client: httpx.AsyncClient) -> bool:
        request = asyncio.create_task(client.put(path, content=b"", headers=bearer(ADMIN)))
        was_ended = await asyncio.to_thread(has_ended.wait, WAIT_S)
        gives_up.set()
        await request
        return was_ended

    monkeypatch.setattr(module, step, endless)
    monkeypatch.setattr("node.api.app._wait_disconnected", disconnect)
    assert api.run(work)


def test_only_imports_of_limited_clients_have_a_time_limit(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cancellation, "SLICE_S", 0.0)
    monkeypatch.setattr(cancellation, "WORK_S_MAX", 0.0)
    assert "processor time" in api.put(FILE, content="a A 192.0.2.1", headers=bearer(SECRET)).text
    assert api.put(FILE, content="a A 192.0.2.1", headers=bearer(ADMIN)).status_code == 200


@pytest.mark.parametrize(("header", "status"), [("Origin", 403), ("Referer", 303)])
def test_long_host_in_a_header_is_not_normalized(api: Api, header: str, status: int) -> None:
    url = f"http://{long_value('combining marks', 3_000)}"
    response = api.call("POST", "/login", data={"token": SECRET}, headers={header: url.encode()})
    assert response.status_code == status


def test_long_host_in_a_url_is_not_normalized() -> None:
    with pytest.raises(ValueError, match="not a URL"):
        parse_url(f"http://{long_value('combining marks', 3_000)}")


def test_long_host_header_of_a_check_is_not_normalized_after_a_redirect() -> None:
    check = Check("http", 80, headers=(("Host", long_value("combining marks", 3_000)),))
    with pytest.raises(ProbeFailed, match="longer than 4 KiB"):
        follow_redirect(HttpRequest(check, "example.org"), 302, "/new", "192.0.2.1")


def test_long_patterns_of_endpoints_are_refused(api: Api) -> None:
    pattern = long_value("brackets", 600)
    headers = bearer(SECRET)
    body = {"endpoints": [f"{pattern}/*"], "action": "drain"}
    assert "at most 510" in api.call("POST", "/v1/overrides", json=body, headers=headers).text
    failover = api.put("/v1/services/www.example.org/failover", json={"to": pattern}, headers=headers)
    assert "at most 510" in failover.text


@pytest.mark.parametrize("altitude", ["inf", "1e30"])
def test_huge_number_in_a_record_is_refused(api: Api, altitude: str) -> None:
    assert api.put(FILE, content=f"a LOC 1 N 1 E {altitude}", headers=bearer(SECRET)).status_code == 422
