"""The key ``ignore`` of a zone keeps the records of routers and DHCP servers out of ``qdns apply``."""

from pathlib import Path

import pytest

from node.config.reader import loads
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.rrset import A, RRset
from tests.node.config.helpers import errors_of, warnings_of
from tests.support.api.fake_cluster import ZONE, FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.state.records import record

ZONE_TABLE = '[[zones]]\nname = "example.org"\nnameservers = ["ns1.example.org"]\n'
LISTEN = '[dns]\nlisten = ["127.0.0.1:9000"]\n'
IGNORE = 'ignore = ["home.example.org A AAAA", "*.lan.example.org"]\n'
RECORDS = 'records = "mail 60 A 192.0.2.25"\n'
HOME = record("home", A, "198.51.100.7")
PRINTER = record("printer.lan", A, "10.0.0.7")


def put(cluster: FakeCluster, *rrsets: RRset) -> None:
    cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))


def test_apply_leaves_ignored_rrsets_alone(cluster: FakeCluster, run_commands: RunCommands) -> None:
    put(cluster, HOME, PRINTER, record("old"))
    Path("dns.toml").write_text(ZONE_TABLE + IGNORE + RECORDS)
    planned, applied, again = run_commands("plan -f dns.toml", "apply -f dns.toml --yes", "plan -f dns.toml")
    assert "left alone because of ignore: 2 RRsets" in planned.out
    assert applied.code == 0
    assert again.code == 0
    zone = cluster.state.zones[ZONE]
    assert zone.get(HOME.name, A) == HOME
    assert zone.get(PRINTER.name, A) == PRINTER
    assert zone.get(record("old").name, A) is None


def test_listed_rrset_is_written_with_a_warning(cluster: FakeCluster, run_commands: RunCommands) -> None:
    put(cluster, HOME)
    Path("zone").write_text("mail 60 A 192.0.2.25\nhome 60 A 192.0.2.1\npc.lan 60 A 10.0.0.1\n")
    Path("dns.toml").write_text(ZONE_TABLE + IGNORE + 'file = "zone"\n')
    (applied,) = run_commands("apply -f dns.toml --yes")
    assert "zone:2: ignore matches home.example.org A and 1 more, but qdns apply still writes" in applied.err
    assert cluster.state.zones[ZONE].get(HOME.name, A) == record("home", A, "192.0.2.1")


def test_zone_with_only_dynamic_records_gets_no_warning() -> None:
    table = (
        '[[zones]]\nname = "example.org"\nignore = ["**.example.org"]\nrecords = "@ 60 NS ns1.example.net."\n'
    )
    assert loads(LISTEN + table, {}).warnings == ()
    (warning,) = loads(LISTEN + table.replace("**.example.org", "example.org NS"), {}).warnings
    assert "ignore matches example.org NS" in warning.message


@pytest.mark.parametrize(
    "rest",
    [
        'records = "home 60 CNAME mail"\n',
        'records = "home 60 ALIAS lb.example.net."\n',
        RECORDS
        + '[[services]]\nfqdn = "home.example.org"\nhealthcheck = "tcp://{}:80"\nendpoints = ["192.0.2.1"]',
    ],
)
def test_refusal_names_the_ignored_rrset_in_the_way(
    cluster: FakeCluster, run_commands: RunCommands, rest: str
) -> None:
    put(cluster, HOME, PRINTER)
    before = cluster.state
    Path("dns.toml").write_text(ZONE_TABLE + IGNORE + rest)
    (applied,) = run_commands("apply -f dns.toml --yes")
    assert "home.example.org" in applied.err
    assert "printer" not in applied.err
    assert cluster.state is before


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        (RECORDS + 'ignore = ["home A"]\n', '"home A" matches no name in the zone example.org'),
        (RECORDS + 'ignore = ["home.example.org B"]\n', "write a name and types"),
        (IGNORE, "ignore has no effect"),
    ],
)
def test_pattern_without_effect_is_an_error(keys: str, message: str) -> None:
    ((_, _, error),) = errors_of(ZONE_TABLE + keys + LISTEN)
    assert message in error


def test_patterns_are_neither_stored_nor_compared_between_nodes() -> None:
    text = ZONE_TABLE + IGNORE + RECORDS + LISTEN
    with_patterns = loads(text, {})
    without_patterns = loads(text.replace(IGNORE, ""), {})
    assert warnings_of(text) == []
    assert with_patterns.seed() == without_patterns.seed()
    assert with_patterns.shared_hashes == without_patterns.shared_hashes
