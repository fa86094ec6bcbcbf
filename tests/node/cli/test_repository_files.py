"""``plan``, ``apply`` and the exports with a repository of several files."""

import io
import json
import re
from itertools import product
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import tomli
from immutables import Map
from msgspec.structs import replace

from node.api.waiting import all_servers
from node.cli.errors import ExitCode
from node.config.model import PARTIAL_LINE
from node.state.apply.settings import SETTINGS as CLUSTER_SETTINGS
from node.state.apply.signing import signing_work
from node.state.model.settings_types import ClusterSettings
from node.state.model.zone_settings import zone_settings
from node.state.zone_lifetimes import RESTORED
from node.zone.name import format_name, from_text
from node.zone.rrset import DS
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.cli.results import RunCommands

SERVERS = 'nameservers = ["ns1.example.net"]'
ONE = from_text("one.test")


def zone(name: str, *keys: str) -> str:
    return "\n".join(("[[zones]]", f'name = "{name}"', *keys, ""))


def service(fqdn: str, address: str = "203.0.113.10") -> str:
    return f'[[services]]\nfqdn = "{fqdn}"\nhealthcheck = "http://{{}}/"\nendpoints = ["{address}"]\n'


def write(name: str, text: str) -> None:
    Path(name).parent.mkdir(exist_ok=True, parents=True)
    Path(name).write_text(text)


def servers_of(cluster: FakeCluster, name: str) -> list[str]:
    return list(map(format_name, zone_settings(cluster.state.zones[from_text(name)]).nameservers))


def test_files_folders_and_standard_input_are_one_change(
    cluster: FakeCluster, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    write("dns/one.toml", zone("one.test", SERVERS))
    write("dns/.#one.toml", "the lock of an editor")
    write("dns/README.md", "no configuration")
    write("other/two.toml", zone("two.test", SERVERS, 'file = "two.zone"') + "[health]\nfall = 4\n")
    write("other/two.zone", "mail 60 A 192.0.2.25\n")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(service("www.one.test").encode())))
    index = cluster.state.index
    (result,) = run_commands("apply -f dns -f other/two.toml -f - -f dns/one.toml")
    assert result.code == 0, result.err
    assert cluster.state.index == index + 1
    assert from_text("mail.two.test") in cluster.state.zones[from_text("two.test")].nodes
    assert cluster.state.services[from_text("www.one.test")].service.fall == 4


@pytest.mark.parametrize(
    "text",
    [
        zone("ONE.test.", SERVERS),
        service("www.one.test"),
        '[[classes]]\nname = "office"\n',
        '[[catalogs]]\nname = "catalog.invalid"\n',
        '[[push]]\nname = "far"\ntype = "rfc2136"\nserver = "192.0.2.53"\nzones = ["one.test"]\n',
        '[settings]\nalso_notify = ["192.0.2.53"]\n',
    ],
)
def test_object_in_two_files_names_both_places(run_commands: RunCommands, text: str) -> None:
    write("dns/a.toml", zone("one.test", SERVERS) if "[[zones]]" not in text else "")
    write("dns/b.toml", text)
    write("dns/c.toml", f"# a comment\n\n\n{text}")
    (result,) = run_commands("apply -f dns")
    assert result.code == ExitCode.CONFIG
    assert any(f"dns/b.toml:{line}:" in result.err for line in (1, 2))
    assert any(f"dns/c.toml:{line}:" in result.err for line in (4, 5))


@pytest.mark.parametrize(("fall", "code"), [(3, 0), (4, ExitCode.CONFIG)])
def test_defaults_may_be_repeated_only_with_the_same_value(
    run_commands: RunCommands, fall: int, code: int
) -> None:
    write("dns/a.toml", "[health]\nfall = 3\n")
    write("dns/b.toml", f"[health]\nfall = {fall}\nrise = 5\n")
    (result,) = run_commands("apply -f dns")
    assert result.code == code


def test_error_names_the_place_in_its_own_file(run_commands: RunCommands) -> None:
    write("dns/a.toml", zone("one.test", SERVERS) + service("a.one.test"))
    write("dns/b.toml", service("b.one.test") + 'ttl = "soon"\n')
    (result,) = run_commands("plan -f dns")
    assert "services[0].ttl" in result.err
    assert "dns/b.toml:5:" in result.err


@pytest.mark.parametrize(
    "fault", ["missing", "dangling link", "empty folder", "empty file", "subfolder", "syntax"]
)
def test_unusable_input_changes_nothing(cluster: FakeCluster, run_commands: RunCommands, fault: str) -> None:
    write("dns/one.toml", zone("one.test", SERVERS))
    Path("more").mkdir()
    given = "more/two.toml" if fault == "missing" else "more"
    if fault == "dangling link":
        Path("more/two.toml").symlink_to("nowhere")
    elif fault in ("empty file", "syntax"):
        write("more/two.toml", "[[zones]" if fault == "syntax" else "\n")
    elif fault == "subfolder":
        write("more/two.toml", zone("two.test", SERVERS))
        write("more/old/example.org.toml", zone("example.org"))
    index = cluster.state.index
    (result,) = run_commands(f"apply -f dns -f {given} --prune --yes")
    assert result.code in (ExitCode.USAGE, ExitCode.CONFIG)
    assert "more" in result.err
    assert cluster.state.index == index


def test_prune_keeps_what_a_deeper_folder_defines(cluster: FakeCluster, run_commands: RunCommands) -> None:
    write("dns/one.toml", zone("one.test", SERVERS))
    write("dns/customers/e/example.org.toml", zone("example.org"))
    Path("dns/customers/all").symlink_to("..")
    (result,) = run_commands("apply -f dns --prune --yes --accept-loss")
    assert "dns/customers/e/example.org.toml is in a subfolder" in result.err
    assert ZONE in cluster.state.zones


def test_exported_zone_among_other_files_is_still_only_a_part(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    write("dns/one.toml", zone("one.test", SERVERS))
    write("two.toml", zone("two.test", SERVERS))
    _, exported = run_commands("apply -f dns -f two.toml", "export --zone two.test")
    write("dns/two.toml", exported.out)
    (result,) = run_commands("apply -f dns --prune --yes")
    assert "dns/two.toml has only a part of the cluster" in result.err
    assert ZONE in cluster.state.zones


def test_partial_file_gets_no_hint_to_delete_the_zone_of_the_name_servers(run_commands: RunCommands) -> None:
    hoster = zone("hoster.test", 'nameservers = ["ns1.hoster.test"]', "records = 'ns1 60 A 192.0.2.53'")
    write("all.toml", hoster + zone("one.test", 'nameservers = ["ns1.hoster.test"]'))
    *_, planned = run_commands("apply -f all.toml", "export --folder dns", "plan -f dns/one.test.toml --prune")
    assert "has only a part of the cluster" in planned.err
    assert "--accept-loss" not in planned.err


def test_work_on_a_zone_that_stays_does_not_change_the_plan(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    write("dns.toml", zone("one.test", SERVERS))
    lines = ("plan -f dns.toml -o json", "plan -f dns.toml --prune -o json")
    before = run_commands(*lines)
    Api(cluster).put("/v1/zones/two.test", json={"nameservers": ["ns1.example.net"]})
    after = run_commands(*lines)
    kept, pruned = (
        json.loads(old.out)["plan"] == json.loads(new.out)["plan"]
        for old, new in zip(before, after, strict=True)
    )
    assert kept
    assert not pruned


# --- signing --------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_new", [True, False])
@pytest.mark.parametrize("key", ["true", '{ nsec3 = true, algorithm = "ed25519" }'])
def test_file_signs_an_unsigned_zone(
    cluster: FakeCluster, run_commands: RunCommands, key: str, is_new: bool
) -> None:
    if not is_new:
        Api(cluster).put("/v1/zones/one.test", json={"nameservers": ["ns1.example.net"]})
    write("dns.toml", zone("one.test", SERVERS, f"dnssec = {key}"))
    planned, applied, again, exported = run_commands(
        "plan -f dns.toml", "apply -f dns.toml", "plan -f dns.toml", "export"
    )
    assert "+ dnssec one.test" in planned.out
    assert applied.code == 0
    assert cluster.state.signing[ONE].nsec3 == (key != "true")
    assert cluster.state.signing[ONE].keys[0].algorithm == (13 if key == "true" else 15)
    assert (again.code, again.err) == (0, "")
    assert "dnssec" not in exported.out


@pytest.mark.parametrize("key", ["dnssec = false", "", "dnssec = { nsec3 = true }"])
def test_file_leaves_a_signed_zone_as_it_is(cluster: FakeCluster, run_commands: RunCommands, key: str) -> None:
    write("signed.toml", zone("one.test", SERVERS, "dnssec = true"))
    write("later.toml", zone("one.test", SERVERS, key))
    run_commands("apply -f signed.toml")
    signing = cluster.state.signing[ONE]
    (result,) = run_commands("apply -f later.toml")
    assert cluster.state.signing[ONE] == signing
    assert ("already signed without NSEC3" in result.err) == ("nsec3" in key)


def test_undo_says_that_the_zone_stays_signed(cluster: FakeCluster, run_commands: RunCommands) -> None:
    write("before.toml", zone("one.test", SERVERS))
    write("dns.toml", zone("one.test", SERVERS, "dnssec = true", "records = 'www 60 A 192.0.2.1'"))
    run_commands("apply -f before.toml", "apply -f dns.toml")
    (result,) = run_commands(f"undo {cluster.state.index} --yes")
    assert "an undo does not change how a zone is signed" in result.out + result.err
    assert ONE in cluster.state.signing


def test_key_in_the_records_is_not_dropped_by_signing(cluster: FakeCluster, run_commands: RunCommands) -> None:
    write(
        "dns.toml", zone("one.test", SERVERS, "dnssec = true", f"records = '@ 60 DNSKEY 256 3 15 {'A' * 43}='")
    )
    (result,) = run_commands("apply -f dns.toml")
    assert "its records have keys" in result.err
    assert ONE not in cluster.state.zones


def test_large_new_zone_is_signed_in_the_same_change(cluster: FakeCluster, run_commands: RunCommands) -> None:
    records = "\n".join(f"host{number} 60 A 192.0.2.1" for number in range(1_500))
    write("dns.toml", zone("one.test", SERVERS, "dnssec = true", f"records = '''\n{records}'''"))
    (result,) = run_commands("apply -f dns.toml")
    assert result.code == 0, result.err
    assert ONE in cluster.state.signing


def sign_many(count: int) -> str:
    names = (f"c{number:03}.test" for number in range(count))
    return "".join(
        zone(name, SERVERS, "dnssec = true", "records = 'mail 60 A 192.0.2.25'") + service(f"www.{name}")
        for name in names
    )


def test_queued_zones_are_shown_as_unsigned(run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(all_servers, "WAIT_S", 0)
    write("all.toml", sign_many(150))
    planned, applied, again, waited, status, zone_status, ds = run_commands(
        "plan -f all.toml",
        "apply -f all.toml",
        "plan -f all.toml",
        "apply -f all.toml --wait all",
        "status",
        "dnssec status c007.test",
        "dnssec ds c007.test",
    )
    assert "the nodes sign 150 zones in the background" in planned.err
    assert applied.code == 0, applied.err
    assert "the nodes sign 150 zones in the background" in applied.err
    assert "150 zones are not signed yet" in again.err
    assert waited.code == ExitCode.UNCONFIRMED
    assert "DNSSEC: 150 zones are not signed yet" in waited.err
    assert "150 zones are not signed yet" in status.out
    assert "not signed yet" in zone_status.out
    assert "should have no DS yet" in ds.err


def test_undo_deletes_queued_and_signed_zones(cluster: FakeCluster, run_commands: RunCommands) -> None:
    hosts = "\n".join(f"host{number} 60 A 192.0.2.1" for number in range(1_100))
    large = zone("one.test", SERVERS, "dnssec = true", f"records = '''\n{hosts}'''")
    write("all.toml", sign_many(150) + large + zone("sub.c000.test", SERVERS, "dnssec = true"))
    run_commands("apply -f all.toml")
    index = cluster.state.index
    parent = from_text("c000.test")
    child = from_text("sub.c000.test")
    for days, apex in product(range(3), (parent, child, ONE)):
        for command in filter(None, signing_work(cluster.state, apex, cluster.now_ms // 1000 + days * 86_400)):
            cluster.do(command)
    assert cluster.state.signing[ONE].step == "signed"
    assert cluster.state.zones[parent].get(child, DS) is not None
    (result,) = run_commands(f"undo {index} --yes --accept-loss")
    assert result.code == 0, result.err
    assert set(cluster.state.zones) == {ZONE}
    assert not cluster.state.signing


def test_queued_zone_is_signed_when_it_is_restored(
    cluster: FakeCluster, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.api.v1.zone_restore._check_ds", AsyncMock())
    write("all.toml", sign_many(150) + zone("one.test", SERVERS, "dnssec = true"))
    *_, restored = run_commands(
        "apply -f all.toml",
        "backup create all.qdns",
        "zone delete one.test --yes",
        "restore all.qdns --zone one.test",
    )
    assert restored.code == 0, restored.err
    assert cluster.state.zones[ONE].is_signed


def test_format_5_refuses_too_many_zones_to_sign_with_the_way_to_split(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    cluster.state = replace(cluster.state, format=5)
    write("all.toml", sign_many(150))
    write("first.toml", sign_many(100))
    refused, first, rest = run_commands("apply -f all.toml", "apply -f first.toml", "apply -f all.toml")
    assert "only for the 100 zones before c100.test" in refused.err
    assert first.code == 0, first.err
    assert rest.code == 0, rest.err


# --- name servers ---------------------------------------------------------------------------------


def test_new_zone_gets_the_default_name_servers_and_an_old_one_keeps_its_own(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    Api(cluster).put("/v1/zones/one.test", json={"nameservers": ["ns2.example.net", "ns1.example.net"]})
    cluster.do(CLUSTER_SETTINGS.put(ClusterSettings(nameservers_from=ZONE)))
    records = "records = 'www 60 A 192.0.2.1'"
    write("dns.toml", zone("one.test", records) + zone("two.test", records))
    applied, again = run_commands("apply -f dns.toml", "plan -f dns.toml")
    assert applied.code == 0, applied.err
    assert servers_of(cluster, "one.test") == ["ns2.example.net", "ns1.example.net"]
    assert servers_of(cluster, "two.test") == ["ns1.example.org"]
    assert again.code == 0


def test_default_name_servers_may_come_from_a_later_file(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    write("dns/a.toml", zone("one.test"))
    write("dns/z.toml", zone("hoster.test", SERVERS) + '[settings]\nnameservers_from = "hoster.test"\n')
    run_commands("apply -f dns")
    assert servers_of(cluster, "one.test") == ["ns1.example.net"]


@pytest.mark.parametrize("name", ["a", "z"])
def test_zone_keeps_its_name_servers_whatever_its_file_is_called(
    cluster: FakeCluster, run_commands: RunCommands, name: str
) -> None:
    Api(cluster).put("/v1/zones/one.test", json={"nameservers": ["ns.own.example"]})
    write("dns/hoster.toml", zone("hoster.test", SERVERS) + '[settings]\nnameservers_from = "hoster.test"\n')
    write(f"dns/{name}.toml", zone("one.test") + zone("two.test"))
    run_commands("apply -f dns")
    assert servers_of(cluster, "one.test") == ["ns.own.example"]
    assert servers_of(cluster, "two.test") == ["ns1.example.net"]


def test_zone_without_any_name_servers_is_refused(cluster: FakeCluster, run_commands: RunCommands) -> None:
    cluster.do(CLUSTER_SETTINGS.put(ClusterSettings(nameservers_from=ZONE)))
    Api(cluster).call("DELETE", "/v1/services/www.example.org")
    Api(cluster).call("DELETE", "/v1/zones/example.org?accept_loss=true").raise_for_status()
    write("dns.toml", zone("one.test"))
    (result,) = run_commands("apply -f dns.toml")
    assert "one.test has no name servers, and there are no default ones" in result.err


# --- rights ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("scope", "codes"),
    [
        ("write", (ExitCode.DIFFERENT, 0)),
        ("records:write", (ExitCode.FORBIDDEN, ExitCode.FORBIDDEN)),
        ("write zone=example.org", (ExitCode.FORBIDDEN, ExitCode.FORBIDDEN)),
        ("read", (ExitCode.DIFFERENT, ExitCode.FORBIDDEN)),
    ],
)
def test_plan_is_forbidden_if_apply_is(
    cluster: FakeCluster,
    run_commands: RunCommands,
    monkeypatch: pytest.MonkeyPatch,
    scope: str,
    codes: tuple[int, int],
) -> None:
    Api(cluster).put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    Api(cluster).put("/v1/tokens/ci", json=body(scope), headers=bearer(ADMIN)).raise_for_status()
    monkeypatch.setenv("QDNS_TOKEN", SECRET)
    write("dns.toml", zone("one.test", SERVERS) + service("www.one.test"))
    planned, applied = run_commands("plan -f dns.toml", "apply -f dns.toml")
    assert (planned.code, applied.code) == codes
    assert ("may only read" in planned.err) == (scope == "read")


# --- exports --------------------------------------------------------------------------------------


@pytest.fixture(name="customers")
def _customers(run_commands: RunCommands) -> None:
    secondary = zone("second.test", 'primary = ["192.0.2.53"]')
    reverse = zone("0/25.2.0.192.in-addr.arpa", SERVERS, "records = '1 60 PTR www.one.test.'")
    one = zone("one.test", SERVERS, "dnssec = true", "records = 'mail 60 A 192.0.2.25'") + service(
        "www.one.test"
    )
    write("start.toml", one + zone("lab.one.test", SERVERS) + reverse + secondary + "[health]\nfall = 4\n")
    (result,) = run_commands("apply -f start.toml")
    assert result.code == 0, result.err


@pytest.mark.usefixtures("customers")
def test_exported_folder_reads_back_as_a_whole_and_file_by_file(run_commands: RunCommands) -> None:
    exported, whole = run_commands("export --folder dns", "plan -f dns --prune")
    assert exported.code == 0, exported.err
    assert whole.code == 0, whole.out + whole.err
    assert sorted(path.name for path in Path("dns").iterdir()) == [
        "0%2F25.2.0.192.in-addr.arpa.toml",
        "@common.toml",
        "example.org.toml",
        "lab.one.test.toml",
        "one.test.toml",
        "second.test.toml",
    ]
    assert "www.one.test" in Path("dns/one.test.toml").read_text()
    assert {result.code for result in run_commands(*(f"plan -f {path}" for path in Path("dns").iterdir()))} == {
        0
    }


@pytest.mark.usefixtures("customers")
def test_exported_zone_files_read_back(run_commands: RunCommands) -> None:
    exported, compared = run_commands("zone export --folder zones", "zone diff zones")
    assert "left out: second.test" in exported.err
    assert len(list(Path("zones").iterdir())) == 4
    assert compared.code == 0, compared.out + compared.err


def test_import_takes_the_export_of_a_service_with_a_standby(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    Api(cluster).put(
        "/v1/services/www.example.org",
        json={"healthcheck": "none", "mode": "active-standby", "endpoints": ["192.0.2.10", "192.0.2.11"]},
    )
    _, imported = run_commands("zone export --folder zones", "import zones --dry-run")
    assert imported.code == 0, imported.out + imported.err


@pytest.mark.parametrize(("command", "suffix"), [("export", "toml"), ("zone export", "zone")])
def test_export_refuses_the_file_of_a_deleted_zone(
    run_commands: RunCommands, command: str, suffix: str
) -> None:
    write(f"out/gone.test.{suffix}", "old")
    write(f"out/example.org.{suffix}", "old")
    (result,) = run_commands(f"{command} --folder out")
    assert f"gone.test.{suffix}" in result.err
    assert Path(f"out/example.org.{suffix}").read_text() == "old"


@pytest.mark.parametrize("ignore", ['["*.apps.one.test"]', '"*.apps.one.test"'])
def test_second_export_keeps_ignore_and_dnssec(run_commands: RunCommands, ignore: str) -> None:
    keys = (f"ignore = {ignore}", "dnssec = { nsec3 = true }", "records = 'own.apps 60 A 192.0.2.1'")
    write("dns/one.test.toml", zone("one.test", SERVERS, *keys))
    *_, exported = run_commands(
        "apply -f dns", "record set new.apps.one.test A 192.0.2.7", "export --folder dns"
    )
    assert exported.code == 0, exported.err
    text = Path("dns/one.test.toml").read_text()
    (table,) = tomli.loads(text)["zones"]
    assert table["ignore"] == ["*.apps.one.test"]
    assert table["dnssec"] == {"nsec3": True}
    assert "own.apps" in table["records"]
    assert "new.apps" not in table["records"]
    assert text.startswith(PARTIAL_LINE)
    run_commands("export --folder dns")
    assert Path("dns/one.test.toml").read_text() == text


@pytest.mark.parametrize(
    "keys", ['ignore = ["a.example.org"', "ignore = [1]", 'ignore = ["a.example.org NOTYPE"]']
)
def test_export_replaces_no_file_whose_ignore_it_cannot_read(run_commands: RunCommands, keys: str) -> None:
    write("dns/example.org.toml", zone("example.org", keys))
    (result,) = run_commands("export --folder dns")
    assert result.code == ExitCode.CONFIG
    assert "dns/example.org.toml" in result.err
    assert Path("dns/example.org.toml").read_text() == zone("example.org", keys)


def test_export_says_that_a_kept_dnssec_would_sign_the_zone(run_commands: RunCommands) -> None:
    write("dns/example.org.toml", zone("example.org", "dnssec = true"))
    (result,) = run_commands("export --folder dns")
    assert result.code == ExitCode.DIFFERENT
    assert "remove dnssec from its file" in result.err


def soa(serial: int) -> str:
    return f"@ 300 SOA ns1.example.net. host {serial} 3600 600 604800 60\n@ 300 NS ns1.example.net.\n"


@pytest.mark.parametrize(
    ("serial", "floor", "first"),
    [(2026061502, 65_536, 2028000000), (7, 0, 2_000_000), (7, 5_000_000, 5_000_001), (2**32 - 5, 0, 1_032_704)],
)
def test_zone_from_its_export_starts_above_its_serial(
    cluster: FakeCluster, run_commands: RunCommands, serial: int, floor: int, first: int
) -> None:
    without_zone = cluster.state
    write("one.test.zone", soa(serial))
    _, before, _, after = run_commands(
        "zone import one.test.zone --yes",
        "export --zone one.test",
        "record set www.one.test A 192.0.2.1 --ttl 60",
        "export --zone one.test",
    )
    assert after.out.replace("www 60 IN A 192.0.2.1\n", "") == before.out
    cluster.state = replace(without_zone, serial_floor=Map({RESTORED: floor} if floor else {}))
    write("one.toml", before.out)
    run_commands("apply -f one.toml")
    assert cluster.state.zones[ONE].serial == first


@pytest.mark.parametrize("command", ["import zones --yes", "apply -f dns --yes"])
def test_signed_parent_and_new_subzone_come_in_any_order(
    cluster: FakeCluster, run_commands: RunCommands, command: str
) -> None:
    parent = f"{soa(9)}new 300 A 192.0.2.5\napp 300 NS ns1.example.net.\n"
    for name, records in (("one.test", parent), ("app.one.test", soa(1))):
        write(f"zones/{name}.zone", records)
        write(f"dns/{name}.toml", zone(name, f'file = "../zones/{name}.zone"'))
    *_, result = run_commands("zone create one.test --ns ns1.example.net", "dnssec sign one.test", command)
    assert result.code == 0, result.err
    assert from_text("new.one.test") in cluster.state.zones[ONE].nodes
    assert from_text("app.one.test") in cluster.state.zones


@pytest.mark.parametrize("command", ["import one.test.zone --yes", "zone import one.test.zone --yes"])
def test_import_that_goes_on_has_only_warnings(run_commands: RunCommands, command: str) -> None:
    write("one.test.zone", f"{soa(1)}@ 300 NS ns2\n")
    (result,) = run_commands(command)
    assert result.code == 0, result.err
    assert re.search("# warning: .*has no address", result.out)
    assert "error" not in result.out
