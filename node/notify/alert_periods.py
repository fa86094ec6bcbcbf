"""Says whether a receiver hears of a failure by single events or by incidents.

The log decides that, and not the receiver's settings. The leader begins a period of incidents only when it reports
those of the receiver's filter. So a receiver gets events before the upgrade is finished, and while no leader can read
its settings. And every node knows in which way an alert began, which is the way in which it ends.
"""

import hashlib
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from node.notify.muting import first_number
from node.state.model.incident_types import AlertChoice, AlertPeriod, AlertSwitch, ServiceFilter
from node.state.state import ReceiverProgress, State

_FILTER_CHARACTERS_MAX = 100


def find_choice(progress: ReceiverProgress, index: int) -> AlertChoice | None:
    """Return how a receiver hears of the log entry at this index; None if no leader had said so, and it gets events."""
    return next((period.choice for period in reversed(progress.periods) if period.index <= index), None)


def find_next_choice(progress: ReceiverProgress, index: int) -> AlertChoice | None:
    """Return the first choice after the log entry at this index. The receiver may already have had its settings."""
    return next((period.choice for period in progress.periods if period.index > index), None)


def list_present_choices(state: State) -> dict[str, AlertChoice]:
    """Return the choice of each receiver that has one."""
    return {name: progress.periods[-1].choice for name, progress in state.receivers.items() if progress.periods}


def list_filters(progress: ReceiverProgress, first_index: int, last_index: int) -> list[str]:
    """Return the ``name_filter`` of each filter whose incidents a receiver has got between two log entries."""
    later = [period.choice for period in progress.periods if first_index < period.index <= last_index]
    choices = (find_choice(progress, first_index), *later)
    return [name_filter(choice.services) for choice in choices if choice and choice.has_incidents]


def name_filter(services: ServiceFilter) -> str:
    """Return the short text by which events tell filters apart; empty for all names."""
    text = " ".join(services)
    if len(text) <= _FILTER_CHARACTERS_MAX:
        return text
    return f"{text[:_FILTER_CHARACTERS_MAX]}... {hashlib.sha256(text.encode()).hexdigest()[:16]}"


def iter_switches(state: State, choices: Mapping[str, AlertChoice], *, is_calm: bool) -> Iterator[AlertSwitch]:
    """Yield what makes the periods agree with the ``choices`` of the receivers that this node knows.

    ``is_calm`` says that nothing fails. A receiver that is up to date then forgets its earlier periods. Otherwise it
    would get every end whose beginning the State has dropped, in case that lay in one of them.
    """
    present = list_present_choices(state)
    for name, progress in sorted(state.receivers.items()):
        wanted = choices.get(name, present.get(name))
        if wanted is None:
            continue
        # Another node may have the receiver. If none does, it falls behind for good, and needs no incidents.
        if name not in choices and progress.next < first_number(state):
            wanted = replace(wanted, has_incidents=False)

        if is_calm and progress.next == state.events_next and progress.periods != (AlertPeriod(0, wanted),):
            yield AlertSwitch(name, wanted, replaces_all=True)
        elif wanted != present.get(name):
            yield AlertSwitch(name, wanted)
