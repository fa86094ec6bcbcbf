"""Months in the life of two signed zones, by clocks that jump: a resolver never finds a bogus response."""

import os
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from node.state.apply.signing import PASS_STEPS
from tests.live.dnssec.validators import Unbound, missing
from tests.live.loaded_cluster import Clocks
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import DNS_PORT, Nodes, three_nodes
from tests.support.wait import wait_until

DAYS = int(os.environ.get("QDNS_DNSSEC_DAYS", "12"))
STEP_DAYS = 3
OUTAGE_DAYS = 9
DAY_S = 86_400
pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.timeout(600 + 10 * DAYS),
    pytest.mark.xdist_group("dnssec"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(bool(missing()), reason=f"not installed: {', '.join(missing())}"),
]

PARENT = "example.org"
CHILD = "sub.example.org"
PORT = 5303
RESOLVER = 9
"""Number of the resolver's clock."""


@dataclass
class World:
    """Three nodes, a resolver, and their clocks."""

    nodes: Nodes
    unbound: Unbound
    clocks: Clocks
    days: int = 0

    def move(self, days: int) -> None:
        """Let all clocks jump."""
        self.days += days
        for number in (*self.nodes.numbers, RESOLVER):
            self.clocks.move(number, self.days * DAY_S)

    def check(self) -> None:
        """Require valid responses from both zones."""
        for name in (f"ns1.{PARENT}", f"no.{PARENT}", f"www.{CHILD}", f"no.{CHILD}", f"x.y.{CHILD}"):
            for type_ in ("A", "TXT"):
                found = self.unbound.ask(name, type_)
                assert found == "secure", (
                    f"day {self.days}: {name} {type_}: {found}\n{self.unbound.log()[-2000:]}"
                )

    def wait_renewed(self) -> None:
        """Wait until the leader has looked after the signatures at the present time."""
        end = datetime.fromtimestamp(time.time() + (self.days + 9) * DAY_S, UTC).isoformat()
        for zone in (PARENT, CHILD):
            wait_until(lambda z=zone: self.status(z)["signatures_end_at"] > end, f"{zone} has new signatures")
        self.wait_answered()

    def wait_answered(self) -> None:
        """Wait until all nodes answer with what the first has applied: the resolver may ask any of them."""

        def has_serial_everywhere(zone: str) -> bool:
            serial = self.nodes.api("GET", 1, f"/v1/zones/{zone}").json()["serial"]
            answers = [self.nodes.answer(number, zone, "SOA") for number in self.nodes.numbers]
            return all(answer and int(answer.pop().split()[2]) == serial for answer in answers)

        for zone in (PARENT, CHILD):
            wait_until(partial(has_serial_everywhere, zone), f"all nodes answer with the serial of {zone}")

    def status(self, zone: str) -> dict[str, Any]:
        """Return how a zone is signed."""
        row: dict[str, Any] = self.nodes.api("GET", 1, f"/v1/zones/{zone}/dnssec").json()
        return row

    def step(self) -> str:
        """Wait until the leader has taken the steps of the child's key that are due, and return the present one."""

        def is_waiting() -> bool:
            status = self.status(CHILD)
            now = datetime.fromtimestamp(time.time() + self.days * DAY_S, UTC).isoformat()
            is_overdue = bool(status["next_at"]) and status["next_at"] <= now
            return not is_overdue and status["step"] not in PASS_STEPS

        wait_until(is_waiting, "no step of the key is due")
        return str(self.status(CHILD)["step"])

    def replace_leader(self) -> None:
        """Kill the leader, so that another one starts its work at the new time."""
        leader = self.nodes.leader()
        self.nodes.kill(leader)
        self.nodes.leader(set(self.nodes.numbers) - {leader})
        self.nodes.start(leader)
        self.nodes.wait_ready()


@pytest.fixture(name="world")
def _world(tmp_path: Path) -> Iterator[World]:
    tmp_path.chmod(0o755)
    secret = tmp_path / "secret"
    secret.write_text("s" * 40)
    secret.chmod(0o600)
    clocks = Clocks(tmp_path)
    with three_nodes(
        tmp_path, around=clocks.command_prefix, more=f'[encryption]\nsecret = "file:{secret}"\n'
    ) as nodes:
        made = nodes.api("PUT", 1, f"/v1/zones/{CHILD}", json={"nameservers": [f"ns1.{PARENT}."]})
        assert made.status_code in (200, 201), made.text
        for zone, name, type_, text in (
            (PARENT, CHILD, "NS", f"ns1.{PARENT}."),
            (CHILD, f"www.{CHILD}", "A", "192.0.2.1"),
            (CHILD, f"a.x.y.{CHILD}", "TXT", '"x"'),
        ):
            put = nodes.api("PUT", 1, f"/v1/zones/{zone}/rrsets/{name}./{type_}", json={"rdatas": [text]})
            assert put.status_code in (200, 201), put.text
        for zone in (PARENT, CHILD):
            signed = nodes.api("PUT", 1, f"/v1/zones/{zone}/dnssec", json={})
            assert signed.status_code == 200, signed.text
        ds = nodes.api("GET", 1, f"/v1/zones/{PARENT}/dnssec").json()["ds"][0]
        servers = [f"{Lab.address(number)}@{DNS_PORT}" for number in nodes.numbers]
        around = clocks.command_prefix(RESOLVER)
        unbound = Unbound(
            tmp_path / "unbound", Lab.extra(8), PORT, PARENT, ds, servers, more_zones=(CHILD,), around=around
        )
        try:
            unbound.start()
            yield World(nodes, unbound, clocks)
        finally:
            unbound.stop()
            print("--- unbound", *unbound.log().splitlines()[-15:], sep="\n")


def test_no_response_is_bogus_for_months(world: World) -> None:
    """Leaders are lost, a key is replaced, and once there is no majority for nine days."""
    world.move(1)  # the parent zone gets the DS when resolvers have forgotten unsigned answers
    world.replace_leader()
    wait_until(lambda: world.status(CHILD)["ds_seen"], "the parent zone has the DS")
    world.wait_answered()
    world.check()
    steps = [world.step()]
    while world.days < DAYS:
        if world.days == 1 + STEP_DAYS:
            rolled = world.nodes.api("POST", 1, f"/v1/zones/{CHILD}/dnssec/roll", json={})
            assert rolled.status_code == 200, rolled.text
        if world.days == 1 + 2 * STEP_DAYS:
            world.nodes.kill(2, 3)
            world.move(OUTAGE_DAYS)
            world.check()
            world.nodes.start(2, 3)
            world.nodes.wait_ready()
            world.wait_renewed()
        world.move(STEP_DAYS)
        world.check()
        world.replace_leader()
        world.wait_renewed()
        steps.append(world.step())
        world.check()
    assert "replace-ds" in steps
    assert steps[-1] in ("retire", "signed"), "the new key signs the zone"
