"""Read the ``console`` blocks of a guide, and compare the output that they show with real output.

docs/development/writing-guides.md describes the notation, in the section "Tested examples".
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

_PART = re.compile(r"^ *<!-- (\w+)(| .*?) -->$|^( *)```console\n(.*?)^\3```$", re.MULTILINE | re.DOTALL)
_PROMPT = re.compile(r"(\w*)\$ (.*)", re.DOTALL)
_UNIT = r" ?(?:ms|[smhd]|(?:second|minute|hour|day)s?)\b"
_VARYING = re.compile(
    r"(?P<exact>\b\d+\.\d+\.\d+\.\d+\b|\b2001:db8:[0-9a-f:]*"
    r"|\bTTL \d+|\b\d+ (?:IN|A|AAAA|CNAME|MX|NS|TXT|records?|RRsets?|zones?|services?|endpoints?)(?!\.?\w))"
    r"|(?P<secret>[\w+/=-]{24,})"
    rf"|\d[\d,.]*(?:{_UNIT}(?: \d+{_UNIT})*)?"
)
FIRST_MACHINE = "ns1"


@dataclass
class GuideCommand:
    """A command of a guide, with what the comments before its block say about it."""

    machine: str = FIRST_MACHINE
    text: str = ""
    shown_lines: list[str] | None = None
    """The output on the page; None for a command that the page hides."""
    exit_codes: tuple[int, ...] = (0,)
    typed_lines: list[str] = field(default_factory=list)
    may_repeat: bool = False
    placeholders: dict[str, str] = field(default_factory=dict)
    """For words such as TOKEN, the pattern that finds the real value in earlier output."""


def read_commands(markdown: str) -> Iterator[GuideCommand]:
    """Yield the commands of a page in their order. Raises ``ValueError`` for an unknown comment."""
    settings = GuideCommand()
    for keyword, rest, indent, block in _PART.findall(markdown):
        argument = rest.strip()
        match keyword:
            case "":
                yield from _read_block([line.removeprefix(indent) for line in block.splitlines()], settings)
                settings = GuideCommand()
            case "run":
                prompt = _PROMPT.fullmatch(argument)
                machine, text = prompt.groups() if prompt else (FIRST_MACHINE, argument)
                yield replace(settings, machine=machine, text=text)
                settings = GuideCommand()
            case "exit":
                settings.exit_codes = tuple(map(int, argument.split()))
            case "type":
                settings.typed_lines.append(argument)
            case "repeat":
                settings.may_repeat = True
            case "replace":
                word, pattern = argument.split(maxsplit=1)
                settings.placeholders[word] = pattern
            case "nodes" | "tested":
                pass  # these are about the whole page
            case _:
                raise ValueError(f"unknown comment: {keyword} {argument}")


def _read_block(lines: list[str], settings: GuideCommand) -> list[GuideCommand]:
    commands: list[GuideCommand] = []
    shown_lines: list[str] = []
    for line in lines:
        if commands and _is_unfinished(commands[-1].text):
            commands[-1].text += f"\n{line}"
        elif prompt := _PROMPT.fullmatch(line):
            shown_lines = []
            machine = prompt[1] or FIRST_MACHINE
            commands.append(replace(settings, machine=machine, text=prompt[2], shown_lines=shown_lines))
        elif commands:
            shown_lines.append(line)
        else:
            raise ValueError(f"a console block must begin with a prompt: {line}")
    return commands


def _is_unfinished(command: str) -> bool:
    has_open_document = re.search(r"<<'?EOF", command) is not None and not command.endswith("\nEOF")
    return has_open_document or command.endswith("\\")


def shows_output(shown_lines: list[str], output: str) -> bool:
    """Return whether a page shows this output, apart from numbers, secrets, spacing and the order of lines.

    IP addresses, TTLs and the counts of records, zones, services and endpoints must be equal.
    ``...`` stands for any text within a line, or for any further lines.
    """
    expected = [_normalize(line) for line in shown_lines if line.strip()]
    left = [_normalize(line) for line in output.splitlines() if line.strip()]
    # Exact lines choose first, so that a line with ... does not take theirs.
    for line in sorted(expected, key=lambda line: "…" in line):
        if line == "…":
            continue
        pattern = re.compile(".*".join(re.escape(part.strip()) for part in line.split("…")))
        match = next(filter(pattern.fullmatch, left), None)
        if match is None:
            return False
        left.remove(match)
    return not left or "…" in expected


def _normalize(line: str) -> str:
    spaced = " ".join(line.replace("...", "…").split())
    return _VARYING.sub(lambda match: match["exact"] or "#", spaced)
