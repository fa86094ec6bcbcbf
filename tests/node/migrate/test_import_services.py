"""``qdns import`` commits the services and client classes of a reader with their zone."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from node.api.v1 import zone_imports
from node.cli.errors import ExitCode
from node.migrate import import_zones
from node.migrate.sources import detect
from node.migrate.sources.source import SourceService, SourceZone
from node.state import kinds
from node.state.apply.classes import CLASS
from node.state.model.class_types import ClientClass
from node.zone.name import from_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import CNAME, SOA, TXT, A
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.import_sources import HEAD

Source = Callable[..., None]
WWW = from_text("www.shop.test")
IMPORT = "import source --yes"


@pytest.fixture(name="source")
def fixture_source(monkeypatch: pytest.MonkeyPatch) -> Source:
    def set_source(text: str, *tables: dict[str, Any], name: str = "shop.test", **fields: Any) -> None:
        services = tuple(SourceService(table, "config, line 7") for table in tables)
        zone = replace(SourceZone(name, HEAD + text, "zone", services=services), **fields)
        monkeypatch.setattr(detect, "read_source", lambda *_: [zone])

    return set_source


def service(*endpoints: str, **keys: object) -> dict[str, Any]:
    return {"fqdn": "www.shop.test", "healthcheck": "none", "endpoints": list(endpoints), **keys}


def answer(cluster: FakeCluster, name: str, type_: int = A) -> list[str]:
    rrset = cluster.state.zones[from_text("shop.test")].get(from_text(name), type_)
    return [] if rrset is None else [rdata_to_text(type_, rdata) for rdata in rrset.rdatas]


def test_records_become_services_and_back(
    source: Source, run_commands: RunCommands, cluster: FakeCluster
) -> None:
    others = "@ ALIAS www\nweb A 192.0.2.9\n"
    standby = service("192.0.2.2", "192.0.2.3", mode="active-standby")
    for text, tables, address in (
        ("", [standby], "192.0.2.2"),
        ("www A 192.0.2.1\n", [], "192.0.2.1"),
        ("www TXT a\n", [standby], "192.0.2.2"),
        ("", [service("web.shop.test", answer="cname")], "192.0.2.9"),
        ("www TXT a\n", [service("192.0.2.4")], "192.0.2.4"),
        ("www ALIAS web\n", [], "192.0.2.9"),
        ("", [service("192.0.2.5")], "192.0.2.5"),
        ("", [service("192.0.2.6")], "192.0.2.6"),
        ("www CNAME web\n", [], "192.0.2.9"),
    ):
        source(others + text, *tables)
        preview, done, again = run_commands("import source --dry-run", IMPORT, "import source --dry-run")
        assert [preview.code, done.code, again.code] == [12, 0, 0], (text, tables, done, again)
        assert "www.shop.test" in preview.out
        assert "warning" not in done.err
        assert (WWW in cluster.state.services) == bool(tables)
        assert answer(cluster, "shop.test") == [address]
        assert [address] == answer(cluster, "www.shop.test") or answer(cluster, "www.shop.test", CNAME)
        assert ("TXT" in text) == bool(answer(cluster, "www.shop.test", TXT))


def test_many_names_start_with_addresses(
    source: Source, run_commands: RunCommands, cluster: FakeCluster
) -> None:
    """One entry updates only some hundreds of names whose targets come after them."""
    numbers = range(400)
    tables = [service(f"pool{number}.shop.test", fqdn=f"top{number}.shop.test") for number in numbers]
    tables += [service("192.0.2.1", fqdn=f"pool{number}.shop.test") for number in numbers]
    source("".join(f"alias{number} ALIAS top{number}\n" for number in numbers), *tables)
    (done,) = run_commands(IMPORT)
    assert done.code == 0, done.err
    assert "warning" not in done.err, done.err
    assert all(answer(cluster, f"alias{number}.shop.test") == ["192.0.2.1"] for number in numbers)


def test_many_names_with_targets_in_another_zone(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    numbers = range(400)
    pools = [service("192.0.2.1", fqdn=f"pool{number}.other.test") for number in numbers]
    tops = [service(f"pool{number}.other.test", fqdn=f"top{number}.shop.test") for number in numbers]
    aliases = "".join(f"alias{number} ALIAS pool{number}.other.test.\n" for number in numbers)
    zones = [
        SourceZone(name, HEAD + text, "zone", services=tuple(SourceService(table, "") for table in tables))
        for name, text, tables in (("shop.test", aliases, tops), ("other.test", "", pools))
    ]
    monkeypatch.setattr(detect, "read_source", lambda *_: zones)
    (done,) = run_commands(IMPORT)
    assert done.code == 0, done.err
    assert "warning" not in done.err, done.err
    for prefix in ("alias", "top"):
        assert all(answer(cluster, f"{prefix}{number}.shop.test") == ["192.0.2.1"] for number in numbers)


def test_refused_service_leaves_nothing(
    source: Source, run_commands: RunCommands, cluster: FakeCluster
) -> None:
    source("", service("192.0.2.300"))
    (invalid,) = run_commands(IMPORT)
    source("@ ALIAS www\n", service("shop.test"), classes=({"name": "office"},))
    (loop,) = run_commands(IMPORT)
    assert invalid.code == 3
    assert "config, line 7: www.shop.test" in invalid.out
    assert loop.code == 3
    assert "! skipped" in loop.out
    assert from_text("shop.test") not in cluster.state.zones
    assert WWW not in cluster.state.services
    assert "office" not in cluster.state.classes


def test_operators_service_is_a_loss(source: Source, run_commands: RunCommands, cluster: FakeCluster) -> None:
    source("www A 192.0.2.1\n", name="example.org")
    refused, accepted = run_commands(IMPORT, f"{IMPORT} --accept-loss")
    assert refused.code == 3
    assert accepted.code == 0
    assert "zone, line 4: www.example.org A" in refused.out
    assert "1 zone imported" not in refused.out
    assert from_text("www.example.org") in cluster.state.services


def test_preview_shows_different_weights(source: Source, run_commands: RunCommands) -> None:
    endpoints = [{"address": "192.0.2.1", "weight": 9}, {"address": "192.0.2.2", "weight": 0}]
    source("", service(selection="weighted") | {"endpoints": endpoints})
    (preview,) = run_commands("import source --dry-run")
    assert "192.0.2.1 (weight 9) 192.0.2.2 (weight 0);" in preview.out


def test_operators_service_is_not_replaced(
    source: Source, run_commands: RunCommands, cluster: FakeCluster
) -> None:
    source("", service("192.0.2.1", fqdn="www.example.org"), name="example.org")
    before = cluster.state.services
    (refused,) = run_commands(IMPORT)
    assert refused.code == 3
    assert "! refused" in refused.out
    assert cluster.state.services == before
    assert [result.code for result in run_commands(f"{IMPORT} --accept-loss", IMPORT)] == [0, 0]
    assert cluster.state.services[from_text("www.example.org")].published == ("192.0.2.1",)


def test_service_that_stays_keeps_its_pools(
    source: Source, run_commands: RunCommands, cluster: FakeCluster
) -> None:
    source("", service("_pool1.www.shop.test"), service("192.0.2.1", fqdn="_pool1.www.shop.test"))
    results = run_commands(IMPORT, "endpoint add www.shop.test/192.0.2.2")
    source("")
    assert {result.code for result in (*results, *run_commands(IMPORT))} == {0}
    assert answer(cluster, "www.shop.test") == ["192.0.2.1", "192.0.2.2"]


def test_drained_address_does_not_return(
    source: Source, run_commands: RunCommands, cluster: FakeCluster
) -> None:
    source("", service("192.0.2.1", "192.0.2.2"))
    results = run_commands(IMPORT, "endpoint drain www.shop.test/192.0.2.1 --reason repair")
    source("", service("192.0.2.1", "192.0.2.2", ttl=9))
    assert {result.code for result in (*results, *run_commands(IMPORT))} == {0}
    source("", service("_pool1.www.shop.test", "192.0.2.2"), service("192.0.2.1", fqdn="_pool1.www.shop.test"))
    (refused,) = run_commands(IMPORT)
    assert refused.code == 3
    assert "www.shop.test/192.0.2.1" in refused.out
    assert answer(cluster, "www.shop.test") == ["192.0.2.2"]
    source("", service("192.0.2.2"))
    assert run_commands(IMPORT)[0].code == 0


OFFICE = ("class set office 10.1.0.0/16", "record set wiki.example.org A 10.0.0.6 --class office")
IN_MAP = ("class load world world.csv --by class", OFFICE[1])


@pytest.mark.parametrize(
    ("commands", "table", "is_loss"),
    [
        (OFFICE, {"name": "office", "sites": ["fra"]}, True),
        (OFFICE[:1], {"name": "office", "sites": ["fra"]}, False),
        (OFFICE, {"name": "new", "sites": ["fra"]}, True),
        (IN_MAP, {"name": "new", "sites": ["fra"]}, True),
        (("class set office 10.1.0.0/16 --sites fra",), {"name": "new", "sites": ["fra"]}, False),
    ],
)
def test_classes_that_compete_for_clients(
    source: Source,
    run_commands: RunCommands,
    cluster: FakeCluster,
    commands: tuple[str, ...],
    table: dict[str, Any],
    is_loss: bool,
) -> None:
    Path("world.csv").write_text("10.1.0.0/16,office\n")
    source("www A 192.0.2.1\n", classes=(table,))
    *setup, result = run_commands(*commands, IMPORT)
    assert {step.code for step in setup} == {0}, setup
    assert result.code == (3 if is_loss else ExitCode.DEGRADED), result
    assert ("the class office" in result.out) == is_loss, result
    assert (from_text("shop.test") not in cluster.state.zones) == is_loss


@pytest.mark.parametrize(
    ("module", "step"), [(import_zones, "show_preview"), (zone_imports, "_require_service_rights")]
)
def test_conflict_after_the_preview(
    source: Source,
    run_commands: RunCommands,
    cluster: FakeCluster,
    monkeypatch: pytest.MonkeyPatch,
    module: object,
    step: str,
) -> None:
    """The rival class appears while the operator reads the preview, or after the node has planned the import."""

    def add_rival(*_: object) -> None:
        rival = ClientClass("office", networks=("10.1.0.0/16",))
        cluster.do(CLASS.command(kinds.Change(CLASS, "office", None, rival), cluster.state))

    monkeypatch.setattr(module, step, add_rival)
    source("www A 192.0.2.1\n", classes=({"name": "new", "sites": ["fra"]},))
    (result,) = run_commands(IMPORT)
    assert result.code != 0
    assert "new conflict with the cluster: the class office" in result.err
    assert from_text("shop.test") not in cluster.state.zones
    assert "new" not in cluster.state.classes


def nearest_service(zone: str) -> dict[str, Any]:
    endpoints = [{"address": "192.0.2.1", "site": "fra"}]
    return service(fqdn=f"app.{zone}", prefer="nearest") | {"endpoints": endpoints}


def test_refused_zone_keeps_its_class(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def zone(name: str, sites: list[str], text: str = "") -> SourceZone:
        services = (SourceService(nearest_service(name), ""),)
        return SourceZone(
            name, HEAD + text, "zone", services=services, classes=({"name": "office", "sites": sites},)
        )

    zones = [zone("example.org", ["fra"])]
    monkeypatch.setattr(detect, "read_source", lambda *_: zones)
    assert run_commands(IMPORT)[0].code == ExitCode.DEGRADED
    # A service has the name www.example.org, so only the cluster finds the loss of this zone.
    zones[:] = zone("example.org", ["ams", "fra"], "www A 192.0.2.1\n"), zone("shop.test", ["ams", "fra"])
    (result,) = run_commands(IMPORT)
    assert result.code == 3, result
    assert "! refused: example.org, shop.test" in result.out, result
    assert cluster.state.classes["office"].spec.sites == ("fra",)


def test_second_import_changes_its_own_class(
    source: Source, run_commands: RunCommands, cluster: FakeCluster
) -> None:
    assert run_commands("class set office 10.1.0.0/16")[0].code == 0
    for sites in (("fra",), ("ams", "fra")):
        source("", nearest_service("shop.test"), classes=({"name": "office", "sites": sites},))
        assert run_commands(IMPORT)[0].code == ExitCode.DEGRADED
        assert cluster.state.classes["office"].spec == ClientClass("office", ("10.1.0.0/16",), sites)


def test_undo(source: Source, run_commands: RunCommands, cluster: FakeCluster) -> None:
    def contents() -> object:
        state = cluster.state
        rrsets = {
            (rrset.name, rrset.type, rrset.rdatas)
            for zone in state.zones.values()
            for rrset in zone.iter_rrsets()
            if rrset.type != SOA
        }
        services = {fqdn: stored.service for fqdn, stored in state.services.items()}
        return rrsets, services, set(state.classes)

    office = {"classes": ({"name": "office", "sites": ["fra"]},)}
    pool = service("192.0.2.1", fqdn="pool.shop.test")
    versions: list[tuple[str, list[dict[str, Any]], dict[str, Any]]] = [
        ("@ ALIAS www\n", [service("pool.shop.test"), pool], office),
        ("www A 192.0.2.7\n", [], {}),
        ("", [service("pool.shop.test", answer="cname"), pool], office),
        ("www TXT a\n", [service("192.0.2.2")], {}),
        ("www ALIAS pool\n", [pool], {}),
        ("", [service("192.0.2.3")], {}),
    ]
    for text, tables, fields in versions:
        source(text, *tables, **fields)
        before = contents()
        code = ExitCode.DEGRADED if fields else ExitCode.DONE
        assert run_commands(IMPORT)[0].code == code
        assert contents() != before
        (undone,) = run_commands(f"undo {cluster.state.index} --yes")
        assert undone.code == 0, (text, undone)
        assert contents() == before, (text, undone)
        assert run_commands(IMPORT)[0].code == code


def test_drained_address_of_a_pool_does_not_return(source: Source, run_commands: RunCommands) -> None:
    source("", service("_pool1.www.shop.test"), service("192.0.2.1", "192.0.2.2", fqdn="_pool1.www.shop.test"))
    results = run_commands(IMPORT, "endpoint drain _pool1.www.shop.test/192.0.2.1 --reason repair")
    source("", service("192.0.2.1", "192.0.2.2"))
    assert [result.code for result in (*results, *run_commands(IMPORT))] == [0, 0, 3]
