"""Parses the syntax of BIND's configuration, which TSIG key files also use."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from node.cli.errors import usage
from node.zone.files.zone_file import ZoneFilePosition

_TOKEN = re.compile(
    r'/\*.*?\*/|//[^\n]*|#[^\n]*|\s+|"(?P<quoted>(?:[^"\\]|\\.)*+)"|(?P<unclosed>"|/\*)|(?P<mark>[{};])'
    r'|(?P<word>!|(?:[^\s{};"#!/]|/(?![/*]))++)',
    re.DOTALL,
)


@dataclass(slots=True)
class Statement:
    """Words and blocks up to a semicolon: ``a b { c; d; } e;`` has the words a, b, e and a block with c and d."""

    place: str
    words: list[str] = field(default_factory=list)
    block: "list[Statement]" = field(default_factory=list)

    @property
    def keyword(self) -> str:
        """The first word in lower case: BIND ignores the case of keywords."""
        return self.words[0].lower() if self.words else ""

    @property
    def value(self) -> str:
        """The second word."""
        return self.words[1] if self.words[1:] else ""

    def __str__(self) -> str:
        block = ["{", *(f"{statement};" for statement in self.block), "}"] if self.block else []
        return " ".join([*self.words, *block])[:200]


def parse(text: str, file: Path | str) -> list[Statement]:
    """Return the statements of a configuration. Raises ``Failure`` if a brace, quote or comment is not closed."""
    enclosing: list[Statement] = [Statement("")]
    statement: Statement | None = None
    line = 1
    for token in _TOKEN.finditer(text):
        if token["unclosed"] or (token["mark"] == "}" and len(enclosing) == 1):
            raise usage(f"{ZoneFilePosition(str(file), line)}: {token[0]} is unmatched", "run named-checkconf")
        if token["mark"] == ";":
            statement = None
        elif token["mark"] == "}":
            statement = enclosing.pop()
        elif token.lastgroup is not None:  # blanks and comments match no group
            if statement is None:
                statement = Statement(str(ZoneFilePosition(str(file), line)))
                enclosing[-1].block.append(statement)
            if token["mark"] == "{":
                enclosing.append(statement)
                statement = None
            else:
                statement.words.append(token[token.lastgroup].replace('\\"', '"'))
        line += token[0].count("\n")
    if len(enclosing) > 1:
        raise usage(f"{enclosing[-1].place}: {{ is unmatched", "run named-checkconf")
    return enclosing[0].block
