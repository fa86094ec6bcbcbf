"""The parameters that select events and outages. A misspelled one is an error, or it would pass for a quiet week."""

from node.api.http.http_types import Parameter, Request
from node.api.http.names import named_zone, read_name
from node.api.http.problem_details import Problem
from node.state.changes.older_events import iter_kept_events
from node.state.notification import STORED_NAMES
from node.state.publishers import find_publisher, iter_publishers
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.util.text import Glob
from node.zone.name import format_name, from_text, to_text

PATTERNS_MAX = 20
PATTERNS_CHARACTERS_MAX = 1_000
SERVICE = Parameter(
    "service", {"type": "string", "examples": ["www.example.org"]}, "only those of this service"
)
ZONE = Parameter(
    "zone", {"type": "string", "examples": ["example.org"]}, "only those of this zone and its services"
)


def read_patterns(text: str) -> list[Glob]:
    """Read patterns such as ``verdict.*,push.failed``. Raises ``Problem``."""
    patterns = _split_patterns(text)
    if len(patterns) > PATTERNS_MAX or len(text) > PATTERNS_CHARACTERS_MAX:
        raise Problem("bad_request", f"kind can have at most {PATTERNS_MAX} patterns")
    return [Glob(pattern) for pattern in patterns]


def read_kinds(request: Request) -> list[Glob]:
    """Read the patterns of ``kind``, each of which must match a known kind. Raises ``Problem``."""
    text = request.query.get("kind", "")
    patterns = read_patterns(text)
    for part, pattern in zip(_split_patterns(text), patterns, strict=True):
        if not any(map(pattern.matches, STORED_NAMES)):
            from difflib import get_close_matches  # noqa: PLC0415 - an idle node does not need it

            similar = get_close_matches(part, STORED_NAMES, cutoff=0)
            raise Problem(
                "bad_request", f"no kind of stored event matches {part}", f"similar kinds: {', '.join(similar)}"
            )
    return patterns


def _split_patterns(text: str) -> list[str]:
    return [part.strip() for part in text.split(",") if part.strip()]


def read_service(request: Request) -> str | None:
    """Read ``service`` in the form that events have. Raises ``Problem``."""
    return to_text(read_name(request.query["service"])) if "service" in request.query else None


def require_service(state: State, service: str | None) -> None:
    """Raise ``Problem`` if a service or ALIAS is named that neither exists nor has events."""
    if service is None or find_publisher(state, from_text(service)) is not None:
        return
    if all(event.data.get("service") != service for event in until_cancelled(iter_kept_events(state))):
        detail = f"there is no service {format_name(from_text(service))}, and no stored event names it"
        raise Problem("not_found", detail, "qdns service list")


def read_zone(state: State, request: Request) -> str | None:
    """Read ``zone`` in the form that events have. Raises ``Problem`` unless it exists, or has services or events."""
    if "zone" not in request.query:
        return None
    apex = read_name(request.query["zone"])
    text = to_text(apex)
    # The zone of a service may be on a push target only.
    if apex in state.zones or any(publisher.zone == apex for _, publisher in iter_publishers(state)):
        return text
    if any(event.zone == text for event in until_cancelled(iter_kept_events(state))):
        return text
    return to_text(named_zone(state, text).name)  # this raises the usual problem, with its hints
