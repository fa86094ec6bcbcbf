"""A zone's default TTL is apart from the TTL of its SOA, which limits that of negative responses."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.cli.errors import ExitCode
from node.state.model.command import SetZoneMetadata
from node.state.zone_defaults import DEFAULT_TTL_KEY, default_ttl
from node.zone.name import from_text
from node.zone.rrset import SOA, A
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands

ONE = from_text("one.test")
CREATE = "zone create one.test --ns ns1.example.net"
APEX = "@ 3600 SOA ns1.example.net. host 1 3600 600 604800 60\n@ 3600 NS ns1.example.net.\n"
IMPORTS = ("import one.test.zone", "zone import one.test.zone")


def ttls(cluster: FakeCluster) -> tuple[int, int]:
    """Return the default TTL and that of the SOA."""
    return default_ttl(cluster.state, ONE), cluster.state.zones[ONE].get(ONE, SOA).ttl


@pytest.mark.parametrize("zones", ["one.test", "one.* --yes"])
def test_new_default_leaves_the_soa(cluster: FakeCluster, run_commands: RunCommands, zones: str) -> None:
    *_, shown = run_commands(
        CREATE,
        f"zone set {zones} --default-ttl 5",
        f"zone set {zones} --contact dns@example.net",
        "record set www.one.test A 192.0.2.1",
        "zone show one.test --json",
    )
    assert ttls(cluster) == (5, 3600)
    assert json.loads(shown.out)["default_ttl"] == 5
    assert cluster.state.zones[ONE].get(from_text("www.one.test"), A).ttl == 5


def test_default_is_the_ttl_of_the_soa_before_format_6(cluster: FakeCluster, run_commands: RunCommands) -> None:
    cluster.state = replace(cluster.state, format=5)
    run_commands(CREATE, "zone set one.test --default-ttl 5")
    assert ttls(cluster) == (5, 5)


@pytest.mark.parametrize("command", [*IMPORTS, "apply -f one.toml"])
def test_file_sets_no_default_of_its_own_before_format_6(
    cluster: FakeCluster, run_commands: RunCommands, command: str
) -> None:
    cluster.state = replace(cluster.state, format=5)
    Path("one.test.zone").write_text(f"$TTL 300\n{APEX}")
    Path("one.toml").write_text('[[zones]]\nname = "one.test"\nfile = "one.test.zone"\n')
    _, again, _ = run_commands(
        f"{command} --yes", f"{command} --dry-run", "zone set one.test --contact a@b.net"
    )
    assert again.code == ExitCode.DONE
    assert ttls(cluster) == (3600, 3600)
    run_commands("zone set one.test --default-ttl 7")
    assert ttls(cluster) == (7, 7)


def test_soa_gets_another_ttl_as_a_record(cluster: FakeCluster, run_commands: RunCommands) -> None:
    soa = "ns1.example.net. host.example.net. 1 3600 600 604800 60"
    run_commands(CREATE, "zone set one.test --default-ttl 5", f"record set one.test SOA {soa} --ttl 2h")
    assert ttls(cluster) == (5, 7200)


def test_undo_restores_the_default(cluster: FakeCluster, run_commands: RunCommands) -> None:
    run_commands(CREATE, "zone set one.test --default-ttl 5", "zone delete one.test --yes", "undo --yes")
    assert ttls(cluster) == (5, 3600)
    run_commands("zone set one.test --default-ttl 7", "undo --yes")
    assert ttls(cluster) == (5, 3600)


@pytest.mark.parametrize("command", IMPORTS)
@pytest.mark.parametrize("hosts", [1, 2100])
def test_import_takes_the_first_ttl_directive(
    cluster: FakeCluster, run_commands: RunCommands, command: str, hosts: int
) -> None:
    Path("one.test.zone").write_text(f"$TTL 5m\n{APEX}$TTL 7\n$GENERATE 1-{hosts} h$ A 192.0.2.1\n")
    _, again = run_commands(f"{command} --yes", f"{command} --dry-run")
    assert ttls(cluster) == (300, 3600)
    assert again.code == ExitCode.DONE


@pytest.mark.parametrize("command", IMPORTS)
def test_import_shows_a_new_default(cluster: FakeCluster, run_commands: RunCommands, command: str) -> None:
    Path("one.test.zone").write_text(APEX)
    run_commands(f"{command} --yes")
    Path("one.test.zone").write_text(f"$TTL 300\n{APEX}")
    preview, _ = run_commands(f"{command} --dry-run", f"{command} --yes")
    assert preview.code == ExitCode.DIFFERENT
    assert "+ $TTL 300" in preview.out
    assert ttls(cluster) == (300, 3600)


def test_file_changes_only_the_default(cluster: FakeCluster, run_commands: RunCommands) -> None:
    Path("one.toml").write_text('[[zones]]\nname = "one.test"\ndefault_ttl = 5\n')
    _, applied, again = run_commands(CREATE, "apply -f one.toml", "plan -f one.toml")
    assert "~ zone one.test default TTL   3600 -> 5" in applied.out
    assert again.code == ExitCode.DONE
    assert ttls(cluster) == (5, 3600)


def test_exports_have_the_default(cluster: FakeCluster, run_commands: RunCommands) -> None:
    *_, exported, compared = run_commands(
        CREATE,
        "zone set one.test --default-ttl 5",
        "zone export one.test one.test.zone",
        "export --zone one.test",
        "zone diff one.test.zone",
    )
    assert exported.err == ""
    assert compared.code == ExitCode.DONE
    Path("one.toml").write_text(exported.out)
    run_commands("zone delete one.test --yes", "apply -f one.toml")
    assert ttls(cluster) == (5, 3600)


@pytest.mark.parametrize(("format_", "value"), [(5, "7"), (5, "x"), (6, "x")])
def test_unusable_default_from_a_backup_is_ignored(
    cluster: FakeCluster, run_commands: RunCommands, format_: int, value: str
) -> None:
    run_commands(CREATE)
    cluster.state = replace(cluster.state, format=format_)
    cluster.do(SetZoneMetadata(ONE, ((DEFAULT_TTL_KEY, (value,)),)))
    assert cluster.state.zone_metadata[ONE]
    assert ttls(cluster) == (3600, 3600)
