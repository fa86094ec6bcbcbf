"""Domain names in canonical form.

A ``Name`` is the uncompressed wire form (RFC 1035 section 3.1) in lower case (RFC 4343). So two names are equal
exactly if their bytes are equal.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import NewType

Name = NewType("Name", bytes)

LABEL_BYTES_MAX = 63
NAME_BYTES_MAX = 255
TEXT_CHARACTERS_MAX = 1_024
"""Enough for the longest name with every byte escaped."""
ROOT = Name(b"\x00")

_PLAIN = re.compile(rb"[A-Za-z0-9_*-]+")
_LABEL = re.compile(r"(?:\\.|[^.])+")
_SPECIAL = frozenset(b'."\\();@$')


class BadName(ValueError):
    """The text or the bytes are not a domain name; the message says why."""


def from_text(text: str, origin: Name | None = None) -> Name:
    """Parse a name in zone file syntax (RFC 1035 section 5.1).

    ``origin`` completes a name without a final dot, and replaces ``@``; without it every name is absolute. Labels
    outside ASCII become A-labels (RFC 5891). Raises ``BadName``.
    """
    if text == "@" and origin is not None:
        return origin
    if text == "":
        raise BadName("a name cannot be empty")
    if text == ".":
        return ROOT
    labels, absolute = _split(encode_labels(text))
    tail = ROOT if absolute or origin is None else origin
    return from_labels([*labels, *iter_labels(tail)])


def encode_labels(text: str) -> str:
    """Return a name or a pattern with A-labels (RFC 5891) for its labels outside ASCII. Raises ``BadName``.

    The result depends on the version of idna, so convert a name before it is written to the log.
    """
    require_short_text(text)
    return text if text.isascii() else _LABEL.sub(_encode_label, text)


def try_encode_labels(text: str) -> str:
    """Like ``encode_labels``, but return a text that cannot be converted as it is."""
    try:
        return encode_labels(text)
    except BadName:
        return text


def fold_name(text: str) -> str:
    """Return a typed name or pattern for comparison with stored ones: A-labels, lower case, and no final dot."""
    return try_encode_labels(unescape_hyphen(text)).lower().rstrip(".")


def unescape_hyphen(text: str) -> str:
    r"""Turn a leading ``\045``, which advised commands have, into the hyphen that the text of a stored name has."""
    return re.sub(r"^\\045", "-", text)


def search_spellings(word: str) -> frozenset[str]:
    """Return a word of a search in lower case, both as a comment and as a name would have it."""
    return frozenset((word.lower(), try_encode_labels(word).lower()))


def require_short_text(text: str) -> None:
    """Raise ``BadName`` for a text that is too long for a name, before IDNA spends time on it."""
    if len(text) > TEXT_CHARACTERS_MAX:
        raise BadName(f"the name has {len(text)} characters; the limit is {TEXT_CHARACTERS_MAX}")


def from_labels(labels: list[bytes]) -> Name:
    """Build a name from its labels, leftmost first, without the root label. Raises ``BadName``."""
    parts = bytearray()
    for label in labels:
        if not label:
            raise BadName("a name cannot contain an empty label (two dots in a row?)")
        if len(label) > LABEL_BYTES_MAX:
            raise BadName(f"label {_label_text(label[:20])}... has {len(label)} bytes; the limit is 63")
        parts.append(len(label))
        parts += label.lower()
    parts.append(0)
    if len(parts) > NAME_BYTES_MAX:
        raise BadName(f"the name has {len(parts)} bytes; the limit is 255")
    return Name(bytes(parts))


def from_wire(data: bytes) -> Name:
    """Validate an uncompressed wire name and convert it to lower case. Raises ``BadName``."""
    labels: list[bytes] = []
    position = 0
    while position < len(data):
        length = data[position]
        if length == 0:
            if position + 1 != len(data):
                raise BadName("bytes follow the end of the name")
            return from_labels(labels)
        if length > LABEL_BYTES_MAX:
            raise BadName("a stored name cannot hold a compression pointer")
        if position + 1 + length > len(data):
            raise BadName("the name ends in the middle of a label")
        labels.append(data[position + 1 : position + 1 + length])
        position += 1 + length
    raise BadName("the name does not end with the root label")


def is_canonical(data: bytes) -> bool:
    """Return whether the bytes are a name in canonical form."""
    end = len(data)
    if end > NAME_BYTES_MAX or data != data.lower():
        return False
    position = 0
    while position < end:
        length = data[position]
        if not 0 < length <= LABEL_BYTES_MAX:
            return length == 0 and position + 1 == end
        position += 1 + length
    return False


@lru_cache(maxsize=1024)
def to_text(name: Name) -> str:
    """Write a name with its final dot; special characters are escaped."""
    if name == ROOT:
        return "."
    end = 1 + name[0]
    return f"{_label_text(name[1:end])}.{_parent_text(Name(name[end:]))}"


@lru_cache(maxsize=256)
def _parent_text(name: Name) -> str:
    """Return the text of a parent name. It is cached because many names have the same parent."""
    return "".join(f"{_label_text(label)}." for label in iter_labels(name))


def format_name(name: Name) -> str:
    """Write a name without its final dot, but ``.`` for the root."""
    return to_text(name).removesuffix(".") or "."


def is_full_name(text: str, origin: Name) -> bool:
    """Return whether a name or pattern that may be relative to a zone is not.

    In example.org, www.exmaple.org is a mistake, and not short for www.exmaple.org.example.org.
    """
    _, dot, last_label = fold_name(text).rpartition(".")
    return text.endswith(".") or (bool(dot) and last_label == format_name(origin).rpartition(".")[2])


def relative_text(name: Name, origin: Name) -> str:
    """Write a name relative to ``origin``, as in a zone file: ``@``, a relative name, or an absolute one."""
    if name == origin:
        return "@"
    labels = []
    position = 0
    origin_at = len(name) - len(origin)
    while position < origin_at:
        end = position + 1 + name[position]
        labels.append(_label_text(name[position + 1 : end]))
        position = end
    return ".".join(labels) if origin != ROOT and name[position:] == origin else to_text(name)


def iter_labels(name: Name) -> Iterator[bytes]:
    """Yield the labels of a name, leftmost first, without the root label."""
    position = 0
    while length := name[position]:
        yield name[position + 1 : position + 1 + length]
        position += 1 + length


def parent(name: Name) -> Name:
    """Return the name without its leftmost label; the root is its own parent."""
    return name if name == ROOT else Name(name[1 + name[0] :])


def iter_ancestors(name: Name) -> Iterator[Name]:
    """Yield the name itself, its parent, and so on up to and including the root."""
    while name != ROOT:
        yield name
        name = Name(name[1 + name[0] :])
    yield ROOT


def is_within(name: Name, ancestor: Name) -> bool:
    """Return whether ``name`` is ``ancestor`` or below it."""
    if not name.endswith(ancestor):
        return False
    # The same bytes may also end a label, which can hold any byte. So the ancestor must begin where a label does.
    position = 0
    start = len(name) - len(ancestor)
    while position < start:
        position += 1 + name[position]
    return position == start


def wildcard_of(name: Name) -> Name:
    """Return ``*.name`` (RFC 4592 section 2.1.1). Raises ``BadName`` if that is too long."""
    if len(name) + 2 > NAME_BYTES_MAX:
        raise BadName("the wildcard below this name would be too long")
    return Name(b"\x01*" + name)


def is_wildcard(name: Name) -> bool:
    """Return whether the leftmost label is an asterisk."""
    return name[:2] == b"\x01*"


def sort_key(name: Name) -> tuple[bytes, ...]:
    """Return a key that sorts names in canonical DNS order (RFC 4034 section 6.1)."""
    # The labels from the right: www.example.com has the key (b"com", b"example", b"www").
    end = 1 + name[0]
    return (*_parent_key(name[end:]), name[1:end]) if end > 1 else ()


@lru_cache(maxsize=256)
def _parent_key(name: bytes) -> tuple[bytes, ...]:
    """Return the sort key of a parent name.

    It is cached so that the keys of its children share these labels.
    """
    labels = []
    position = 0
    while length := name[position]:  # twice as fast as iter_labels()
        end = position + 1 + length
        labels.append(name[position + 1 : end])
        position = end
    labels.reverse()
    return tuple(labels)


def _split(text: str) -> tuple[list[bytes], bool]:
    """Split ASCII text into labels; return also whether it ended with a dot."""
    if "\\" not in text:
        plain_labels = text.removesuffix(".").encode().split(b".")
        if all(plain_labels):  # the loop below reports an empty one
            return plain_labels, text.endswith(".")
    labels: list[bytes] = []
    label = bytearray()
    position = 0
    absolute = False
    while position < len(text):
        char = text[position]
        position += 1
        absolute = char == "."
        if absolute:
            labels.append(_require_label(label, text))
            label = bytearray()
        elif char == "\\":
            byte, position = _unescape(text, position)
            label.append(byte)
        else:
            label.append(ord(char))
    if not absolute:
        labels.append(_require_label(label, text))
    return labels, absolute


def _encode_label(match: re.Match[str]) -> str:
    import idna  # noqa: PLC0415 - the collector uses this module, and has only the standard library

    label = match[0]
    try:
        # IDNA is only for host names, and would refuse labels such as _dmarc and *.
        return label if label.isascii() else idna.encode(label, uts46=True).decode()
    except (idna.IDNAError, UnicodeError) as error:
        raise BadName(f"{label!r} is not a valid international label: {error}") from None


def _require_label(label: bytearray, text: str) -> bytes:
    if not label:
        raise BadName(f"{text!r} contains an empty label (two dots in a row?)")
    return bytes(label)


def _unescape(text: str, position: int) -> tuple[int, int]:
    """Read what follows a backslash: three digits or one character (RFC 1035 section 5.1)."""
    digits = text[position : position + 3]
    if digits[:1].isdigit():
        if len(digits) < 3 or not digits.isdigit() or int(digits) > 255:
            raise BadName(
                f"{text!r}: a backslash must be followed by one character, or by three digits up to 255"
            )
        return int(digits), position + 3
    if not digits:
        raise BadName(f"{text!r} ends with a backslash")
    return ord(digits[0]), position + 1


def _label_text(label: bytes) -> str:
    if _PLAIN.fullmatch(label):
        return label.decode()
    return "".join(map(_byte_text, label))


def _byte_text(byte: int) -> str:
    if byte in _SPECIAL:
        return f"\\{chr(byte)}"
    if 33 <= byte <= 126:
        return chr(byte)
    return f"\\{byte:03d}"
