"""What ``qdns service`` says about a check."""

from node.health.terms import RATE_LIMITED
from node.state.model.command import CastVotes, HealthVote
from tests.support.api.fake_cluster import WWW, FakeCluster
from tests.support.cli.results import RunCommands


def test_check_without_a_scheme_is_called_a_tcp_check(run_commands: RunCommands) -> None:
    short, explicit = run_commands(
        "service create a.example.org 192.0.2.1 --check {}:80",
        "service create b.example.org 192.0.2.1 --check tcp://{}:80",
    )
    assert short.code == 0
    assert explicit.code == 0
    assert "{}:80 is only a TCP check" in short.out
    assert "--check 'http://{}:80'" in short.out
    assert "TCP check" not in explicit.out


def test_show_has_host_name_rate_limit_and_warning(run_commands: RunCommands, cluster: FakeCluster) -> None:
    vote = HealthVote(
        WWW, "192.0.2.10", True, evidence=RATE_LIMITED, warning="the certificate expires on 2023-11-20"
    )
    cluster.do(CastVotes("ns2", (vote,)))
    (result,) = run_commands("service show www.example.org")
    assert "host  www.example.org\n" in result.out
    assert f"▲ {RATE_LIMITED}" in result.out
    assert "192.0.2.10: the certificate expires on 2023-11-20" in result.out
