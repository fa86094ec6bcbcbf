"""Commands take an international name wherever they take its ASCII form."""

import pytest

from tests.support.cli.results import RunCommands

ZONE = "xn--strae-oqa.test"
SETUP = (
    "zone create straße.test --ns ns1.example.net",
    "record set _dmarc.straße.test TXT hello",
    "service create www.straße.test 192.0.2.1 192.0.2.2 --check tcp://{}:80",
)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("record show _dmarc.Straße.test", f"_dmarc.{ZONE}"),
        ("record list --name _d*.straße.test", f"_dmarc.{ZONE}"),
        ("record ttl 60 --name _d*.straße.test --yes", f"_dmarc.{ZONE}"),
        ("find _dmarc.straße", f"_dmarc.{ZONE}"),
        ("find straße TXT", f"_dmarc.{ZONE}"),
        ("endpoint drain www.straße.test/192.0.2.1", f"www.{ZONE}"),
        ("endpoint drain *.straße.test/192.0.2.1", f"www.{ZONE}"),
    ],
)
def test_name_is_found(run_commands: RunCommands, command: str, expected: str) -> None:
    *_, result = run_commands(*SETUP, command)
    assert result.code == 0, result.err
    assert expected in result.out


@pytest.mark.parametrize("command", ["record list --name *straß*", "endpoint drain *straß*/192.0.2.1"])
def test_part_of_a_label_is_refused(run_commands: RunCommands, command: str) -> None:
    *_, result = run_commands(*SETUP, command)
    assert "write each international label in full" in result.err


def test_patterns_of_a_catalog(run_commands: RunCommands) -> None:
    create = "catalog create catalog.invalid --zones * --zones !straße.test --group *.straße.test=streets"
    *_, shown = run_commands(*SETUP, create, "catalog show catalog.invalid")
    assert f"!{ZONE}" in shown.out
    assert f"*.{ZONE}" in shown.out


def test_tsig_key_is_printed_in_ascii(run_commands: RunCommands) -> None:
    (created,) = run_commands("tsig create key.straße.test --transfer")
    assert f'key "key.{ZONE}"' in created.out


def test_quota_of_a_tsig_key(run_commands: RunCommands) -> None:
    _, listed = run_commands("quota set --client tsig:straße.test --writes-per-s 5", "quota list")
    assert f"tsig:{ZONE}" in listed.out
