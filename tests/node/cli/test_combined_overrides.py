"""``qdns`` shows a drain beside a force, and a planned maintenance beside a running one."""

import json

import pytest

from tests.support.cli.results import RunCommands

PLACE = "www.example.org/192.0.2.10"
BOTH = (f"endpoint force {PLACE} down --reason promoted", f"endpoint drain {PLACE} --for 1h")
MAINTENANCE = "service maintenance www.example.org"
TWO_WINDOWS = (f"{MAINTENANCE} on --start 24h --reason move", f"{MAINTENANCE} on --for 10m")


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("service show www.example.org", "192.0.2.10: ◌ drained until"),
        ("service show www.example.org", "192.0.2.10: ⚑ forced down, by local: promoted"),
        ("endpoint list", "◌ drained and ⚑ forced down"),
        (f"endpoint drain {PLACE}", "out of DNS (drained and forced down)"),
        (f"endpoint force {PLACE} auto", "released: out of DNS (drained)"),
        (f"endpoint force {PLACE} down --for 2h", "\nends "),
    ],
)
def test_drain_and_force_are_shown(run_commands: RunCommands, line: str, shown: str) -> None:
    *_, result = run_commands(*BOTH, line)
    assert shown in result.out


def test_undo_of_a_second_failover_returns_to_the_first(run_commands: RunCommands) -> None:
    failover = "service failover db.example.org --to"
    *_, second = run_commands(
        "service create db.example.org 192.0.2.1 192.0.2.2 192.0.2.3 --check none",
        f"{failover} 192.0.2.2",
        f"{failover} 192.0.2.3",
    )
    undo = second.out.splitlines()[-1].removeprefix("undo: qdns ")
    *_, shown = run_commands(f"{undo} --yes", "service show db.example.org -o json")
    endpoints = json.loads(shown.out)["endpoints"]
    assert [row["address"] for row in endpoints if row["published"]] == ["192.0.2.2"]


def test_lasting_force_does_not_show_the_end_of_the_drain(run_commands: RunCommands) -> None:
    *_, result = run_commands(*reversed(BOTH))
    assert "ends" not in result.out


def test_undrain_can_be_repeated_during_a_force(run_commands: RunCommands) -> None:
    *_, result = run_commands(*BOTH, f"endpoint undrain {PLACE}", f"endpoint undrain {PLACE}")
    assert result.code == 0
    assert "already undrained: out of DNS (forced down)" in result.out


@pytest.mark.parametrize("shown", ["maintenance: no automatic failover until", "by local: move"])
def test_both_maintenances_are_shown(run_commands: RunCommands, shown: str) -> None:
    *_, result = run_commands(*TWO_WINDOWS, "service show www.example.org")
    assert shown in result.out


def test_off_says_what_it_ends(run_commands: RunCommands) -> None:
    *_, first, second = run_commands(*TWO_WINDOWS, f"{MAINTENANCE} off", f"{MAINTENANCE} off")
    assert "maintenance ended" in first.out
    assert "maintenance scheduled from" in first.out
    assert "the next planned one is cancelled" in second.out


def test_event_says_that_a_plan_was_cancelled(run_commands: RunCommands) -> None:
    *_, result = run_commands(f"{MAINTENANCE} on --start 24h", f"{MAINTENANCE} off", "events")
    assert "planned maintenance cancelled" in result.out


def test_each_maintenance_has_its_own_line(run_commands: RunCommands) -> None:
    *_, result = run_commands(*TWO_WINDOWS)
    assert "\nwww.example.org: maintenance scheduled from" in result.out


def test_off_without_a_maintenance_ends_nothing(run_commands: RunCommands) -> None:
    (result,) = run_commands(f"{MAINTENANCE} off")
    assert result.out == "www.example.org: no maintenance was running or planned\n"


def test_undrain_during_a_force_announces_no_new_answer(run_commands: RunCommands) -> None:
    *_, result = run_commands(*BOTH, f"endpoint undrain {PLACE}")
    assert "undrained: out of DNS (forced down)\n" in result.out


def test_failback_without_a_hold_does_not_call_the_endpoint_back(run_commands: RunCommands) -> None:
    *_, result = run_commands(*BOTH, f"endpoint failback {PLACE}")
    assert "was not on hold: out of DNS" in result.out
