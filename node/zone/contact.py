"""The contact of a zone: the mailbox in its SOA record (RFC 1035 section 8)."""

import re
from urllib.parse import unquote

from node.zone.name import Name, format_name, is_within, iter_labels, parent, to_text

_ADDRESS = r"[^\s<>@]+@[^\s<>@?]+"
_WRAPPED_ADDRESS = re.compile(
    rf'(?:(?:"[^"]*"|[^<>@"])*(?P<bracket><))?(?P<scheme>mailto:)?(?P<address>{_ADDRESS})'
    r"(?(scheme)(?:\?[^\s<>@]*)?)(?(bracket)>)(?:\s+\([^()@]*\))?",
    re.IGNORECASE,
)
_NOT_IN_MAILBOX = re.compile(rb'[\0- \x7f<>@,;:()"\[\]\\]')
"""Control characters, the blank, and the special characters of RFC 5322 section 3.2.3 except the dot."""


def extract_address(text: str) -> str:
    """Return the address in ``Jane <jane@example.com>`` or ``mailto:jane@example.com``, and any other text as it is."""
    match = _WRAPPED_ADDRESS.fullmatch(text.strip())
    if match is None:
        return text
    local, _, domain = match["address"].partition("@")
    return f"{unquote(local) if match['scheme'] else local}@{domain}"


def format_contact(contact: Name) -> str:
    """Write a contact as an e-mail address; as an absolute name if no address would be read as the same contact."""
    labels = list(iter_labels(contact))
    if len(labels) < 2 or not labels[0].isascii() or any(map(_NOT_IN_MAILBOX.search, labels)):
        return to_text(contact)
    return f"{labels[0].decode()}@{format_name(parent(contact))}"


def contact_problem(contact: Name, zone: Name) -> str | None:
    """Return why no mail can reach a contact, or None. The name of the zone itself may have any characters."""
    own_part = Name(contact[: -len(zone)] + b"\0") if is_within(contact, zone) else contact
    if not any(map(_NOT_IN_MAILBOX.search, iter_labels(own_part))):
        return None
    return (
        f"the contact {format_name(contact)} is neither one e-mail address nor a plain name; "
        "write it as hostmaster@example.com, or in an SOA record as hostmaster.example.com."
    )
