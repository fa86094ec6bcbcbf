"""Whatever the API accepts, every page, list, export and metric can show.

Each seed takes valid writes of every kind, puts one odd value into each, and then reads everything. To try more
seeds, run ``QDNS_ODD_SEEDS=0-99 python -m pytest tests/node/api/test_odd_values.py``.
"""

import base64
import json
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from random import Random
from typing import Any
from urllib.parse import quote, urlencode

import httpx
import msgspec
import pytest

from node.api.http.routes import ROUTES
from node.health.flap_damping import Failback, FlapLimit
from node.notify.chat_text import write_message
from node.notify.mail import build_message
from node.notify.settings import Mail
from node.state.apply.push_targets import TARGET
from node.state.apply.tokens import TOKEN
from node.state.changes import plan
from node.state.model.command import PutZone
from node.state.model.command_types import ApiToken, Target
from node.state.notification import Notification
from node.util.failures import Failures
from node.util.text import has_any
from node.zone.name import format_name, from_text
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api, FakeCluster, service
from tests.support.api.forms import fields
from tests.support.api.tokens import ADMIN, bearer, digest_of
from tests.support.api.users import password_hash
from tests.support.cli.fixtures import RunCommands, fixture_qdns, fixture_run_commands
from tests.support.seeds import read_seeds

__all__ = ["fixture_qdns", "fixture_run_commands"]

WRITES_PER_SEED = 300
MAIL = Mail("127.0.0.1", 380, "none", "dns@example.org", ("ops@example.org",))
NUMBERS = (
    0,
    1,
    -1,
    2**16,
    2**31 - 1,
    2**31,
    2**32,
    253_402_300_800,
    2**53,
    2**63 - 1,
    2**63,
    2**64,
    -(2**63),
    10**30,
)
FRACTIONS = (1e-9, 0.0005, 31_622_400.0, 1e308)
TIMES = (
    "9999-12-31T23:59:59Z",
    "9999-12-31T23:59:59-23:59",
    "0001-01-01T00:00:00+23:59",
    "1970-01-01T00:00:00Z",
    "1969-12-31T23:59:59.999999Z",
    "2030-W01-1T00:00+00:00:01",
)
DURATIONS = ("0s", "1ms", "1w", "366d", "100000d", "999999999999d", "1h30m", "0.001s", "1e9", "nan", "9" * 30)
TEXTS = (
    "",
    " ",
    ".",
    "*",
    "/",
    "a b",
    "a\nb",
    "a\rb",
    "a\x00b",
    "\x1b[2J",
    "a\u2028b",
    "\ud800",
    "\U0001f600",
    "\u0130\xdf",
    "\xb2",
    "xn--",
    "{0}{x}",
    "%s%(",
    "\"'\\",
    "<b>&",
    "[::",
    " is drained",
    "a" * 63,
    "a" * 255,
    "\xe4" * 3_000,
)
SERVICE = "/v1/services/s#.example.org"
RRSET = "/v1/zones/example.org/rrsets/r#.example.org"
POWERDNS = "/api/v1/servers/localhost/zones"
ENDPOINT = {"address": "192.0.2.1", "name": "web", "priority": 1, "weight": 1, "site": "fra", "tags": ["rack"]}
PLAIN_SERVICE = {"healthcheck": "http://{}:80/", "endpoints": ["192.0.2.1", "192.0.2.2", "192.0.2.3"]}


@dataclass(frozen=True)
class Write:
    """A valid write. ``#`` stands for its number, so that no later write replaces its value."""

    method: str
    path: str
    body: Any
    encoding: str = "json"
    """Or ``form`` for the dashboard and etcd, ``query``, ``file`` for a list of words, or ``plan``."""


WRITES = (
    Write(
        "PUT",
        SERVICE,
        {
            "healthcheck": {
                "url": "https://{}:443/",
                "host": "a.test",
                "headers": {"X-A": "b"},
                "expect_body": "ok",
            },
            "endpoints": [ENDPOINT, "192.0.2.2"],
            "ttl": 5,
            "max_answers": 2,
            "interval": "2s",
            "timeout": "1s",
            "recheck": "1s",
            "rise": 2,
            "fall": 2,
            "fail_open": "50%",
            "flap_limit": {"changes": 3, "per": "1m", "hold": "1m"},
            "failback": "1m",
        },
    ),
    Write("PUT", SERVICE, PLAIN_SERVICE | {"healthcheck": "push://60s"}),
    Write("PUT", f"{SERVICE}/endpoints/192.0.2.1", ENDPOINT),
    Write("PUT", f"{SERVICE}/endpoints/192.0.2.1/drain", {"for_s": 60}),
    Write("PUT", f"{SERVICE}/endpoints/192.0.2.1/force", {"for_s": 60, "verdict": "up"}),
    Write("PUT", f"{SERVICE}/failover", {"for_s": 60, "to": "192.0.2.2"}),
    Write("PUT", f"{SERVICE}/maintenance", {"from_at": "2030-01-01T00:00:00Z", "for_s": 60}),
    Write(
        "POST",
        "/v1/overrides",
        {"endpoints": ["s#.example.org/192.0.2.1"], "action": "drain", "from_at": "2030-01-01T00:00:00Z"},
    ),
    Write("POST", "/v1/overrides", {"endpoints": ["s#.example.org/192.0.2.1"], "action": "drain", "for_s": 60}),
    Write("PUT", f"{RRSET}/TXT", {"rdatas": ["text"], "ttl": 60, "comment": "why"}),
    Write("PUT", f"{RRSET}/A", {"rdatas": ["192.0.2.1"], "ttl": 5, "lease_s": 60}),
    Write("PUT", f"{RRSET}/A/for/office", {"rdatas": ["192.0.2.1"], "ttl": 60, "comment": "why"}),
    Write(
        "PUT",
        "/v1/zones/z#.test",
        {"nameservers": ["ns.example.org"], "contact": "dns@example.org", "default_ttl": 60, "negative_ttl": 60}
        | {"refresh_s": 3_600, "retry_s": 600, "expire_s": 864_000},
    ),
    Write(
        "PUT",
        "/v1/zones/f#.test/file",
        ["$TTL", "1h", "\n@ SOA a. b.", 1, 3_600, 600, 864_000, 60, "\n@ NS a.\na", 60, "TXT", "text"],
        "file",
    ),
    Write("PUT", "/v1/zones/c#.test/source", {"primary": ["127.0.0.1:380"]}),
    Write("PUT", "/v1/classes/c#", {"networks": ["10.1.0.0/16"], "sites": ["fra"]}),
    Write("PUT", "/v1/catalogs/catalog#.invalid", {"zones": ["*"], "secondaries": ["127.0.0.1:380"]}),
    Write(
        "PUT",
        "/v1/push/p#",
        {"type": "rfc2136", "server": "127.0.0.1:380", "zones": ["example.org"], "min_interval": "1s"},
    ),
    Write(
        "PUT",
        "/v1/notify/n#",
        {"type": "webhook", "url": "http://127.0.0.1:380/", "events": ["*"], "services": ["*"]},
    ),
    Write("PUT", "/v1/tsig/k#", {"secret": base64.b64encode(bytes(32)).decode(), "grant": ["*.example.org"]}),
    Write("PUT", "/v1/tokens/t#", {"sha256": "#", "scopes": ["read zone=example.org"], "expires_in_s": 60}),
    Write("PUT", "/v1/join-tokens/j#", {"sha256": "#", "expires_in_s": 60, "address": "127.0.0.1"}),
    Write("PUT", "/v1/users/u#", {"scopes": ["read"], "password_hash": "HASH"}),
    Write("PUT", "/v1/quotas/zones/q#.test", {"records": 9, "bytes": 9_000, "services": 9, "leases": 9}),
    Write("PUT", "/v1/quotas/clients/t#", {"writes_per_s": 9, "generated_records": 9}),
    Write("PUT", "/v1/settings", {"also_notify": ["127.0.0.1:380"]}),
    Write("POST", "/v1/acme/present", {"fqdn": "_acme-challenge.a#.example.org", "value": "v" * 43}),
    Write("PUT", "/v2/keys/helix/org/example/e#/TXT", {"value": "text", "ttl": 60}, "form"),
    Write("GET", "/nic/update", {"hostname": "d#.example.org", "myip": "192.0.2.1"}, "query"),
    Write(
        "PATCH",
        f"{POWERDNS}/example.org.",
        {
            "rrsets": [
                {"name": "p#.example.org.", "type": "TXT", "ttl": 60, "changetype": "REPLACE"}
                | {
                    "records": [{"content": '"text"'}],
                    "comments": [{"content": "why", "account": "me", "modified_at": 1}],
                }
            ]
        },
    ),
    Write("POST", POWERDNS, {"name": "p#.test.", "kind": "Native", "serial": 1, "nameservers": ["a.test."]}),
    Write(
        "POST",
        "/external-dns/records",
        {"create": [{"dnsName": "x#.example.org", "recordType": "TXT", "targets": ["text"], "recordTTL": 60}]},
    ),
    Write(
        "POST",
        "/services/s#.example.org",
        {"action": "maintenance", "for": "1h", "from_at": "2030-01-01T00:00", "reason": "why"},
        "form",
    ),
    Write(
        "POST", "/services/s#.example.org", {"action": "drain", "endpoint": "192.0.2.1", "for": "1h"}, "form"
    ),
    Write("POST", "/v1/apply", None, "plan"),
)
"""Their servers are at a closed port of this machine."""
COMMANDS = (
    "status",
    "export",
    "event audit",
    "event list -o csv",
    "record list example.org",
    *(f"{noun} list -o wide" for noun in ("service", "endpoint", "zone", "push", "notify", "token", "tsig")),
    *(f"{noun} list -o wide" for noun in ("user", "class", "catalog", "quota")),
)
NOT_READ = (
    "/nic/",
    "/quorum/",
    "/login",
    "/v1/join?",
    "/v1/trial",
    "/diff",
    "/v1/secondaries",
    "/settings/secondaries",
)
"""These write, or ask other servers."""


def iter_odd_values(value: Any) -> Iterator[Any]:
    """Yield copies of a document, each with one odd value."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from (value | {key: odd} for odd in iter_odd_values(member))
    elif isinstance(value, list):
        for position, item in enumerate(value):
            yield from ([*value[:position], odd, *value[position + 1 :]] for odd in iter_odd_values(item))
    elif isinstance(value, int):
        yield from (*NUMBERS, *FRACTIONS)
    elif str(value).startswith("2030-"):
        yield from (*TIMES, *(time.removesuffix("Z") for time in TIMES))
    elif str(value)[:1].isdigit() and value[-1] in "smh":
        yield from DURATIONS
    elif value == "push://60s":
        yield from (f"push://{duration}" for duration in DURATIONS)
    elif isinstance(value, str):
        yield from (*TEXTS, *(value + text for text in TEXTS))


def iter_odd_plans() -> Iterator[plan.DesiredState]:
    """Yield what ``qdns apply`` sends. It has stored values, which pass no reader of durations."""
    fqdn = from_text("planned.example.org")
    plain = service("192.0.2.1", "192.0.2.2", fqdn=fqdn)
    target = Target("planned", "rfc2136", "127.0.0.1:380", (ZONE,))
    for number in NUMBERS:
        services = [
            *iter_with_number(plain, number),
            *(msgspec.structs.replace(plain, check=check) for check in iter_with_number(plain.check, number)),
            *(
                msgspec.structs.replace(plain, flap_limit=limit)
                for limit in iter_with_number(FlapLimit(), number)
            ),
            msgspec.structs.replace(plain, failback=Failback("after", number)),
            msgspec.structs.replace(plain, timeout_ms=number),
        ]
        yield from (plan.DesiredState(services=(odd,)) for odd in services)
        for settings in iter_with_number(SETTINGS, number):
            yield plan.DesiredState(zones=(PutZone(from_text("planned.test"), settings),))
        if -(2**63) <= number < 2**64:  # the limits of MessagePack
            yield from (
                plan.DesiredState(objects=(TARGET.put(odd),)) for odd in iter_with_number(target, number)
            )


def iter_with_number(struct: Any, number: int) -> Iterator[Any]:
    for name, value in msgspec.structs.asdict(struct).items():
        if type(value) is int:
            yield msgspec.structs.replace(struct, **{name: number})


def send(api: Api, write: Write, body: Any, number: int, reason: str = "") -> httpx.Response:
    path = write.path.replace("#", str(number))
    headers = bearer(ADMIN) | {"Qdns-Reason": quote(reason, safe=' {}%<>&"\\', errors="replace")}
    if "s#." in write.path + str(write.body):
        api.put(SERVICE.replace("#", str(number)), json=PLAIN_SERVICE, headers=headers)
    if write.encoding == "plan":
        return api.call(write.method, path, content=plan.encode(body), headers=headers)

    text = json.dumps(body).replace('"#"', f'"{number:064x}"').replace("#", str(number))
    text = text.replace('"HASH"', json.dumps(password_hash()))
    if write.encoding == "json":
        return api.call(
            write.method, path, content=text, headers=headers | {"Content-Type": "application/json"}
        )
    body = json.loads(text)
    if write.encoding == "file":
        content = " ".join(map(str, body)).encode(errors="surrogatepass")
        return api.call(write.method, path, content=content, headers=headers)
    if path.startswith("/services"):
        body |= fields(api.get("/new-zone", headers=headers))
    encoded = urlencode(body, errors="surrogatepass")
    if write.encoding == "query":
        return api.call(write.method, f"{path}?{encoded}", headers=headers)
    headers["Content-Type"] = "application/x-www-form-urlencoded"
    return api.call(write.method, path, content=encoded, headers=headers)


def iter_paths(cluster: FakeCluster, random: Random) -> Iterator[str]:
    """Yield the paths of all reads, for some of the objects and changes."""
    state = cluster.state
    zones = ["example.org", *map(format_name, random.sample(sorted(state.zones), min(4, len(state.zones))))]
    values = {
        "{zone}": zones,
        "{id}": [f"{zone}." for zone in zones],
        "{fqdn}": list(map(format_name, random.sample(sorted(state.services), min(8, len(state.services))))),
        "{address}": ["192.0.2.1"],
        "{index}": [str(random.randint(1, state.index)) for _ in range(5)],
        "{key...}": ["helix?recursive=true"],
        "{class}": ["office"],
    }
    for route in ROUTES:
        if route.method == "GET" and not has_any(route.pattern, NOT_READ):
            choices = [values.get(part, []) if "{" in part else [part] for part in route.pattern.split("/")]
            is_list = any(parameter.name == "limit" for parameter in route.parameters)
            yield from ("/".join(parts) + "?limit=1000" * is_list for parts in product(*choices))
    yield from (f"/v1/explain?name={fqdn}" for fqdn in values["{fqdn}"])
    yield from ("/v1/search?q=example", "/search?q=example")


@pytest.fixture(name="api")
def _api(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Api:
    """An API that has an administrator, and in which a failed row fails the request."""

    def raise_again(_failures: Failures, _part: str, error: Exception) -> None:
        raise error

    monkeypatch.setattr(Failures, "_note", raise_again)
    monkeypatch.setattr("node.api.auth.authentication.TokenUses.record", lambda *_: None)
    monkeypatch.setenv("QDNS_TOKEN", ADMIN)
    cluster.do(TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of(ADMIN)), ("admin",)), force=True))
    api = Api(cluster)
    api.put("/v1/classes/office", json={"networks": ["10.0.0.0/16"]}, headers=bearer(ADMIN))
    return api


def test_writes_are_valid_without_odd_values(api: Api) -> None:
    responses = [send(api, write, write.body, number) for number, write in enumerate(WRITES) if write.body]
    refused = [f"{response.url.path}: {response.text[-300:]}" for response in responses if response.is_error]
    assert not refused, "\n".join(refused)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", read_seeds("QDNS_ODD_SEEDS", [0]))
def test_whatever_is_accepted_can_be_shown(
    api: Api, cluster: FakeCluster, run_commands: RunCommands, seed: int
) -> None:
    random = Random(seed)
    bodies = [list(iter_odd_values(write.body) if write.body else iter_odd_plans()) for write in WRITES]
    failed = []
    for number in range(WRITES_PER_SEED):
        write = WRITES[number % len(WRITES)]
        body = random.choice(bodies[number % len(WRITES)])
        if send(api, write, body, number, random.choice(TEXTS)).status_code == 500:
            failed.append(f"{write.path} {body!r:.500}")
    for fqdn in sorted(cluster.state.services):
        for is_up in (False, True, False)[: random.randint(0, 3)]:
            cluster.vote("192.0.2.1", is_up, fqdn=fqdn, evidence="refused")

    failed += [
        path for path in iter_paths(cluster, random) if api.get(path, headers=bearer(ADMIN)).status_code == 500
    ]
    results = zip(COMMANDS, run_commands(*COMMANDS), strict=True)
    failed += [
        f"{line}: {result.err}"
        for line, result in results
        if has_any(result.err, ("internal error", "Usage", "refuses the exported file"))
    ]
    for event in cluster.state.events.values():
        notification = Notification("test", event, state=cluster.state)
        notification.data()
        write_message([notification], 2_000, shows_title=True)
        build_message(MAIL, [notification]).as_bytes()
    assert not failed, "\n".join(failed)


@pytest.mark.parametrize("changes", [{"default_ttl": 2**64}, {"negative_ttl": -1}, {"refresh_s": 2**32}])
def test_plan_with_impossible_settings_is_refused(api: Api, changes: dict[str, Any]) -> None:
    desired = plan.DesiredState(zones=(PutZone(ZONE, msgspec.structs.replace(SETTINGS, **changes)),))
    assert api.call("POST", "/v1/apply", content=plan.encode(desired), headers=bearer(ADMIN)).status_code == 422


@pytest.mark.parametrize(("is_stored", "status"), [(False, 422), (True, 200)])
@pytest.mark.parametrize("interval_ms", [-1, 2**62])
def test_plan_may_keep_but_not_set_an_impossible_interval(
    api: Api, cluster: FakeCluster, interval_ms: int, is_stored: bool, status: int
) -> None:
    put = TARGET.put(Target("far", "rfc2136", "127.0.0.1:380", (ZONE,), min_interval_ms=interval_ms))
    if is_stored:
        cluster.do(put)
    content = plan.encode(plan.DesiredState(objects=(put,)))
    assert api.call("POST", "/v1/apply", content=content, headers=bearer(ADMIN)).status_code == status
