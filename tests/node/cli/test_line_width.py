"""No line is wider than the terminal."""

import shlex

import pytest

from node.cli.main import COMMANDS, Group, cli
from node.cli.terminal import Terminal, columns_of
from tests.node.cli.conftest import Qdns, Serve
from tests.node.cli.test_output import CASES

WIDTH = 80
FOR_PEOPLE = {
    name: case for name, case in CASES.items() if not {"-o", "--json", "--nagios"} & set(case[1].split())
}


@pytest.fixture(name="narrow")
def fixture_narrow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", str(WIDTH))
    monkeypatch.setattr("node.cli.terminal.detect", lambda *_, **__: Terminal(width=WIDTH))
    monkeypatch.setattr("node.cli.output.detect", lambda *_, **__: Terminal(width=WIDTH))


def too_wide(text: str) -> list[str]:
    """Return the lines that do not fit, except for single words."""
    return [line for line in text.splitlines() if columns_of(line) > WIDTH and " " in line.strip(" \\")]


@pytest.mark.usefixtures("narrow")
@pytest.mark.parametrize("name", FOR_PEOPLE)
def test_output_fits(name: str, qdns: Qdns, serve: Serve) -> None:
    scene, command = FOR_PEOPLE[name]
    serve(scene)
    result = qdns(*shlex.split(command))
    assert result.out + result.err
    assert [] == too_wide(result.out + result.err)


@pytest.mark.usefixtures("narrow")
@pytest.mark.parametrize("name", COMMANDS)
def test_help_fits(name: str, qdns: Qdns) -> None:
    command = cli.get_command(cli.make_context("qdns", ["status"]), name)
    for words in [[], *([verb] for verb in (command.commands if isinstance(command, Group) else ()))]:
        text = qdns(name, *words, "--help").out
        assert text.startswith("Usage:")
        assert [] == too_wide(text)


def test_text_is_wrapped_with_its_margin() -> None:
    assert ["#  one two", "#    three"] == Terminal(width=12).lines("#  one two three")
    assert ["one two three"] == Terminal().lines("one two three")


def test_wrapped_command_can_be_copied() -> None:
    command = "qdns endpoint drain www.example.org/192.0.2.1 --reason 'a new kernel and a new disk' --for 30m"
    lines = Terminal(width=40).lines(command)
    assert all(len(line) <= 40 for line in lines)
    assert shlex.split(command) == shlex.split("\n".join(lines).replace("\\\n", ""))


def test_long_word_stays_whole() -> None:
    assert ["key", "  " + "x" * 30] == Terminal(width=20).lines("key " + "x" * 30)
