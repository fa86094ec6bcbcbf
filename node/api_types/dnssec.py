"""Signed zones and their keys."""

from typing import Annotated, Literal

from msgspec import Struct

from node.api_types.field_types import Index, Timestamp, doc
from node.api_types.writes import Written
from node.state.terms import SigningStep


class DnssecKey(Struct):
    """A key of a signed zone."""

    tag: int
    algorithm: str
    bits: int
    role: Annotated[Literal["csk", "ksk", "zsk"], doc("csk signs everything; ksk and zsk are an imported pair")]
    dnskey: str


class SigningProgress(Struct):
    """How many names of a zone are signed."""

    signed_names: int
    total_names: int


class SignedZone(Struct):
    """How the cluster signs a zone."""

    zone: str
    step: SigningStep
    text: Annotated[str, doc("what happens now and what to do")]
    progress: Annotated[SigningProgress | None, doc("null unless the zone is being signed for the first time")]
    since_at: Timestamp
    next_at: Annotated[Timestamp, doc("earliest time of the next step")]
    nsec3: bool
    keys: Annotated[list[DnssecKey], doc("the zone's keys, including the new key during a roll-over")]
    other_keys: Annotated[list[int], doc("tags of the DNSKEY records of other servers")]
    ds: Annotated[list[str], doc("DS records that the parent zone should have")]
    ds_seen: Annotated[list[int], doc("key tags of the DS records that the parent zone has")]
    ds_seen_at: Timestamp
    signatures_end_at: Annotated[Timestamp, doc("no signature expires earlier")]
    warnings: Annotated[
        list[str], doc("warnings about replicas whose answers fail validation once the DS is published")
    ]
    index: Index


class ZoneSigned(Written):
    """Result of signing a zone."""

    is_signing: Annotated[bool, doc("the nodes are still signing; the zone's status shows the progress")]
    warnings: Annotated[
        list[str], doc("keys that are not imported, and times in the SOA that do not suit a signed zone")
    ]


class PrivateKey(Struct):
    """A key in the format of BIND."""

    name: Annotated[str, doc("the base name of the key files, without .key and .private")]
    tag: int
    public_key: str
    private_key: str


class PrivateKeys(Struct):
    """The keys of a zone with their private parts."""

    zone: str
    keys: list[PrivateKey]
