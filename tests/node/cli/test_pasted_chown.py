"""The advised ``chown … && chmod …`` works when it is pasted from a narrow terminal."""

import os
import re
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.api_types.problems import StatusProblem
from node.cli.commands import doctor
from node.cli.decoding import decode
from node.cli.output import Printer
from node.cli.status_view import problem_lines
from node.cli.terminal import Terminal
from node.config.secret import advise_privacy
from tests.node.cli.fake import complete
from tests.support.cli.results import Qdns

USER = 54321
NARROW = Terminal(is_terminal=True, width=80)
NAMES = [
    "hook",
    "long-" * 20,
    "two  spaces and a 'quote'",
    "`echo ran` $(echo ran); echo ran",
    "a chown -h root `echo ran` && chmod 600 `echo ran`",
    "a chown -h root passwd && chmod 600 passwd",
    "back\\slash (also on ns2)",
]
ADVICE = "ns1: others can read it; the node's user must own it first, so run:"
COMMAND = "chown -h quorumdns /etc/quorumdns/secrets/hook && chmod 600 /etc/quorumdns/secrets/hook"


def advise(file: Path) -> str:
    """Create the file, and return the advice for a node that runs as another user."""
    file.touch()
    data_dir = Mock(stat=lambda: Mock(st_uid=USER, st_mode=0o700))
    return advise_privacy(file, data_dir)


def paste(output: str) -> list[str]:
    """Paste the command into a shell, and return the words that ``chown`` and ``chmod`` get."""
    (command,) = re.findall(r"^ {4,}chown (?:.*\\\n)*.*", output, re.MULTILINE)
    stubs = """chown() { printf '%s\\n' chown "$@"; }; chmod() { printf '%s\\n' chmod "$@"; }"""
    shell = subprocess.run(
        ["bash"],
        input=f"{stubs}\n{command}\n",
        env={"PATH": os.defpath},
        capture_output=True,
        text=True,
        check=True,
    )
    return shell.stdout.splitlines()


def expected_words(file: Path) -> list[str]:
    return ["chown", "-h", str(USER), str(file), "chmod", "600", str(file)]


@pytest.mark.parametrize("remark", ["", " (also on ns2, ns3)"])
@pytest.mark.parametrize("name", NAMES)
def test_command_of_the_status_can_be_pasted(tmp_path: Path, name: str, remark: str) -> None:
    file = tmp_path / name
    text = f"ns1: {file} is a secret but others can read it; {advise(file)}{remark}"
    problem = decode(StatusProblem, complete(StatusProblem, text=text, next=["qdns", "node", "show", "ns1"]))
    lines: list[str] = []
    out = Printer(NARROW, write=lines.append)
    for line in problem_lines([problem], out):
        out.line(line)
    assert paste("\n".join(lines)) == expected_words(file)


@pytest.mark.parametrize("is_hint", [False, True])
@pytest.mark.parametrize("name", NAMES)
def test_command_of_doctor_can_be_pasted(
    qdns: Qdns, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, name: str, is_hint: bool
) -> None:
    """The advice is the hint for the key of a certificate, and part of the text for other secrets."""
    file = tmp_path / name
    text = f"others can read {file}"
    texts = (text, advise(file)) if is_hint else (f"{text}; {advise(file)}", "")
    monkeypatch.setattr("node.cli.terminal.detect", lambda *_, **__: NARROW)
    monkeypatch.setattr(
        doctor, "run_checks", lambda _: [doctor.CheckResult("configuration", "warning", *texts)]
    )
    assert paste(qdns("doctor").out) == expected_words(file)


def test_command_has_its_own_lines_outside_the_comment() -> None:
    assert NARROW.lines(f"#  {ADVICE} {COMMAND} (also on ns2)") == [
        f"#  {ADVICE}",
        "       chown -h quorumdns /etc/quorumdns/secrets/hook && chmod 600 \\",
        "         /etc/quorumdns/secrets/hook",
        "#    (also on ns2)",
    ]


@pytest.mark.parametrize("width", [None, 200])
def test_line_that_fits_stays_whole(width: int | None) -> None:
    text = f"#  {ADVICE} {COMMAND}"
    assert Terminal(width=width).lines(text) == [text]


@pytest.mark.parametrize(
    "ending",
    [
        "chown -h root `reboot` && chmod 600 `reboot`",
        'chown -h root "$(reboot)" && chmod 600 "$(reboot)"',
        "chown -h root one && chmod 600 other",
        f"{COMMAND}; reboot",
    ],
)
def test_text_that_only_resembles_the_command_stays_a_comment(ending: str) -> None:
    lines = NARROW.lines(f"#  {ADVICE} {ending}")
    assert [line for line in lines if not line.startswith("#")] == []
