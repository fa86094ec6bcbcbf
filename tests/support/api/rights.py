"""The clients of the tables in ``tests/node/api/rights``, their cluster, and the reader of those tables."""

import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from urllib.parse import parse_qsl

import msgspec
from starlette.responses import Response

from node.api.auth.token_sessions import hash_secret
from node.api.dispatch import Dispatcher
from node.api.http.http_types import Operation, Request, Streamed
from node.api.http.routes import find_route
from node.api_types.times import DAY_MS
from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state.apply.classes import CLASS
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.tokens import TOKEN
from node.state.model.class_types import ClientClass
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    DeleteService,
    DeleteZone,
    PutService,
    PutZone,
)
from node.state.model.command_types import (
    AddTokenSession,
    AddUserToken,
    ApiToken,
    PutRRset,
    PutUser,
    RecordTokenUses,
    SignZone,
)
from node.state.model.secondary_types import SecondaryZone
from node.state.state import Accepted, State
from node.zone.dnssec.keys import ZoneKey
from node.zone.name import ROOT, Name, from_text, iter_ancestors
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import RRset, make_rrset, type_from_text
from tests.support.api.fake_cluster import KEYRING, NOW_MS, SEED, SETTINGS, FakeCluster
from tests.support.api.tokens import bearer
from tests.support.api.users import password_hash
from tests.support.repository import ROOT as REPOSITORY

TABLES = Path(REPOSITORY, "tests/node/api/rights")
CUSTOMER_ZONES = ("example.org", "signed.test", "empty.test", "secondary.test", "new.test", "used.example.net")
"""The last two do not exist. The zone example.net has a record at the name of the last one."""
_PRIMARY_ZONES = ("example.org", "signed.test", "empty.test", "example.net", "child.example.org")


def _for_customer(word: str) -> tuple[str, ...]:
    return tuple(f"{word} zone={zone}" for zone in CUSTOMER_ZONES)


TOKEN_SCOPES = {
    "read": ("read",),
    "beat": ("heartbeat",),
    "acme": ("acme",),
    "oper": ("endpoints:operate",),
    "serv": ("services:write",),
    "rec": ("records:write",),
    "write": ("write",),
    "admin": ("admin",),
    "read@": _for_customer("read"),
    "beat@": _for_customer("heartbeat"),
    "acme@": _for_customer("acme"),
    "oper@": _for_customer("endpoints:operate"),
    "serv@": _for_customer("services:write"),
    "rec@": _for_customer("records:write"),
    "write@": _for_customer("write"),
    "rival": ("read", "write zone=example.net"),
    "lab": ("records:write zone=example.org name=**.lab.example.org type=A,AAAA",),
    "name": ("records:write name=*.lab.example.org",),
    "type": ("records:write type=TXT,DNSKEY",),
    "beat1": ("heartbeat name=beat.example.org",),
}
"""The tokens, by the headings of their columns. ``secret_of`` knows the other clients."""
NODE_TOKEN = "between-nodes"
_OTHER_SECRETS = {
    "alice": "qdns_alice/session_1",  # the session of a user with the scopes of write@
    "a/ci": "qdns_alice/ci_1",  # her personal token, with the scopes of rec@
    "root": "qdns_root/session_1",  # the session of a user with the scope admin
    "login": "qdns_admin_2",  # the session of the token admin
    "node": NODE_TOKEN,
}
_VALUES = {
    "A": "192.0.2.{}",
    "AAAA": "2001:db8::{}",
    "TXT": "text{}",
    "NS": "ns{}.example.com.",
    "ALIAS": "old.example.org.",
    "SOA": "ns1.example.org. host.example.org. 200000000{} 3600 600 604800 60",
    "DS": "{} 13 2 " + "ab" * 32,
    "CDS": "{} 13 2 " + "ab" * 32,
    "DNSKEY": "257 3 15 {}" + "A" * 42 + "=",
    "CDNSKEY": "257 3 15 {}" + "A" * 42 + "=",
}
_RECORDS = (
    "old.example.org A",
    "old.lab.example.org A",
    "old.lab.example.org TXT",
    "_acme-challenge.old.example.org TXT",
    "used.example.net A",
    "covert.example.net A",
    "child.example.org NS",
    "step.lab.example.org A",
    "step.example.net A",
    "_acme-challenge.step.example.org TXT",
)


def read_table(file_name: str) -> dict[str, dict[str, str]]:
    """Return the marks of each row, by the headings of the columns.

    A line is ``TITLE | MARKS``, and the first one has the headings. A line without marks has those of the line above.
    """
    lines = [line for line in (TABLES / file_name).read_text().splitlines() if line and line[0] != "#"]
    headings = lines[0].partition("|")[2].split()
    rows: dict[str, dict[str, str]] = {}
    marks: list[str] = []
    for line in lines:
        title, _, cells = line.partition("|")
        title = " ".join(title.split())
        if not title:
            assert cells.split() == headings, line
            continue
        assert title not in rows, title
        marks = cells.split() or marks
        rows[title] = dict(zip(headings, marks, strict=True))
    return rows


def secret_of(client: str) -> str:
    """Return the token or session of a column."""
    # The end is not hexadecimal, so the random secret of a session cannot begin with the secret of its token.
    return _OTHER_SECRETS.get(client) or f"qdns_{_token_name(client)}_secret"


def _token_name(client: str) -> str:
    return client.replace("@", "-customer")


def zone_of(name: str) -> Name:
    """Return the primary zone that has a name."""
    zones = {from_text(zone) for zone in _PRIMARY_ZONES}
    return next(above for above in iter_ancestors(from_text(name)) if above in zones)


def record_text(type_: str, number: int) -> str:
    """Return the data of a record. Those in the cluster have the number 1."""
    return _VALUES[type_].format(number)


def rrset(name: str, type_: str, number: int = 2) -> RRset:
    """Return an RRset with the record of ``record_text``."""
    code = type_from_text(type_)
    return make_rrset(from_text(name), code, 60, [rdata_from_text(code, record_text(type_, number), ROOT)])


def put_service(name: str, check: Check = Check("tcp", 80), address: str = "192.0.2.10") -> PutService:  # noqa: B008
    """Return the command for a service with two endpoints."""
    return PutService(
        Service(from_text(name), zone_of(name), check, (Endpoint(address), Endpoint("192.0.2.11")))
    )


def zone_key(zone: Name, letter: str) -> ZoneKey:
    """Return a fixed key for each letter, because two random keys may have the same tag."""
    return KEYRING.import_key(zone, f"Algorithm: 15 (ED25519)\nPrivateKey: {letter * 42}A=\n")


def state_after(state: State, *commands: Command) -> State:
    """Return the State after commands of an administrator, which must be accepted."""
    cluster = FakeCluster(state)
    for command in commands:
        result = cluster.do(command, "admin")
        assert isinstance(result, Accepted), result
    return cluster.state


@cache
def first_state() -> State:
    """Return a State with all clients, and with zones and services of the customer and of others."""
    signed = from_text("signed.test")
    secret_check = Check("http", 80, headers=(("X-Key", "hunter2"),))
    reused = from_text("empty.test")
    commands: list[Command] = [
        SEED,
        # responses.txt names the log indexes of these changes of an earlier customer: 2 to 6.
        PutZone(reused, SETTINGS),
        ChangeZone(reused, (PutRRset(rrset("former.empty.test", "TXT")),)),
        put_service("former.empty.test", secret_check),
        DeleteService(from_text("former.empty.test")),
        DeleteZone(reused),
        *(PutZone(from_text(zone), SETTINGS) for zone in _PRIMARY_ZONES[1:]),
    ]
    for name, type_ in map(str.split, _RECORDS):
        zone = zone_of(name.removeprefix("child."))  # the delegation is in the zone above
        commands.append(ChangeZone(zone, (PutRRset(rrset(name, type_, 1)),)))
    joint_names = ("joint.example.org", "joint.example.net")
    commands += [
        BatchCommand(
            tuple(ChangeZone(zone_of(name), (PutRRset(rrset(name, "A", 1)),)) for name in joint_names)
        ),
        SignZone(signed, zone_key(signed, "A"), NOW_MS // 1000),
        SECONDARY_ZONE.put(SecondaryZone(from_text("secondary.test"), ("192.0.2.53:53",))),
        CLASS.put(ClientClass("staff", ("203.0.113.0/24",))),
        put_service("www.example.net", secret_check),
        put_service("www.child.example.org"),
        put_service("api.example.org", secret_check),
        put_service("beat.example.org", Check("push", 0, lease_s=60)),
        put_service("beat2.example.org", Check("push", 0, lease_s=60)),
        put_service("beat.example.net", Check("push", 0, lease_s=60)),
    ]
    return state_after(FakeCluster().state, *commands, *_create_clients())


def _create_clients() -> list[Command]:
    def token(name: str, client: str, scopes: tuple[str, ...]) -> ApiToken:
        return ApiToken(name, hash_secret(secret_of(client)), scopes)

    tokens = [token(_token_name(client), client, scopes) for client, scopes in TOKEN_SCOPES.items()]
    return [
        *(TOKEN.put(spec, force=True) for spec in tokens),
        PutUser("alice", TOKEN_SCOPES["write@"], password_hash()),
        PutUser("root", ("admin",), password_hash()),
        AddUserToken("alice", token("session", "alice", ())),
        AddUserToken("alice", token("ci", "a/ci", TOKEN_SCOPES["rec@"])),
        AddUserToken("root", token("session", "root", ())),
        AddTokenSession(hash_secret(secret_of("login")), hash_secret(secret_of("admin")), NOW_MS + DAY_MS),
        # Otherwise the node would record the uses at a random time during a test.
        RecordTokenUses(NOW_MS // DAY_MS, (*(spec.name for spec in tokens), "alice/ci")),
    ]


def changed_tables(before: State, after: State) -> set[str]:
    """Return the tables that differ between two States, without those that any log entry may change."""
    old = msgspec.structs.asdict(before)
    new = msgspec.structs.asdict(after)
    changed = {name for name in old if old[name] is not new[name] and old[name] != new[name]}
    return changed - {
        "index",
        "events",
        "events_next",
        "older_events",
        "audit",
        "long_entries",
        "evaluate_from",
    }


async def send(
    dispatcher: Dispatcher,
    client: str,
    method: str,
    url: str,
    body: object = None,
    *,
    route: Operation | None = None,
    headers: Mapping[str, str] | None = None,
) -> Response | Streamed:
    """Send a request of a column's client straight to the dispatcher, which is much quicker than through ASGI."""
    path, _, query = url.partition("?")
    found, values = (route, {}) if route else find_route(method, path)
    all_headers = {} if client == "none" else bearer(secret_of(client))
    all_headers |= {"Content-Type": "application/json", **(headers or {})}

    async def read_body(_bytes_max: int | None) -> bytes:
        return b"" if body is None else json.dumps(body).encode()

    lower_case = {name.lower(): value for name, value in all_headers.items()}
    request = Request(method, path, found, values, dict(parse_qsl(query)), lower_case, client="127.0.0.1")
    return await dispatcher.respond(request, read_body)
