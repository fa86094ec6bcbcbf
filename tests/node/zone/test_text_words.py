"""Whole words inside TXT records."""

import pytest

from node.zone.rrset import character_strings, split_strings
from node.zone.text_words import replace_word


@pytest.mark.parametrize(
    ("text", "word", "expected"),
    [
        ("v=spf1 ip4:192.0.2.1 ip4:192.0.2.10 -all", "192.0.2.1", "v=spf1 ip4:NEW ip4:192.0.2.10 -all"),
        ("v=spf1 -ip4:192.0.2.1/32 ip4:192.0.2.1", "192.0.2.1", "v=spf1 -ip4:NEW ip4:NEW"),
        ("v=spf1 ip6:2001:DB8::1 ip6:2001:db8::1:5", "2001:db8::1", "v=spf1 ip6:NEW ip6:2001:db8::1:5"),
        ("v=spf1 ~include:old.net include:old.net.uk", "include:old.net", "v=spf1 ~NEW include:old.net.uk"),
        (
            "v=spf1 include:_spf.old.net redirect=old.net.",
            "old.net",
            "v=spf1 include:_spf.old.net redirect=NEW",
        ),
        ("v=DMARC1;p=none; sp=none", "p=none", "v=DMARC1;NEW; sp=none"),
        ("rua=mailto:a@old.net,mailto:ba@old.net", "a@old.net", "rua=mailto:NEW,mailto:ba@old.net"),
    ],
)
def test_replaces_only_the_whole_word(text: str, word: str, expected: str) -> None:
    replaced = replace_word(character_strings(text.encode()), word.encode(), b"NEW")
    assert replaced == character_strings(expected.encode())


@pytest.mark.parametrize(
    ("text", "old", "new"),
    [
        (b"ip4:192.0.2.1/32", b"ip4:192.0.2.1", b"ip6:2001:db8::1"),
        (b"ip4:192.0.2.1/32", b"ip4:192.0.2.1", b"ip4:198.51.100.0/24"),
        (b"ip6:2001:db8::1/128", b"ip6:2001:db8::1", b"include:new.net"),
        (b"include:old.net.", b"include:old.net", b"include:new.net."),
    ],
)
def test_ending_of_the_old_word_does_not_change_the_new_one(text: bytes, old: bytes, new: bytes) -> None:
    assert replace_word(character_strings(text), old, new) == character_strings(new)


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("v=spf1 ip4:192.0.2.10", "192.0.2.1"),
        ("v=spf1 ip4:192.0.2.1", "92.0.2.1"),
        ("v=spf1 ip4:192.0.2.0/24", "192.0.2.0"),
        ("v=spf1 ip6:2001:db8::/32", "2001:db8::"),
        ("v=spf1 include:very-old.net", "old.net"),
        ("v=spf1 include:oldxnet", "old.net"),
        ("v=spf1 mx:other.net", "mx"),
    ],
)
def test_part_of_a_word_is_no_match(text: str, word: str) -> None:
    assert replace_word(character_strings(text.encode()), word.encode(), b"NEW") is None


@pytest.mark.parametrize(
    ("strings", "expected"),
    [
        ([b"a old ", b"b"], [b"a \\1new ", b"b"]),
        ([b"a ol", b"d b"], [b"a \\1new b"]),
        ([b"old a old", b"er"], [b"\\1new a older"]),
        ([b"old " + b"x" * 251], [b"\\1new " + b"x" * 249, b"xx"]),
    ],
)
def test_strings_stay_apart_where_they_can(strings: list[bytes], expected: list[bytes]) -> None:
    replaced = replace_word(b"".join(map(character_strings, strings)), b"old", rb"\1new")
    assert replaced is not None
    assert split_strings(replaced) == expected
