"""Replace whole words inside TXT records, such as an address in SPF."""

import re
from functools import lru_cache

from node.zone.rrset import STRING_BYTES_MAX, character_strings, split_strings

_SEPARATORS = rb"\s;,="
_TERM_START = rb"[-+~?]?(?:[a-z]+[46]?:)?"
"""A qualifier and the name of a mechanism, as in ``-ip4:`` (RFC 7208 section 4.6.1), or a scheme."""


@lru_cache(maxsize=16)  # one word is searched in all records
def _word_pattern(word: bytes) -> re.Pattern[bytes]:
    # An address with a shorter prefix is a network, and so another word. A final dot does not change a name.
    # These endings go with the old word: after another, they could make "192.0.2.0/24/32" or "ip6:2001:db8::1/32".
    same_meaning = rb"(?:/128|\.)?" if word.count(b":") > 1 else rb"(?:/32|\.)?"
    start = rb"(?<![^%b])(%b)" % (_SEPARATORS, _TERM_START)
    end = rb"%b(?![^%b])" % (same_meaning, _SEPARATORS)
    return re.compile(start + re.escape(word) + end, re.IGNORECASE)


def replace_word(rdata: bytes, old: bytes, new: bytes) -> bytes | None:
    """Return the data of a TXT record with a word replaced everywhere; None if it does not have the word."""
    pattern = _word_pattern(old)

    def replace(text: bytes) -> bytes:
        return pattern.sub(lambda match: match[1] + new, text)

    # Receivers join the strings, so a word may begin in one and end in the next (RFC 7208 section 3.3).
    strings = split_strings(rdata)
    text = b"".join(strings)
    if not pattern.search(text):
        return None
    replaced = replace(text)
    apart = [replace(string) for string in strings]
    if b"".join(apart) == replaced and max(map(len, apart)) <= STRING_BYTES_MAX:
        return b"".join(map(character_strings, apart))
    return character_strings(replaced)
