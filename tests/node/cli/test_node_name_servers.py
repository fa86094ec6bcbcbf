"""Commands that add or remove a node say what that means for the name servers of the zones."""

import asyncio
from unittest.mock import Mock

import httpx
import pytest

from node.api.server import ApiServer
from node.api_types.node_status import NodeStatus
from node.api_types.records import SearchMatch
from node.api_types.status import ClusterStatus
from node.cli.client import Client
from node.cli.commands import node_move
from node.cli.lone_name_servers import describe_lone_name_servers
from node.cli.output import Printer
from node.cli.session import Session, Settings
from node.cli.terminal import Terminal
from raft.proposal import Committed
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.server import serve
from tests.support.api_context import returning
from tests.support.cli.results import RunCommands

PUBLIC = "11.0.0.1"


def create_zones(run_commands: RunCommands) -> None:
    """Give example.org and example.net the node ns1 as their only name server, and add two zones that are fine."""
    results = run_commands(
        "record set ns1.example.org A 127.0.0.1",
        "record set ns2.example.org A 127.0.0.2",
        "record set outside.example.org A 192.0.2.53",
        "zone create example.net --ns ns1.example.org",
        "zone create both.example --ns ns1.example.org --ns ns2.example.org",
        "zone create hidden.example --ns outside.example.org",
        "zone create foreign.example --ns ns.provider.example",
    )
    assert [result.err for result in results if result.code] == []


def advice_after_join(cluster: FakeCluster) -> list[str]:
    def describe(url: str) -> list[str]:
        client = Client((url,), token=None, timeout_s=30, environ={})
        return describe_lone_name_servers(client, client.read(ClusterStatus, "/v1/status"))

    async def work(server: ApiServer, _: httpx.AsyncClient) -> list[str]:
        return await asyncio.to_thread(describe, f"http://{server.addresses[0]}")

    return list(serve(cluster, work, limit_s=60))


def test_join_counts_the_zones_that_depend_on_one_node(run_commands: RunCommands, cluster: FakeCluster) -> None:
    assert advice_after_join(cluster) == []
    create_zones(run_commands)
    first, _, command = advice_after_join(cluster)
    assert first.startswith("In 2 zones, one node is the only name server")
    assert command == "  qdns zone set example.net --ns ns1.example.org --ns NAME"


def test_delete_names_the_zones_that_list_the_node(run_commands: RunCommands, cluster: FakeCluster) -> None:
    create_zones(run_commands)
    listed, unlisted = run_commands("node delete ns1 --dry-run", "node delete ns3 --dry-run")
    assert "ns1 is a name server of 3 zones (both.example, example.net, example.org)" in " ".join(
        listed.err.split()
    )
    assert "name server" not in unlisted.err

    api = Api(cluster, cluster__change_nodes=returning(Committed(77, None)))
    assert "of 1 zone (both.example)" in api.call("DELETE", "/v1/nodes/ns2").headers["Qdns-Warning"]


def finish_move(monkeypatch: pytest.MonkeyPatch, address: str) -> tuple[Mock, str]:
    """Finish the move of a name server from a public address; return the API client and the output."""
    record = SearchMatch("record", "example.org", "ns1.example.org", "A", 300, PUBLIC, "")
    monkeypatch.setattr(node_move, "_find_records", lambda *_: [record])
    lines: list[str] = []
    session = Mock(settings=Settings(), out=Printer(Terminal(), write=lines.append))
    node = Mock(NodeStatus, raft=f"{PUBLIC}:7300", api=f"https://{address}:7380")
    node.name = "ns1"
    node_move._finish(session, node_move.Move(node, address))
    return session.client, " ".join(lines)


@pytest.mark.parametrize(("address", "is_public"), [("11.0.0.2", True), ("10.0.0.1", False)])
def test_move_gives_resolvers_only_a_public_address(
    monkeypatch: pytest.MonkeyPatch, address: str, is_public: bool
) -> None:
    client, output = finish_move(monkeypatch, address)
    assert client.write.called == is_public
    assert client.write_once.call_args.args[2]["raft"] == f"{address}:7300"
    assert ("change the glue records" in output) == is_public
    assert ("qdns record replace" in output) == is_public
    assert (f"Remove {PUBLIC} from firewalls" in output) == is_public


def test_repeated_move_mentions_the_glue(run_commands: RunCommands) -> None:
    (result,) = run_commands("node move ns1 127.0.0.1")
    assert "glue record at the registrar" in result.out


def test_move_says_to_wait_before_the_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    _, output = finish_move(monkeypatch, "11.0.0.2")
    assert "two more days. Move no other name server" in output


def test_move_keeps_the_firewall_open_while_the_old_address_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    _, output = finish_move(monkeypatch, "11.0.0.2")
    assert "allowed addresses once ns1 no longer answers DNS there" in output


def test_move_says_to_keep_the_address_of_the_only_name_server(run_commands: RunCommands) -> None:
    (result,) = run_commands("node move ns1 127.0.0.9")
    assert "keep DNS answering" in result.out.partition("Stop ns1")[0]


def test_delete_warns_once_and_before_its_question(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_zones(run_commands)
    monkeypatch.setattr("node.api.v1.nodes.change_nodes", returning(77))
    monkeypatch.setattr(Session, "confirm", lambda session, *_: session.print_error("QUESTION"))
    (result,) = run_commands("node delete ns1")
    before, after = result.err.split("QUESTION")
    assert result.code == 0
    assert "ns1 is a name server" in before
    assert "two days before" in before
    assert "name server" not in after


@pytest.mark.parametrize(("address", "is_private"), [("11.0.0.2", False), ("10.0.0.1", True)])
def test_move_keeps_dns_at_the_public_address(address: str, is_private: bool) -> None:
    *_, start = node_move._start_steps(node_move.Move(NodeStatus("ns1", raft=f"{PUBLIC}:7300"), address), "sed")
    assert (f"keep {PUBLIC} on the machine" in start.text) == is_private


def test_move_adds_no_address_beside_a_wildcard_listener() -> None:
    """A node that listens on 0.0.0.0:53 would not start if it also had to bind its old address."""
    move = node_move.Move(NodeStatus("ns1", raft=f"{PUBLIC}:7300"), "10.0.0.1")
    *_, start = node_move._start_steps(move, "sed")
    assert f'unless it listens on all addresses, add "{PUBLIC}:53"' in start.text
