"""The advice ``signing_queued``: a write has saved the keys of zones that the leader signs afterwards."""

from collections.abc import Iterator

from node.api.review.outcome import Outcome
from node.state.apply.signing import find_queued_zones
from node.state.model.command_types import SignZone
from node.util.text import pluralize


def iter_queue_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn that the write ends before its zones are signed."""
    zones = (step.zone for step in outcome.intent.steps if isinstance(step, SignZone))
    if queued := find_queued_zones(outcome.after, zones):
        yield (
            f"the nodes sign {pluralize(len(queued), 'zone')} in the background after this change; "
            "qdns dnssec status shows the progress"
        )
