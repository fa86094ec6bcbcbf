"""Warnings about filters with which a receiver gets fewer alerts than the operator may expect."""

import fnmatch
from collections.abc import Iterator

from node.api.review.outcome import Outcome
from node.cluster.cluster_tables import decrypt_tables
from node.config.schema import NotifyTable
from node.state.notification import NAMES, SEVERITIES, highest_severity, passes_service_filter
from node.state.publishers import iter_publishers
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.zone.name import format_name


def iter_receiver_warnings(outcome: Outcome) -> Iterator[str]:
    """Yield the warnings about the receivers that a write has created or changed."""
    state = outcome.visible
    saved = {name for name, row in state.sealed_receivers.items() if row.index == outcome.index}
    if not saved:
        return
    for receiver in decrypt_tables(state, outcome.context.cluster.keyring, ()).receivers:
        if receiver.name in saved:
            yield from _iter_filter_warnings(state, receiver)


def _iter_filter_warnings(state: State, receiver: NotifyTable) -> Iterator[str]:
    subject = f"receiver {receiver.name}"
    if not passes_service_filter(receiver.services, service=""):
        yield f"{subject} has a service filter, so it gets no alerts about nodes or a lost quorum"

        # The filter also selects the events of ALIAS records.
        names = [format_name(fqdn) for fqdn, _ in until_cancelled(iter_publishers(state))]
        services = [format_name(fqdn) for fqdn in until_cancelled(state.services)]
        for pattern in until_cancelled(receiver.services):
            if not fnmatch.filter(names, pattern):
                yield f"{subject}: no service matches {pattern}; give the full name of a service, or use a wildcard (*)"
            elif receiver.effective_alerts == "events" and not fnmatch.filter(services, pattern):
                yield (
                    f"{subject}: {pattern} matches only ALIAS records, which have no events of outages; "
                    "to hear of them, set alerts to incidents"
                )

    # A pattern that matches no event at all is refused.
    severities = SEVERITIES[SEVERITIES.index(receiver.severity) :]
    events = [name for name in NAMES if highest_severity(name) in severities]
    for pattern in receiver.events:
        if not fnmatch.filter(events, pattern):
            yield f"{subject}: {pattern} matches only events below its severity, {receiver.severity}, so it gets none"
