"""``--dry-run``, ``--reason`` and the undo line of writes, against a real API."""

import json
import re

import pytest

from node.cli.errors import ExitCode
from node.state.apply.push_targets import TARGET
from node.state.changes.audit_log import find_entry
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands

WRITES = (
    "record set new.example.org A 192.0.2.7",
    "zone create new.example --ns ns1.example.org",
    "service create api.example.org 192.0.2.7 --check none",
    "service delete www.example.org",
    "service maintenance www.example.org on",
    "endpoint drain www.example.org/192.0.2.10",
    "class set office 10.0.0.0/8",
    "catalog create c.invalid",
    "quota set --zone example.org --records 500",
    "push pause knot",
    "push delete knot",
)


@pytest.mark.parametrize("line", WRITES)
def test_dry_run_then_write_then_undo(run_commands: RunCommands, cluster: FakeCluster, line: str) -> None:
    if line.startswith("service create"):
        cluster.do(TARGET.delete("knot"))  # undo keeps a name that a target may have had
    before = cluster.state
    [dry_run] = run_commands(f"{line} --dry-run")
    assert dry_run.code == ExitCode.DIFFERENT, dry_run
    assert re.match(r"  [-+~] \w", dry_run.out), dry_run.out
    assert "undo:" not in dry_run.out
    assert before is cluster.state

    [written] = run_commands(f"{line} -y --reason ticket-7")
    entry = find_entry(cluster.state.audit, cluster.state.index)
    assert entry is not None, written
    assert entry.reason == "ticket-7"

    undo = re.search(r"^undo: qdns --api \S+ (.*)$", written.out, re.MULTILINE)
    assert undo is not None, written.out
    undone, again = run_commands(f"{undo[1]} -y", f"{line} --dry-run")
    assert undone.code == ExitCode.DONE, (undone, again)
    assert again.code == ExitCode.DIFFERENT, (undone, again)


def test_write_without_effect_has_no_undo(run_commands: RunCommands) -> None:
    line = "record set new.example.org A 192.0.2.7"
    _, dry_run, repeated = run_commands(line, f"{line} --dry-run", line)
    assert dry_run.code == ExitCode.DONE
    assert dry_run.out == "dry run: nothing would change\n"
    assert "undo" not in repeated.out


def test_refused_dry_run_leaves_no_entry(run_commands: RunCommands, cluster: FakeCluster) -> None:
    before = cluster.state
    [result] = run_commands("record set www.example.org A 192.0.2.7 --dry-run")
    assert result.code == ExitCode.CONFLICT, result
    assert before is cluster.state


def test_write_without_undo_says_so(run_commands: RunCommands) -> None:
    dry_run, written = run_commands("push refresh knot --dry-run --json", "push refresh knot")
    assert json.loads(dry_run.out)["can_undo"] is False
    assert written.out.endswith("undo: not possible\n")


def test_secret_is_alone_on_standard_output(run_commands: RunCommands) -> None:
    dry_run, created = run_commands("token create ci --scope admin --dry-run", "token create ci --scope admin")
    assert "qdns_ci_" not in dry_run.out
    assert re.fullmatch(r"qdns_ci_\w+\n", created.out)
    assert "undo: qdns" in created.err


def test_dry_run_of_node_change(run_commands: RunCommands, cluster: FakeCluster) -> None:
    before = cluster.state
    member, stranger = run_commands("node remove ns3 --dry-run", "node remove ns9 --dry-run")
    assert member.code == ExitCode.DIFFERENT
    assert stranger.code == ExitCode.NOT_FOUND
    assert "ns3   would be removed" in member.out
    assert before is cluster.state
