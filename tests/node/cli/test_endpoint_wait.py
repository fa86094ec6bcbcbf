"""With ``--wait``, ``qdns endpoint create`` and ``undrain`` return when the endpoint is up and in DNS."""

from collections.abc import Callable, Sequence
from itertools import count
from types import SimpleNamespace

import pytest

from node.api.waiting import all_servers
from node.api.waiting.returning_endpoints import find_unready
from node.cli import endpoint_wait
from node.cluster.peers import PeerAnswer, Peers
from node.state.apply.push_targets import TARGET
from node.state.model.command import Command
from node.state.model.command_types import Target
from node.state.state import State
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.cli.results import RunCommands

CREATE = "endpoint create www.example.org/192.0.2.9 --wait all"
OnPause = Callable[[Callable[[], object]], None]


@pytest.fixture(name="on_pause", autouse=True)
def _on_pause(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> OnPause:
    """Let each pause of the command take 5 s of a made-up clock, and call the registered functions in it."""

    async def ask(*_arguments: object, **_options: object) -> dict[str, PeerAnswer]:
        return {name: PeerAnswer({"name": name}) for name in ("ns2", "ns3")}

    def sleep(_seconds: float) -> None:
        pauses.append(5.0)
        for action in actions:
            action()

    pauses: list[float] = []
    actions: list[Callable[[], object]] = []
    monkeypatch.setattr(Peers, "ask", ask)
    monkeypatch.setattr(all_servers, "WAIT_S", 0.0)
    monkeypatch.setattr(endpoint_wait, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=sleep))
    cluster.do(TARGET.delete("knot"))
    cluster.vote("192.0.2.10", True)
    return actions.append


def test_endpoint_comes_up(run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause) -> None:
    on_pause(lambda: cluster.vote("192.0.2.9", True))
    (result,) = run_commands(CREATE)
    assert result.code == 0
    assert "192.0.2.9 is up and in DNS" in result.out


def test_undrain_fails_while_a_force_remains(run_commands: RunCommands) -> None:
    place = "www.example.org/192.0.2.11"
    *_, result = run_commands(
        f"endpoint force {place} down", f"endpoint drain {place}", f"endpoint undrain {place} --wait all"
    )
    assert result.code == 13
    assert "undrained: out of DNS (forced down)" in result.out


def test_end_of_a_failover_does_not_wait_for_a_drained_endpoint(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands(
        "endpoint drain www.example.org/192.0.2.11", "service failover www.example.org --to 192.0.2.10"
    )
    cluster.vote("192.0.2.11", False)
    (result,) = run_commands("service failover www.example.org --auto --wait all")
    assert result.code == 0


def test_push_target_lacks_it(run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause) -> None:
    on_pause(lambda: cluster.do(TARGET.put(Target("late", "rfc2136", "127.0.0.1:5300"))))
    on_pause(lambda: cluster.vote("192.0.2.9", True))
    (result,) = run_commands(CREATE)
    assert result.code == 13
    assert "push target late" in result.err
    assert "in DNS" not in result.out


@pytest.mark.parametrize("is_fail_open", [False, True])
def test_endpoint_stays_down(
    run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause, is_fail_open: bool
) -> None:
    for address in ("192.0.2.10", "192.0.2.11", "2001:db8::12") if is_fail_open else ():
        cluster.vote(address, False)
    on_pause(lambda: cluster.vote("192.0.2.9", False, evidence="HTTP 503"))
    (result,) = run_commands(CREATE + " --allow-empty" * is_fail_open)
    assert result.code == 13
    assert "it is down (HTTP 503)" in result.err
    assert "undo: " in result.out


def test_endpoint_joins_during_maintenance(
    run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause
) -> None:
    on_pause(lambda: cluster.vote("192.0.2.9", True))
    _, result = run_commands("service maintenance www.example.org on", CREATE)
    assert result.code == 0
    assert "is up and in DNS" in result.out


def test_standby(run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause) -> None:
    on_pause(lambda: cluster.vote("192.0.2.9", True))
    changed, result = run_commands("service set www.example.org --mode active-standby", CREATE)
    assert changed.code == 0
    assert result.code == 0
    assert "is up and a standby" in result.out


def test_only_an_operator_can_help(run_commands: RunCommands, on_pause: OnPause) -> None:
    pauses: list[None] = []
    on_pause(lambda: pauses.append(None))
    *_, result = run_commands(
        "endpoint set www.example.org/192.0.2.11 --site fra",
        "endpoint drain www.example.org/site:fra",
        f"{CREATE} --site fra",
    )
    assert result.code == 13
    assert "it is drained" in result.err
    assert pauses == []


def test_host_name_without_a_check(run_commands: RunCommands) -> None:
    *_, found, missing = run_commands(
        "service create static.example.org 192.0.2.1 --check none",
        "record add web.example.org A 192.0.2.2",
        "endpoint create static.example.org/Web.example.org. --wait all",
        "endpoint create static.example.org/none.example.org --wait all",
    )
    assert found.code == 0
    assert missing.code == 13
    assert "it has no address" in missing.err


@pytest.mark.parametrize(("is_up", "code"), [(True, 0), (False, 13)])
def test_undrain_waits_for_a_fresh_verdict(
    run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause, is_up: bool, code: int
) -> None:
    cluster.vote("192.0.2.11", True)
    on_pause(lambda: cluster.vote("192.0.2.11", is_up))
    _, *results = run_commands("endpoint drain */192.0.2.11", *["endpoint undrain */192.0.2.11 --wait all"] * 2)
    assert [(result.code, "is up and in DNS" in result.out) for result in results] == [(code, is_up)] * 2


@pytest.mark.parametrize(("is_up", "code"), [(True, 0), (False, 13)])
def test_end_of_force_down_waits_for_a_fresh_verdict(
    run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause, is_up: bool, code: int
) -> None:
    cluster.vote("192.0.2.11", True)
    on_pause(lambda: cluster.vote("192.0.2.11", is_up))
    _, result = run_commands("endpoint force */192.0.2.11 down", "endpoint force */192.0.2.11 auto --wait all")
    assert result.code == code


def test_undo_of_a_drain_is_not_confirmed_before_the_verdict(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands("endpoint drain */192.0.2.11")
    (result,) = run_commands(f"undo {cluster.state.index} --yes --wait all")
    assert result.code == 13
    assert "it is not up yet" in result.err


@pytest.mark.parametrize("targets", [("10", "11"), ("11", "10")])
def test_undo_of_a_failover_takes_effect_at_once(
    run_commands: RunCommands, cluster: FakeCluster, targets: tuple[str, str]
) -> None:
    cluster.vote("192.0.2.11", True)
    run_commands(*(f"service failover www.example.org --to 192.0.2.{target}" for target in targets))
    assert run_commands(f"undo {cluster.state.index} --yes --wait all")[0].code == 0


def test_reboot_during_a_drain_starts_no_hold(
    run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause
) -> None:
    run_commands("service set www.example.org --failback manual", "endpoint drain */192.0.2.11")
    for is_up in (True, False, True):
        cluster.vote("192.0.2.11", is_up)
    on_pause(lambda: cluster.vote("192.0.2.11", True))
    assert run_commands("endpoint undrain */192.0.2.11 --wait all")[0].code == 0


def test_api_does_not_confirm_a_host_name_before_the_verdict(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands("record add web.example.org A 192.0.2.2", "endpoint create www.example.org/web.example.org")
    cluster.vote("192.0.2.2", True)
    api = Api(cluster)
    path = "/v1/services/www.example.org/endpoints/web.example.org/drain?wait=all"
    statuses = [api.call(method, path).status_code for method in ("PUT", "DELETE")]
    cluster.vote("192.0.2.2", True)
    assert [*statuses, api.call("DELETE", path).status_code] == [200, 202, 200]


def test_api_waits_for_the_verdict(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def vote_afterwards(state: State, commands: Sequence[Command]) -> dict[str, str]:
        unready = find_unready(state, commands)
        cluster.vote("192.0.2.11", True)
        return unready

    api = Api(cluster)
    path = "/v1/services/www.example.org/endpoints/192.0.2.11/drain"
    api.call("PUT", path)
    monkeypatch.setattr(all_servers, "WAIT_S", 60.0)
    monkeypatch.setattr("node.api.dispatch.find_unready", vote_afterwards)
    assert api.call("DELETE", path + "?wait=all").status_code == 200


def test_api_does_not_confirm_an_undrain_before_the_verdict(cluster: FakeCluster) -> None:
    api = Api(cluster)
    path = "/v1/services/www.example.org/endpoints/192.0.2.11/drain?wait=all"
    cluster.vote("192.0.2.11", True)
    statuses = [api.call(method, path).status_code for method in ("PUT", "DELETE")]
    cluster.vote("192.0.2.11", True)
    assert [*statuses, api.call("DELETE", path).status_code] == [200, 202, 200]


def test_next_heartbeat_may_take_a_lease(
    run_commands: RunCommands, cluster: FakeCluster, on_pause: OnPause
) -> None:
    pauses = count(1)
    on_pause(lambda: next(pauses) == 10 and cluster.vote("192.0.2.9", True))
    assert [
        result.code for result in run_commands("service set www.example.org --check push://60s", CREATE)
    ] == [0, 0]


def test_each_endpoint_has_its_own_line(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.vote("192.0.2.11", True)
    (result,) = run_commands(
        "endpoint undrain www.example.org/192.0.2.10 www.example.org/192.0.2.11 --wait all"
    )
    assert "192.0.2.10 is up and in DNS\n192.0.2.11 is up and in DNS\n" in result.out


def test_partial_drain_still_waits_for_caches(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cli.cache_wait.sleep", lambda *_arguments: None)
    *_, result = run_commands(
        "service create db.example.org 192.0.2.1 192.0.2.2 198.51.100.1 --check none",
        "endpoint drain db.example.org/192.0.2.1",
        "endpoint drain db.example.org/192.0.2.* --for 1h --wait expired",
    )
    assert "Caches have forgotten the old answers" in result.out
    assert result.code == 10
