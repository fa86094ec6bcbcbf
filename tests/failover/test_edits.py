"""A check that was changed behaves like one that was created with the new settings."""

import asyncio
from functools import cache
from typing import Any

import pytest
from msgspec.structs import replace

from node.health.check import Check, Part
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, IpAddress, Service
from node.health.verdict import Rule
from node.state.state import Accepted
from tests.support.probe.probers import run_probers
from tests.support.probe.resolvers import StubResolver
from tests.support.probe.virtual_time import ALONE, REFUSED, World, service

FAILING = "192.0.2.1"
HOST_NAME = "web.example.net"
HTTPS = Check("https", 443)
PARTS = (Part(HTTPS), Part(Check("icmp", 0)))
COMPOSITE = Check("composite", 0, parts=PARTS)
WWW = service("www", FAILING, HOST_NAME, check=HTTPS)

CHECK_VALUES: dict[Check, dict[str, Any]] = {
    HTTPS: {
        "kind": "http",
        "port": 8443,
        "path": "/health",
        "method": "POST",
        "host": "{}",
        "expect_status": ((204, 204),),
        "expect_body": "ok",
        "headers": (("Accept", "text/plain"),),
        "body": "ping",
        "follow_redirects": False,
        "keep_connection": False,
        "credentials": "shop",
        "verify": False,
        "warn_expiry_days": 14,
    },
    Check("tcp", 6379): {"send": "PING", "expect": "PONG"},
    Check("dns", 53): {"query_name": WWW.zone, "query_type": 6, "expect_rcodes": (3,)},
    Check("grpc", 50051): {"tls": True, "grpc_service": "shop"},
    Check("exec", 0, command="queue"): {"command": "disk"},
    Check("push", 0): {"lease_s": 600},
    COMPOSITE: {"parts": PARTS[:1], "min_passing": 1},
}
PART_VALUES: dict[str, Any] = {"check": Check("tcp", 25), "must_pass": True, "observe_only": True}
ENDPOINT_VALUES: dict[str, Any] = {
    "address": IpAddress("192.0.2.3"),
    "probe_address": "192.0.2.3",
    "probe_from": ("ns2",),
}
SERVICE_VALUES: dict[str, Any] = {
    "check": Check("none", 0),
    "endpoints": WWW.endpoints[:1],
    "interval_ms": 1_000,
    "timeout_ms": 500,
    "recheck_ms": 250,
    "rise": 3,
    "fall": 3,
    "rule": Rule("any"),
    "fail_open": FailOpen(100),
    "flap_limit": FlapLimit(2, 60_000, 60_000),
    "failback": Failback("manual"),
    "family": "ipv4",
}
OTHER_SETTINGS = {
    Endpoint: "name priority weight site tags class_addresses",
    Service: (
        "fqdn zone mode prefer selection max_answers ttl ttl_min when_down fallback separate_families answer "
        "pool min_up"
    ),
}
"""These are about names and answers, not about the check."""


def list_edits() -> dict[str, tuple[Service, Service]]:
    """Return for each setting two services that differ only in it."""
    edits = {f"Service.{key}": (WWW, replace(WWW, **{key: value})) for key, value in SERVICE_VALUES.items()}
    for key, value in ENDPOINT_VALUES.items():
        endpoints = (replace(WWW.endpoints[0], **{key: value}), WWW.endpoints[1])
        edits[f"Endpoint.{key}"] = WWW, replace(WWW, endpoints=endpoints)
    for check, values in CHECK_VALUES.items():
        for key, value in values.items():
            changed = replace(check, **{key: value})
            edits[f"Check.{key}"] = service("www", FAILING, check=check), service("www", FAILING, check=changed)
    for key, value in PART_VALUES.items():
        changed = replace(COMPOSITE, parts=(replace(PARTS[0], **{key: value}), PARTS[1]))
        edits[f"Part.{key}"] = service("www", FAILING, check=COMPOSITE), service("www", FAILING, check=changed)
    return edits


EDITS = list_edits()


@cache
def observe_outage(created: Service, saved: Service, nodes: tuple[str, ...]) -> list[object]:
    """Create a service and save it again. Return the probes and the answer of each second of a later outage."""
    world = World(created, nodes=nodes)
    world.loses_hints = True  # or all nodes would vote together, and no rule would differ from another
    resolver = StubResolver()
    resolver.put(HOST_NAME, "192.0.2.2", "2001:db8::2")

    async def script(_):
        await asyncio.sleep(4)
        assert isinstance(world.put(saved), Accepted)
        await asyncio.sleep(6)
        seconds = []
        for second in range(12):
            world.answers = {FAILING: REFUSED} if second < 6 else {}
            world.started.clear()
            await asyncio.sleep(1)
            probes = sorted(
                (probe.node, probe.address, probe.check, probe.timeout_s) for probe in world.started
            )
            seconds.append((probes, world.state.services[saved.fqdn].published))
        return seconds

    return run_probers(world, script, *nodes, resolver=resolver)


@pytest.mark.parametrize("setting", EDITS)
def test_changed_check_is_like_a_new_one(setting):
    old, new = EDITS[setting]
    nodes = ("ns1", "ns2") if setting in ("Service.rule", "Endpoint.probe_from") else ALONE
    assert observe_outage(old, old, nodes) != observe_outage(new, new, nodes)
    assert observe_outage(old, new, nodes) == observe_outage(new, new, nodes)
    assert observe_outage(new, old, nodes) == observe_outage(old, old, nodes)


@pytest.mark.parametrize("table", [Check, Part, Endpoint, Service])
def test_every_setting_is_changed(table):
    unchanged = {key for key in table.__struct_fields__ if f"{table.__name__}.{key}" not in EDITS}
    assert unchanged == set(OTHER_SETTINGS.get(table, "").split())
