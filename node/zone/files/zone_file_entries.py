"""Split zone files into entries (RFC 1035 section 5.1), and expand ``$GENERATE``."""

import re
from collections.abc import Callable, Iterator
from typing import TextIO

COMMENTED_ALIAS = re.compile(r"; (\S+\. \d+ IN ALIAS \S+\.)\s*")
"""How DNSimple exports an ALIAS record, so that other servers accept the file."""
DISABLED = "; qdns-disabled: "
"""Prefix of a disabled record, which other programs read as a comment.

It includes the program's name, because people also write "; disabled: " in ordinary comments.
"""

ENTRY_CHARACTERS_MAX = 512 * 1024
"""Maximum length of an entry: enough for the longest record with every byte escaped, and some comments."""
_NO_STRUCTURE = re.compile(r'\\.|"(?:[^"\\]|\\.)*"?|;.*')
"""An escape, a quoted string or a comment. Parentheses in them do not join lines."""


def iter_entries(text: str | TextIO, *, with_commented_aliases: bool = False) -> Iterator[tuple[int, str]]:
    """Yield every entry with its first line number; one that is too long is truncated."""
    pending: list[str] = []
    first = 1
    depth = 0
    length = 0
    for number, line in enumerate(_lines(text), start=1):
        joins = "(" in line or ")" in line
        if not pending and not joins:
            stripped = line.lstrip()
            if (stripped and (stripped[0] != ";" or line.startswith(DISABLED))) or (
                with_commented_aliases and COMMENTED_ALIAS.fullmatch(line)
            ):
                yield number, line
            continue

        if not pending:
            first = number
            length = 0
        if joins:
            depth = max(0, depth + _parentheses(line))
        pending.append(line)
        length += len(line) + 1
        if depth and length <= ENTRY_CHARACTERS_MAX:
            continue

        if len(pending) > 1 or not line.lstrip().startswith(";") or line.startswith(DISABLED):
            yield first, "\n".join(pending)
        pending = []
        depth = 0

    if pending:
        yield first, "\n".join(pending)


def without_comments(entry: str) -> str:
    """Return an entry in one line, without comments."""
    # Strings and escapes are matched and put back, so that a semicolon in them starts no comment.
    text = _NO_STRUCTURE.sub(lambda match: "" if match[0][0] == ";" else match[0], entry)
    return text.replace("\n", " ").strip()


def comment_of(entry: str) -> str:
    """Return the comment of an entry that has one line."""
    if "\n" in entry:
        return ""
    comments = (match[0] for match in _NO_STRUCTURE.finditer(entry) if match[0][0] == ";")
    return next(comments, ";")[1:].strip()


def without_strings(data: str) -> str:
    """Return the data of a record without escapes and quoted strings; of a comment, only the semicolon stays."""
    return _NO_STRUCTURE.sub(lambda match: ";" if match[0][0] == ";" else "_", data)


def _lines(text: str | TextIO) -> Iterator[str]:
    """Yield the lines without copying the whole text."""
    if not isinstance(text, str):
        while line := text.readline(ENTRY_CHARACTERS_MAX + 1):
            yield line.rstrip("\r\n")
        return
    end_of_line = "\n" if "\n" in text else "\r"
    start = 0
    while (end := text.find(end_of_line, start)) >= 0:
        yield text[start:end].rstrip("\r")
        start = end + 1
    yield text[start:].rstrip("\r")


def _parentheses(line: str) -> int:
    """Return the number of opened minus closed parentheses, outside quotes and comments."""
    bare = _NO_STRUCTURE.sub("", line)
    return bare.count("(") - bare.count(")")


REPEATED_CHARACTERS_MAX = 32_000_000
"""Maximum total number of characters read from repeated includes of the same files."""
_CHARACTERS_PER_INCLUDE = 1_000
"""Opening a file takes as long as reading this many characters."""


class TooManyIncludes(ValueError):
    """The same files are included again and again."""


class IncludeLimit:
    """Limits repeated includes.

    Limiting the depth is not enough: if each of 8 files includes the next one 30 times, the last file is
    read 30**7 times.
    """

    def __init__(self) -> None:
        self._sizes: dict[str, int] = {}
        self._repeated = 0

    def read(self, name: str, read_file: Callable[[str], str]) -> str:
        """Return the text of a file. Raises ``TooManyIncludes`` and the errors of ``read_file``."""
        self._repeated += self._sizes.get(name, 0)
        if self._repeated > REPEATED_CHARACTERS_MAX:
            raise TooManyIncludes("the same files are included too often")
        text = read_file(name)
        self._sizes[name] = len(text) + _CHARACTERS_PER_INCLUDE
        return text


GENERATED_MAX = 1_000_000
"""Limit of records from one $GENERATE."""
GENERATE_CHARACTERS_MAX = 2_048
"""Maximum length of a $GENERATE, and of each line that it makes."""
WIDTH_MAX = 255
_RANGE = re.compile(r"(\d{1,10})-(\d{1,10})(?:/(\d{1,10}))?")
_NUMBER = re.compile(r"\\.|\$\$|\$(\{[^}]*\}?)?")
"""It also matches an unclosed brace. Otherwise each of many would be followed to the end of the line."""
_FORMAT = re.compile(r"\{([+-]?\d{1,10})(?:,(\d{1,3})(?:,([doxXnN]))?)?\}")
_QUOTED = re.compile(r'([^"]*)"((?:[^"\\]|\\.)*)"')


def read_generate(directive: str) -> tuple[int, Iterator[str]]:
    """Return the number of lines of ``$GENERATE start-stop[/step] owner [ttl] [class] type data``, and the lines.

    Raises ``ValueError``.
    """
    words = _require_short(directive).split(maxsplit=3)
    match = _RANGE.fullmatch(words[1]) if len(words) == 4 else None
    if match is None:
        raise ValueError("write $GENERATE START-STOP[/STEP] NAME TYPE DATA")
    start = int(match[1])
    stop = int(match[2])
    step = int(match[3] or 1)
    if step < 1 or stop < start:
        raise ValueError(f"{words[1]} is not a range")
    if (stop - start) // step >= GENERATED_MAX:
        raise ValueError(f"these are more than {GENERATED_MAX} records: split the range")
    quoted = _QUOTED.fullmatch(words[3])  # in BIND the data is one word, which may be quoted
    owner = words[2]
    record = quoted[1] + quoted[2].replace('\\"', '"') if quoted else words[3]
    numbers = range(start, stop + 1, step)
    return len(numbers), (
        _require_short(f"{_fill_template(owner, number)} {_fill_template(record, number)}")
        for number in numbers
    )


def _require_short(line: str) -> str:
    if len(line) > GENERATE_CHARACTERS_MAX:
        raise ValueError(
            f"a $GENERATE and each of its records can have at most {GENERATE_CHARACTERS_MAX} characters"
        )
    return line


def _fill_template(template: str, number: int) -> str:
    r"""Put a number in the place of each ``$`` and ``${offset,width,base}``; ``$$`` and ``\$`` are a dollar sign."""

    def replace(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        return match[0] if match[0][0] == "\\" else _format_number(number, match[1])

    return _NUMBER.sub(replace, template)


def _format_number(number: int, form: str | None) -> str:
    if form is None:
        return str(number)
    match = _FORMAT.fullmatch(form)
    if match is None or int(match[2] or 0) > WIDTH_MAX:
        raise ValueError(f"${form[:40]} is not ${{OFFSET,WIDTH,BASE}}")
    value = number + int(match[1])
    width = int(match[2] or 0)
    base = match[3] or "d"
    if base == "d":
        return f"{value:0{width}d}"
    value &= 0xFFFFFFFF  # as C writes a negative number
    if base not in "nN":
        return f"{value:0{width}{base}}"
    # Nibbles, as in ip6.arpa: 0x1a becomes "a.1". The width includes the dots, so an even one ends with a dot.
    digit_count = max(1, (width + 1) // 2)
    digits = format(value, f"0{digit_count}{'x' if base == 'n' else 'X'}")
    return ".".join(reversed(digits)) + ("." if width == 2 * len(digits) else "")
