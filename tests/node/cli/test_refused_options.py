"""If the API refuses a value, the error names the option that the user typed."""

import pytest

from node.cli.errors import ExitCode
from tests.support.cli.results import RunCommands


@pytest.mark.parametrize(
    ("command", "option", "reason"),
    [
        ("endpoint drain www.example.org/192.0.2.10 --for 0s", "--for", "must be greater than 0"),
        ("service maintenance www.example.org on --for 0s --dry-run", "--for", "must be greater than 0"),
        ("token create ci --scope read --for 9999d", "--for", "must be at most"),
        (
            "record set a.example.org A 192.0.2.1 --lease 9999d",
            "--lease",
            "must be at most 31622400 seconds (366 days)",
        ),
        ("zone set example.org --ns 192.0.2.1", "--ns", "192.0.2.1 is not a host name"),
    ],
)
def test_error_names_the_option(run_commands: RunCommands, command: str, option: str, reason: str) -> None:
    (result,) = run_commands(command)
    assert result.code == ExitCode.USAGE
    assert result.err.startswith(f"error: invalid value for '{option}': {reason}")


def test_each_of_several_errors_names_its_option(run_commands: RunCommands) -> None:
    (result,) = run_commands(f"record set a.example.org A 192.0.2.1 --lease 9999d --comment {'x' * 5000}")
    assert result.err.startswith("error: invalid value for '--")
    assert "\n  invalid value for '--lease': " in result.err
    assert "\n  invalid value for '--comment': " in result.err


def test_error_in_an_argument_names_no_option(run_commands: RunCommands) -> None:
    (result,) = run_commands("record set a.example.org A 192.0.2.x --ttl 60")
    assert result.err.startswith("error: 192.0.2.x is not an IPv4 address")


def test_error_in_a_check_does_not_blame_its_url(run_commands: RunCommands) -> None:
    """Several options fill the check, and the API does not always say which of its fields is wrong."""
    (result,) = run_commands("service create a.example.org 192.0.2.1 --check http://{}/ --header a(b:c")
    assert "name of a header" in result.err
    assert "--check" not in result.err
