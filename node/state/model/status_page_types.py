"""The public status page, with its incidents and planned maintenance."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Annotated, Any, ClassVar, Literal, Self

from node.util.field_types import Word
from node.util.fields import BadKey, Key, Spec, Typed
from node.util.text import is_printable, split_lines
from node.util.validation import Listed, Require, Text
from node.zone.field_types import DomainName

SERVICES_MAX = 50
UPDATES_MAX = 30
MESSAGE_CHARACTERS_MAX = 1_000
_YEAR_3000_MS = 32_503_680_000_000

Impact = Literal["degraded", "outage", "maintenance"]
Progress = Literal["planned", "investigating", "identified", "monitoring", "resolved"]


def _parse_time_ms(text: str) -> int:
    """Parse an RFC 3339 time. The seconds may be missing, and without an offset it is in UTC."""
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f'{text[:40]!r} is not a time; write "2030-01-31T22:00Z"') from None
    time_ms = round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000)
    if not 0 < time_ms < _YEAR_3000_MS:
        raise ValueError(f"{text!r} is not between the years 1970 and 3000")
    return time_ms


def _write_time(time_ms: int) -> str | None:
    if not time_ms:
        return None
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _line(text: str) -> None:
    if not text.strip():
        raise ValueError("must not be empty")
    if not is_printable(text):
        raise ValueError("must be one line of printable characters")


Time = Annotated[int, Text(_parse_time_ms, _write_time), Typed("DATETIME")]
"""Stored in milliseconds since 1970 UTC; 0 stands for none."""
Line = Annotated[str, Require(_line)]


class PublicService(Spec, frozen=True):
    """A service on the status page."""

    title: Annotated[Line, Key("name that visitors see", max_length=64, public=True)]
    service: Annotated[DomainName, Key("name of the service, which visitors never see", public=True)]

    @staticmethod
    def short_form(text: str) -> dict[str, Any]:
        """Read ``TITLE=NAME``."""
        title, sign, service = text.rpartition("=")
        if not sign:
            raise ValueError(f'{text[:80]!r} has no title; write "Web shop=www.example.org"')
        return {"title": title.strip(), "service": service.strip()}


def _write_services(entries: list[dict[str, str]]) -> str:
    return "\n".join(f"{entry['title']}={entry['service']}" for entry in entries)


class StatusPage(Spec, frozen=True):
    """The public page ``/status``."""

    title: Annotated[Line, Key("heading of the page", max_length=100, public=True)] = "Service status"
    description: Annotated[str, Key("text below the heading", max_length=500, public=True)] = ""
    services: Annotated[
        tuple[PublicService, ...],
        Typed("TITLE=NAME", split_lines, _write_services),
        Key(
            "services in the order of the page: `TITLE=NAME`",
            max_length=SERVICES_MAX,
            option="--service",
            public=True,
        ),
    ] = ()

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check that visitors can tell the services apart."""
        if len({entry.title for entry in self.services}) < len(self.services):
            yield "services", "two services have the same title"
        if len({entry.service for entry in self.services}) < len(self.services):
            yield "services", "a service is listed twice"


class IncidentUpdate(Spec, frozen=True):
    """A message to the visitors about an incident."""

    status: Annotated[Progress, Key("progress at that time", public=True)]
    message: Annotated[
        str, Key("text for visitors", min_length=1, max_length=MESSAGE_CHARACTERS_MAX, public=True)
    ]
    at_ms: Annotated[
        Time, Key("time of the update; by default now", name="at", ge=0, le=_YEAR_3000_MS, public=True)
    ] = 0


class Incident(Spec, frozen=True):
    """An incident or a planned maintenance on the status page. ``message`` and ``status`` add an update."""

    name: Annotated[Word, Key("name of the incident, which visitors never see", is_id=True, public=True)]
    title: Annotated[Line, Key("heading that visitors see", max_length=100, public=True)]
    impact: Annotated[Impact, Key("effect on users", public=True)] = "degraded"
    services: Annotated[
        tuple[DomainName, ...],
        Listed,
        Key("affected services of the status page", max_length=SERVICES_MAX, option="--service", public=True),
    ] = ()
    start_ms: Annotated[
        Time,
        Key(
            "start of a maintenance, in UTC",
            name="start",
            option="--starts-at",
            ge=0,
            le=_YEAR_3000_MS,
            public=True,
        ),
    ] = 0
    end_ms: Annotated[
        Time,
        Key(
            "end of a maintenance, in UTC", name="end", option="--ends-at", ge=0, le=_YEAR_3000_MS, public=True
        ),
    ] = 0
    message: ClassVar[
        Annotated[
            str, Key("text of a new update", min_length=1, max_length=MESSAGE_CHARACTERS_MAX, public=True)
        ]
    ]
    status: ClassVar[Annotated[Progress, Key("progress; a change needs a message", public=True)]]
    updates: Annotated[
        tuple[IncidentUpdate, ...],
        Key("updates, oldest first", max_length=UPDATES_MAX, option=None, public=True),
    ] = ()

    @classmethod
    def from_keys(cls, values: dict[str, Any]) -> Self:
        """Append the update that ``message`` and ``status`` describe."""
        message, updates = values.pop("message", ""), values.pop("updates", ())
        first_status = "planned" if values.get("impact") == "maintenance" else "investigating"
        last_status = updates[-1].status if updates else first_status
        status = values.pop("status", last_status)
        if message:
            # At the limit, the oldest update after the first gives way: an incident can always be resolved.
            kept = updates if len(updates) < UPDATES_MAX else (updates[0], *updates[2:])
            updates = (*kept, IncidentUpdate(status, message))
        elif status != last_status:
            raise BadKey("is required to change the status", "message")
        return cls(**values, updates=updates)

    def to_keys(self) -> dict[str, Any]:
        """Add the status of the last update, and leave out the times that only a maintenance has."""
        values = {name: value for name, value in super().to_keys().items() if value != 0}
        return values | {"status": self.updates[-1].status}

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check that there is an update, and that only a maintenance has times."""
        if not self.updates:
            yield "message", "is required"
        for key, time_ms in (("start", self.start_ms), ("end", self.end_ms)):
            if self.impact == "maintenance" and not time_ms:
                yield key, "is required for a maintenance"
            elif self.impact != "maintenance" and time_ms:
                yield key, "is only for a maintenance"
        if 0 < self.end_ms <= self.start_ms:
            yield "end", "must be after the start"

    @property
    def began_ms(self) -> int:
        """When it began or will begin, in milliseconds since 1970 UTC."""
        return self.start_ms or self.updates[0].at_ms

    def ended_ms(self, now_ms: int) -> int | None:
        """Return when it ended; None if it is open or still to come. A maintenance also ends at its planned time."""
        ends_ms = [self.end_ms] if 0 < self.end_ms <= now_ms else []
        if self.updates[-1].status == "resolved":
            ends_ms.append(self.updates[-1].at_ms)
        return min(ends_ms, default=None)
