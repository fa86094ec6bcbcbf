"""Names in wire and text format."""

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from node.zone.name import (
    NAME_BYTES_MAX,
    ROOT,
    BadName,
    from_labels,
    from_text,
    from_wire,
    is_within,
    iter_ancestors,
    iter_labels,
    parent,
    relative_text,
    sort_key,
    to_text,
    wildcard_of,
)

LABELS = st.lists(st.binary(min_size=1, max_size=20), max_size=8)


@given(LABELS)
def test_text_and_wire_round_trip(labels: list[bytes]) -> None:
    """RFC 1035 section 5.1."""
    name = from_labels(labels)
    assert name == from_text(to_text(name))
    assert from_wire(name) == name
    assert [label.lower() for label in labels] == list(iter_labels(name))


@given(LABELS, LABELS)
def test_relative_text_round_trip(labels: list[bytes], above: list[bytes]) -> None:
    assume(sum(1 + len(label) for label in (*labels, *above)) < NAME_BYTES_MAX)
    origin = from_labels(above)
    name = from_labels([*labels, *above])
    assert name == from_text(relative_text(name, origin), origin)


def test_names_ignore_case() -> None:
    """RFC 4343 section 2."""
    assert from_text("WWW.Example.ORG") == from_text("www.example.org.")
    assert from_wire(b"\x03WWW\x00") == from_text("www")


@pytest.mark.parametrize(
    ("text", "wire"),
    [
        (".", b"\x00"),
        ("a", b"\x01a\x00"),
        ("a\\.b.c", b"\x03a.b\x01c\x00"),
        ("\\000\\255", b"\x02\x00\xff\x00"),
        ("\\\\.x", b"\x01\\\x01x\x00"),
        ("bücher.example", b"\x0dxn--bcher-kva\x07example\x00"),
        ("_dmarc.Bücher.example", b"\x06_dmarc\x0dxn--bcher-kva\x07example\x00"),
        ("*.a\\.b.ü", b"\x01*\x03a.b\x07xn--tda\x00"),
        ("ü\u3002x", b"\x07xn--tda\x01x\x00"),
        ("*.x", b"\x01*\x01x\x00"),
    ],
)
def test_text_to_wire(text: str, wire: bytes) -> None:
    assert wire == from_text(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "..",
        "a..b",
        ".a",
        "a\\",
        "a\\25",
        "a\\256",
        "a\\é",
        "a" * 64,
        ".".join(["a" * 63] * 4),
        "bü..x",
        "a\\.ü",
    ],
)
def test_invalid_text_is_rejected(text: str) -> None:
    """RFC 1035 section 2.3.4."""
    with pytest.raises(BadName):
        from_text(text)


@pytest.mark.parametrize(
    "wire", [b"", b"\x01a", b"\x00\x00", b"\xc0\x00", b"\x40" + b"a" * 64 + b"\x00", b"\x05abc\x00"]
)
def test_invalid_wire_format_is_rejected(wire: bytes) -> None:
    with pytest.raises(BadName):
        from_wire(wire)


def test_length_limits() -> None:
    """RFC 1035 section 2.3.4."""
    longest = from_labels([b"a" * 63, b"b" * 63, b"c" * 63, b"d" * 61])
    assert len(longest) == 255
    with pytest.raises(BadName):
        from_labels([b"a" * 63, b"b" * 63, b"c" * 63, b"d" * 62])
    with pytest.raises(BadName):
        wildcard_of(longest)


def test_canonical_order() -> None:
    """RFC 4034 section 6.1."""
    ordered = [
        "example",
        "a.example",
        "yljkjljk.a.example",
        "Z.a.example",
        "zABC.a.EXAMPLE",
        "z.example",
        "\\001.z.example",
        "*.z.example",
        "\\200.z.example",
    ]
    names = [from_text(text) for text in ordered]
    assert names == sorted(set(names), key=sort_key)


@given(LABELS, LABELS)
def test_is_within(labels: list[bytes], others: list[bytes]) -> None:
    name = from_labels(labels)
    other = from_labels(others)
    labels_ = list(iter_labels(name))
    other_labels = list(iter_labels(other))
    assert (len(other_labels) == 0 or labels_[-len(other_labels) :] == other_labels) == is_within(name, other)


def test_is_within_compares_whole_labels() -> None:
    """A label may contain the wire format of a name."""
    assert not is_within(from_labels([b"x\x03foo"]), from_labels([b"foo"]))


def test_ancestors() -> None:
    assert [to_text(name) for name in iter_ancestors(from_text("a.b"))] == ["a.b.", "b.", "."]
    assert parent(ROOT) == ROOT
