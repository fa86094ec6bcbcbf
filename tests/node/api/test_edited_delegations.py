"""A delegation that the cluster wrote for a child zone is the operator's once it is edited."""

import re
import tomllib
from typing import Any

import pytest
from msgspec.structs import replace

from node.config.reader import loads
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.signing import signing_work
from node.state.changes.plan import DesiredState, encode
from node.state.changes.record_changes import plan_change
from node.state.changes.record_selection import DataChange, RecordSelection
from node.state.delegations import DELEGATED
from node.state.model.command import ChangeZone, DeleteZone
from node.state.model.command_types import PutRRset
from node.state.model.secondary_types import FinishRefresh, SecondaryZone
from node.zone.name import from_text
from node.zone.rrset import DS, NS, RRset
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster
from tests.support.state.machine import rrset
from tests.support.state.signing import DAY_S

LAB = from_text("lab.example.org")
CHILD = "/v1/zones/lab.example.org"
DELEGATION = "/v1/zones/example.org/rrsets/lab.example.org/NS"
RIGHT = "ns1.example.net."
OTHER = "other.example.net."
THIRD = "third.example.net."
DIGEST = f"1 13 2 {'0A' * 32}"


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    api = Api(cluster)
    api.call("DELETE", "/v1/push/knot")  # undo does not delete records that a push target may have had before
    write(api, "PUT", "/v1/zones/example.org", nameservers=[RIGHT])
    sign(cluster)
    write(api, "PUT", CHILD, nameservers=[RIGHT])
    return api


def write(api: Api, method: str, path: str, **body: Any) -> int:
    reply = api.call(method, path, json=body or None)
    assert reply.is_success, reply.text
    return int(reply.json()["index"])


def undo(api: Api, index: int) -> list[str]:
    """Undo a change, and return the names of what is left."""
    reply = api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert reply.is_success, reply.text
    return [row["name"] for row in reply.json()["changes"] if row["change"] == "left"]


def servers(api: Api) -> list[str]:
    return list(api.get(DELEGATION).json().get("rdatas", ()))


def exported_servers(api: Api) -> list[str]:
    parent = tomllib.loads(api.get("/v1/export").json()["text"])["zones"][0]
    return [line.split()[4] for line in parent["records"].splitlines() if line.startswith("lab")]


def test_undo_restores_an_edited_delegation_and_then_the_edit(api: Api) -> None:
    undo(api, write(api, "PUT", DELEGATION, rdatas=[OTHER]))
    assert servers(api) == [RIGHT]
    undo(api, api.cluster.state.index)
    assert servers(api) == [OTHER]


def test_a_restored_delegation_follows_the_child_again(api: Api) -> None:
    undo(api, write(api, "PUT", DELEGATION, rdatas=[OTHER]))
    write(api, "PUT", CHILD, nameservers=[THIRD])
    assert servers(api) == [THIRD]


@pytest.mark.parametrize(
    ("path", "body"),
    [(f"{CHILD}/rrsets/a.lab.example.org/A", {"rdatas": ["192.0.2.1"]}), (CHILD, {"nameservers": [THIRD]})],
)
def test_undo_restores_a_delegation_that_was_edited_together_with_the_child(
    api: Api, path: str, body: Any
) -> None:
    operations = [
        {"method": "PUT", "path": path, "body": body},
        {"method": "PUT", "path": DELEGATION, "body": {"rdatas": [OTHER]}},
    ]
    undo(api, write(api, "POST", "/v1/batch", operations=operations))
    assert servers(api) == [RIGHT]


def test_a_delegation_follows_the_undo_of_its_child(api: Api) -> None:
    assert undo(api, write(api, "PUT", CHILD, nameservers=[OTHER])) == []
    assert servers(api) == [RIGHT]
    assert undo(api, write(api, "DELETE", CHILD)) == []
    assert servers(api) == [RIGHT]
    assert undo(api, api.cluster.state.index) == []
    assert servers(api) == []


def test_undo_of_a_new_child_names_a_delegation_that_was_edited_since(api: Api) -> None:
    index = api.cluster.state.index
    write(api, "PUT", DELEGATION, rdatas=[OTHER])
    assert undo(api, index) == ["lab.example.org NS"]
    assert servers(api) == [OTHER]


def test_undo_restores_a_delegation_whose_child_is_gone(api: Api) -> None:
    write(api, "PUT", DELEGATION, rdatas=[OTHER])
    write(api, "DELETE", CHILD)
    undo(api, write(api, "DELETE", DELEGATION))
    assert servers(api) == [OTHER]


def test_the_export_has_a_delegation_once_it_is_edited(api: Api) -> None:
    assert exported_servers(api) == []
    write(api, "PUT", DELEGATION, rdatas=[OTHER])
    assert exported_servers(api) == [OTHER]
    write(api, "DELETE", CHILD)
    assert exported_servers(api) == [OTHER]


def test_a_bulk_change_can_repair_an_edited_delegation(api: Api) -> None:
    write(api, "PUT", DELEGATION, rdatas=[OTHER])
    selected = RecordSelection([ZONE], type=NS)
    data = DataChange(from_text(OTHER), from_text(RIGHT))
    plan = plan_change(api.cluster.state, selected, lambda _zone: data, None, lambda: None)
    assert [(row.change, row.name) for row in plan.differences] == [("changed", "lab.example.org NS")]


def test_undo_does_not_point_a_moved_delegation_at_the_old_servers(api: Api) -> None:
    index = write(api, "PUT", CHILD, nameservers=[OTHER])
    write(api, "PUT", DELEGATION, rdatas=[OTHER, THIRD])
    assert undo(api, index) == ["lab.example.org NS"]
    assert servers(api) == [OTHER, THIRD]


def test_the_delegation_of_a_restored_secondary_zone_follows_it(api: Api) -> None:
    def transfer(server: str) -> None:
        soa = rrset("lab", "SOA", "ns1 host 5 3600 600 86400 60")
        changes = PutRRset(soa), PutRRset(rrset("lab", "NS", server))
        api.cluster.do(
            FinishRefresh(LAB, api.cluster.state.index, api.cluster.state.zones[LAB].serial, 5, changes)
        )

    write(api, "DELETE", CHILD)
    api.cluster.do(SECONDARY_ZONE.put(SecondaryZone(LAB, ("192.0.2.53:53",))))
    transfer(OTHER)
    api.cluster.do(DeleteZone(LAB, accept_loss=True))
    undo(api, api.cluster.state.index)
    transfer(THIRD)
    assert servers(api) == [THIRD]


def test_files_from_before_the_edit_leave_the_delegation(api: Api) -> None:
    # A file without any record for a zone does not manage its records.
    write(api, "PUT", "/v1/zones/example.org/rrsets/note.example.org/TXT", rdatas=["text"])
    export = api.get("/v1/export").json()["text"]
    zone_file = re.sub(r"(?m)^(lab|.*(RRSIG|NSEC)).*", "", api.get("/v1/zones/example.org/file").text)
    write(api, "PUT", DELEGATION, rdatas=[OTHER])

    config = loads(export)
    desired = DesiredState(config.zones, config.services, config.objects)
    assert api.call("POST", "/v1/plan", content=encode(desired)).json()["changes"] == []
    api.put("/v1/zones/example.org/file", content=zone_file).raise_for_status()
    assert servers(api) == [OTHER]


def exported_file(api: Api) -> str:
    return api.get("/v1/zones/example.org/file").text


def put_rrsets(api: Api, *rrsets: RRset) -> None:
    api.cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))
    for written in rrsets:
        assert api.cluster.state.zones[ZONE].get(written.name, written.type) == written


def test_a_zone_file_deletes_only_the_records_that_no_child_needs(api: Api) -> None:
    file = re.sub(r"(?m)^lab.*", "", exported_file(api))
    sign(api.cluster, LAB)
    for command in filter(None, signing_work(api.cluster.state, LAB, api.cluster.now_ms // 1000 + DAY_S)):
        api.cluster.do(command)
    signal = rrset("_dsboot.example.net", "CDS", DIGEST)
    unneeded = (
        rrset("far", "NS", OTHER),
        rrset("far", "DS", DIGEST),
        replace(rrset("gone", "NS", OTHER), comments=DELEGATED),
        rrset("copy", "CDS", DIGEST),
        rrset("_dsboot.example.net", "TXT", "note"),
    )
    put_rrsets(api, signal, *unneeded)
    api.put("/v1/zones/example.org/file", content=file).raise_for_status()
    zone = api.cluster.state.zones[ZONE]
    assert [old for old in unneeded if zone.get(old.name, old.type)] == []
    assert zone.get(signal.name, signal.type) == signal
    assert zone.get(LAB, DS) is not None


def test_a_zone_file_must_have_a_delegation_with_another_comment(api: Api) -> None:
    file = re.sub(r"(?m)^lab.*", "", exported_file(api))
    put_rrsets(api, replace(rrset("lab", "NS", OTHER), comments="moved"))
    reply = api.call("PUT", "/v1/zones/example.org/file", content=file.encode())
    assert "resolvers would reject that zone" in reply.text


def test_the_ns_records_of_the_apex_are_the_operator_s_whatever_their_comment(api: Api) -> None:
    """An operator may have copied them from the parent zone, together with the comment."""
    put_rrsets(api, replace(rrset("@", "NS", OTHER), comments=DELEGATED))
    selected = RecordSelection([ZONE], type=NS)
    data = DataChange(from_text(OTHER), from_text(RIGHT))
    plan = plan_change(api.cluster.state, selected, lambda _zone: data, None, lambda: None)
    assert [(row.change, row.name) for row in plan.differences] == [("changed", "example.org NS")]
