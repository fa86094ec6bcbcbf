"""The substitution expression of a NAPTR record (RFC 3402 section 3.2), as far as BIND accepts it.

Its pattern is an extended regular expression of POSIX, which Python's ``re`` would judge differently.
"""

import re

_SUBSTITUTION = re.compile(
    rb"(?P<mark>[^0-9i\\])"
    rb"(?P<pattern>(?:\\.|(?!(?P=mark))[^\\])*)(?P=mark)"
    rb"(?P<replacement>(?:\\.|(?!(?P=mark))[^\\])*)(?P=mark)i*",
    re.DOTALL,
)
_CLASS = rb"\[:(?:alnum|alpha|blank|cntrl|digit|graph|lower|print|punct|space|upper|xdigit):\]"
_LIST_ITEM = rb"%s|\[=(?:[^=]|=(?!\]))+=\]|\[\.(?:[^.]|\.(?!\]))+\.\]|\[(?![:=.])|[^\[\]]" % _CLASS
_LIST_ITEMS = re.compile(rb"\]|" + _LIST_ITEM)
_TOKEN = re.compile(
    rb"\[(?:\^|(?!\^))(?P<list>(?:\]|%s)(?:%s)*)\]" % (_LIST_ITEM, _LIST_ITEM)
    + rb"|\{(?P<least>[0-9]+)(?:,(?P<most>[0-9]*))?\}"
    + rb"|(?P<unfinished>\[|\{[0-9])|\\(?P<reference>[1-9])|\\?.",
    re.DOTALL,
)
_REPEATS = (b"*", b"+", b"?")
_REPEATS_MAX = 255
_WITHOUT_OPERAND = (b"", b"(", b"|")
"""What may not come before ``|``. The empty token is the start."""
_NOT_REPEATABLE = (*_WITHOUT_OPERAND, *_REPEATS, b"^", b"$")
_ESCAPE = re.compile(rb"\\(?:([0-9])|.)", re.DOTALL)


class _BadPattern(Exception):
    """The message completes "its regular expression"."""


def substitution_problem(expression: bytes) -> str | None:
    """Return what is wrong with the field, or None. It may be empty."""
    if not expression:
        return None
    parts = _SUBSTITUTION.fullmatch(expression)
    if parts is None or b"\0" in expression:
        return "its regular expression must have the form !pattern!replacement! or !pattern!replacement!i"
    try:
        groups = _count_groups(parts["pattern"])
    except _BadPattern as error:
        return f"its regular expression {error}"
    for digit in filter(None, _ESCAPE.findall(parts["replacement"])):
        if not 1 <= int(digit) <= groups:
            return f"its replacement refers to group {int(digit)}, which the regular expression lacks"
    return None


def _count_groups(pattern: bytes) -> int:
    """Return the number of groups. Raises ``_BadPattern``."""
    groups = depth = 0
    previous = b""
    for match in _TOKEN.finditer(pattern):
        token = b"*" if match["least"] else match[0]
        if match["unfinished"]:
            raise _BadPattern(f"has an invalid or unclosed {token[:1].decode()}")
        if match["least"] and not int(match["least"]) <= int(match["most"] or match["least"]) <= _REPEATS_MAX:
            raise _BadPattern(
                f"has {match[0].decode()}, whose numbers must ascend and be at most {_REPEATS_MAX}"
            )
        if match["list"] and not _has_valid_ranges(match["list"]):
            raise _BadPattern("has an invalid range in [ ]; put a literal - first")
        if int(match["reference"] or 0) > groups:
            raise _BadPattern("refers to a group that it lacks")
        if token in _REPEATS and previous in _NOT_REPEATABLE:
            raise _BadPattern(f"has nothing to repeat before {match[0].decode()}")
        closes_group = token == b")" and depth > 0
        if (token == b"|" and previous in _WITHOUT_OPERAND) or (closes_group and previous == b"|"):
            raise _BadPattern("has an empty alternative")
        groups += token == b"("
        depth += (token == b"(") - closes_group
        previous = token
    if depth or previous in _WITHOUT_OPERAND:
        raise _BadPattern("is empty, ends with |, or has an unclosed (")
    return groups


def _has_valid_ranges(content: bytes) -> bool:
    """Return whether each range between two brackets ascends, and no hyphen follows it directly."""
    low = b""
    place = "outside"
    for number, item in enumerate(_LIST_ITEMS.findall(content)):
        if item == b"-" and number and place != "in range":
            if place == "after range":
                return False
            place = "in range"
        elif item.startswith((b"[:", b"[=")):
            if place == "in range":
                return False
        elif item != b"[":  # BIND does not count it as the start or the end of a range
            is_symbol = len(item) > 1
            if place == "in range" and not is_symbol and item < low:
                return False
            # A symbol of several characters, such as [.ch.], sorts after all single ones.
            low = (item[2:-2] if len(item) == len(b"[.c.]") else b"\xff\xff") if is_symbol else item
            place = "after range" if place == "in range" else "outside"
    return True
