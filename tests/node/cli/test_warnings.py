"""Warnings of the node about a write that it has accepted."""

from tests.support.cli.results import RunCommands


def test_host_name_without_address(run_commands: RunCommands) -> None:
    (result,) = run_commands("service create app.example.org lb.example.net --check none")
    assert result.code == 0
    assert result.err.splitlines()[0] == "warning: app.example.org: lb.example.net has no address"
