"""Counts the calls that applying an entry takes."""

import sys
from types import FrameType

from node.state.machine import apply_entry
from node.state.model.command import Entry, decode, encode
from node.state.model.secondary_types import FollowCatalog
from node.state.state import Applied, Refused, State
from node.zone.budget import LIMITED_STEPS_MAX
from node.zone.dnssec.keys import Keyring
from node.zone.zone import measure_delta

CALLS_PER_STEP_MAX = 12
UNCHARGED_CALLS_MAX = 1_500
UNCHARGED_CALLS_PER_MEMBER = 50
"""Looking at a member of a catalog has no price. Instead, an entry has at most 100 of them."""


def apply_counting_calls(state: State, entry: Entry, keyring: Keyring) -> Applied:
    """Apply an entry, and compare its steps with a measure that no code can forget: the calls of functions."""
    # Decoding comes before the budget. The size of an entry limits it.
    decoded = decode(encode(entry))
    calls = 0

    def count(frame: FrameType, event: str, _argument: object) -> None:
        nonlocal calls
        # A small change can push large ones out of a zone's history. Their own entries have paid for them.
        if frame.f_code is not measure_delta.__code__:
            calls += event in ("call", "c_call")

    former = sys.getprofile()
    sys.setprofile(count)
    try:
        applied = apply_entry(state, state.index + 1, decoded, keyring)
    finally:
        sys.setprofile(former)
    what = type(entry.command).__name__
    uncharged_max = UNCHARGED_CALLS_MAX
    if isinstance(entry.command, FollowCatalog):
        uncharged_max += UNCHARGED_CALLS_PER_MEMBER * len(entry.command.members)
    assert calls <= uncharged_max + CALLS_PER_STEP_MAX * applied.steps, f"work of {what} lacks a charge"
    assert isinstance(applied.result, Refused) or applied.steps <= LIMITED_STEPS_MAX, what
    return applied
