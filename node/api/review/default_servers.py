"""The advice that a write deletes the zone from which new zones get their name servers."""

from collections.abc import Iterator

from node.api.review.outcome import Outcome
from node.state.name_servers import named_source_zone
from node.zone.name import format_name, to_text


def iter_default_server_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if the zone of the setting ``nameservers_from`` is deleted, and the setting stays."""
    zone = named_source_zone(outcome.after)
    deleted = {event.subject for event in outcome.events if event.kind == "zone.deleted"}
    if zone and to_text(zone) in deleted:
        yield (
            f"{format_name(zone)} supplies the default name servers, so without it, each new zone gets name servers "
            "under its own name and needs glue records; choose another zone in the cluster settings, "
            "or run: qdns settings set --nameservers-from ZONE"
        )
