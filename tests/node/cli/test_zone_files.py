"""``qdns zone import``, ``export``, ``check`` and ``diff`` against a real API."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import requests

from node.cli.client import LONG_TIMEOUT_S
from node.state.model.zone_settings import zone_settings
from node.state.state import State
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import AAAA, NS, SRV, A
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands

ORG = from_text("example.org")
TEXT = """\
$TTL 300
@ SOA ns1 host 7 3600 600 604800 60
@ NS ns1
@ NS ns2.example.net.
ns1 A 192.0.2.53
mail A 192.0.2.25 ; rack 4
; qdns-disabled: old A 192.0.2.9
@ MX 10 mail
"""


def names_in_zone(state: State) -> list[str]:
    zone = state.zones[ORG]
    return sorted({f"{name[1 : 1 + name[0]].decode()}" for name in zone.nodes if zone.nodes[name].rrsets})


def test_import(run_commands: RunCommands, cluster: FakeCluster) -> None:
    Path("example.org.zone").write_text(TEXT)
    dry_run, without_yes, first, second = run_commands(
        "zone import example.org.zone --dry-run",
        "zone import example.org.zone",
        "zone import example.org.zone --yes",
        "zone import example.org.zone --yes",
    )
    assert dry_run.code == 12
    assert "+ mail 300 IN A 192.0.2.25 ; rack 4\n" in dry_run.out
    assert "RRsets: 4 added, 2 changed, 0 removed" in dry_run.out
    assert without_yes.code == 2
    assert "example.org was not changed: confirmation needs a terminal" in without_yes.err
    assert first.code == 0, first
    assert "Zone example.org imported: 7 records" in first.out, first
    assert second.code == 0
    assert "unchanged" in second.out
    assert names_in_zone(cluster.state) == ["example", "mail", "ns1", "old", "www"]


def test_change_and_undo_of_many_records(run_commands: RunCommands, cluster: FakeCluster) -> None:
    Path("example.org.zone").write_text(TEXT)
    run_commands("zone import example.org.zone --yes")
    index = cluster.state.index
    dry_run, unasked, lowered, moved, restored, again = run_commands(
        "record replace A 192.0.2.25 192.0.2.26 --dry-run",
        "record replace A 192.0.2.25 192.0.2.26",
        "record ttl 30s --value 192.0.2.25 --yes",
        "record replace A 192.0.2.25 192.0.2.26 --yes",
        f"undo {index + 1} --yes",
        "record replace A 192.0.2.25 192.0.2.26 --yes",
    )
    change = "  ~ record mail.example.org A   300 192.0.2.25 -> 300 192.0.2.26\n1 change to apply\n"
    assert dry_run.code == 12
    assert dry_run.out == change
    assert unasked.code == 2
    assert "nothing was changed: confirmation needs a terminal" in unasked.err
    assert lowered.code == 0
    assert "undo: qdns --api http://127.0.0.1" in lowered.out
    assert moved.code == 0
    assert f" undo {index + 2}\n" in moved.out
    assert "30 192.0.2.26 -> 300 192.0.2.26" in restored.out
    assert again.code == 0
    assert again.out == "no changes\n"


def test_replace_lists_an_spf_record_with_the_old_address(run_commands: RunCommands) -> None:
    Path("example.org.zone").write_text(f'{TEXT}@ TXT "v=spf1 ip4:192.0.2.25 -all"\n')
    _, replaced = run_commands(
        "zone import example.org.zone --yes",
        "record replace A 192.0.2.25 192.0.2.26 --yes",
    )
    assert replaced.out.startswith("  ! record example.org TXT   its SPF term ip4:192.0.2.25 stays")


def test_zone_name_from_file_name_is_reported(run_commands: RunCommands) -> None:
    Path("example.org.zone").write_text(TEXT)
    guessed, given = run_commands(
        "zone import example.org.zone --yes", "zone import example.org example.org.zone --yes"
    )
    assert "the zone name example.org is taken from the file name" in guessed.err
    assert guessed.code == 0
    assert given.code == 0
    assert given.err == ""


def test_undo_of_zone_with_services_names_the_next_step(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands("zone create new.example --ns ns1.example.net")
    undo = f"undo {cluster.state.index} --yes"
    _, refused, _, undone = run_commands(
        "service create www.new.example 192.0.2.1 --check none",
        undo,
        "service delete www.new.example --yes",
        undo,
    )
    assert refused.code == 7
    assert "it has services; delete them first, then undo again" in refused.err
    assert undone.code == 0, undone
    assert from_text("new.example") not in cluster.state.zones, undone


def test_create_prints_what_the_registrar_needs(run_commands: RunCommands) -> None:
    created, ds, again, own = run_commands(
        "zone create new.example --sign",
        "dnssec ds new.example",
        "zone create new.example --sign",
        "zone create own.example --ns a.own.example --ns b.example.net",
    )
    assert "  ns1.new.example  127.0.0.1\n  ns2.new.example  127.0.0.2\n" in created.out
    assert "The Internet cannot reach 127.0.0.1" in created.out
    assert ds.code == 0
    assert f"  {ds.out}" in created.out
    assert "the zone new.example already exists" in again.err
    assert "record set a.own.example A ADDRESS" in own.out
    assert "b.example.net needs" not in own.out


def test_create_says_to_wait_for_the_domain_of_the_name_servers(run_commands: RunCommands) -> None:
    first, second = run_commands(
        "zone create first.com --ns ns1.first.com", "zone create second.com --ns ns1.first.com"
    )
    assert "two days" not in first.out
    assert "wait until first.com has been delegated to this cluster for two days" in second.out


def test_create_from_template(run_commands: RunCommands, cluster: FakeCluster) -> None:
    created, again = run_commands(
        "zone create new.example --template example.org",
        "zone create new.example --template example.org",
    )
    assert created.code == 0
    assert again.code == 7
    assert "new.example already exists" in again.err
    assert (
        from_text("ns1.new.example") in zone_settings(cluster.state.zones[from_text("new.example")]).nameservers
    )


def test_import_shows_absolute_names(run_commands: RunCommands) -> None:
    Path("example.org.zone").write_text(f"{TEXT}w CNAME www.hosting.example\n")
    (dry_run,) = run_commands("zone import example.org.zone --dry-run")
    assert "+ w 300 IN CNAME www.hosting.example.example.org.\n" in dry_run.out
    assert "is probably www.hosting.example. without its final dot (line 9)\n" in dry_run.out


def test_name_of_zone(run_commands: RunCommands, cluster: FakeCluster) -> None:
    Path("records").write_text(f"$ORIGIN example.net.\n{TEXT}")
    Path("db.example.com").write_text(TEXT)
    Path("plain").write_text(TEXT)
    results = run_commands(
        "zone import records --yes",
        "zone import db.example.com --yes",
        "zone import plain --zone example.edu --yes",
        "zone import example.info plain --yes",
        "zone import plain --yes",
        "zone import gone.zone",
    )
    assert [each.code for each in results] == [0, 0, 0, 0, 2, 2], results
    names = ("example.net", "example.com", "example.edu", "example.info")
    assert [cluster.state.zones[from_text(name)].serial for name in names] == [7] * 4
    assert "plain does not name its zone" in results[4].err
    assert "add --zone NAME" in results[4].err
    assert "cannot read gone.zone: no such file" in results[5].err


def test_invalid_lines(run_commands: RunCommands) -> None:
    Path("example.org.zone").write_text("a A 192.0.2.300\nb MX x\n")
    Path("one.zone").write_text("a A 192.0.2.300\n")
    sent, one, local = run_commands(
        "zone import example.org example.org.zone --yes",
        "zone import example.org one.zone --yes",
        "zone check example.org.zone",
    )
    for results in (sent, local):
        assert results.code == 3
        assert "example.org.zone:1: 192.0.2.300 is not an IPv4 address" in results.err
        assert "example.org.zone:2: 'x' is not a record of type MX" in results.err
    assert one.code == 3
    assert "one.zone:1: 192.0.2.300 is not an IPv4 address" in one.err


def test_includes_are_below_directory_of_file(run_commands: RunCommands, cluster: FakeCluster) -> None:
    Path("sub").mkdir()
    Path("sub/more").write_text("x A 192.0.2.7\n")
    Path("example.org.zone").write_text(f"{TEXT}$INCLUDE sub/more\n")
    Path("sub/bad.zone").write_text(f"{TEXT}$INCLUDE ../example.org.zone\n$INCLUDE /etc/passwd\n")
    good, bad = run_commands("zone import example.org.zone --yes", "zone import example.org sub/bad.zone --yes")
    assert good.code == 0, (good, bad)
    assert bad.code == 3, (good, bad)
    assert cluster.state.zones[ORG].get(from_text("x.example.org"), A) is not None
    assert bad.err.count("it is outside of") == 2


def test_export_and_diff(run_commands: RunCommands) -> None:
    Path("example.org.zone").write_text(TEXT)
    results = run_commands(
        "zone import example.org.zone --yes",
        "zone export example.org out.zone",
        "zone diff example.org out.zone",
        "zone diff example.org.zone",
        "zone export example.edu out.zone",
    )
    assert [each.code for each in results] == [0, 0, 0, 0, 6], results
    lines = Path("out.zone").read_text().splitlines()
    assert {"mail 300 IN A 192.0.2.25 ; rack 4", "; qdns-disabled: old 300 IN A 192.0.2.9"} < set(lines)
    assert sorted(each.name for each in Path().iterdir()) == ["example.org.zone", "out.zone"]


def test_check(run_commands: RunCommands) -> None:
    Path("example.org.zone").write_text(f"{TEXT}x NS ns.x\n")
    results = run_commands(
        "zone check example.org.zone",
        "zone import example.org.zone --yes",
        "zone check example.org",
        "zone check example.org -o json",
    )
    assert [each.code for each in results] == [10, 0, 10, 10], results
    problem = "error: x.example.org NS: ns.x.example.org. has no address here: missing glue"
    assert f"{problem} (example.org.zone, line 9)\n" in results[0].out
    assert f"{problem}\n" in results[2].out
    assert json.loads(results[3].out)[0]["type"] == "NS"


def test_check_of_all_zones_ignores_a_file_with_the_name_of_one(run_commands: RunCommands) -> None:
    Path("example.org").touch()
    (checked,) = run_commands("zone check")
    assert "ns1.example.org. has no address" in checked.out


def test_check_may_take_longer_than_the_timeout(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node verifies thousands of signatures for it."""
    timeouts = []
    request = requests.Session.request

    def spy(*arguments: Any, **keywords: Any) -> Any:
        if "/check" in str((arguments, keywords)):  # threads of other tests may send requests, too
            timeouts.append(keywords["timeout"])
        return request(*arguments, **keywords)

    monkeypatch.setattr(requests.Session, "request", spy)
    run_commands("zone check example.org --timeout 7")
    assert timeouts[-1][1] == LONG_TIMEOUT_S


def test_several_files_and_directories(run_commands: RunCommands, cluster: FakeCluster) -> None:
    Path("zones").mkdir()
    for name in ("example.net", "example.com"):
        Path(f"zones/{name}.zone").write_text(TEXT)
    Path("zones/README").write_text("Not a zone: no SOA record here.\n")
    Path("bad.example.zone").write_text(f"{TEXT}x A nothing\n")
    results = run_commands(
        "zone import zones --yes",
        "zone diff bad.example.zone zones",
        "zone check zones/ bad.example.zone",
        "zone check",
    )
    assert [each.code for each in results] == [2, 3, 10, 10], results
    assert "import FOLDER" in results[0].err
    assert "zones/example.net.zone" in results[2].out


DUMP = {
    "action": "get",
    "node": {
        "key": "/helix",
        "dir": True,
        "nodes": [
            {
                "key": "/helix/com/example",
                "dir": True,
                "nodes": [
                    {
                        "key": "/helix/com/example/SOA",
                        "value": '{"Ns":"ns1.example.com.","Mbox":"host.example.com.","Serial":42,"Refresh":3600,'
                        '"Retry":600,"Expire":604800,"Minttl":60}',
                    },
                    {"key": "/helix/com/example/foo/A", "value": "123.123.123.123"},
                    {"key": "/helix/com/example/foo/CNAME", "value": "bar.example.com."},
                    {"key": "/helix/com/example/bad/A", "value": "2001:db8::1"},
                    {"key": "/helix/com/example/bad/note", "value": "x"},
                    {"key": "/helix/com/example/tmp/AAAA", "value": "2001:db8::1", "ttl": 30},
                    {
                        "key": "/helix/com/example/_tcp/_sip/SRV",
                        "value": '[{"Priority":1,"Weight":2,"Port":3,"Target":"foo.example.com."}]',
                    },
                    {
                        "key": "/helix/com/example/host",
                        "dir": True,
                        "ttl": 60,
                        "nodes": [
                            {
                                "key": "/helix/com/example/host/A",
                                "dir": True,
                                "nodes": [
                                    {"key": "/helix/com/example/host/A/1", "value": "192.0.2.1"},
                                    {"key": "/helix/com/example/host/A/2", "value": "192.0.2.2"},
                                ],
                            }
                        ],
                    },
                ],
            },
            {"key": "/helix/org/other/a/A", "value": "192.0.2.1"},
            {"key": "/helix/org/example/extra/A", "value": "192.0.2.77"},
        ],
    },
}


def test_import_from_etcd(run_commands: RunCommands, cluster: FakeCluster) -> None:
    Path("dump.json").write_text(json.dumps(DUMP))
    dry_run, first, second = run_commands(
        "zone import --etcd dump.json --dry-run",
        "zone import --etcd dump.json --yes",
        "zone import --etcd dump.json --dry-run",
    )
    assert dry_run.code == 12, (dry_run, first, second)
    assert first.code == 0, (dry_run, first, second)
    assert second.code == 0, (dry_run, first, second)
    for line in (
        "# skipped: /helix/com/example/bad/A: 2001:db8::1 is not an IPv4 address",
        "# skipped: /helix/com/example/bad/note: the last part is not a record type in upper case",
        "# skipped: foo.example.com. CNAME: conflicts with A",
        "# skipped: a.other.org. A: not in any zone",
    ):
        assert f"{line}\n" in dry_run.out
    com = from_text("example.com")
    zone = cluster.state.zones[com]
    assert zone.serial == 42
    for name, type_ in (("foo", A), ("tmp", AAAA), ("_sip._tcp", SRV), ("@", NS)):
        assert zone.get(from_text(name, com) if name == "@" else from_text(f"{name}.example.com"), type_), name
    host = from_text("host.example.com")
    assert len(zone.nodes[host].rrsets[0].rdatas) == 2
    assert {key: lease.ttl_s for key, lease in cluster.state.leases.items()} == {
        LeaseKey(com, from_text("tmp.example.com"), AAAA): 30,
        LeaseKey(com, host): 60,
    }
    assert cluster.state.zones[ORG].get(from_text("extra.example.org"), A) is not None
    assert cluster.state.zones[ORG].get(from_text("www.example.org"), A) is not None


def test_invalid_etcd_data(run_commands: RunCommands) -> None:
    Path("a.json").write_text("[1]")
    Path("b.json").write_text("{")
    for results in run_commands("zone import --etcd a.json --yes", "zone import --etcd b.json --yes"):
        assert results.code == 3
        assert "cannot import" in results.err


@pytest.mark.live
@pytest.mark.skipif(
    shutil.which("named-compilezone") is None or shutil.which("ldns-read-zone") is None,
    reason="named-compilezone or ldns-read-zone is not installed",
)
def test_export_is_equal_for_bind_and_ldns(run_commands: RunCommands) -> None:
    text = (
        "$TTL 1h\n@ SOA ns1 host ( 7 1h 10m 1w 60 )\n@ NS ns1\n@ NS ns2.example.net.\nns1 A 192.0.2.53\n"
        '@ TXT "a;b" "c \\"d\\""\n@ CAA 0 issue "ca.example.net"\n_sip._tcp SRV 0 5 5060 ns1\n*.w AAAA 2001:DB8::1\n'
        "$GENERATE 1-3 h$ A 192.0.2.$\nk TYPE65400 \\# 2 abcd\nsub DS 1 13 2 "
        + "ab" * 32
        + "\nsub NS ns1\nd DNAME example.net.\nMixed.Case MX 10 Mail.Example.NET.\n"
    )
    Path("example.edu.zone").write_text(text)
    results = run_commands("zone import example.edu.zone --yes", "zone export example.edu out.zone")
    assert [each.code for each in results] == [0, 0], results

    def compiled(file: str) -> list[str]:
        command = ["named-compilezone", "-q", "-i", "none", "-o", "-", "example.edu", file]
        return sorted(
            subprocess.run(command, capture_output=True, text=True, check=True).stdout.lower().split("\n")
        )

    def normalised(file: str) -> list[str]:
        command = ["ldns-read-zone", "-c", file]
        return sorted(
            subprocess.run(command, capture_output=True, text=True, check=True).stdout.lower().split("\n")
        )

    Path("with-origin").write_text(
        "$ORIGIN example.edu.\n"
        + text.replace("$GENERATE 1-3 h$ A 192.0.2.$\n", "h1 A 192.0.2.1\nh2 A 192.0.2.2\nh3 A 192.0.2.3\n")
    )
    assert compiled("example.edu.zone") == compiled("out.zone")
    assert normalised("with-origin") == normalised("out.zone")


def test_root_zone(run_commands: RunCommands) -> None:
    Path("root").write_text(
        ". 60 SOA a.root-servers.net. x.net. 9 7200 900 604800 604800\n. 60 NS a.root-servers.net.\n"
        "a.root-servers.net. 60 A 192.0.2.1\n"
    )
    results = run_commands(
        "zone create . --ns a.root-servers.net",
        "zone import root --zone . --yes",
        "record set . TXT hello",
        "zone show .",
        "zone export .",
        "zone check root --zone .",
    )
    assert [result.code for result in results[:5]] == [0] * 5, [result.err for result in results]
    assert "192.0.2.1" in results[4].out
    assert "hello" in results[4].out
    assert "resolvers may cache negative responses for" in results[5].out


def test_automatic_hints_survive_export_and_import(run_commands: RunCommands) -> None:
    Path("example.org.zone").write_text(f"{TEXT}www HTTPS 1 . ipv4hint=auto\n")
    _, _, listed, explained, exported, flat = run_commands(
        "zone import example.org.zone --yes",
        "dnssec sign example.org",
        "record list example.org",
        "explain www.example.org HTTPS",
        "zone export example.org",
        "zone export example.org --flatten",
    )
    assert '1 . ipv4hint="192.0.2.' in flat.out
    assert "1 . ipv4hint=auto" in listed.out
    assert 'ipv4hint="192.0.2.' in explained.out
    assert "1 . ipv4hint=auto" in exported.out
    Path("example.org.zone").write_text(exported.out)
    (again,) = run_commands("zone import example.org.zone --yes")
    assert "unchanged" in again.out, again
