"""What the collector learns about queries: samples, and exact counts by zone.

The collector has only the standard library, so that it starts fast and stays small.
"""

from typing import NamedTuple

RCODES = ("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED", "YXDOMAIN", "other")
"""The names of response codes by number. The last one stands for all higher numbers."""
PROTOCOLS = ("udp", "tcp", "tls")
NO_ZONE = ""
"""The zone of a name that is in none of ours."""

DAY_S = 86_400
"""Days are numbered from 1970 on, and begin at midnight UTC."""


class Sample(NamedTuple):
    """One answered query, which stands for ``weight`` queries."""

    time_s: float
    """Seconds since 1970."""
    name: str
    """The queried name, in lower case and without the last dot.

    As with ``node.zone.name.format_name``, it has only printable ASCII, and other bytes are escaped.
    """
    type: int
    rcode: str
    """One of ``RCODES``."""
    zone: str
    """Written like ``name``, or ``NO_ZONE``."""
    client_class: str
    """Empty if the client is in no class."""
    network: str
    """The sender's /24 or /56, such as ``192.0.2.0/24``."""
    protocol: str
    """One of ``PROTOCOLS``."""
    weight: int


Counts = dict[tuple[str, str], int]
"""The exact number of responses since the previous counts, by zone and rcode as in ``Sample``."""
