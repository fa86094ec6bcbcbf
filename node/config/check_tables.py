"""Tables of a service's health check in cluster.toml."""

import functools
import re
from typing import TYPE_CHECKING, Annotated, Literal, TypeAlias

from msgspec import Meta, field

from node.config.fields import DomainName, DurationMs, Table, Word, default_text
from node.validation import Faults, Model, Parse, read
from node.zone.rrset import type_from_text


class TlsCheckTable(Table):
    """``tls`` of a healthcheck: requirements for the certificate."""

    verify: bool = True
    warn_expiry: DurationMs | None = None


def _status_range(value: int | str) -> tuple[int, int]:
    """Parse ``301`` or ``"200-299"``."""
    match = re.fullmatch(r"([0-9]{3})(?:-([0-9]{3}))?", str(value))
    if match is None:
        raise ValueError(f'{value!r} is not an HTTP status; write 204 or "200-299"')
    low, high = int(match[1]), int(match[2] or match[1])
    if not 100 <= low <= high <= 599:
        raise ValueError(f"{value!r}: HTTP status codes go from 100 to 599")
    return low, high


if TYPE_CHECKING:  # the type after parsing
    StatusRange: TypeAlias = tuple[int, int]
    RecordType: TypeAlias = int
else:
    StatusRange = Annotated[int | str, Parse(_status_range)]
    RecordType = Annotated[str, Parse(type_from_text)]


class CheckTable(Table):
    """[services.healthcheck]; a string is short for ``url`` or ``tcp``.

    One of the keys from ``url`` to ``parts`` sets the kind of check; the others are options.
    """

    url: str | None = None
    tcp: str | None = None
    dns: str | None = None
    udp: str | None = None
    grpc: str | None = None
    icmp: bool | None = None
    exec: Word | None = None
    parts: list["ShortPart | PartTable"] | None = None
    min_passing: Literal["all", "any"] | Annotated[int, Meta(ge=1, le=8)] = "all"
    tls: str | TlsCheckTable = default_text({})
    method: Annotated[str, Meta(pattern=r"^[A-Z]{1,16}$")] = "GET"
    host: str = ""
    expect_status: Annotated[list[StatusRange], Meta(min_length=1)] = default_text(["200-399"])
    expect_body: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    body: str = ""
    follow_redirects: bool = False
    credentials: Word | None = None
    send: str = ""
    expect: str = ""
    query_name: DomainName | None = None
    query_type: RecordType = default_text("A")
    expect_rcodes: Annotated[list[Annotated[int, Meta(ge=0, le=15)]], Meta(min_length=1)] = default_text([0])
    service: str = ""
    verify: bool = True


class PartTable(CheckTable):
    """A part of a composite check."""

    must_pass: bool = False
    observe_only: bool = False


def _short(table: type[Model], text: str) -> Model | None:
    """Parse the short form of a check."""
    return read(table, {"url" if "://" in text and not text.startswith("tcp://") else "tcp": text}, Faults())


if TYPE_CHECKING:
    ShortCheck: TypeAlias = CheckTable
    ShortPart: TypeAlias = PartTable
else:
    ShortCheck = Annotated[str, Parse(functools.partial(_short, CheckTable))]
    ShortPart = Annotated[str, Parse(functools.partial(_short, PartTable))]
