"""What an entry does must not depend on the version of Python or of a library; see also ``tests/releases``."""

import sys
import tracemalloc
import unicodedata
from typing import cast

import dns.rdatatype
import msgspec
import pytest

from node.health.check import Check
from node.health.hosts import Basis, HostState
from node.health.service import Service
from node.state import snapshot
from node.state.apply.catalogs import catalog_problem
from node.state.apply.leases import describe_lease
from node.state.apply.settings import SETTINGS
from node.state.apply.tokens import TOKEN
from node.state.model.command import BadCommand, ClearVotes, Entry, PutService, decode, encode
from node.state.model.command_types import ApiToken, Put
from node.state.model.settings_types import ClusterSettings
from node.state.state import Accepted, Refused
from node.util import stable_msgpack
from node.util.addresses import is_loopback, parse_server
from node.util.text import is_printable, one_line
from node.zone.catalog import Catalog
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import ALIAS, type_from_text, type_to_text
from tests.support.state.machine import WWW, ZONE, MemoryCluster, rrset, seeded, service


def test_value_that_equals_its_default_counts_as_the_default() -> None:
    """A number that was computed or decoded is another object than the default, in some versions of Python."""
    check = Check("http", 80, method="get".upper())
    spelled_out = Service(WWW, ZONE, check, service("192.0.2.1").endpoints, interval_ms=int("2000"))
    assert msgspec.msgpack.encode(spelled_out) != msgspec.msgpack.encode(service("192.0.2.1"))
    first = seeded()
    second = seeded()
    assert first.do(PutService(spelled_out)).steps == second.do(PutService(service("192.0.2.1"))).steps
    assert snapshot.digest(first.state) == snapshot.digest(second.state)


def with_unknown_field(data: bytes, depth: int) -> bytes:
    """Add a field to a small encoded map, so that the whole has this number of levels."""
    return bytes((data[0] + 1,)) + data[1:] + b"\xa1x" + b"\x91" * (depth - 1) + b"\x00"


@pytest.mark.parametrize("depth", [stable_msgpack.DEPTH_MAX + 1, 800, 5_000, 500_000])
def test_deep_entry_is_refused_whatever_the_stack_allows(depth: int, cluster: MemoryCluster) -> None:
    entry = Entry(ClearVotes("ns1"), 0)
    format_byte = encode(entry)[:1]
    body = encode(entry)[1:]
    assert decode(format_byte + with_unknown_field(body, stable_msgpack.DEPTH_MAX)) == entry
    with pytest.raises(BadCommand, match="more than 64 levels"):
        decode(format_byte + with_unknown_field(body, depth))
    spec = with_unknown_field(TOKEN.put(ApiToken("ci", bytes(32), ("admin",))).spec, depth)
    result = cluster.do(Put("token", spec)).result
    assert isinstance(result, Refused)
    assert "more than 64 levels" in result.detail


def test_repeated_key_does_not_hide_deep_value() -> None:
    """A decoder keeps only the last value of a key, but needs its stack for all."""
    with pytest.raises(ValueError, match="more than 64 levels"):
        stable_msgpack.require_shallow(b"\x82\xa1a" + b"\x91" * 500 + b"\x00\xa1a\x00")


def test_depth_is_checked_without_building_values() -> None:
    data = msgspec.msgpack.encode([()] * 20_000)
    tracemalloc.start()
    try:
        stable_msgpack.require_shallow(data)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 3 * len(data)


def test_every_type_of_msgpack_is_skipped_exactly() -> None:
    """The contents of each value look like arrays, so a wrong length would change the depth."""
    values: list[object] = [None, True, False, 1.5, msgspec.Raw(b"\xca" + b"\x91" * 4), 5, -5]
    values += [sign * int("11" * size, 16) for size in (1, 2, 4, 8) for sign in (7, -7)] + [0x91]
    for size in (0, 1, 2, 3, 4, 8, 15, 16, 300, 70_000):
        values += [b"\x91" * size, "\u0451" * size, msgspec.msgpack.Ext(1, b"\x91" * size)]
        values += [[0] * size, dict.fromkeys(range(size))]
    deep = b"\x91" * (stable_msgpack.DEPTH_MAX - 2) + b"\x90"
    for value in values:
        start = b"\x93\x90" + msgspec.msgpack.encode(value)
        stable_msgpack.require_shallow(b"\x94\x90" + start[1:] + deep)
        with pytest.raises(ValueError, match="more than 64 levels"):
            stable_msgpack.require_shallow(start + b"\x91" + deep)


def test_defaults_are_left_out_in_dictionaries() -> None:
    spelled_out = HostState(basis=cast("Basis", "FIRST".lower()))
    assert stable_msgpack.encode({"a": spelled_out}) == stable_msgpack.encode({"a": HostState()})


def test_international_names_must_be_converted_before_the_log(cluster: MemoryCluster) -> None:
    for name, expected in (("bücher.example", Refused), ("xn--bcher-kva.example", Accepted)):
        token = ApiToken("ci", bytes(32), (f"records:write zone={name}",))
        settings = ClusterSettings((f"192.0.2.53:53 key:{name}",))
        assert isinstance(cluster.do(TOKEN.put(token, force=True)).result, expected)
        assert ("ASCII" in (SETTINGS.problem(settings) or "")) == (expected is Refused)
        assert (catalog_problem(Catalog(from_text("catalog.invalid"), (name,))) is None) == (
            expected is Accepted
        )


def test_printable_characters_are_those_of_python_or_new() -> None:
    assert is_printable("\U0001fae8")  # Python 3.11 does not know this emoji
    assert one_line("a\u202e\n\U0001fae8") == "a \U0001fae8"
    old_characters = (
        chr(code) for code in range(sys.maxunicode) if unicodedata.ucd_3_2_0.category(chr(code)) != "Cn"
    )
    assert [char for char in old_characters if char.isprintable() != is_printable(char)] == []


def test_mnemonics_agree_with_dnspython() -> None:
    for type_ in range(65_536):
        text = type_to_text(type_)
        assert type_from_text(text.lower()) == type_
        if not text.startswith("TYPE") and type_ != ALIAS:
            assert dns.rdatatype.to_text(dns.rdatatype.RdataType.make(type_)) in (text, f"TYPE{type_}")


@pytest.mark.parametrize(
    ("type_", "text", "shown"),
    [("AAAA", "::ffff:192.0.2.1", "::ffff:192.0.2.1"), ("SSHFP", "1 9 ab", r"\# 3 0109ab")],
)
def test_lease_is_described_without_dnspython(type_: str, text: str, shown: str) -> None:
    leased = rrset("www", type_, text)
    key = LeaseKey(ZONE, WWW, leased.type, leased.rdatas[0])
    assert describe_lease(key) == f"www.example.org. {type_} {shown}"


def test_mapped_address_has_one_text() -> None:
    assert parse_server("::ffff:c000:201") == "[::ffff:192.0.2.1]:53"
    assert is_loopback("::ffff:127.0.0.1")
