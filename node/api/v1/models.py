"""Request bodies of /v1. Checks that depend on the State happen when the command is applied."""

from collections.abc import Iterator
from typing import Annotated, Any, Literal

from msgspec import Meta, field

from node.api.http.request_body import Body
from node.api.v1.selectors import ZoneSelectors
from node.state.apply.leases import LEASE_S_MAX
from node.util.addresses import CHARACTERS_MAX as API_URL_CHARACTERS_MAX
from node.util.addresses import parse_api_url
from node.util.text import PATTERN_CHARACTERS_MAX
from node.util.validation import Parse
from node.zone.rrset import COMMENT_CHARACTERS_MAX, RDATAS_MAX, TTL_MAX

Comment = Annotated[str, Meta(max_length=COMMENT_CHARACTERS_MAX)]
KEY_CHARACTERS_MAX = 10_000
OPERATIONS_MAX = 1_000
LeaseSeconds = Annotated[int, Meta(ge=1, le=LEASE_S_MAX)]


class LogBody(Body):
    """The log level of a node."""

    level: Literal["debug", "info", "warning", "error"]


class RecordsBody(Body):
    """A change of the records with this zone, name, type and data."""

    zone: Annotated[str, Meta(max_length=PATTERN_CHARACTERS_MAX, description="one more item of zones")] = ""
    zones: ZoneSelectors = field(default_factory=list)
    name: Annotated[
        str,
        Meta(
            max_length=PATTERN_CHARACTERS_MAX,
            description="pattern with * and ?; with zones, it may be relative to each, as www or @",
        ),
    ] = ""
    type: str = ""
    data: Annotated[str, Meta(description="only RRsets with this record", examples=["192.0.2.80"])] = ""
    new_data: Annotated[str, Meta(description="replaces the record", examples=["192.0.2.81"])] = ""
    word: Annotated[bool, Meta(description="data and new_data are words inside TXT records")] = False
    new_ttl: Annotated[int, Meta(ge=0, le=TTL_MAX)] | None = None
    plan: Annotated[str, Meta(description="refuse if the changes are not those of this plan")] = ""

    def problems(self) -> Iterator[tuple[str, str]]:
        """Refuse a change of everything, or of nothing."""
        if not (self.zone or self.zones or self.name or self.type or self.data):
            yield "data", "select records by zone, name, type or data"
        elif self.new_data and not self.data:
            yield "data", "enter the record to replace"
        elif not self.new_data and self.new_ttl is None:
            yield "new_data", "enter new data or a new TTL"
        elif self.word and (self.data.split() != [self.data] or not self.new_data.strip()):
            yield "data", "enter one word, without spaces or quotes, and what replaces it"


class UndoBody(Body):
    """Undo of a log entry."""

    plan: Annotated[str, Meta(description="refuse if the changes are not those of this plan")] = ""


class ZoneSettingsBody(Body):
    """The settings that a zone keeps."""

    nameservers: Annotated[
        list[str],
        Meta(
            description="without these and a template, a new zone gets the default name servers, or else the voters",
            examples=[["ns1.example.com", "ns2.example.com"]],
        ),
    ] = field(default_factory=list)
    contact: Annotated[str | None, Meta(description="mailbox of the SOA, as a name or an e-mail address")] = (
        None
    )
    default_ttl: int | None = None
    negative_ttl: int | None = None
    refresh_s: int | None = None
    retry_s: int | None = None
    expire_s: int | None = None
    serial_policy: Annotated[
        Literal["increment", "unixtime", "date", "keep"] | None,
        Meta(description="how serials are chosen; omitted: unchanged"),
    ] = None
    allow_private: Annotated[
        bool | None,
        Meta(description="publish private addresses that the nodes look up for host names; omitted: unchanged"),
    ] = None


class ZoneBody(ZoneSettingsBody):
    """A zone's settings; names may leave out the final dot."""

    template: Annotated[
        str,
        Meta(description="zone whose records and settings a new zone gets, except for those that are given"),
    ] = ""
    sign: Annotated[bool, Meta(description="sign a new zone with a new key")] = False


ApiUrl = Annotated[
    str,
    Meta(max_length=API_URL_CHARACTERS_MAX),
    Parse(lambda text: parse_api_url(text, None) if text else ""),
]
"""URL of a node's API; empty if other nodes cannot reach it."""


class NodeBody(Body):
    """Addresses of a node."""

    raft: Annotated[
        str, Meta(examples=["192.0.2.4:7300"], description="HOST:PORT of Raft, as the other nodes reach it")
    ]
    api: Annotated[
        ApiUrl | None,
        Meta(examples=["https://192.0.2.4:7380"], description="URL of its API: scheme, host and port"),
    ] = None
    site: Annotated[str, Meta(max_length=63)] | None = None
    role: Annotated[Literal["voter", "replica"], Meta(description="a replica serves and never votes")] = "voter"


class BatchOperation(Body):
    """One write of ``/v1`` in a batch."""

    method: Literal["PUT", "PATCH", "DELETE", "POST"]
    path: Annotated[
        str, Meta(min_length=1, max_length=2_048, examples=["/v1/zones/example.org/rrsets/www.example.org/A"])
    ]
    body: Annotated[
        dict[str, Any] | None, Meta(description="the body that the operation would have as a separate request")
    ] = None
    if_match: Annotated[str, Meta(max_length=32, description="as the header If-Match")] | None = None
    if_none_match: Annotated[Literal["*"] | None, Meta(description="as the header If-None-Match")] = None


class BatchBody(Body):
    """Writes that are applied together, in this order, or not at all."""

    operations: Annotated[list[BatchOperation], Meta(min_length=1, max_length=OPERATIONS_MAX)]


class ReplaceBody(Body):
    """New addresses of a node that starts with an empty data directory."""

    raft: Annotated[str | None, Meta(examples=["192.0.2.4:7300"])] = None
    api: ApiUrl | None = None


class NodeChange(ReplaceBody):
    """A change of a node. An omitted key keeps its value."""

    site: Annotated[str, Meta(max_length=63)] | None = None


class RRsetBody(Body):
    """All records of one name and type, in zone file text.

    A name in the data is absolute if it contains a dot; others lie in the zone. A text without quotes is one string.
    """

    rdatas: Annotated[
        list[str], Meta(min_length=1, max_length=RDATAS_MAX, examples=[["192.0.2.1", "192.0.2.2"]])
    ]
    ttl: Annotated[int | None, Meta(description="seconds; omitted: the zone's default")] = None
    comment: Annotated[Comment | None, Meta(description="of each record; omitted: they keep theirs")] = None
    disabled: bool = False
    lease_s: Annotated[
        LeaseSeconds | None, Meta(description="removed after this many seconds unless renewed")
    ] = None


class RRsetPatch(Body):
    """Records to add to an RRset and to remove from it."""

    add: Annotated[list[str], Meta(max_length=RDATAS_MAX)] = field(default_factory=list)
    remove: Annotated[list[str], Meta(max_length=RDATAS_MAX)] = field(default_factory=list)
    ttl: int | None = None
    comment: Annotated[Comment | None, Meta(description="of the added records; omitted: unchanged")] = None
    disabled: Annotated[bool, Meta(description="the added records are not served, also if they exist")] = False
    lease_s: Annotated[
        LeaseSeconds | None,
        Meta(description="each added record is removed after this many seconds unless added again"),
    ] = None


class KeyFile(Body):
    """A key to import."""

    private_key: Annotated[
        str, Meta(max_length=KEY_CHARACTERS_MAX, description="BIND's K*.private, a key of PowerDNS, or PEM")
    ]
    public_key: Annotated[
        str, Meta(max_length=KEY_CHARACTERS_MAX, description="BIND's K*.key, to check the private key")
    ] = ""
    name: Annotated[str, Meta(max_length=1_000, description="the name of the file, used in messages")] = (
        "the key"
    )
