"""The records of a catalog zone (RFC 9432), and which zones a catalog selects."""

import functools
from collections.abc import Iterator
from hashlib import blake2b
from typing import Annotated

from node.util.fields import Key, Spec, Typed
from node.util.text import Glob, split_list
from node.util.validation import Listed, Text
from node.zone.budget import charge_for_loop
from node.zone.field_types import DomainName, ServerAddress
from node.zone.name import NAME_BYTES_MAX, Name, format_name, parent, try_encode_labels
from node.zone.rrset import PTR, TXT, RRset
from node.zone.zone import Replacement, Zone

INVALID = Name(b"\x07invalid\x00")
_ZONES = b"\x05zones"
_VERSION = b"\x07version"
_GROUP = b"\x05group"
_COO = b"\x03coo"
_LABEL_BYTES = 10
CATALOG_NAME_BYTES_MAX = NAME_BYTES_MAX - len(_GROUP + _ZONES) - 1 - 2 * _LABEL_BYTES
_glob = functools.lru_cache(maxsize=4096)(Glob)


def read_pattern(text: str) -> str:
    """Return a pattern of zone names in lower case and without the final dot. Raises ``ValueError``."""
    pattern = text.lower().rstrip(".")
    is_plain = text.isascii() and text.isprintable() and " " not in text
    if not is_plain or not 0 < len(pattern.removeprefix("!")) <= NAME_BYTES_MAX:
        raise ValueError(f'{text[:80]!r} is not a pattern of zone names; write "*.example" or "!test.example"')
    return pattern


def _read_international_pattern(text: str) -> str:
    """Like ``read_pattern``, which also checks log entries, and therefore must not use IDNA."""
    names = text.removeprefix("!")
    return read_pattern(text.removesuffix(names) + try_encode_labels(names))


def _read_groups(table: dict[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple((_read_international_pattern(pattern), group) for pattern, group in table.items())


def _typed_groups(text: str) -> dict[str, str]:
    """Read ``shop.*=shops *.test=tests``."""
    groups = {}
    for word in split_list(text):
        pattern, has_group, group = word.partition("=")
        if not has_group:
            raise ValueError(f'{word[:80]!r} is not PATTERN=GROUP; write "shop.*=shops"')
        groups[pattern] = group
    return groups


def _write_groups(groups: dict[str, str]) -> str:
    return " ".join(f"{pattern}={group}" for pattern, group in groups.items())


class Catalog(Spec, frozen=True):
    """A catalog zone that the cluster generates, which tells secondaries which zones to serve."""

    name: Annotated[
        DomainName,
        Key(
            "name of the catalog zone; see [secondaries](secondaries.md)",
            is_id=True,
            public=True,
            example="catalog.invalid",
        ),
    ]
    zones: Annotated[
        tuple[Annotated[str, Text(_read_international_pattern, str)], ...],
        Listed,
        Typed("PATTERN"),
        Key(
            "name patterns of the zones to list; a leading `!` excludes zones, and the last matching pattern wins",
            label="Zones to include",
            hint="Patterns, separated by spaces. * !*.test is all zones except those below test",
            public=True,
        ),
    ] = ("*",)
    groups: Annotated[
        tuple[tuple[str, str], ...],
        Text(_read_groups, dict, dict[str, str]),
        Typed("PATTERN=GROUP", _typed_groups, _write_groups),
        Key(
            "assigns the listed zones to groups by name pattern; the last matching pattern wins",
            label="Groups (optional)",
            hint="PATTERN=GROUP. Secondaries can give each group its own settings",
            name="group",
            public=True,
            example={"shop.*": "shops"},
        ),
    ] = ()
    secondaries: Annotated[
        tuple[ServerAddress, ...],
        Listed,
        Typed("ADDRESS"),
        Key(
            "servers that get NOTIFY for the catalog and its members",
            hint="IP addresses, separated by spaces. They are notified of each change",
            option="--secondary",
            public=True,
            example=["192.0.2.53"],
        ),
    ] = ()

    def selects(self, zone: Name) -> bool:
        """Return whether the patterns include a zone."""
        text = format_name(zone)
        for pattern in reversed(self.zones):
            if _glob(pattern.removeprefix("!")).matches(text):
                return not pattern.startswith("!")
        return False

    def group_of(self, zone: Name) -> str:
        """Return the group of a member; empty for none."""
        for pattern, group in reversed(self.groups):
            if _glob(pattern).matches(format_name(zone)):
                return group
        return ""


def version_rrset(catalog: Name) -> RRset:
    """Return the schema version (section 4.2.1)."""
    return RRset(Name(_VERSION + catalog), TXT, 0, (b"\x012",))


def new_label(member: Name, index: int) -> bytes:
    """Return the label of a zone that joins at a log index. A new label makes secondaries start again (section 5.4)."""
    return blake2b(member + b"%d" % index, digest_size=_LABEL_BYTES).hexdigest().encode()


def iter_members(catalog: Zone) -> Iterator[tuple[Name, bytes]]:
    """Yield the member zones with their labels, in any order (section 4.1)."""
    above = _ZONES + catalog.name
    for name, node in charge_for_loop(catalog.nodes, 1).items():
        rrset = node.get(PTR)
        if rrset is not None and parent(name) == above:
            yield from ((Name(rdata.lower()), name[1 : 1 + name[0]]) for rdata in rrset.rdatas)


def read_members(catalog: Zone) -> dict[Name, bytes]:
    """Return the members of another server's catalog. Raises ``ValueError`` if it is broken (section 5.1)."""
    expected = version_rrset(catalog.name)
    version = catalog.get(expected.name, TXT)
    if version is None or version.rdatas != expected.rdatas:
        raise ValueError(f'it needs the one record {format_name(expected.name)} TXT "2"')
    members: dict[Name, bytes] = {}
    labels = set()
    for name, label in iter_members(catalog):
        if name in members or label in labels:
            raise ValueError(f"{format_name(name)} is in it twice, or shares its label")
        members[name] = label
        labels.add(label)
    return members


def new_owner(catalog: Zone, label: bytes) -> Name | None:
    """Return the catalog that a member moves to, or None (section 4.3.1)."""
    rrset = catalog.get(Name(_COO + _member_node(catalog.name, label)), PTR)
    return None if rrset is None or len(rrset.rdatas) > 1 else Name(rrset.rdatas[0].lower())


def member_records(
    catalog: Name, label: bytes, member: Name | None, group: str = "", owner: Name | None = None
) -> Iterator[Replacement]:
    """Yield the records at a label; without a member they are deleted. ``owner`` is the catalog that it moves to."""
    node = _member_node(catalog, label)
    text = group.encode()
    for prefix, type_, rdata in (
        (b"", PTR, member),
        (_GROUP, TXT, text and bytes((len(text),)) + text),
        (_COO, PTR, owner),
    ):
        name = Name(prefix + node)
        yield Replacement(name, type_, RRset(name, type_, 0, (rdata,)) if rdata else None)


def _member_node(catalog: Name, label: bytes) -> bytes:
    return bytes((len(label),)) + label + _ZONES + catalog
