"""What the operator is told after the restore of a cluster."""

import asyncio
import csv
import io
import json
import shlex

import httpx
import pytest

from node.api.server import ApiServer
from node.api_types.builders.secondaries import find_lag
from node.cli.errors import ExitCode
from node.state.apply.catalogs import CATALOG
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.catalog import Catalog
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import SOA, make_rrset
from node.zone.serial import MODULUS, is_newer
from node.zone.zone import soa_with_serial
from tests.node.cli.fake import Serve
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster
from tests.support.api.server import serve as serve_api
from tests.support.cli.results import Qdns, RunCommands
from tests.support.state.commands import restored

SECONDARY = "192.0.2.53:53"


@pytest.mark.parametrize("distance", [1, 8_575_062, 2**31 - 2])
def test_advised_command_passes_the_secondary(qdns: Qdns, cluster: FakeCluster, distance: int) -> None:
    """With the longest distance, the serial wraps around. The mailbox needs quotes in a shell."""
    for own_serial in (2**30, 2**31 + 5):
        rdata = rdata_from_text(
            SOA, rf"ns1.example.org. o'neil\.\$x.example.org. {own_serial} 71 72 7300 74", ZONE
        )
        cluster.do(ChangeZone(ZONE, (PutRRset(make_rrset(ZONE, SOA, 75, [rdata])),)))
    before = cluster.state.zones[ZONE]
    assert before.serial == 2**31 + 5
    serial = (before.serial + distance) % MODULUS
    warning = find_lag(cluster.state, ZONE, SECONDARY, serial, 0).warning
    assert "it is ahead" in warning
    arguments = shlex.split(warning.partition(": qdns ")[2])

    async def run_advice(server: ApiServer, _: httpx.AsyncClient) -> int:
        result = await asyncio.to_thread(qdns, *arguments, "--api", f"http://{server.addresses[0]}")
        return result.code

    assert serve_api(cluster, run_advice, limit_s=60) == ExitCode.DONE
    after = cluster.state.zones[ZONE]
    assert is_newer(after.serial, serial)
    assert is_newer(after.serial, before.serial)
    assert soa_with_serial(after.get(ZONE, SOA), before.serial) == before.get(ZONE, SOA)


@pytest.mark.parametrize(
    ("name", "distance"), [("example.org", 2**31 - 1), ("example.org", 2**31), ("c.invalid", 1)]
)
def test_forced_transfer_where_no_command_helps(cluster: FakeCluster, name: str, distance: int) -> None:
    cluster.do(CATALOG.put(Catalog(from_text("c.invalid"), ("*",))))
    zone = cluster.state.zones[from_text(name)]
    lag = find_lag(cluster.state, zone.name, SECONDARY, (zone.serial + distance) % MODULUS, 0)
    assert lag.state == "ahead"
    assert lag.warning.endswith(f"rndc retransfer {name}")
    assert "qdns record set" not in lag.warning


def test_other_addresses_are_no_differences(qdns: Qdns, serve: Serve) -> None:
    other = {"zone": "example.org", "name": "www.example.org", "type": "A", "records": ["192.0.2.9"]}
    serve({"GET /v1/push/far/diff": {"target": "far", "changes": [], "note": "", "other_addresses": [other]}})
    shown = qdns("push", "diff", "far")
    as_json = qdns("push", "diff", "far", "--json")
    assert shown.code == ExitCode.DONE
    assert as_json.code == ExitCode.DONE
    assert "www.example.org A 192.0.2.9" in shown.out
    assert "www.example.org A 192.0.2.9" in as_json.err
    assert json.loads(as_json.out) == []


def test_audit_log_marks_entries_from_the_backup(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands("record set old.example.org A 192.0.2.1 --reason earlier")
    cluster.state = restored(cluster.state)
    _, listed, exported = run_commands(
        "record set new.example.org A 192.0.2.2 --reason later", "event audit", "event audit -o csv"
    )
    (earlier,) = [line for line in listed.out.splitlines() if '"earlier"' in line]
    (later,) = [line for line in listed.out.splitlines() if '"later"' in line]
    assert "(before the restore)" in earlier
    assert "restore" not in later
    notes = {row["why"]: row["note"] for row in csv.DictReader(io.StringIO(exported.out))}
    assert notes["earlier"] == "before the restore"
    assert notes["later"] != notes["earlier"]
    page = Api(cluster).get("/audit").text
    assert "(before the restore) · earlier" in page
    assert "(before the restore) · later" not in page
