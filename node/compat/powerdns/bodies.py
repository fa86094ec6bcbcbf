"""Request bodies.

An unknown field is an error, unless its value asks for nothing: Go clients send every field of their structs.
Fields that only describe an object are accepted, as clients send back what they have read.
"""

import re
from collections.abc import Mapping
from functools import cache
from typing import Annotated, Any, ClassVar

import msgspec
from msgspec import Meta

from node.api.http.request_body import Body
from node.state.apply.zones import CHANGES_MAX
from node.zone.rrset import RDATAS_MAX, TTL_MAX

Account = Annotated[str, Meta(max_length=40)]
Texts = Annotated[list[str], Meta(max_length=RDATAS_MAX)]


class PowerDnsBody(Body):
    """A body of PowerDNS' API."""

    echoed: ClassVar[frozenset[str]] = frozenset()
    """Fields that PowerDNS does not read either, but clients send."""

    @classmethod
    def completed(cls, data: Mapping[str, Any]) -> Mapping[str, Any]:
        """Leave out null, echoed fields, and unknown fields that are false, 0 or empty."""
        fields = _field_names(cls)
        return {
            key: value
            for key, value in data.items()
            if value is not None and key not in cls.echoed and (value or key in fields)
        }


@cache
def _field_names(body: type[msgspec.Struct]) -> frozenset[str]:
    return frozenset(body.__struct_encode_fields__)


class PowerDnsRecord(PowerDnsBody):
    """One record in zone file format."""

    echoed = frozenset({"name", "type", "ttl", "modified_at"})  # lego and Terraform repeat those of the RRset

    content: str
    disabled: bool = False


class Comment(PowerDnsBody):
    """A comment of an RRset."""

    content: Annotated[str, Meta(max_length=65_535)] = ""
    account: Account = ""
    modified_at: int = 0


class RRsetChange(PowerDnsBody):
    """A change of an RRset."""

    echoed = frozenset({"kind"})  # from lego

    name: str
    type: str
    changetype: str = ""
    ttl: Annotated[int, Meta(ge=0, le=TTL_MAX)] | None = None
    records: Annotated[list[PowerDnsRecord], Meta(max_length=RDATAS_MAX)] | None = None
    comments: Annotated[list[Comment], Meta(max_length=RDATAS_MAX)] | None = None

    @classmethod
    def completed(cls, data: Mapping[str, Any]) -> Mapping[str, Any]:
        """Accept a TTL in quotes, as PowerDNS does. Templates and shell scripts write it so."""
        ttl = data.get("ttl")
        if isinstance(ttl, str) and re.fullmatch(r"[0-9]{1,10}", ttl):
            data = {**data, "ttl": int(ttl)}
        return super().completed(data)


class ZoneUpdate(PowerDnsBody):
    """Settings of a zone. Those that are left out stay as they are."""

    echoed = frozenset({"id", "type", "url", "edited_serial", "notified_serial", "last_check"})

    name: str = ""
    serial: Annotated[int, Meta(ge=0, lt=2**32, description="only read for a new zone without an SOA")] = 0
    kind: str = ""
    account: Account | None = None
    masters: Texts | None = None
    slave_tsig_key_ids: Texts | None = None
    master_tsig_key_ids: Texts | None = None
    soa_edit_api: Annotated[str, Meta(max_length=40)] | None = None
    soa_edit: str | None = None
    api_rectify: bool | None = None
    dnssec: bool | None = None
    nsec3param: str | None = None
    nsec3narrow: bool | None = None
    presigned: bool | None = None
    catalog: str | None = None
    rrsets: Annotated[list[RRsetChange], Meta(max_length=CHANGES_MAX)] | None = None


class ZonePatch(ZoneUpdate, kw_only=True):
    """Changes of one zone, all or nothing. external-dns also sends the zone's settings."""

    rrsets: Annotated[list[RRsetChange], Meta(max_length=CHANGES_MAX)]


class ZoneCreation(ZoneUpdate, kw_only=True):
    """A new zone."""

    name: str
    nameservers: Texts | None = None
    rrsets: Annotated[list[RRsetChange], Meta(max_length=10 * CHANGES_MAX)] | None = None
    zone: Annotated[str, Meta(description="the records as a zone file")] = ""
