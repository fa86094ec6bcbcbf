"""One harmful change gets the same answer, whichever command makes it."""

import random
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest

from node.cli.errors import ExitCode
from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import type_from_text
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import SETTINGS, ZONE, FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.state.machine import rrset

SPF = '"v=spf1 mx -all"'
WORDS = ("a", "shop", "x-1", "mail.eu", "b.c.d")


class Harm(NamedTuple):
    words: str
    """A part of the refusal."""
    name: str
    type: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    others: tuple[tuple[str, str, str], ...] = ()
    """The records that the zone needs besides."""


HARMS: dict[str, Callable[[str], Harm]] = {
    "second SPF": lambda host: Harm("second SPF", host, "TXT", (SPF,), (SPF, '"v=spf1 a -all"')),
    "invalid SPF": lambda host: Harm(
        "becomes invalid", host, "TXT", (SPF,), ('"v=spf1 ip4:2001:db8::1 -all"',)
    ),
    "invalid DMARC": lambda host: Harm(
        "becomes invalid", f"_dmarc.{host}", "TXT", ('"v=DMARC1; p=none"',), ('"v=DMARC1; p=never"',)
    ),
    "wildcard": lambda host: Harm(
        "stops answering", f"_tag.{host}", "TXT", (), ('"text"',), (("*", "A", "192.0.2.8"),)
    ),
    "delegation": lambda host: Harm(
        "stops resolving", host, "NS", (), ("ns.example.net.",), ((f"wiki.{host}", "A", "192.0.2.8"),)
    ),
    "name server": lambda host: Harm(
        "has no address", "@", "NS", ("ns1.example.org.",), ("ns1.example.org.", f"{host}.example.org.")
    ),
    "DS": lambda host: Harm("no DS of", host, "DS", (), (f"4711 13 2 {'ab' * 32}",)),
}
WAYS = {
    "single command": "{set} --zone example.org",
    "pattern": "{set} --zone 'exampl?.org'",
    "file": "apply -f dns.toml",
    "zone file": "zone import example.org example.org.zone",
    "import": "import example.org.zone",
    "undo": "undo {repair}",
}


def set_records(harm: Harm, rdatas: tuple[str, ...]) -> str:
    if not rdatas:
        return f"record delete {harm.name} {harm.type}"
    return f"record set {harm.name} {harm.type} " + " ".join(f"'{rdata}'" for rdata in rdatas)


def read_records(cluster: FakeCluster, harm: Harm) -> set[bytes]:
    found = cluster.state.zones[ZONE].get(from_text(harm.name, ZONE), type_from_text(harm.type))
    return set(found.rdatas if found else ())


def prepare(cluster: FakeCluster, harm: Harm, dice: random.Random) -> None:
    """Fill the zone, with some records that have nothing to do with the harm."""
    hosts = [
        (f"host{number}", "A", f"192.0.2.{number}") for number in dice.sample(range(99), dice.randrange(9))
    ]
    rrsets = [rrset(*record) for record in (("ns1", "A", "192.0.2.53"), *harm.others, *hosts)]
    if harm.before:
        rrsets.append(rrset(harm.name, harm.type, *harm.before))
    cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))
    if harm.type == "DS":
        sign(cluster)
        cluster.do(PutZone(from_text(harm.name, ZONE), SETTINGS))


# An undo always leaves such a DS out, and says so.
@pytest.mark.parametrize(("kind", "way"), [pair for pair in product(HARMS, WAYS) if pair != ("DS", "undo")])
def test_only_accept_loss_lets_a_harm_pass(
    cluster: FakeCluster, run_commands: RunCommands, kind: str, way: str
) -> None:
    dice = random.Random(f"{kind} {way}")
    harm = HARMS[kind](dice.choice(WORDS))
    prepare(cluster, harm, dice)
    healthy = read_records(cluster, harm)

    # The files and the undo get the harmful change from the cluster itself.
    made, exported, zone_file = run_commands(
        f"{set_records(harm, harm.after)} --zone example.org --accept-loss", "export", "zone export example.org"
    )
    assert made.code == ExitCode.DONE, made.err
    harmful = read_records(cluster, harm)
    Path("dns.toml").write_text(exported.out)
    Path("example.org.zone").write_text(zone_file.out)
    run_commands(f"{set_records(harm, harm.before)} --zone example.org --yes")
    assert read_records(cluster, harm) == healthy

    command = WAYS[way].format(set=set_records(harm, harm.after), repair=cluster.state.index)
    (refused,) = run_commands(f"{command} --yes")
    assert refused.code == ExitCode.USAGE, refused.err
    assert harm.words in refused.err
    assert "--accept-loss" in refused.err
    assert read_records(cluster, harm) == healthy

    run_commands(f"{command} --yes --accept-loss")
    assert read_records(cluster, harm) == harmful
