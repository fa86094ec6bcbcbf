"""``qdns service set`` names the options that it drops, and ``qdns service show`` those that a check has."""

import pytest
from msgspec.structs import replace

from node.health.check import Check, Part
from node.state.model.command import PutService
from tests.support.api.fake_cluster import SEED, WWW, Api, FakeCluster
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.cli.results import RunCommands

SET = "service set www.example.org"


@pytest.fixture(autouse=True)
def _strict_check(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.cli.commands.service.show_first_results", lambda *_, **__: None)
    check = Check(
        "https",
        443,
        "/login",
        host="shop.example.org",
        expect_status=((200, 200),),
        expect_body="Welcome\nback",
        headers=(("Cookie", "s3cret"),),
        body="s3cret",
        verify=False,
    )
    cluster.do(PutService(replace(SEED.services[0], check=check)))


@pytest.mark.parametrize("option", ["--accept-loss", "--dry-run", "--json --accept-loss"])
def test_new_url_warns_of_dropped_options(run_commands: RunCommands, cluster: FakeCluster, option: str) -> None:
    (result,) = run_commands(f"{SET} --check https://{{}}/signin --expect-status 204 {option}")
    dropped = "drops --host, --expect-body, --no-verify, --body-file, --header Cookie;"
    assert dropped in " ".join(result.err.split())
    assert "s3cret" not in result.out + result.err
    assert bool(cluster.state.services[WWW].service.check.host) == (option == "--dry-run")


@pytest.mark.parametrize("url", ["https://{}/signin", "http://{}/"])
def test_check_of_the_same_type_does_not_drop_options_unasked(run_commands, cluster, url) -> None:
    (result,) = run_commands(f"{SET} --check {url}")
    assert result.code == 2
    assert "drops --host" in result.err
    assert cluster.state.services[WWW].service.check.path == "/login"


def test_repair_in_an_outage_drops_options(run_commands: RunCommands, cluster: FakeCluster) -> None:
    for endpoint in SEED.services[0].endpoints:
        cluster.vote(endpoint.address, False)
    (result,) = run_commands(f"{SET} --check http://{{}}/")
    assert result.code == 0
    assert "drops --host" in result.err


def test_no_warning_if_nothing_is_dropped(run_commands: RunCommands, cluster: FakeCluster) -> None:
    kept, _, repeated = run_commands(
        f"{SET} --expect-status 204",
        f"{SET} --check http://{{}}/a?b --host a.test --accept-loss",
        f"{SET} --check http://{{}}/c --host b.test",
    )
    assert "drops" not in kept.err + repeated.err
    assert cluster.state.services[WWW].service.check == Check("http", 80, "/c", host="b.test")


@pytest.mark.parametrize(("scope", "pattern"), [("services:write", r"Welcome\x0aback"), ("read", "(hidden)")])
def test_show_prints_what_a_check_expects(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, scope: str, pattern: str
) -> None:
    api = Api(cluster)
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN)).raise_for_status()
    api.put("/v1/tokens/ci", json=body(scope), headers=bearer(ADMIN)).raise_for_status()
    monkeypatch.setenv("QDNS_TOKEN", SECRET)
    (result,) = run_commands("service show www.example.org")
    expected = {"expect_status  200", f"expect_body  {pattern}", "header Cookie  (hidden)", "body  (hidden)"}
    assert expected <= set(result.out.splitlines())
    assert "s3cret" not in result.out


def test_service_with_a_composite_check(run_commands: RunCommands, cluster: FakeCluster) -> None:
    parts = (Part(Check("tcp", 22)), Part(Check("http", 80, expect_body="ok")))
    cluster.do(PutService(replace(SEED.services[0], check=Check("composite", 0, parts=parts))))
    _, refused, shown, replaced = run_commands(
        f"{SET} --ttl 7", f"{SET} --host a.test", "service show www.example.org", f"{SET} --check tcp://{{}}:22"
    )
    assert cluster.state.services[WWW].service.ttl == 7
    assert "--host does not apply to a check of type composite" in refused.err
    assert "expect_body of part 2  ok" in shown.out
    assert "drops expect_body of part 2;" in " ".join(replaced.err.split())
