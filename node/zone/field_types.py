"""Types of keys whose values are parts of DNS records."""

from typing import Annotated

from node.fields import Typed
from node.validation import Text
from node.zone.name import Name, from_text, plain
from node.zone.rrset import type_from_text, type_to_text

NO_NAME = Name(b"")
"""The value of a name that was not given."""

DomainName = Annotated[Name, Text(from_text, lambda name: plain(name) if name else ""), Typed("NAME")]
RecordType = Annotated[int, Text(type_from_text, type_to_text), Typed("TYPE")]
