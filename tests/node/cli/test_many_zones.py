"""One command for many zones, against a real API."""

import json

import click
import pytest

from node.cli.commands import doctor
from node.cli.errors import ExitCode
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.secondary_types import SecondaryZone
from node.state.model.zone_settings import zone_settings
from node.zone.name import format_name, from_text
from node.zone.rrset import A
from tests.support.api.customers import BLUE, MAIL, add_customers, records
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.cli.results import Qdns, RunCommands

ZONES = ("a.shop", "b.shop", "c.blog")
CAA = '0 issue "ca.example"'
ADD_CAA = "record add @ CAA 0 issue ca.example"


@pytest.fixture(autouse=True)
def _customers(cluster: FakeCluster) -> None:
    add_customers(cluster, *ZONES)


def in_each(cluster: FakeCluster, name: str, type_: str) -> list[list[str]]:
    return [records(cluster, zone, name, type_) for zone in ZONES]


def mail_ttls(cluster: FakeCluster) -> list[int]:
    rrsets = [cluster.state.zones[from_text(zone)].get(from_text(f"mail.{zone}"), A) for zone in ZONES]
    return [rrset.ttl for rrset in rrsets if rrset is not None]


@pytest.mark.parametrize(
    "zones", ["--zone *.shop", "--zone a.shop --zone B.shop.", "--zone a.shop --zone ?.shop"]
)
def test_add_is_one_change_with_one_undo(run_commands: RunCommands, cluster: FakeCluster, zones: str) -> None:
    index = cluster.state.index + 1
    (added,) = run_commands(f"{ADD_CAA} {zones} -y")
    assert "+ record b.shop CAA" in added.out
    assert "2 zones changed" in added.out
    assert added.out.endswith(f" undo {index}\n")
    assert in_each(cluster, "@", "CAA") == [[CAA], [CAA], []]
    run_commands(f"undo {index} -y")
    assert in_each(cluster, "@", "CAA") == [[], [], []]


@pytest.mark.parametrize(
    "line",
    [
        f"{ADD_CAA} --zone *.shop",
        "record set mail A 192.0.2.1 --zone *.shop",
        "record delete mail A --zone *.shop",
        "zone set a.shop b.shop --default-ttl 77",
        "dnssec sign *.shop",
        "endpoint delete */tag:blue",
    ],
)
def test_previews_and_asks(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    before = cluster.state
    dry_run, unasked = run_commands(f"{line} --dry-run", line)
    assert dry_run.code == ExitCode.DIFFERENT
    assert "b.shop" in dry_run.out
    assert unasked.code == ExitCode.USAGE
    assert "b.shop" in unasked.out

    answers = [True, False]
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr(click, "confirm", lambda *_words, **_options: answers.pop())
    run_commands(line)
    assert cluster.state is before
    assert run_commands(line)[0].code == ExitCode.DONE
    assert cluster.state.index == before.index + 1


def test_set_keeps_each_ttl_and_reads_names_in_each_zone(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands(
        "record ttl 77 --zone a.shop --name mail -y",
        "record set mail A 192.0.2.1 --zone *.shop -y",
        "record set shop CNAME www --zone *.shop -y",
    )
    assert in_each(cluster, "mail", "A") == [["192.0.2.1"], ["192.0.2.1"], [MAIL]]
    assert mail_ttls(cluster) == [77, 300, 300]
    assert in_each(cluster, "shop", "CNAME") == [["www.a.shop."], ["www.b.shop."], []]


def test_options_of_set_work_in_each_zone(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(
        "record add mail A 192.0.2.1 --zone *.shop -y", f"record set mail A {MAIL} --disabled --zone *.shop -y"
    )
    assert in_each(cluster, "mail", "A") == [["192.0.2.1"], ["192.0.2.1"], [MAIL]]
    run_commands("record set mail CNAME www --replace --lease 1h --zone *.shop -y")
    assert in_each(cluster, "mail", "A") == [[], [], [MAIL]]
    assert {format_name(key.name) for key in cluster.state.leases} == {"mail.a.shop", "mail.b.shop"}


def test_records_of_a_class(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands("class create office 10.0.0.0/8", "record set mail A 10.0.0.1 --class office --zone *.shop -y")
    assert set(map(format_name, cluster.state.class_rrsets)) == {"mail.a.shop", "mail.b.shop"}
    assert in_each(cluster, "mail", "A") == [[MAIL]] * 3
    run_commands("record delete mail A --class office --zone * -y")
    assert not cluster.state.class_rrsets


def test_delete_passes_zones_without_the_record(run_commands: RunCommands, cluster: FakeCluster) -> None:
    *_, deleted, again = run_commands(
        f"{ADD_CAA} --zone a.shop",
        "record add mail A 192.0.2.1 --zone *.shop -y",
        f"record delete mail A {MAIL} --zone * -y",
        "record delete @ CAA --zone * -y",
        "record delete @ CAA --zone *",
    )
    assert in_each(cluster, "mail", "A") == [["192.0.2.1"], ["192.0.2.1"], []]
    assert "1 zone changed" in deleted.out
    assert (again.code, again.out) == (ExitCode.DONE, "no changes\n")


def test_only_zones_that_change_are_counted(run_commands: RunCommands) -> None:
    _, added, deleted = run_commands(
        f"{ADD_CAA} --zone a.shop", f"{ADD_CAA} --zone *.shop -y", "record delete mail A 192.0.2.99 --zone * -y"
    )
    assert "1 zone changed" in added.out
    assert deleted.out == "no changes\n"


@pytest.mark.parametrize(
    ("line", "first", "expected"),
    [
        ("record set mail A 192.0.2.1 --zone {}", "a.shop", "1 zone changed"),
        ("zone set {} --default-ttl 77", "a.shop", "1 zone changed"),
        ("endpoint set {}/tag:blue --priority 3", "www.a.shop", "1 endpoint changed"),
    ],
)
def test_objects_that_have_the_value_are_not_counted(
    run_commands: RunCommands, line: str, first: str, expected: str
) -> None:
    _, result = run_commands(line.format(first), line.format("*.shop") + " -y")
    assert expected in result.out


def test_one_refusal_stops_all(run_commands: RunCommands, cluster: FakeCluster) -> None:
    _, refused = run_commands("record set ftp.b.shop CNAME www", "record add ftp A 192.0.2.1 --zone * -y")
    assert refused.code != ExitCode.DONE
    assert "ftp.b.shop" in refused.err
    assert in_each(cluster, "ftp", "A") == [[], [], []]


def test_name_server_keeps_its_address(run_commands: RunCommands, cluster: FakeCluster) -> None:
    *_, refused = run_commands(
        "record set mail.a.shop A 127.0.0.1",
        "zone set a.shop --ns mail.a.shop",
        "record delete mail A --zone *.shop -y --accept-loss",
    )
    assert "record delete mail.a.shop A --accept-loss" in refused.err
    assert in_each(cluster, "mail", "A") == [["127.0.0.1"], [MAIL], [MAIL]]


def test_review_finds_a_second_spf_record(run_commands: RunCommands) -> None:
    (dry_run,) = run_commands("record add @ TXT v=spf1 --zone *.shop --dry-run --json")
    harms = [finding["code"] for finding in json.loads(dry_run.out)["findings"] if finding["is_harm"]]
    assert set(harms) == {"mail_policy_doubled"}


@pytest.mark.parametrize("name", ["www.a.shop", "www.a.shop.", "www.other.org."])
def test_full_name_is_refused(run_commands: RunCommands, cluster: FakeCluster, name: str) -> None:
    zones = cluster.state.zones
    (refused,) = run_commands(f"record add {name} TXT x --zone * -y")
    assert "is a full name" in refused.err
    assert cluster.state.zones is zones


@pytest.mark.parametrize(
    "line",
    [
        f"{ADD_CAA} --zone *.shop --zone {{}}",
        f"record replace A {MAIL} 192.0.2.1 --zone *.shop --zone {{}}",
        "record ttl 60 --zone {}",
        "zone set *.shop {} --default-ttl 60",
        "dnssec sign *.shop {}",
    ],
)
@pytest.mark.parametrize(("selector", "error"), [("*.shpo", "no zone matches"), ("d.shop", "there is no zone")])
def test_selector_without_a_match_is_an_error(
    run_commands: RunCommands, cluster: FakeCluster, line: str, selector: str, error: str
) -> None:
    zones = cluster.state.zones
    (refused,) = run_commands(line.format(selector) + " -y")
    assert refused.code == ExitCode.NOT_FOUND
    assert f"{error} {selector}" in refused.err
    assert cluster.state.zones is zones


def test_empty_zone_among_several_is_refused(qdns: Qdns) -> None:
    refused = qdns("record", "ttl", "60", "--zone", "a.shop", "--zone", "")
    assert "must not be empty" in refused.err


def test_exact_name_wins_over_the_pattern(run_commands: RunCommands, cluster: FakeCluster) -> None:
    results = run_commands(
        "zone create *.shop --ns ns1.example.org",
        f"{ADD_CAA} --zone *.shop",
        "record ttl 77 --zone *.shop -y",
        "record add x A 192.0.2.1 --zone *.shop --zone c.blog -y",
    )
    assert [result.code for result in results] == [ExitCode.DONE] * 4
    assert records(cluster, "*.shop", "@", "CAA") == [CAA]
    assert in_each(cluster, "@", "CAA") == [[], [], []]
    assert mail_ttls(cluster) == [300] * 3
    assert in_each(cluster, "x", "A") == [[], [], ["192.0.2.1"]]


@pytest.mark.parametrize("line", [f"{ADD_CAA} --zone {{}}", "zone set {} --default-ttl 77", "dnssec sign {}"])
def test_pattern_skips_a_secondary(run_commands: RunCommands, cluster: FakeCluster, line: str) -> None:
    cluster.do(SECONDARY_ZONE.put(SecondaryZone(from_text("s.shop"), ("192.0.2.53:53",))))
    only, matched = run_commands(line.format("s.sh*") + " -y", line.format("*.shop") + " -y")
    assert "no zone that matches can be written: s.shop" in only.err
    assert "! s.shop   skipped: it is transferred from a primary" in matched.out
    assert "2 zones" in matched.out


def test_named_secondary_stops_all(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.do(SECONDARY_ZONE.put(SecondaryZone(from_text("s.shop"), ("192.0.2.53:53",))))
    (refused,) = run_commands(f"{ADD_CAA} --zone a.shop --zone s.shop -y")
    assert refused.code == ExitCode.CONFLICT
    assert in_each(cluster, "@", "CAA") == [[], [], []]


def test_replace_and_ttl_take_patterns_and_relative_names(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands(
        f"record replace A {MAIL} 192.0.2.1 --zone a.* --zone c.blog -y",
        "record ttl 77 --zone *.shop --name mail -y",
        "record set ftp CNAME mail --zone ?.* -y",
        "record replace CNAME mail files.example.net --zone *.shop -y",
        "record replace CNAME mail.c.blog www -y",
    )
    assert in_each(cluster, "mail", "A") == [["192.0.2.1"], [MAIL], ["192.0.2.1"]]
    assert mail_ttls(cluster) == [77, 77, 300]
    assert in_each(cluster, "ftp", "CNAME") == [["files.example.net."], ["files.example.net."], ["www.c.blog."]]


def test_full_name_pattern_is_not_relative_too(run_commands: RunCommands) -> None:
    _, dry_run = run_commands(
        "record set mail.a.shop.a.shop A 192.0.2.1", "record ttl 77 --zone a.shop --name mail.a.shop --dry-run"
    )
    assert "1 change to apply" in dry_run.out


@pytest.mark.parametrize(("options", "code"), [("-y", 10), ("-y -o json", 10), ("--dry-run", 12)])
def test_replace_that_leaves_a_match_is_partial(run_commands: RunCommands, options: str, code: int) -> None:
    (result,) = run_commands(f"record replace A {MAIL} 192.0.2.1 --zone a.shop {options}")
    assert result.code == code
    assert f"1 match keeps {MAIL}" in result.err


@pytest.mark.parametrize("option", ["-y", "--dry-run"])
def test_replace_that_can_change_no_match_fails(run_commands: RunCommands, option: str) -> None:
    (result,) = run_commands(f"record replace A {BLUE} 192.0.2.1 --zone a.shop {option}")
    assert result.code == ExitCode.DEGRADED
    assert "! service www.a.shop" in result.out


def test_replace_succeeds_when_nothing_is_left(run_commands: RunCommands) -> None:
    results = run_commands(
        f"record replace TXT {MAIL} 192.0.2.1 --word -y", f"record replace A {MAIL} 192.0.2.1 -y"
    )
    assert [result.code for result in results] == [0, 0]


def test_replace_lists_matches_beyond_the_end_of_its_preview(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("node.cli.writes", "node.cli.commands.bulk"):
        monkeypatch.setattr(f"{module}.CHANGES_SHOWN_MAX", 1)
    (result,) = run_commands(f"record replace A {BLUE} 192.0.2.1 -y")
    for zone in ZONES:
        assert f"! service www.{zone}" in result.out + result.err


def test_replace_a_word(run_commands: RunCommands, cluster: FakeCluster) -> None:
    replaced, refused = run_commands(
        f"record replace TXT {MAIL} 192.0.2.1 --word --zone *.shop --name @ -y",
        f"record replace A {MAIL} 192.0.2.1 --word -y",
    )
    assert "2 changes applied" in replaced.out
    assert records(cluster, "b.shop", "@", "TXT") == [f'"v=spf1 ip4:192.0.2.1 ip4:{MAIL}0 -all"']
    assert "only TXT records have words" in refused.err


def test_zone_set_keeps_the_other_settings_of_each(run_commands: RunCommands, cluster: FakeCluster) -> None:
    def settings() -> list[tuple[int, int]]:
        rows = [zone_settings(cluster.state.zones[from_text(zone)]) for zone in ZONES]
        return [(row.refresh_s, row.negative_ttl) for row in rows]

    run_commands("zone set a.shop --refresh 2h", "zone set *.shop --negative-ttl 30 -y")
    assert settings() == [(7200, 30), (3600, 30), (3600, 60)]
    run_commands(f"undo {cluster.state.index} -y")
    assert settings() == [(7200, 60), (3600, 60), (3600, 60)]


def test_sign_gives_each_zone_its_key(run_commands: RunCommands, cluster: FakeCluster) -> None:
    _, named, signed = run_commands(
        "dnssec sign a.shop", "dnssec sign a.shop b.shop -y", "dnssec sign ?.* --nsec3 -y"
    )
    assert "a.shop. is already signed" in named.err
    assert "! a.shop   skipped: it is already signed" in signed.out
    assert "dnssec unsign ZONE" in signed.out
    signings = [cluster.state.signing[from_text(zone)] for zone in ZONES]
    assert [signing.nsec3 for signing in signings] == [False, True, True]
    assert len({signing.keys for signing in signings}) == 3


def test_doctor_begins_with_the_zones_of_name_servers(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(doctor, "ZONES_MAX", 2)
    _, result = run_commands("zone set a.shop --ns mail.b.shop", "doctor --json")
    rows = json.loads(result.out)
    checked = dict.fromkeys(row["subject"] for row in rows if row["subject"].startswith("zone "))
    assert list(checked) == ["zone example.org", "zone b.shop"]
    assert "2 of 4 zones were left out" in result.out


@pytest.mark.parametrize("scope", ["read", "endpoints:operate zone=a.shop"])
def test_pattern_is_forbidden_without_any_right_to_records(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, scope: str
) -> None:
    Api(cluster).put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    Api(cluster).put("/v1/tokens/ci", json=body(scope), headers=bearer(ADMIN)).raise_for_status()
    monkeypatch.setenv("QDNS_TOKEN", SECRET)
    (result,) = run_commands(f"record replace A {MAIL} 198.51.100.26 --zone *.shop -y")
    assert result.code == ExitCode.FORBIDDEN
