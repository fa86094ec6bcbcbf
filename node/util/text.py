"""``pluralize``, ``format_duration``, ``one_line``, and patterns with ``*`` and ``?``.

Patterns are not converted to regular expressions: those may backtrack for a long time while they hold the interpreter
lock, and their cache would be filled by clients.
"""

import re
import unicodedata
from collections.abc import Iterable

_UNPRINTABLE = re.compile(
    r"[\x00-\x1f\x7f-\xa0\xad\u0600-\u0605\u061c\u06dd\u070f\u0890-\u0891\u08e2\u1680\u180e"
    r"\u2000-\u200f\u2028-\u202f\u205f-\u2064\u2066-\u206f\u3000\ud800-\uf8ff\ufeff\ufff9-\ufffb\U000110bd"
    r"\U000110cd\U00013430-\U00013438\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0001"
    r"\U000e0020-\U000e007f\U000f0000-\U000ffffd\U00100000-\U0010fffd]"
)
"""Control, format, surrogate and private characters, and separators other than the space, as of Unicode 14."""
_NEEDS_ESCAPE = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]|\r(?!\n)")
_UNSAFE_IN_JSON = re.compile(r"[\x7f-\x9f\ud800-\udfff]")
"""Control characters that JSON does not escape, and surrogates, which stand for bytes that are not UTF-8."""
_URL_USER = re.compile(r"://(?!\*+@)[^/\s]+@")
"""The user and password of a URL, unless stars have replaced them, below which an error may have its carets."""


def pluralize(count: int, one: str, many: str = "") -> str:
    """Write ``1 node`` and ``2 nodes``."""
    if count == 1:
        return f"{count} {one}"
    plural = many or f"{one}s"
    return f"{count} {plural}"


def and_more(count: int) -> str:
    """Write `` and 3 more`` for the end of a list that leaves out this many items; nothing if it leaves out none."""
    return f" and {count} more" if count > 0 else ""


_UNITS_S = (("day", 86_400), ("hour", 3_600), ("minute", 60), ("second", 1))


def format_duration(seconds: float, *, units: int = 2, in_words: bool = False) -> str:
    """Write a duration for people, rounded down to its largest ``units``: ``3d 4h``, ``2m``, ``41s``.

    Sentences use ``in_words``, which gives ``3 days 4 hours``.
    Settings must be read back exactly, so they use ``node.util.field_types.write_duration``.
    """
    rest_s = max(0, int(seconds))
    fitting = [(unit, unit_s) for unit, unit_s in _UNITS_S if unit_s <= rest_s]
    parts = []
    for unit, unit_s in fitting[:units]:
        count, rest_s = divmod(rest_s, unit_s)
        if count:
            parts.append(pluralize(count, unit) if in_words else f"{count}{unit[0]}")
    return " ".join(parts) or ("0 seconds" if in_words else "0s")


def format_seconds(seconds: float) -> str:
    """Write seconds for a sentence, with up to three decimals: ``1 second``, ``0.5 seconds``, ``3,600 seconds``."""
    number = f"{seconds:,.3f}".rstrip("0").removesuffix(".")
    return "1 second" if number == "1" else f"{number} seconds"


def format_wait(seconds: int) -> str:
    """Write a wait without rounding: ``90 seconds``, ``59 minutes 58 seconds``."""
    return format_seconds(seconds) if seconds < 120 else format_duration(seconds, units=4, in_words=True)


def format_further_wait(seconds: int) -> str:
    """Write the rest of a wait: ``another 90 seconds``, ``another hour``."""
    return "another " + re.sub(r"^1 (\w+)$", r"\1", format_wait(seconds))


DIVERGED_TEXT = "the data of this node differs from that of the majority"


def describe_halt(node: str, reason: str) -> str:
    """Say why a node has stopped following the log."""
    return f"{node} has halted and receives no more changes. {reason}"


def split_list(text: str) -> list[str]:
    """Return the items of a list that somebody typed with blanks, commas or line breaks between them."""
    return text.replace(",", " ").split()


def split_lines(text: str) -> list[str]:
    """Return the lines that somebody typed, without the empty ones and without blanks around them."""
    return [line.strip() for line in text.splitlines() if line.strip()]


def has_any(text: str, parts: Iterable[str]) -> bool:
    """Return whether the text contains one of the parts."""
    return any(part in text for part in parts)


def is_whole_number(text: str, digits_max: int = 18) -> bool:
    """Return whether the text has only the digits 0 to 9, and at most ``digits_max`` of them.

    ``str.isdigit`` is not enough before ``int``, which refuses ``²`` and thousands of digits. With the default
    limit, the number fits into 64 bits.
    """
    return len(text) <= digits_max and text.isascii() and text.isdigit()


def is_printable(text: str) -> bool:
    """Like ``str.isprintable``, but the same in all versions of Python: they disagree about new characters."""
    return _UNPRINTABLE.search(text) is None


def describe_invisible_character(line: str) -> str:
    """Return a note to append to an error about a line, which names its first invisible character; or an empty text.

    Text that is copied from a web page or a word processor often has no-break or zero-width spaces.
    """
    for column, char in enumerate(line, 1):
        if char != "\t" and not char.isprintable():
            name = unicodedata.name(char, "control character").lower()
            return f"; column {column} has the invisible character U+{ord(char):04X} ({name})"
    return ""


def one_line(text: str, characters_max: int | None = None) -> str:
    """Return the text without line breaks, control characters and repeated spaces, for logs and messages."""
    return " ".join(_UNPRINTABLE.sub(" ", text).split())[:characters_max]


def escape_controls(text: str) -> str:
    r"""Write control characters as in ``\x1b``, so that an export cannot control a terminal. Tabs and line ends stay.

    Backslashes stay, and nothing reads the escapes back: other programs mean ``C:\x86`` as it stands.
    """
    return _NEEDS_ESCAPE.sub(lambda match: f"\\x{ord(match[0]):02x}", text)


def escape_json_controls(text: str) -> str:
    """Return the same JSON without raw control characters in its strings."""
    return _UNSAFE_IN_JSON.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


PATTERN_CHARACTERS_MAX = 255
"""Maximum length of a pattern: that of the longest name."""


class Glob:
    """A case-sensitive pattern with ``*`` and ``?``."""

    __slots__ = ("_any", "_ends", "_masks", "_pieces", "_stars")

    def __init__(self, pattern: str) -> None:
        self._pieces = None if "?" in pattern else pattern.split("*")
        self._ends = 1 << len(pattern.replace("*", ""))
        self._stars = self._any = position = 0
        self._masks: dict[str, int] = {}
        for char in pattern:
            if char == "*":
                self._stars |= 1 << position
                continue
            if char == "?":
                self._any |= 1 << position
            else:
                self._masks[char] = self._masks.get(char, 0) | 1 << position
            position += 1

    def matches(self, text: str) -> bool:
        """Return whether the pattern matches the whole text, in time linear in the text."""
        if self._pieces is None:
            return self._matches_characters(text)
        return _has_in_order(self._pieces, text)

    def _matches_characters(self, text: str) -> bool:
        """Return whether the text matches, by following all possible matches at once.

        Bit N of ``reached`` is set if the text so far matches the first N characters of the pattern.
        """
        reached = 1
        masks = self._masks
        any_ = self._any
        stars = self._stars
        for char in text:
            # A match advances if the pattern has this character or "?" next. At a "*" it may also stay where it is.
            reached = (reached & (masks.get(char, 0) | any_)) << 1 | reached & stars
            if not reached:
                return False
        return bool(reached & self._ends)


def _has_in_order(pieces: list[str], text: str) -> bool:
    """Return whether the text starts and ends with the outer pieces and has the others between, in order."""
    if len(pieces) == 1:
        return text == pieces[0]
    first, *middle, last = pieces
    if len(text) < len(first) + len(last) or not text.startswith(first) or not text.endswith(last):
        return False
    end = len(text) - len(last)
    place = len(first)
    for piece in middle:
        start = text.find(piece, place, end)
        if start < 0:
            return False
        place = start + len(piece)
    return True


def hide_url_passwords(text: str) -> str:
    """Replace the user and password of each URL in a message. The user alone may be a token."""
    return _URL_USER.sub("://(hidden)@", text)
