"""Validation of services."""

import msgspec
import pytest

from node.health.check import CHECK_KINDS, Check, Part
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, HostName, Service, canonical_address, find_endpoint, service_problem
from node.health.verdict import Rule
from node.zone.name import from_text

FQDN = from_text("www.example.test")
ZONE = from_text("example.test")
HTTP = Check("http", 80)
ENDPOINTS = (Endpoint("192.0.2.1"),)


def build(check=HTTP, endpoints=ENDPOINTS, **fields):
    return Service(**{"fqdn": FQDN, "zone": ZONE, "check": check, "endpoints": tuple(endpoints)} | fields)


def composite(*parts, **fields):
    return Check("composite", 0, parts=tuple(parts), **fields)


GOOD = {
    "http": HTTP,
    "https": Check("https", 443, warn_expiry_days=14),
    "tcp": Check("tcp", 25, expect="220 "),
    "tls": Check("tls", 443, host="other.test"),
    "dns": Check("dns", 53, query_name=ZONE, query_type=6, expect_rcodes=(0, 3)),
    "udp": Check("udp", 123, send="x"),
    "icmp": Check("icmp", 0),
    "grpc": Check("grpc", 50051, grpc_service="shop.Cart", tls=True),
    "exec": Check("exec", 0, command="replication"),
    "push": Check("push", 0, lease_s=30),
    "none": Check("none", 0),
    "composite": composite(
        Part(HTTP, must_pass=True), Part(Check("icmp", 0), observe_only=True), min_passing=1
    ),
}


def test_valid_checks():
    assert sorted(CHECK_KINDS) == sorted(GOOD)
    assert {kind: service_problem(build(check)) for kind, check in GOOD.items()} == dict.fromkeys(GOOD)


def test_encoding():
    for check in GOOD.values():
        service = build(check, [Endpoint("2001:db8::1", probe_address="192.0.2.9")])
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(service), type=Service) == service
        assert isinstance(hash(service.check), int)


BAD = {
    "a name outside the zone": (build(zone=from_text("example.org")), "not inside its zone"),
    "an address twice": (build(endpoints=[Endpoint("192.0.2.1")] * 2), "listed twice"),
    "an address that is none": (build(endpoints=[Endpoint("192.0.2.256")]), "not an IPv4 or IPv6 address"),
    "a host name as an IP address": (build(endpoints=[Endpoint("lb.example.net")]), "is not an IP address"),
    "an IP address as a host name": (build(endpoints=[Endpoint(HostName("192.0.2.1"))]), "is not a host name"),
    "an address with a zone index": (build(endpoints=[Endpoint("fe80::1%eth0")]), "zone index"),
    "an address in another form": (build(endpoints=[Endpoint("2001:DB8::1")]), "must be written 2001:db8::1"),
    "a probe address in another form": (
        build(endpoints=[Endpoint("192.0.2.1", probe_address="2001:db8:0::1")]),
        "must be written 2001:db8::1",
    ),
    "a weight too high": (build(endpoints=[Endpoint("192.0.2.1", weight=2**20)]), "weight must be at most"),
    "a priority of 0": (build(endpoints=[Endpoint("192.0.2.1", priority=0)]), "priority must be at least 1"),
    "too many endpoints": (
        build(endpoints=[Endpoint(f"192.0.{n // 256}.{n % 256}") for n in range(257)]),
        "at most 256",
    ),
    "a tag with a space": (build(endpoints=[Endpoint("192.0.2.1", tags=("rack 7",))]), "a tag is"),
    "a fallback in another form": (build(when_down="fallback", fallback=("2001:DB8::1",)), "must be written"),
    "a rule without its number": (build(rule=Rule("count")), "needs a number"),
    "nodes without a check": (build(Check("none", 0), [Endpoint("192.0.2.1", probe_from=("n1",))]), "no check"),
    "nodes for heartbeats": (
        build(Check("push", 0), [Endpoint("192.0.2.1", probe_from=("n1",))]),
        "heartbeats",
    ),
    "ttl": (build(ttl=0), "ttl"),
    "interval": (build(interval_ms=99), "interval"),
    "timeout": (build(timeout_ms=60_001), "timeout"),
    "recheck": (build(recheck_ms=9), "recheck"),
    "rise": (build(rise=0), "rise"),
    "fall": (build(fall=101), "fall"),
    "fail_open": (build(fail_open=FailOpen(101)), "fail_open"),
    "no port": (build(Check("tcp", 0)), "port must be between 1 and 65535"),
    "a port for ping": (build(Check("icmp", 7)), "has no port"),
    "a status that is none": (build(Check("http", 80, expect_status=((200, 600),))), "expect_status"),
    "a status range upside down": (build(Check("http", 80, expect_status=((300, 200),))), "expect_status"),
    "a line break in a header": (build(Check("http", 80, headers=(("A", "b\r\nC: d"),))), "line breaks"),
    "a line break in the path": (build(Check("http", 80, path="/ HTTP/1.1\n")), "line breaks"),
    "a path that is relative": (build(Check("http", 80, path="health")), "path must begin with /"),
    "a fragment": (build(Check("http", 80, path="/a#b")), "cannot contain #"),
    "a host that is a URL": (build(Check("http", 80, host="http://a/")), '"http://a/" is not a host'),
    "a host with a user": (build(Check("https", 443, host="me@a")), "is not a host"),
    "a method of two words": (build(Check("http", 80, method="GET /x")), '"GET /x" cannot be the method'),
    "a header with a colon": (
        build(Check("http", 80, headers=(("A:", "b"),))),
        "the name of a header can have only",
    ),
    "exec without a command": (build(Check("exec", 0)), "needs the name of a command"),
    "a command without exec": (build(Check("http", 80, command="rm")), "only an exec check"),
    "days of warning": (build(Check("tls", 443, warn_expiry_days=-1)), "warn_expiry"),
    "a query type of 0": (build(Check("dns", 53, query_type=0)), "query type"),
    "no rcode": (build(Check("dns", 53, expect_rcodes=())), "expect_rcodes must have a length of at least 1"),
    "an rcode too high": (build(Check("dns", 53, expect_rcodes=(16,))), "between 0 and 15"),
    "parts of a plain check": (build(Check("http", 80, parts=(Part(HTTP),))), "only a composite"),
    "a composite of nothing": (build(composite()), "1 to 8 parts"),
    "a composite of nine": (build(composite(*[Part(HTTP)] * 9)), "parts must have a length of at most 8"),
    "a composite of composites": (build(composite(Part(composite(Part(HTTP))))), "cannot be part"),
    "more needed than there are": (build(composite(Part(HTTP), min_passing=2)), "2 of 1 part that counts"),
    "nothing that counts": (build(composite(Part(HTTP, observe_only=True))), "needs 0 of 0"),
    "a part that must and must not": (
        build(composite(Part(HTTP, must_pass=True, observe_only=True), Part(HTTP))),
        "for observation only",
    ),
    "a bad part": (build(composite(Part(HTTP), Part(Check("tcp", 0)))), "port must be"),
    "a port of a composite": (build(Check("composite", 80, parts=(Part(HTTP),))), "has no port"),
}


@pytest.mark.parametrize("name", BAD)
def test_problems(name):
    service, message = BAD[name]
    assert message in (service_problem(service) or "")


def test_limits():
    low = build(ttl=1, interval_ms=100, timeout_ms=10, recheck_ms=10, rise=1, fall=1, fail_open=FailOpen(100))
    high = build(
        ttl=604_800, interval_ms=86_400_000, timeout_ms=60_000, rise=100, fall=100, fail_open=FailOpen(0)
    )
    assert service_problem(low) is None
    assert service_problem(high) is None
    assert service_problem(build(endpoints=())) is None
    assert service_problem(build(fail_open=FailOpen(256, "endpoints"))) is None


def test_canonical_address():
    assert canonical_address("2001:0DB8:0:0::0001") == "2001:db8::1"
    assert canonical_address("192.0.2.1") == "192.0.2.1"


def test_find_endpoint():
    service = build(endpoints=[Endpoint("192.0.2.1", name="one")])
    assert find_endpoint(service, "192.0.2.1").name == "one"
    assert find_endpoint(service, "192.0.2.2") is None
