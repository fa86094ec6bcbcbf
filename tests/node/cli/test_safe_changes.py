"""Refusals, ``--allow-empty`` and the answers of a dry run, against a real API."""

import json
from pathlib import Path

import pytest

from node.cli.errors import ExitCode
from node.zone.name import from_text
from node.zone.rrset import CNAME, A
from tests.support.api.fake_cluster import WWW, FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.import_sources import HEAD, health_checks, listing, record_set, write

ONE = "192.0.2.10"
TWO = "192.0.2.11"
SIX = "2001:db8::12"
SITES = (
    "service create shop.example.org 192.0.2.1 192.0.2.2 192.0.2.3 --check none",
    "endpoint set shop.example.org/192.0.2.1 --site fra",
    "endpoint set shop.example.org/192.0.2.2 --site ams",
    "endpoint set shop.example.org/192.0.2.3 --site lhr",
)


def prepare(run_commands: RunCommands, *lines: str) -> None:
    for result in run_commands(*lines):
        assert result.code == ExitCode.DONE, result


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
    assert dry_run.code == ExitCode.CONFLICT
    assert refused.code == ExitCode.CONFLICT
    assert allowed.code == ExitCode.DONE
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
    assert refused.code == ExitCode.CONFLICT, (refused, allowed)
    assert allowed.code == ExitCode.DONE, (refused, allowed)
    assert "--allow-empty" in refused.err


def test_drill_lists_all_answers(run_commands: RunCommands) -> None:
    prepare(
        run_commands,
        *SITES,
        "record set example.org ALIAS shop.example.org. --ttl 5",
        "service create outer.example.org shop.example.org --check none",
    )
    [result] = run_commands("endpoint drain */site:fra --dry-run")
    assert result.code == ExitCode.DIFFERENT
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
    assert json.loads(document.out)["refusals"] == refusals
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
    assert result.code == ExitCode.DONE
    assert "app.example.org has no healthy endpoint now" in result.err


def test_unchecked_endpoints_warn(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.vote(ONE, True)
    added, replaced, created, unchecked = run_commands(
        "endpoint create www.example.org/192.0.2.13",
        "service create www.example.org 192.0.2.14 --replace --check http://{}:80/",
        "service create a.example.org 192.0.2.14 --check tcp://{}:80",
        "service create b.example.org 192.0.2.14 --check none",
    )
    assert unchecked.err == ""
    assert "check" not in added.err
    assert f"www.example.org: it keeps {ONE}" in replaced.err
    assert "a.example.org: endpoints are published unchecked" in created.err


def test_drain_warns_if_a_family_gets_no_address(run_commands: RunCommands) -> None:
    drain = f"endpoint drain www.example.org/{TWO}"
    first, refused, last = run_commands(
        f"endpoint drain www.example.org/{ONE}", drain, f"{drain} --allow-empty"
    )
    assert "without a healthy IPv4 endpoint" in refused.err
    assert "no address" not in first.err
    assert "www.example.org: A queries get no address" in last.err


@pytest.mark.parametrize("command", ["zone import", "import"])
def test_dry_run_of_an_import_lists_answers(run_commands: RunCommands, tmp_path: Path, command: str) -> None:
    path = tmp_path / "a.test.zone"
    path.write_text(f"$ORIGIN a.test.\n{HEAD}pool A 192.0.2.1\n")
    prepare(run_commands, f"zone import {path} -y", "service create app.example.org pool.a.test --check none")
    path.write_text(f"$ORIGIN a.test.\n{HEAD}pool A 192.0.2.2\n")
    [result] = run_commands(f"{command} {path} --dry-run")
    assert "\n  app.example.org A   192.0.2.1 -> 192.0.2.2\n" in result.out, result


def test_import_can_allow_an_empty_service(
    run_commands: RunCommands, cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_route53(*addresses: str) -> None:
        record_sets = [
            record_set("www.example.org.", "A", ip, SetIdentifier=ip, MultiValueAnswer=True, HealthCheckId=ip)
            for ip in addresses
        ]
        write({"zone.json": listing(*record_sets).replace("example.org", "a.test")})

    monkeypatch.chdir(tmp_path)
    checks = health_checks({ip: {"Type": "TCP", "IPAddress": ip, "Port": 80} for ip in (ONE, TWO)})
    write({"checks.json": checks})
    command = "import zone.json --health-checks checks.json --ns ns1.example.net -y"
    write_route53(ONE, TWO)
    prepare(run_commands, command)
    for address in (ONE, TWO):
        cluster.vote(address, address == ONE, fqdn=from_text("www.a.test"))
    write_route53(TWO)
    refused, allowed = run_commands(command, f"{command} --allow-empty")
    assert refused.code == ExitCode.CONFIG, (refused, allowed)
    assert allowed.code == ExitCode.DONE, (refused, allowed)
    assert "repair it first, or add --allow-empty" in refused.out


@pytest.mark.parametrize(
    ("site", "fail_open", "is_warned"), [("fra", "50%", True), ("ams", "50%", False), ("fra", "1", False)]
)
def test_drill_warns_if_a_failure_would_start_fail_open(
    run_commands: RunCommands, cluster: FakeCluster, site: str, fail_open: str, is_warned: bool
) -> None:
    prepare(
        run_commands,
        *SITES,
        "endpoint set shop.example.org/192.0.2.3 --site fra",
        f"service set shop.example.org --check tcp://{{}}:80 --fail-open {fail_open}",
    )
    shop = from_text("shop.example.org")
    for address in ("192.0.2.1", "192.0.2.2", "192.0.2.3"):
        cluster.vote(address, True, fqdn=shop)
    [drill] = run_commands(f"endpoint drain shop.example.org/site:{site} --dry-run")
    assert drill.code == ExitCode.DIFFERENT
    assert (f"fail-open keeps them in DNS, because fail_open is {fail_open}" in drill.err) == is_warned
    for endpoint in cluster.state.services[shop].service.endpoints:
        cluster.vote(endpoint.key, endpoint.site != site, fqdn=shop)
    assert cluster.state.services[shop].fail_open == is_warned


def test_drill_counts_the_addresses_of_a_host_name(run_commands: RunCommands) -> None:
    prepare(
        run_commands,
        "record set pool.example.org A 192.0.2.1 192.0.2.2",
        "service create app.example.org pool.example.org 192.0.2.3 --check tcp://{}:80 --fail-open 60%",
    )
    [drill] = run_commands("endpoint drain app.example.org/pool.example.org --dry-run")
    assert "app.example.org: if these endpoints fail" in drill.err


@pytest.mark.parametrize(("option", "type_"), [("", CNAME), ("--answer addresses", A)])
def test_target_of_a_replaced_cname_is_the_endpoint(
    run_commands: RunCommands, cluster: FakeCluster, option: str, type_: int
) -> None:
    prepare(
        run_commands,
        "record set lb.example.org A 192.0.2.1",
        "record set app.example.org CNAME LB.example.org.",
    )
    app = from_text("app.example.org")
    for _ in range(2):  # the second time, it replaces the service
        prepare(run_commands, f"service create app.example.org --replace --check tcp://{{}}:80 {option}")
        assert [endpoint.key for endpoint in cluster.state.services[app].service.endpoints] == [
            "lb.example.org"
        ]
        assert cluster.state.zones[from_text("example.org")].get(app, type_) is not None


def test_comment_and_disabling_work_on_one_record(run_commands: RunCommands) -> None:
    def notes() -> list[list[str]]:
        [shown] = run_commands("record show app.example.org A")
        return [line.split()[3:] for line in shown.out.splitlines()[1:]]

    prepare(
        run_commands,
        "record set app.example.org A 192.0.2.1 --comment one",
        "record add app.example.org A 192.0.2.2 --comment two",
        "record set app.example.org A 192.0.2.2 --disabled",
    )
    assert notes() == [["192.0.2.1", "one"], ["192.0.2.2", "disabled;", "two"]]
    assert "disabled, two" in run_commands("find 192.0.2.2")[0].out
    prepare(run_commands, "record set app.example.org A 192.0.2.1 --disabled")
    prepare(run_commands, "record set app.example.org A 192.0.2.2")
    assert notes() == [["192.0.2.2", "two"], ["192.0.2.1", "disabled;", "one"]]


def test_disabling_a_mistyped_record_warns(run_commands: RunCommands) -> None:
    prepare(run_commands, "record set app.example.org AAAA 2001:db8::1 2001:db8::2")
    [mistyped] = run_commands("record set app.example.org AAAA 2001:db8::11 --disabled")
    assert "warning: 2001:db8::11 was not in DNS; still in DNS: 2001:db8::1, 2001:db8::2" in mistyped.err
    [right] = run_commands("record set app.example.org AAAA 2001:DB8:0::1 --disabled")
    assert "warning" not in right.err


def test_output_names_only_what_happened_to_records(run_commands: RunCommands) -> None:
    prepare(run_commands, "record add app.example.org A 192.0.2.1 --lease 1h")
    commented, _, replaced = run_commands(
        "record add app.example.org A 192.0.2.1 --comment one",
        "record set app.example.org A 192.0.2.1 --disabled",
        "record set app.example.org A 192.0.2.2",
    )
    assert "A record saved" in commented.out
    assert "no longer expires" not in commented.err
    assert "no longer expires" not in replaced.err
    assert "A record set" in replaced.out
    assert "was:" not in replaced.out


@pytest.mark.parametrize("server", ["ns1.new.test=192.0.2.1", "192.0.2.1", "192.0.2.1."])
def test_name_server_is_a_host_name(run_commands: RunCommands, server: str) -> None:
    created, shown = run_commands(f"zone create new.test --ns {server}", "zone show new.test")
    assert f"{server} is not a host name" in created.err
    assert 0 not in (created.code, shown.code)


def test_zone_keeps_an_unusual_name_server(run_commands: RunCommands) -> None:
    prepare(run_commands, "record add example.org NS ns_2.example.net", "zone set example.org --default-ttl 5m")
    assert "ns_2.example.net" in run_commands("record show example.org NS")[0].out


def test_disabled_records_are_not_replaced_by_nothing(run_commands: RunCommands, cluster: FakeCluster) -> None:
    prepare(run_commands, "record set app.example.org A 192.0.2.1 --disabled")
    before = cluster.state
    [result] = run_commands("service create app.example.org --replace --check tcp://{}:80")
    assert result.code == ExitCode.CONFLICT
    assert "would have no endpoint" in result.err
    assert before.zones is cluster.state.zones


@pytest.mark.parametrize(
    "name", [r"'\052.example.org'", r"'\052' --zone example.org", r"'\052' --zone *.org -y"]
)
def test_octal_escape_is_not_read_as_another_name(run_commands: RunCommands, name: str) -> None:
    (refused,) = run_commands(f"record add {name} A {ONE}")
    assert refused.code != ExitCode.DONE
    assert "write * or 4" in refused.err
