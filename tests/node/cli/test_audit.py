"""``qdns event audit`` and ``undo``."""

import csv
import io

import pytest

from node.cli.client import Client
from node.cli.errors import ExitCode, Failure
from node.state.model.command import PutZone
from node.zone.name import from_text
from tests.support.api.fake_cluster import SETTINGS, Api, FakeCluster
from tests.support.api.tokens import SECRET, bearer, body
from tests.support.cli.results import RunCommands


def test_list_and_undo(run_commands: RunCommands, cluster: FakeCluster) -> None:
    index = cluster.state.index
    created, deleted, listed, dry_run, undone, again = run_commands(
        "record set mail.example.org A 192.0.2.25 --ttl 60 --reason CHG-7",
        "service delete www.example.org --yes",
        "event audit -n 2",
        f"undo {index + 2} --dry-run",
        f"undo {index + 2} {index + 1} --yes",
        f"undo {index + 1} --yes",
    )
    assert [each.code for each in (created, deleted, listed, dry_run, undone, again)] == [0, 0, 0, 12, 0, 0]
    first, second = listed.out.split("\n  ")[1:3]
    assert 'local   "CHG-7"' in listed.out
    assert first.split("\n")[0] == "+ record mail.example.org A   60 192.0.2.25"
    assert second.startswith("- service www.example.org")
    assert "+ service www.example.org" in dry_run.out
    assert "- record mail.example.org A" in undone.out
    assert again.out == "no changes\n"


def test_later_changes_prevent_undo(run_commands: RunCommands, cluster: FakeCluster) -> None:
    index = cluster.state.index
    *_, refused = run_commands(
        "record set mail.example.org A 192.0.2.25",
        "record set mail.example.org A 192.0.2.26",
        f"undo {index + 1} --yes",
    )
    assert refused.code == 7
    assert "! record mail.example.org A   it has been changed since" in refused.err


@pytest.mark.parametrize(
    "second", ["record set two.example.org A 192.0.2.2 --lease 30d", "record set kept.example.org A 192.0.2.2"]
)
def test_undo_of_several_changes_goes_on_after_a_refusal(
    run_commands: RunCommands, cluster: FakeCluster, second: str
) -> None:
    index = cluster.state.index
    *_, undone, listed = run_commands(
        "record set one.example.org A 192.0.2.1",
        second,
        "record set three.example.org A 192.0.2.3",
        "record set kept.example.org A 192.0.2.4",
        f"undo {index + 1} {index + 2} {index + 3} --yes",
        "records -o name",
    )
    assert "one.example.org" not in listed.out
    assert "three.example.org" not in listed.out
    assert undone.code != 0
    assert f"warning: skipped change {index + 2}: " in undone.err
    assert f"error: 1 of 3 changes cannot be undone: {index + 2}\n" in undone.err


def test_undo_that_must_stop_names_the_remaining_changes(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    index = cluster.state.index
    run_commands(*(f"record set {name}.example.org A 192.0.2.1" for name in "abc"))
    write = Client.write

    def write_once(client: Client, method: str, path: str, body: dict[str, str]) -> object:
        if cluster.state.index > index + 3:
            raise Failure("no quorum", ExitCode.NO_QUORUM)
        return write(client, method, path, body)

    monkeypatch.setattr(Client, "write", write_once)
    (stopped,) = run_commands(f"undo {index + 1} {index + 2} {index + 3} --yes")
    assert f"these changes remain to be undone: {index + 2} {index + 1}\n" in stopped.err


def test_preview_of_several_undos_agrees_with_the_command(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    index = cluster.state.index
    *_, preview, unchanged, undone, listed = run_commands(
        *(f"record set mail.example.org A 192.0.2.{last} --ttl 60" for last in (1, 2, 3)),
        f"undo {index + 2} {index + 3} --dry-run",
        "records",
        f"undo {index + 2} {index + 3} --yes",
        "records",
    )
    assert preview.code == 12
    assert "60 192.0.2.2 -> 60 192.0.2.1" in preview.out
    assert "192.0.2.3" in unchanged.out
    assert undone.out.startswith(preview.out)
    assert "192.0.2.1\n" in listed.out


def test_client_of_one_zone_previews_several_undos(run_commands: RunCommands, cluster: FakeCluster) -> None:
    index = cluster.state.index
    run_commands(*(f"record set mail.example.org A 192.0.2.{last}" for last in (1, 2, 3)))
    api = Api(cluster)
    api.put("/v1/tokens/ci", json=body("read:zone=example.org"))
    plan = api.get(f"/v1/audit/{index + 2}/undo?undone={index + 3}", headers=bearer(SECRET)).json()
    assert plan["changes"][0]["after"]["rdatas"] == ["192.0.2.1"]
    assert plan["index"] == cluster.state.index


def test_harm_in_one_of_several_undos_stops_all(run_commands: RunCommands, cluster: FakeCluster) -> None:
    index = cluster.state.index
    *_, refused, kept, accepted, listed = run_commands(
        "record set shop.example.org NS ns.example.net.",
        "record delete shop.example.org NS --yes",
        "record set www.shop.example.org A 192.0.2.1",
        "record set other.example.org A 192.0.2.2",
        f"undo {index + 2} {index + 4} --yes",
        "records -o name",
        f"undo {index + 2} {index + 4} --yes --accept-loss",
        "records -o name",
    )
    assert "--accept-loss" in refused.err
    assert "other.example.org" in kept.out
    assert accepted.code == 0
    assert "other.example.org" not in listed.out


def test_dropped_entries(run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.changes.audit_log.ACTOR_ENTRIES_MAX", 1)
    *_, newest, exported, of_other, until_earlier = run_commands(
        *(f"record set {name}.example.org A 192.0.2.1" for name in "abc"),
        "event audit -n 1",
        "event audit --all -o jsonl",
        "event audit --actor bob",
        "event audit --until 1970-01-01T00:00:00Z",
    )
    assert newest.err == "note: there are earlier changes; raise --limit, or use --all\n"
    total, *summaries = exported.err.splitlines()
    assert total.startswith("note: the audit log has dropped ")
    assert any(" of local, " in line and "zone.changed" in line for line in summaries)
    assert "dropped" not in exported.out
    assert [f"{total}\n"] * 2 == [of_other.err, until_earlier.err]


def test_export(run_commands: RunCommands) -> None:
    _, exported = run_commands(
        "record set a.example.org A 192.0.2.1 --reason CHG-7", "event audit --all -o csv"
    )
    assert list(csv.DictReader(io.StringIO(exported.out)))[-1]["why"] == "CHG-7"


def test_undo_offers_the_own_last_change(run_commands: RunCommands, cluster: FakeCluster) -> None:
    nothing, *_ = run_commands("undo -y", *(f"record set {name}.example.org A 192.0.2.1" for name in "ab"))
    assert "no change of yours" in nothing.err
    cluster.do(PutZone(from_text("example.net"), SETTINGS), actor="bob")
    unconfirmed, undone, listed = run_commands("undo", "undo -y", "records -o name")
    assert unconfirmed.code == 2
    assert undone.code == 0
    assert "local added an A record at b.example.org" in unconfirmed.out
    assert [name in listed.out for name in ("a.example", "b.example", "example.net")] == [True, False, True]


def test_a_plural_takes_the_verbs_of_its_group(run_commands: RunCommands, cluster: FakeCluster) -> None:
    shown, records = run_commands(f"events show {cluster.state.index}", "records example.org")
    assert shown.out.startswith(f"change {cluster.state.index} ")
    assert "SOA" in records.out


def test_undo_says_what_happened_to_one_record(run_commands: RunCommands) -> None:
    *_, disabled, _, commented = run_commands(
        "record set b.example.org A 192.0.2.1 192.0.2.2 192.0.2.3",
        "record set b.example.org A 192.0.2.2 --disabled",
        "undo",
        "record add b.example.org A 192.0.2.1 --comment rack",
        "undo",
    )
    assert "local changed an A record at b.example.org" in disabled.out
    assert "comment: rack -> comment: none" in commented.out
