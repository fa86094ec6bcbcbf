"""``--start``, and the command ``qdns schedule``."""

import json

from tests.support.cli.results import RunCommands

DRAIN = "endpoint drain www.example.org/192.0.2.10 --start 2099-01-10T02:00+01:00 --for 2h --reason move"


def test_planned_drain_shows_what_it_would_do_today(run_commands: RunCommands) -> None:
    (result,) = run_commands(DRAIN)
    assert result.out.startswith("Drain scheduled from 2099-01-")
    assert "answers that it would change today:\n  www.example.org A   192.0.2.10, 192.0.2.11 -> " in result.out


def test_list_shows_where_who_and_why(run_commands: RunCommands) -> None:
    *_, result = run_commands(DRAIN, "schedule list")
    assert result.out.splitlines()[1].split()[-4:] == ["www.example.org/192.0.2.10", "local", "move", "-"]


def test_cancel(run_commands: RunCommands) -> None:
    *_, listed = run_commands(DRAIN, "schedule list -o name")
    plan_id = listed.out.strip()
    cancelled, left, again = run_commands(
        f"schedule cancel {plan_id}", "schedule list -o json", f"schedule cancel {plan_id}"
    )
    assert cancelled.out.startswith(f"Plan {plan_id} cancelled\n")
    assert json.loads(left.out) == []
    assert "it may have begun, or been cancelled" in again.err


def test_planned_drain_cannot_be_waited_for(run_commands: RunCommands) -> None:
    refused, listed = run_commands(f"{DRAIN} --wait expired", "schedule list -o json")
    assert refused.code == 2
    assert json.loads(listed.out) == []


def test_second_maintenance_lists_both(run_commands: RunCommands) -> None:
    plan = "service maintenance www.example.org on --start"
    *_, result = run_commands(f"{plan} 24h", f"{plan} 48h")
    assert result.out.count("maintenance scheduled from") == 2


def test_warning_of_a_blocked_drain_names_the_option(run_commands: RunCommands) -> None:
    (result,) = run_commands("endpoint drain www.example.org/* --start 24h")
    assert "or add --allow-empty" in result.err
