"""A file that names a cluster is applied only to that one. The cluster of these tests is called prod."""

import json
from pathlib import Path

import pytest

from node.cli.errors import ExitCode
from node.state.changes.plan import DesiredState, encode
from node.state.model.command import PutZone
from node.zone.name import from_text
from tests.support.api.customers import records
from tests.support.api.fake_cluster import SETTINGS, Api, FakeCluster
from tests.support.api.findings import harms_of
from tests.support.cli.results import RunCommands

ZONE = '[[zones]]\nname = "shop.test"\nnameservers = ["ns.example.net"]\nrecords = "www 60 A {}"\n'
HARM = "the file is for the cluster staging, but this is prod"


def write_file(cluster_name: str | None, address: str = "192.0.2.99") -> None:
    head = "" if cluster_name is None else f'[cluster]\nname = "{cluster_name}"\n'
    Path("dns.toml").write_text(head + ZONE.format(address))


def test_yes_does_not_apply_the_file_of_another_cluster(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    write_file("staging")
    (result,) = run_commands("apply -f dns.toml --yes")
    assert result.code == ExitCode.USAGE
    assert HARM in result.err
    assert from_text("shop.test") not in cluster.state.zones


def test_a_change_of_records_alone_is_refused_too(run_commands: RunCommands, cluster: FakeCluster) -> None:
    write_file("prod", "192.0.2.1")
    run_commands("apply -f dns.toml --yes")
    write_file("staging")
    (result,) = run_commands("apply -f dns.toml --yes")
    assert HARM in result.err
    assert records(cluster, "shop.test", "www", "A") == ["192.0.2.1"]


def test_the_node_refuses_it_without_a_preview(cluster: FakeCluster) -> None:
    body = encode(DesiredState(zones=(PutZone(from_text("shop.test"), SETTINGS),)), cluster="staging")
    assert harms_of(Api(cluster).call("POST", "/v1/apply", content=body)) == ["other_cluster"]


@pytest.mark.parametrize(("name", "option"), [("staging", "--accept-loss"), ("prod", ""), (None, "")])
def test_files_that_are_applied(
    run_commands: RunCommands, cluster: FakeCluster, name: str | None, option: str
) -> None:
    write_file(name)
    (result,) = run_commands(f"apply -f dns.toml {option}")
    assert result.code == ExitCode.DONE
    assert records(cluster, "shop.test", "www", "A") == ["192.0.2.99"]


def test_one_file_names_the_cluster_for_its_folder(run_commands: RunCommands) -> None:
    Path("dns").mkdir()
    Path("dns/a.toml").write_text(ZONE.format("192.0.2.99"))
    Path("dns/b.toml").write_text('[cluster]\nname = "staging"\n')
    (result,) = run_commands("apply -f dns --yes")
    assert HARM in result.err


def test_a_plan_begins_with_the_cluster_and_names_the_harm(run_commands: RunCommands) -> None:
    write_file("staging")
    text, document = run_commands("plan -f dns.toml", "plan -f dns.toml -o json")
    assert text.out.startswith("Cluster prod compared with dns.toml\n")
    assert HARM in text.err
    assert json.loads(document.out)["cluster"] == "prod"
