"""The words for the state of an endpoint. ``qdns``, the dashboard and explanations all take them from here.

``qdns`` may get a value that a newer node has added, so the functions accept any text.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from node.health.terms import OverrideKind, Reason
from node.util.text import pluralize


class StateWords(NamedTuple):
    """How one state of an endpoint is shown."""

    symbol: str
    """For terminals."""
    badge: str
    """For the dashboard."""
    tone: str
    """Colour of the badge."""
    why: str
    """Completes "192.0.2.1 is not published: ..."."""


STATES: Mapping[Reason, StateWords] = {
    "up": StateWords("●", "Up", "ok", "it is up"),
    "down": StateWords("✕", "Down", "bad", "it is down"),
    "kept": StateWords("✕", "Down", "bad", "it is down, but stays published"),
    "undecided": StateWords("◐", "Checking", "", "it is undecided"),
    "new": StateWords("◐", "New", "", "it is new, and has not been up yet"),
    "unresolved": StateWords("✕", "Unresolved", "bad", "it has no address"),
    "standby": StateWords("◌", "Standby", "info", "other endpoints come first"),
    "flapping": StateWords("◌", "Flapping", "warn", "its verdict changed too often"),
    "waiting": StateWords("◌", "On hold", "warn", "it is up again, but on hold"),
    "short": StateWords("◌", "Too few up", "warn", "the pool has fewer working servers than its min_up"),
    "not in use": StateWords("◌", "Not in use", "info", "the pool has no servers in use"),
    "drained": StateWords("◌", "Drained", "info", "it is drained"),
    "forced up": StateWords("⚑", "Forced up", "warn", "it is forced up"),
    "forced down": StateWords("⚑", "Forced down", "warn", "it is forced down"),
}
"""In the order in which summaries count them."""
OVERRIDE_TEXTS: Mapping[OverrideKind, str] = {"drain": "drained", "up": "forced up", "down": "forced down"}
SELECTION_TEXTS: Mapping[str, str] = {
    "weighted": "one endpoint, chosen at random by weight",
    "sticky": "one endpoint, the same for all clients of a network",
}
PREFERENCE_TEXTS: Mapping[str, str] = {
    "site": "the endpoints at the answering node's site",
    "nearest": "the endpoints at the first healthy site of the client's class",
}
PRESENCE_TEXTS: Mapping[str, str] = {
    "replaced": "it was replaced, and stays until a new address is up",
    "gone": "its host name no longer has it; the override applies if it returns",
}
VERDICT_KEPT = "too few votes for a change: the last verdict stays"

_WORDS_BY_TEXT = {str(state): words for state, words in STATES.items()}


def shown_state(verdict: str, reason: str, override: OverrideKind | None) -> str:
    """Return the one key of ``STATES`` that sums up an endpoint.

    An override comes first. A standby that is down counts as down, because it cannot take over.
    """
    if override is not None:
        return OVERRIDE_TEXTS.get(override, override)
    if reason in ("flapping", "waiting", "short", "unresolved", "not in use"):
        return reason
    return reason if (reason, verdict) in (("standby", "up"), ("new", "undecided")) else verdict


def describe_overrides(kinds: Iterable[OverrideKind]) -> str:
    """Return the words for the overrides of one endpoint, such as ``drained and forced down``."""
    return " and ".join(OVERRIDE_TEXTS.get(kind, kind) for kind in kinds)


def describe_removed_tags(before: Iterable[str], after: Sequence[str]) -> str:
    """Write ``tags removed: blue, web``; nothing if an endpoint keeps all its tags."""
    removed = [tag for tag in before if tag not in after]
    return f"tags removed: {', '.join(removed)}" if removed else ""


def words_of(state: str) -> StateWords:
    """Return the words for a key of ``STATES``. An unknown state is shown as it is."""
    return _WORDS_BY_TEXT.get(state) or StateWords("◌", state.capitalize(), "", f"it is {state}")


def with_symbol(state: str) -> str:
    """Return a state as terminals show it, such as ``● up``."""
    return f"{words_of(state).symbol} {state}"


NO_NAMES: Mapping[str, str] = MappingProxyType({})


def display_names(endpoints: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Take pairs of address and name, and return by address ``web1``, or ``web1 (192.0.2.1)`` if two share the name."""
    names = {address: name for address, name in endpoints if name}
    if not names:  # the status asks this for thousands of services, and a ``Counter`` is slow to make
        return names
    counts = Counter(names.values())
    return {address: name if counts[name] == 1 else f"{name} ({address})" for address, name in names.items()}


def endpoint_label(address: str, host: str, names: Mapping[str, str] = NO_NAMES) -> str:
    """Return ``192.0.2.1``, or ``192.0.2.1 of lb.example.net`` for an address of a host name.

    An endpoint that is in ``names``, the result of ``display_names``, is called by its name.
    """
    return f"{address} of {names.get(host, host)}" if host else names.get(address, address)


def endpoint_labels(addresses: Iterable[str], names: Mapping[str, str]) -> list[str]:
    """Return each endpoint's entry in ``names``, the result of ``display_names``, or else its address."""
    return [names.get(address, address) for address in addresses]


def label_with_address(address: str, name: str, host: str = "") -> str:
    """Like ``endpoint_label``, but ``web1 (192.0.2.1)`` for texts whose reader needs the address, too."""
    return f"{name} ({address})" if name and not host else endpoint_label(address, host)


def describe_addresses(verdicts: Sequence[str]) -> str:
    """Sum up the verdicts of a host name's addresses: ``2 of 3 addresses up``."""
    return f"{verdicts.count('up')} of {pluralize(len(verdicts), 'address', 'addresses')} up"


def describe_hold(kind: str, end: str) -> str:
    """Return why an endpoint that is up is not published yet.

    ``end`` is a text such as ``until 14:05``, or empty if the hold has no end time.
    """
    if kind == "flapping":
        return f"held {end}".rstrip()
    return f"waits {end or 'for failback'}"


def describe_author(author: str, reason: str) -> str:
    """Return who made an override or a maintenance, and why, to append to it: `` by alice: bad disk``."""
    return (f" by {author}" if author else "") + (f": {reason}" if reason else "")
