"""ALIAS records on the command line."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from node.migrate.compare import _questions
from node.zone.rrset import AAAA, ALIAS, A
from tests.support.cli.results import RunCommands
from tests.support.ports import free_port

LB = "record set lb.example.org A 198.51.100.1"
SET_ALIAS = "record set example.org ALIAS lb.example.org --ttl 30"


def test_an_alias_is_a_record(run_commands: RunCommands) -> None:
    *_, written, get, listed, find, audit, services, status, show = run_commands(
        LB,
        SET_ALIAS,
        "record get example.org",
        "record list --type A",
        "find lb.example",
        "event audit",
        "service list",
        "status",
        "service show example.org",
    )
    assert "example.org. 30 ALIAS lb.example.org." in written.out
    assert "example.org. 30 ALIAS lb.example.org. now 198.51.100.1" in " ".join(get.out.split())
    assert listed.out.count("198.51.100.1") == 1
    assert "ALIAS" in find.out
    assert "service" not in find.out
    assert "example.org ALIAS" in audit.out
    assert "lb.example.org" not in services.out + status.out
    assert "is an ALIAS record" in show.err


def test_replace(run_commands: RunCommands) -> None:
    results = run_commands(
        LB,
        "record set example.org A 192.0.2.1",
        SET_ALIAS,
        f"{SET_ALIAS} --replace",
        "record set example.org AAAA 2001:db8::1 --replace",
        "record get example.org",
        "record set example.org TXT text --replace",
        "class set office 10.0.0.0/8",
        f"{SET_ALIAS} --class office",
    )
    assert [result.code == 0 for result in results] == [True, True, False, True, True, True, False, True, False]
    assert "--replace" in results[2].err
    assert [line.split()[2] for line in results[5].out.splitlines()[1:]] == ["NS", "SOA", "AAAA"]
    assert "the same for all clients" in results[8].err


def test_a_service_replaces_an_alias(run_commands: RunCommands) -> None:
    *_, created, show = run_commands(
        LB, SET_ALIAS, "service create example.org --replace --check http://{}/", "service show example.org"
    )
    assert created.code == 0, created.err
    assert "lb.example.org" in show.out


def test_zone_files(run_commands: RunCommands) -> None:
    run_commands(
        LB, SET_ALIAS, "zone export example.org plain.zone", "zone export example.org flat.zone --flatten"
    )
    plain = Path("plain.zone").read_text()
    flat = Path("flat.zone").read_text()
    assert "@ 30 IN ALIAS lb\n" in plain
    assert "@ 30 IN A " not in plain
    assert "; qdns-disabled: @ 30 IN ALIAS lb\n@ 30 IN A 198.51.100.1\n" in flat
    Path("number.zone").write_text(
        plain.replace("ALIAS lb", r"TYPE65401 \# 16 026c62076578616d706c65036f726700")
    )
    Path("both.zone").write_text(plain + "@ 30 IN A 192.0.2.1\n")
    same, both, flattened, static, back, alias, checked = run_commands(
        "zone import example.org number.zone --dry-run",
        "zone import example.org both.zone --yes",
        "zone import example.org flat.zone --yes",
        "record get example.org A",
        "zone import example.org plain.zone --yes",
        "record get example.org ALIAS",
        "zone check ./plain.zone",
    )
    assert same.code == 0
    assert "ALIAS" not in same.out
    assert "cannot have an ALIAS beside A" in both.err
    assert [flattened.code, static.code, back.code] == [0, 0, 0]
    assert "now 198.51.100.1" in alias.out
    assert "ALIAS" not in checked.out


def test_compare_asks_for_the_addresses() -> None:
    file = b"$ORIGIN example.org.\n@ 60 ALIAS lb.example.net.\n"
    client = SimpleNamespace(download=lambda _path, write, **_: write(file))
    closed_port = ("127.0.0.1", free_port())
    questions, *_ = _questions(SimpleNamespace(client=client), closed_port, "example.org", None)
    assert {type_ for _, type_ in questions} & {A, AAAA, ALIAS} == {A, AAAA}


@pytest.mark.parametrize("zone", ["example.org", "new.example"])
def test_plan_warns_of_a_target_without_its_final_dot(run_commands: RunCommands, zone: str) -> None:
    for name, target in (("relative", "lb.cloud.example"), ("absolute", "lb.cloud.example.")):
        Path(f"{name}.toml").write_text(
            f'[[zones]]\nname = "{zone}"\nnameservers = ["a.ns.test", "b.ns.test"]\nrecords = "@ ALIAS {target}"\n'
        )
    relative, absolute = run_commands("plan -f relative.toml", "plan -f absolute.toml")
    text = f"relative.toml:4: lb.cloud.example.{zone}. is probably lb.cloud.example. without its final dot"
    assert text in relative.err
    assert relative.code == 12
    assert absolute.code == 12
    assert absolute.err == ""


def test_export_says_that_services_become_static(run_commands: RunCommands) -> None:
    *_, with_service, _, without = run_commands(
        LB,
        SET_ALIAS,
        "zone export example.org",
        "service delete www.example.org --yes",
        "zone export example.org",
    )
    assert "warning: the file has only the current records of 1 service," in with_service.err
    assert "\n; Services are written as their present records" in with_service.out
    assert without.code == 0
    assert without.err == ""
    assert "; Services" not in without.out
