"""A primary that waits for its manual failback gets the name only after a question, or with a warning."""

import pytest

from node.cli.errors import ExitCode
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.waiting_primary import (
    DATABASE,
    EARLY_RETURN,
    PRIMARY,
    STANDBY,
    add_waiting_primary,
    database_answer,
)
from tests.support.cli.results import RunCommands

PLACE = f"{DATABASE}/{STANDBY}"
WITHDRAWALS = pytest.mark.parametrize(
    "command",
    [
        f"endpoint drain {PLACE}",
        f"endpoint drain */{STANDBY}",
        f"endpoint force {PLACE} down",
        f"endpoint delete {PLACE}",
    ],
)


@pytest.fixture(autouse=True)
def _database(cluster: FakeCluster) -> None:
    add_waiting_primary(cluster)


def answer_at_terminal(monkeypatch: pytest.MonkeyPatch, *, agrees: bool) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_arguments, **_options: agrees)


@WITHDRAWALS
@pytest.mark.parametrize(("agrees", "published"), [(True, PRIMARY), (False, STANDBY)])
def test_terminal_asks(
    cluster: FakeCluster,
    run_commands: RunCommands,
    monkeypatch: pytest.MonkeyPatch,
    command: str,
    agrees: bool,
    published: str,
) -> None:
    answer_at_terminal(monkeypatch, agrees=agrees)
    (result,) = run_commands(command)
    assert result.err.count(EARLY_RETURN) == 1
    assert database_answer(cluster) == (published,)


@WITHDRAWALS
def test_script_acts_and_is_warned(cluster: FakeCluster, run_commands: RunCommands, command: str) -> None:
    (result,) = run_commands(command)
    assert result.code == 0
    assert EARLY_RETURN in result.err
    assert database_answer(cluster) == (PRIMARY,)


def test_yes_answers_the_question(
    cluster: FakeCluster, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer_at_terminal(monkeypatch, agrees=False)
    run_commands(f"endpoint drain {PLACE} --yes")
    assert database_answer(cluster) == (PRIMARY,)


@pytest.mark.parametrize(
    "command",
    [
        f"endpoint drain {DATABASE}/{PRIMARY}",
        f"endpoint failback {DATABASE}/{PRIMARY}",
        f"endpoint force {DATABASE}/{PRIMARY} up",
        f"service failover {DATABASE} --to {PRIMARY}",
        f"service set {DATABASE} --failback auto",
    ],
)
def test_other_work_has_no_question(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    answer_at_terminal(monkeypatch, agrees=False)
    (result,) = run_commands(command)
    assert result.code == 0
    assert result.err == ""


def test_refusal_at_a_terminal_is_that_of_the_write(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer_at_terminal(monkeypatch, agrees=False)
    (result,) = run_commands(f"endpoint drain {DATABASE}/*")
    assert result.code == ExitCode.CONFLICT
    assert "--allow-empty" in result.err


def test_drain_in_the_standby_pool_warns(cluster: FakeCluster, run_commands: RunCommands) -> None:
    api = Api(cluster)
    pools = {"eu.example.org": "192.0.2.5", "us.example.org": "192.0.2.6"}
    for fqdn, address in pools.items():
        api.put(f"/v1/services/{fqdn}", json={"healthcheck": "tcp://{}:80", "endpoints": [address]})
        cluster.vote(address, True, fqdn=from_text(fqdn))
    run_commands(
        f"service create shop.example.org {' '.join(pools)} --check none --mode active-standby --failback manual"
    )
    for is_up in (False, True):
        cluster.vote("192.0.2.5", is_up, fqdn=from_text("eu.example.org"))
    (result,) = run_commands("endpoint drain us.example.org/192.0.2.6 --allow-empty")
    assert "shop.example.org goes back to eu.example.org" in result.err


@WITHDRAWALS
def test_undo_says_that_the_hold_is_lost(cluster: FakeCluster, run_commands: RunCommands, command: str) -> None:
    run_commands(command)
    (result,) = run_commands(f"undo {cluster.state.index} --yes")
    assert f"{PRIMARY} stays in DNS, because an undo cannot restore its wait" in result.err
