"""Move the signing time of a zone forward, or back after a wrong clock.

If the clock goes back, either it was ahead before, or it is behind now. A single node cannot tell
which. So for ``DOUBT_S`` new signatures begin at the earlier time and end after the later one, and
resolvers accept them in both cases.
"""

from msgspec.structs import replace

from node.state.state import ZoneSigning

DOUBT_S = 7 * 86_400
"""Seconds until a clock that was set back is trusted again."""


def advanced(signing: ZoneSigning, now_s: int) -> ZoneSigning:
    """Return the signing at this time, in seconds since 1970 UTC; an earlier time changes nothing."""
    if now_s <= signing.time_s:
        return signing
    after = replace(signing, time_s=now_s)
    if not signing.ahead_s:
        return after
    if now_s >= signing.ahead_s:
        # The clock may have been behind, and corrected just now. That jump must not count as time waited.
        after = _with_waits_moved(signing, now_s - signing.time_s)
        return replace(after, time_s=now_s, ahead_s=0, set_back_s=0)
    if now_s >= signing.set_back_s + DOUBT_S:
        return replace(after, ahead_s=0, set_back_s=0)
    return after


def set_back(signing: ZoneSigning, now_s: int, index: int) -> ZoneSigning:
    """Return the signing at an earlier time. A wait that began in the future begins again.

    The new ``index`` voids the leader's pass through the names, which judged signatures by the later time.
    """
    after = signing
    if signing.since_s > now_s:
        after = replace(_with_waits_moved(signing, now_s - signing.since_s), since_s=now_s)
    if signing.ds_from_s <= signing.time_s:
        after = replace(after, ds_from_s=min(after.ds_from_s, now_s))  # a DS that was asked for stays
    if signing.ds_s > now_s:
        is_waiting_for_ds = signing.step in ("replace-ds", "withdraw-ds")
        # The leader looks for the DS again, and that starts the wait.
        after = replace(after, ds_s=after.since_s, next_s=0 if is_waiting_for_ds else after.next_s)
    ahead_s = max(signing.ahead_s, signing.time_s)
    return replace(after, time_s=now_s, index=index, valid_until_s=0, ahead_s=ahead_s, set_back_s=now_s)


def _with_waits_moved(signing: ZoneSigning, seconds: int) -> ZoneSigning:
    """Move the ends of the waits that are not over."""
    next_s = signing.next_s + seconds if signing.next_s else 0
    ds_from_s = signing.ds_from_s + seconds if signing.ds_from_s > signing.time_s else signing.ds_from_s
    return replace(signing, next_s=next_s, ds_from_s=ds_from_s)
