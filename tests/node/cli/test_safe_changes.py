"""Refusals, ``--allow-empty`` and the answers of a dry run, against a real API."""

import json

import pytest

from node.cli.errors import ExitCode
from node.zone.name import from_text
from tests.node.api.conftest import WWW, FakeCluster
from tests.node.cli.conftest import RunCommands

ONE, TWO, SIX = "192.0.2.10", "192.0.2.11", "2001:db8::12"
SITES = (
    "service create shop.example.org 192.0.2.1 192.0.2.2 192.0.2.3 --check none",
    "endpoint set shop.example.org/192.0.2.1 --site fra",
    "endpoint set shop.example.org/192.0.2.2 --site ams",
    "endpoint set shop.example.org/192.0.2.3 --site lhr",
)


def prepare(run_commands: RunCommands, *lines: str) -> None:
    for result in run_commands(*lines):
        assert ExitCode.DONE == result.code, result


@pytest.mark.parametrize(
    "line",
    [
        f"endpoint drain www.example.org/{ONE}",
        f"endpoint force www.example.org/{ONE} down",
        f"endpoint delete www.example.org/{ONE}",
        f"service failover www.example.org --to {TWO}",
        f"service create www.example.org {TWO} --replace --check http://{{}}:80/",
    ],
)
def test_hint_works(run_commands: RunCommands, cluster: FakeCluster, line: str) -> None:
    for address in (ONE, TWO, SIX):
        cluster.vote(address, address == ONE)
    dry_run, refused, allowed = run_commands(f"{line} --dry-run", line, f"{line} --allow-empty")
    assert (ExitCode.CONFLICT, ExitCode.CONFLICT, ExitCode.DONE) == (dry_run.code, refused.code, allowed.code)
    assert dry_run.err == refused.err
    assert "without a healthy endpoint" in refused.err
    assert refused.err.endswith("first, or add --allow-empty\n")
    assert ONE not in cluster.state.services[WWW].published


def test_undo_is_refused_too(run_commands: RunCommands, cluster: FakeCluster) -> None:
    prepare(run_commands, "endpoint create www.example.org/192.0.2.13")
    line = f"undo {cluster.state.index} -y"
    for address in (ONE, TWO, SIX, "192.0.2.13"):
        cluster.vote(address, address == "192.0.2.13")
    refused, allowed = run_commands(line, f"{line} --allow-empty")
    assert (ExitCode.CONFLICT, ExitCode.DONE) == (refused.code, allowed.code), (refused, allowed)
    assert "--allow-empty" in refused.err


def test_drill_lists_all_answers(run_commands: RunCommands) -> None:
    prepare(
        run_commands,
        *SITES,
        "record set example.org ALIAS shop.example.org. --ttl 5",
        "service create outer.example.org shop.example.org --check none",
    )
    [result] = run_commands("endpoint drain */site:fra --dry-run")
    assert ExitCode.DIFFERENT == result.code
    for name in ("example.org", "outer.example.org", "shop.example.org"):
        assert f"\n  {name} A   192.0.2.1, 192.0.2.2, 192.0.2.3 -> 192.0.2.2, 192.0.2.3\n" in result.out


def test_drill_lists_answers_of_classes(run_commands: RunCommands) -> None:
    prepare(
        run_commands,
        *SITES,
        "class set de 10.1.0.0/16 --sites fra,ams",
        "class set uk 10.2.0.0/16 --sites lhr",
        "service set shop.example.org --prefer nearest",
        "record set example.org ALIAS shop.example.org. --ttl 5",
    )
    [result] = run_commands("endpoint drain */site:fra --dry-run --json")
    answers = [(row["name"], row["clients"], row["after"]) for row in json.loads(result.out)["answers"]]
    assert [
        (name, clients, after)
        for name in ("example.org", "shop.example.org")
        for clients, after in (("", ["192.0.2.2", "192.0.2.3"]), ("class de", ["192.0.2.2"]))
    ] == answers


def test_drill_lists_all_refusals(run_commands: RunCommands, cluster: FakeCluster) -> None:
    prepare(run_commands, *(f"service create {name}.example.org {ONE} --check none" for name in "ab"))
    before = cluster.state
    text, document = run_commands(f"endpoint drain {ONE} --dry-run", f"endpoint drain {ONE} --dry-run --json")
    assert ExitCode.CONFLICT == text.code == document.code
    refusals = [f"this would leave {name}.example.org without a healthy endpoint" for name in "ab"]
    assert refusals == json.loads(document.out)["refusals"]
    assert all(refusal in text.err for refusal in refusals)
    assert f"  a.example.org A   {ONE} -> none\n" in text.out
    assert f"  www.example.org A   {ONE}, {TWO} -> {TWO}\n" in text.out
    assert before is cluster.state


def test_joining_a_drained_site_warns_and_can_be_undone(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    prepare(run_commands, *SITES, "endpoint drain */site:fra")
    [created] = run_commands("endpoint create shop.example.org/192.0.2.4 --site fra")
    assert "shop.example.org/192.0.2.4: drained, because the site is drained" in created.err
    prepare(run_commands, f"undo {cluster.state.index} -y")


def test_last_server_may_sign_off_with_a_warning(run_commands: RunCommands, cluster: FakeCluster) -> None:
    prepare(
        run_commands,
        "record set pool.example.org A 192.0.2.1 192.0.2.2",
        "service create app.example.org pool.example.org --check tcp://{}:80",
    )
    for address in ("192.0.2.1", "192.0.2.2"):
        cluster.vote(address, address == "192.0.2.1", fqdn=from_text("app.example.org"))
    [result] = run_commands("record remove pool.example.org A 192.0.2.1")
    assert ExitCode.DONE == result.code
    assert "app.example.org has no healthy endpoint now" in result.err


def test_unchecked_endpoints_warn(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.vote(ONE, True)
    added, replaced, created, unchecked = run_commands(
        "endpoint create www.example.org/192.0.2.13",
        "service create www.example.org 192.0.2.14 --replace --check tcp://{}:80",
        "service create a.example.org 192.0.2.14 --check tcp://{}:80",
        "service create b.example.org 192.0.2.14 --check none",
    )
    assert "" == added.err == unchecked.err
    assert "www.example.org: endpoints are published unchecked" in replaced.err
    assert "a.example.org: endpoints are published unchecked" in created.err
