"""Counts the calls that applying an entry takes."""

import sys

from node.state.machine import apply
from node.state.model.command import Entry, encode
from node.state.model.secondary_types import FollowCatalog
from node.state.state import Applied, Refused, State
from node.zone.budget import LIMITED_STEPS_MAX
from node.zone.dnssec.keys import Keyring

CALLS_PER_STEP_MAX = 12
UNCHARGED_CALLS_MAX = 1_500
UNCHARGED_CALLS_PER_MEMBER = 50
"""Looking at a member of a catalog has no price. Instead, an entry has at most 100 of them."""


def apply_counting_calls(state: State, entry: Entry, keyring: Keyring) -> Applied:
    """Apply an entry, and compare its steps with a measure that no code can forget: the calls of functions."""
    data = encode(entry)
    calls = 0

    def count(_frame: object, event: str, _argument: object) -> None:
        nonlocal calls
        calls += event in ("call", "c_call")

    former = sys.getprofile()
    sys.setprofile(count)
    try:
        applied = apply(state, state.index + 1, data, keyring=keyring)
    finally:
        sys.setprofile(former)
    what = type(entry.command).__name__
    uncharged_max = UNCHARGED_CALLS_MAX
    if isinstance(entry.command, FollowCatalog):
        uncharged_max += UNCHARGED_CALLS_PER_MEMBER * len(entry.command.members)
    assert calls <= uncharged_max + CALLS_PER_STEP_MAX * applied.steps, f"work of {what} lacks a charge"
    assert isinstance(applied.result, Refused) or applied.steps <= LIMITED_STEPS_MAX, what
    return applied
