"""``explain`` gives the reasons for a response, and agrees with it."""

import struct
from itertools import product
from typing import Any

import dns.message
import msgspec
from hypothesis import example, given, settings
from hypothesis import strategies as st

from node.dns.classes import ClassViews
from node.dns.explain import explain
from node.dns.lookup import lookup
from node.dns.query_types import QueryClient, Send, View
from node.dns.respond import respond
from node.health.check import Check
from node.health.fail_open import read_fail_open
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, Service, parse_endpoint
from node.health.verdict import Rule
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.model.class_types import ClientClass
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    ClearVotes,
    Command,
    DeleteService,
    HealthVote,
    Member,
    PutService,
    PutZone,
    Seed,
    ZoneSettings,
)
from node.state.model.command_types import (
    EndpointKey,
    LeaseRequest,
    PutRRset,
    SetMaintenance,
    SetOverrides,
    Target,
)
from node.state.snapshot import dump, load
from node.state.state import Applied, State
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rdata_text import rdata_from_text, rdata_to_text
from node.zone.rrset import AAAA, CNAME, TXT, A, make_rrset
from tests.support.dns.classes import EU, OFFICE, OTHER, by_site
from tests.support.state.classes import SIGN, for_class, with_classes
from tests.support.state.hosts import put_alias, unchecked
from tests.support.state.machine import rrset
from tests.support.state.strategies import NODES, WWW, ZONE, TimedState, interventions, votes

API = from_text("api.example.org")
ONE = "192.0.2.1"
TWO = "192.0.2.2"
SIX = "2001:db8::3"
ADDRESSES = (ONE, TWO, SIX)
SETTINGS = ZoneSettings((from_text("ns.example.org"),), from_text("host.example.org"))


def put_rrset(name: str, type_: int, text: str, **fields: Any) -> PutRRset:
    rrset = make_rrset(from_text(name), type_, 60, [rdata_from_text(type_, text, ZONE)])
    return PutRRset(msgspec.structs.replace(rrset, **fields))


class ExampleState(TimedState):
    """A state with names of all kinds, and a service with three endpoints."""

    def __init__(self, **fields: Any) -> None:
        super().__init__()
        self.do(
            Seed(tuple(Member(name, site=site) for name, site in zip(NODES, ("fra", "ams", ""), strict=True)))
        )
        self.do(PutZone(ZONE, SETTINGS))
        changes = (
            put_rrset("*.wild.example.org", A, "192.0.2.9"),
            put_rrset("alias.example.org", CNAME, "www.example.org."),
            put_rrset("loop.example.org", CNAME, "pool.example.org."),
            put_rrset("pool.example.org", CNAME, "loop.example.org."),
            put_rrset("a.deep.example.org", TXT, '"x"'),
            put_rrset("off.example.org", TXT, '"x"', disabled=True),
        )
        self.do(ChangeZone(ZONE, changes))
        key = LeaseKey(ZONE, from_text("short.example.org"), TXT)
        self.do(
            ChangeZone(ZONE, (put_rrset("short.example.org", TXT, '"x"'),), leases=(LeaseRequest(key, 90),))
        )
        self.do(TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53", (ZONE,))))
        check = fields.pop("check", Check("tcp", 80))
        self.do(PutService(Service(WWW, ZONE, check, tuple(map(Endpoint, ADDRESSES)), **fields)))

    def try_(self, command: Command, *, allow_empty: bool = False) -> Applied:
        """Apply a command a second after the last one."""
        self.now_ms += 1000
        return super().try_(command, allow_empty=allow_empty)

    def text(self, name: str, type_: int = A) -> str:
        result = explain(self.state, from_text(name), type_)
        endpoint_lines = [line.text for endpoint in result.endpoints for line in endpoint.lines]
        return "\n".join([*(line.text for line in result.lines), *endpoint_lines])


def test_reason_for_name() -> None:
    cluster = ExampleState()
    for name, type_, expected in (
        ("www.example.net", A, "www.example.net is not in any zone of this cluster; its zones: example.org"),
        ("nothing.example.org", A, "nothing.example.org does not exist in the zone example.org ("),
        ("x.wild.example.org", A, "the wildcard *.wild.example.org matches it"),
        ("alias.example.org", A, "it has a CNAME to www.example.org\n"),
        ("loop.example.org", A, "the aliases form a loop"),
        ("deep.example.org", A, "has no records of its own"),
        ("off.example.org", TXT, "1 record of type TXT disabled"),
        ("short.example.org", TXT, "is leased for 90 seconds"),
        ("a.deep.example.org", A, "it has no A records, only TXT"),
    ):
        assert expected in cluster.text(name, type_)


def test_explanation_ends_at_a_cname_to_another_zone() -> None:
    cluster = ExampleState()
    other = from_text("example.net")
    cluster.do(PutZone(other, SETTINGS))
    cluster.do(ChangeZone(other, (put_rrset("shop.example.net", CNAME, "www.example.org."),)))
    result = explain(cluster.state, from_text("shop.example.net"), A)
    assert result.records == ("shop.example.net. CNAME www.example.org.",)
    assert result.endpoints == ()
    assert result.lines[-1].text.startswith("www.example.org is in another zone: the response ends here")


def test_reason_for_withdrawn_endpoint() -> None:
    """Votes, rule, and when it is published again."""
    cluster = ExampleState()
    cluster.cast(ONE, False, "n1", "n2")
    text = cluster.text("alias.example.org")
    for expected in (
        "192.0.2.1 is not published: it is down",
        "not drained, not forced, not in maintenance",
        "verdict down since 2023-11-14",
        "down on 2 of 3 nodes, unknown on 1; the rule is that a majority must say down",
        "▼ n1 fra  HTTP 503",
        "· n3  no vote",
        "fail-open does not apply: 2 of 3 counted endpoints are up, fail_open is 1",
        "within about 4 seconds after it recovers, once enough nodes have each seen 2 successful checks in a row",
        "push target knot does not have it yet",
        "192.0.2.2 is published: it is undecided",
    ):
        assert expected in text, text
    assert "2001:db8::3 is" not in text


def test_reason_for_override() -> None:
    cluster = ExampleState()
    cluster.do(SetOverrides((EndpointKey(WWW, ONE),), "drain", until_ms=1_700_000_600_000))
    assert "drained since" in cluster.text("www.example.org")
    assert "by alice: work, until 2023-11-14 22:23:20 UTC" in cluster.text("www.example.org")
    cluster.do(SetMaintenance(WWW, True))
    assert "it is evaluated again when the maintenance ends" in cluster.text("www.example.org")


def test_reason_for_fail_open_and_kept_verdict() -> None:
    cluster = ExampleState()
    for address in ADDRESSES:
        cluster.cast(address, False)
    assert "fail-open applies: 0 of 3 counted endpoints are up" in cluster.text("www.example.org")
    short_lines = [line.text for line in explain(cluster.state, WWW, A).lines]
    kept = "192.0.2.1, 192.0.2.2, 2001:db8::3 stay published"
    assert f"www.example.org is down: every endpoint is down; {kept}" in short_lines
    assert "192.0.2.1 is published: it is down, but stays published" in cluster.text("www.example.org")
    cluster.do(ClearVotes("n1"))
    cluster.do(ClearVotes("n2"))
    assert "too few votes for a change: the last verdict stays" in cluster.text("www.example.org")


SERVICES = st.builds(
    lambda rule, mode, fail_open, when_down, most, limit, failback, apart, ttl_min, check, selection: {
        "rule": rule,
        "mode": mode,
        "fail_open": fail_open,
        "when_down": when_down,
        "fallback": ("198.51.100.7",) if when_down == "fallback" else (),
        "max_answers": most,
        "flap_limit": limit,
        "failback": failback,
        "separate_families": apart,
        "ttl": 60,
        "ttl_min": ttl_min,
        "check": check,
        "selection": selection,
    },
    st.sampled_from(
        [Rule(), Rule("any"), Rule("all"), Rule("count", 2), Rule("fraction", 60), Rule("regions")]
    ),
    st.sampled_from(["active-active", "active-standby"]),
    st.sampled_from(["0%", "50%", "100%", 1, 2]).map(read_fail_open),
    st.sampled_from(["nodata", "all", "last_good", "fallback"]),
    st.integers(0, 2),
    st.sampled_from([None, FlapLimit(2, 60_000, 10_000)]),
    st.sampled_from([Failback(), Failback("after", 20_000), Failback("manual")]),
    st.booleans(),
    st.sampled_from([0, 1]),
    st.sampled_from([Check("tcp", 80), Check("push", 0)]),
    st.sampled_from(["all", "weighted", "sticky"]),
)
TIMES = st.integers(0, 60).map(lambda seconds: 1_700_000_000_000 + seconds * 1000)
ACTIONS = st.one_of(votes(ADDRESSES), interventions(ADDRESSES, TIMES))
NAMES = ("www", "alias", "loop", "x.wild", "deep", "off", "short", "nothing")


@given(SERVICES, st.lists(ACTIONS, max_size=12))
def test_explain_agrees_with_lookup(fields: dict[str, Any], actions: list[Any]) -> None:
    """Also after a restart from a snapshot."""
    cluster = ExampleState(**fields)
    for action in actions:
        cluster.try_(action)
    restored = load(dump(cluster.state))
    for name in (*(from_text(f"{each}.example.org") for each in NAMES), from_text("www.example.net")):
        for type_ in (A, AAAA, TXT, 255):
            result = explain(cluster.state, name, type_)
            answer = lookup(cluster.state.zones, name, type_)
            assert answer.kind.rcode == result.rcode
            rdatas = {rdata_to_text(each.type, rdata) for each in answer.answer for rdata in each.rdatas}
            assert rdatas == {each.split(" ", 2)[2] for each in result.records}
            if type_ in (A, AAAA):
                published = {each.address for each in result.endpoints if each.published}
                assert published == rdatas & set(ADDRESSES)
            assert explain(restored, name, type_) == result
            assert sent(cluster.state, name, type_) <= rdatas
            assert bool(sent(cluster.state, name, type_)) == bool(rdatas)


def sent(state: State, name: Name, type_: int) -> set[str]:
    """Return the rdatas of a response, which may be a selection of the published ones."""
    view = View(state.zones, True, "n1", classes=ClassViews("n1").of(state))
    answer = dns.message.from_wire(_respond(view, name, type_, OTHER, state.index)).answer
    return {rdata_to_text(each.rdtype, rdata.to_wire()) for each in answer for rdata in each}


# --- generated zones ------------------------------------------------------------------------------

SITES = ("fra", "nyc", "")
POOL_ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1", "2001:db8::2", "lb.example.org")
ENDPOINTS = st.lists(
    st.builds(
        Endpoint,
        st.sampled_from(POOL_ADDRESSES).map(parse_endpoint),
        weight=st.integers(1, 2),
        site=st.sampled_from(SITES),
    ),
    min_size=2,
    max_size=5,
    unique_by=lambda endpoint: endpoint.key,
)
POOLS = st.builds(
    lambda endpoints, **fields: PutService(Service(WWW, ZONE, Check("tcp", 80), tuple(endpoints), **fields)),
    ENDPOINTS,
    prefer=st.sampled_from(["site", "nearest", "none"]),
    selection=st.sampled_from(["all", "weighted", "sticky"]),
)
EXTRAS = (
    CLASS.put(ClientClass("eu", sites=("nyc", "fra"))),
    for_class("office", "www", "A", "10.0.0.1"),
    for_class("us", "@", "A", "10.0.0.2"),
    SIGN,
)
QUESTIONS = (
    *product(("@",), (A, AAAA), (EU, OFFICE, OTHER)),
    *product(("outer", "cname", "x.wild"), (A,), (EU,)),
)


@settings(max_examples=12, deadline=None)
@example(by_site("site"), [], set())
@given(
    POOLS, st.lists(st.sampled_from(EXTRAS), unique_by=id), st.sets(st.sampled_from(POOL_ADDRESSES), max_size=2)
)
def test_explain_has_the_records_that_each_node_sends_to_each_client(
    pool: PutService, extras: list[Command], down: set[str]
) -> None:
    cluster = with_classes(
        ChangeZone(ZONE, (PutRRset(rrset("lb", "A", "192.0.2.8", "192.0.2.9")),)),
        ChangeZone(ZONE, (PutRRset(rrset("*.wild", "CNAME", "www")),)),
        DeleteService(WWW),  # replacing all its IPv4 endpoints would be refused
        pool,
        put_alias(ZONE, ZONE, "www.example.org"),
        unchecked("outer.example.org", "www.example.org"),
        unchecked("cname.example.org", "www.example.org", answer="cname"),
    )
    for command in extras:
        cluster.do(command)
    for node in ("ns1", "ns2"):
        cluster.do(CastVotes(node, tuple(HealthVote(WWW, address, False) for address in sorted(down))))
    members = tuple(Member(f"ns{number}", site=site) for number, site in enumerate(SITES, 1))
    state = msgspec.structs.replace(cluster.state, members=members)
    for member in members:
        view = View(state.zones, True, member.name, classes=ClassViews(member.name).of(state))
        for label, type_, client in QUESTIONS:
            name = from_text(label, ZONE)
            explained = explain(state, name, type_, client, node=member.name)
            is_random = pool.service.selection == "weighted"
            # No endpoint has less than a ninth of the slots, and the slots are the same in every run.
            packets = {_respond(view, name, type_, client, turn) for turn in range(60 if is_random else 1)}
            responses = [dns.message.from_wire(packet) for packet in packets]
            assert {response.rcode() for response in responses} == {explained.rcode}
            assert set(zip(explained.records, explained.ttls, strict=True)) == {
                (f"{answer.name} {answer.rdtype.name} {rdata}", answer.ttl)
                for response in responses
                for answer in response.answer
                for rdata in answer
            }, (member, label, client)


def _respond(view: View, name: Name, type_: int, client: str, turn: int) -> bytes:
    question = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + name + struct.pack("!HH", type_, 1)
    outcome = respond(question, QueryClient(client, "tcp"), view, turn)
    assert isinstance(outcome, Send)
    return outcome.packet
