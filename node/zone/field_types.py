"""Types of keys whose values belong to DNS: names, record types, TSIG keys and name servers."""

from typing import Annotated

from node.util.addresses import parse_server
from node.util.fields import Typed
from node.util.validation import Text
from node.zone.name import Name, format_name, from_text, to_text
from node.zone.rrset import type_from_text, type_to_text

NO_NAME = Name(b"")
"""The value of a name that was not given."""


def parse_key_name(text: str) -> str:
    """Parse the name of a TSIG key, a domain name (RFC 8945 section 4.2); return it in lower case."""
    name = to_text(from_text(text)).rstrip(".")
    if not name:
        raise ValueError("a key needs a name")
    return name


DomainName = Annotated[Name, Text(from_text, lambda name: format_name(name) if name else ""), Typed("NAME")]
RecordType = Annotated[int, Text(type_from_text, type_to_text), Typed("TYPE")]
KeyName = Annotated[str, Text(parse_key_name, str), Typed("KEY")]
KeyNameOrEmpty = Annotated[str, Text(lambda text: text and parse_key_name(text), str), Typed("KEY")]
ServerAddress = Annotated[str, Text(parse_server, str)]
"""The ``ip:port`` of a name server. People can leave out port 53."""
