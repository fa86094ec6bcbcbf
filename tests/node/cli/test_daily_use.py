"""The commands of every day speak of the operator's names and services."""

import re

from tests.support.cli.results import Qdns, RunCommands


def test_short_names(run_commands: RunCommands) -> None:
    commands = (
        "set mail A 192.0.2.1",
        "add @ TXT hello",
        "create a.b A 192.0.2.2",
        "show mail",
        "delete a.b A",
        "set mail.exmaple.org A 192.0.2.1",
        "set mail. A 192.0.2.1",
    )
    results = run_commands(*(f"record {command} --zone example.org" for command in commands))
    assert [result.code == 0 for result in results] == [True] * 5 + [False] * 2
    for result, labels in zip(results, ("mail.", "", "a.b.", "mail.", "a.b."), strict=False):
        assert f"{labels}example.org." in result.out.split()


def test_no_words_of_raft(run_commands: RunCommands) -> None:
    commands = ("status -v", "nodes", "events", "event audit", "service show www.example.org", "undo --help")
    for result in run_commands(*commands):
        assert result.out
        assert not re.search(r"(?i)\b(term|index|learner)\b", result.out)


def test_options_of_a_service_have_headings(run_commands: RunCommands) -> None:
    (result,) = run_commands("service create --help")
    sections = dict(re.findall(r"^(\w[\w ]+):\n((?:  .*\n)+)", result.out, re.MULTILINE))
    for heading, option in (("Health check", "--header"), ("Probes", "--fall"), ("Options", "--replace")):
        assert f"  {option} " in sections[heading]


def test_addresses_and_urls_are_not_zone_names(run_commands: RunCommands) -> None:
    advice = {
        "198.51.100.0/24": "zone 100.51.198.in-addr.arpa",
        "198.51.100.7": "zone 100.51.198.in-addr.arpa",
        "192.0.2.128/25": "zone 128/25.2.0.192.in-addr.arpa",
        "10.0.4.0/22": "zones 4.0.10.in-addr.arpa to 7.0.10.in-addr.arpa",
        "2001:db8::/32": "zone 8.b.d.0.1.0.0.2.ip6.arpa",
        "https://example.com": "only the domain",
        "example.com/shop": "only the domain",
    }
    results = run_commands(*(f"zone create {name} --ns ns.example.net" for name in advice))
    for result, text in zip(results, advice.values(), strict=True):
        assert result.code == 2
        assert text in result.err


def test_who_delegates_a_new_zone(run_commands: RunCommands) -> None:
    advice = {
        "0/25.2.0.192.in-addr.arpa": "provider",
        "10.in-addr.arpa": "resolvers",
        "example.com": "registrar",
    }
    results = run_commands(*(f"zone create {name} --ns ns.example.net" for name in advice))
    for result, text in zip(results, advice.values(), strict=True):
        assert result.code == 0
        assert text in result.out + result.err


def test_old_ttl_is_shown_if_it_changes(run_commands: RunCommands) -> None:
    values = ("192.0.2.1 --ttl 600", "192.0.2.1 --ttl 60", "192.0.2.2")
    _, new_ttl, new_address = run_commands(*(f"record set a.example.org A {value}" for value in values))
    assert "(was: 192.0.2.1 with TTL 600)" in new_ttl.out
    assert "(was: 192.0.2.1)" in new_address.out


def test_value_taken_for_an_option(qdns: Qdns) -> None:
    command = ("record", "set", "example.org", "TXT")
    assert "in quotes" in qdns(*command, "v=spf1", "-all").err
    assert "--ttl" in qdns(*command, "text", "--tttl").err
    pasted = qdns(*command, "-----BEGIN PRIVATE KEY-----\nMIIEvQ\n-----END PRIVATE KEY-----")
    assert pasted.code == 2
    assert "MIIEvQ" not in pasted.err


def test_service_without_a_zone(run_commands: RunCommands) -> None:
    (result,) = run_commands("service create www.other.net --check {}:80 192.0.2.1")
    assert "hint: add --zone ZONE" in result.err
