"""Store the leader's reports about incidents. What an incident is, is decided in ``node.notify.incidents``."""

from msgspec.structs import replace

from node.state.draft import Draft
from node.state.model.command_base import applies
from node.state.model.incident_types import AlertPeriod, AlertSwitch, IncidentProgress, ReportIncident
from node.state.state import Result, State
from node.zone.budget import charge

PERIODS_MAX = 16
"""The number of periods that a receiver keeps, for the ends of the alerts that began in them."""
_ONLY_ROW = ""


def find_incident_progress(state: State) -> IncidentProgress | None:
    """Return how far the leaders are with their reports; None before the first one."""
    return state.incident_progress.get(_ONLY_ROW)


@applies(ReportIncident)
def report_incident(draft: Draft, command: ReportIncident) -> Result:
    """Store the incidents, and add ``incident.active`` or ``incident.resolved`` for those with values."""
    progress = find_incident_progress(draft.state) or IncidentProgress()
    if command.reports != progress.reports:
        return draft.refused("conflict", "another report about incidents came first")
    progress = IncidentProgress(progress.reports + 1, max(progress.events_read, command.events_read))

    incidents = draft.state.incidents.mutate()
    for change in command.changes:
        charge(5)
        if change.incident is None:
            incidents.pop(change.id, None)
        else:
            incidents[change.id] = change.incident
        if change.event_values:
            # With one of these two values, the clients of a zone could read about the names of others.
            values = change.event_values | {"service": "", "zone": ""}
            draft.add_event("incident.active" if change.incident else "incident.resolved", change.id, **values)
    draft.update(
        incidents=incidents.finish(), incident_progress=draft.state.incident_progress.set(_ONLY_ROW, progress)
    )

    # A failure that the leader has not seen yet would be too early for events, and too late for an incident.
    if command.switches and not _has_news_of_services(draft.base, command.events_seen):
        for switch in command.switches:
            _switch_alerts(draft, switch)
    return draft.accepted()


def _has_news_of_services(state: State, first_number: int) -> bool:
    for number in range(first_number, state.events_next):
        charge(1)
        if number not in state.events or "service" in state.events[number].data:
            return True
    return False


def _switch_alerts(draft: Draft, switch: AlertSwitch) -> None:
    charge(5)
    receiver = draft.state.receivers.get(switch.receiver)
    if receiver is None:
        return
    periods = (*receiver.periods, AlertPeriod(draft.index, switch.choice))[-PERIODS_MAX:]
    if switch.replaces_all:
        periods = (AlertPeriod(0, switch.choice),)
    draft.update(receivers=draft.state.receivers.set(switch.receiver, replace(receiver, periods=periods)))
