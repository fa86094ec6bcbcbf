"""Changes of host names during the faults."""

import random

from node.state.model.command import (
    AddressReport,
    ChangeZone,
    ClearVotes,
    Command,
    ReportAddresses,
    SetFormat,
)
from node.state.model.command_types import ApplySchedule, DeleteRRset, PutRRset
from node.state.state import State
from node.zone.name import format_name
from node.zone.rrset import ALIAS, A, make_rrset
from raft.formats import FORMAT
from tests.sim.records import ZONE, name_of
from tests.support.state.hosts import put_alias

ALIASES = tuple(name_of(f"alias{number}") for number in range(3))
ORIGIN = name_of("origin")
OUTSIDE = "lb.cloud.example"


def host_name_command(rng: random.Random, state: State, now_ms: int) -> Command:
    """Return a change of an ALIAS or of its target, a report, a step of the schedule, or the end of an upgrade."""
    fqdn = rng.choice(ALIASES)
    node = rng.choice([member.name for member in state.members] or ["stranger"])
    addresses = rng.choice([None, (), ("192.0.2.1",), ("192.0.2.2", "2001:db8::1")])
    target = rng.choice([OUTSIDE, format_name(ORIGIN), format_name(rng.choice(ALIASES))])
    commands: list[Command] = [
        put_alias(fqdn, ZONE, target),
        ReportAddresses(node, tuple(AddressReport(name, OUTSIDE, addresses) for name in ALIASES)),
        ChangeZone(ZONE, (PutRRset(make_rrset(ORIGIN, A, 60, [bytes([192, 0, 2, rng.randrange(4)])])),)),
        ApplySchedule(now_ms + rng.choice([0, 3_600_000])),
        ClearVotes(node),
        ChangeZone(ZONE, (DeleteRRset(fqdn, ALIAS),)),
        SetFormat(FORMAT),  # the cluster begins with format 1, so runs meet the old rules and the new ones
    ]
    return rng.choices(commands, weights=[4, 6, 2, 2, 1, 1, 1])[0]
