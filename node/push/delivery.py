"""Makes a push target hold the desired RRsets: reads, replaces what differs, reads again.

1. Records of other writers stay in an RRset, unless the target's ownership is ``name``, or the type allows only one.
2. A record fails if another writer's delegation or DNAME would hide it.
3. A CNAME that is in a record's way is removed in the same message, if it is ours. Otherwise the record fails.
4. Each replacement contains the RRset that was read. Servers that check it (RFC 2136 section 2.4) report a conflict if
   another writer was faster; then the RRsets are read again.
5. Servers accept or refuse a message as a whole. A refused message is split in halves until the refused records are
   found; all others are delivered. After a conflict, only the last attempt splits the message.
6. Servers may silently ignore an addition, so all changes are read back.
7. With a *fence*, each message stores the plan's number in a sentinel record, and no older plan is delivered.

For example, www has our addresses A and B, and C of another writer. To withdraw B, we send "if www is A, B and
C, make it A and C" (rules 1 and 4), and read www again (6).
"""

import itertools
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Literal, NamedTuple, Protocol

import msgspec

from node.push.desired_rrsets import DesiredRRset, Key, ZonePlan
from node.push.errors import PushError
from node.push.pacing import PacedRequest, Pacer
from node.state.former_records import rrset_losses
from node.zone.name import BadName, Name, from_labels, iter_ancestors, iter_labels, to_text
from node.zone.rrset import (
    ANY,
    CNAME,
    DNAME,
    NS,
    TXT,
    RRset,
    lowercase_names,
    make_rrset,
    type_to_text,
)

Own = Literal["addresses", "name"]
"""What the cluster owns in an RRset of the target: only its own records, or all (rule 1)."""

TTL_OPEN = -1
"""This TTL means that the server chooses it."""

SINGLE_TYPES = (CNAME, DNAME)
"""Types with only one record at a name, so ours replaces that of another writer."""
_SENTINEL_LABEL = b"_quorumdns"
_SENTINEL_TTL = 60
_SENTINEL_TEXT = b"plan="
READINGS_MAX = 4
"""Maximum number of attempts in one delivery while another writer causes conflicts."""
POSTPONED = "postponed"
REFUSED_MAX = 200
"""Number of refusals that end a delivery; the next one begins with the records that were not sent."""
FORMER_MAX = 2_000
"""Maximum number of replaced records that a report names.

The limit lets the report fit into a log entry. Further records are reported as a change of their whole zone.
"""

WHOLE_ZONE = 0
"""The type in a key that stands for all RRsets of a zone."""

ServerRRsets = dict[Key, RRset | PushError]
"""RRsets of a server by name and type, or the error if they cannot be read or compared."""
Suspects = dict[Key, PushError]
"""Records that a server refused; the latest attempt is last."""
FormerTtls = dict[tuple[Name, Name, int, bytes], int]
"""The TTLs that a server gave to records that were replaced there; the keys are the other fields of ``PushedOver``."""
CheckCurrent = Callable[[], Awaitable[None]]
"""A function that raises ``PushError`` of kind ``cut-off`` if this node may not push now."""


class RecordKey(NamedTuple):
    """Identifies an RRset among all zones of a target."""

    zone: Name
    name: Name
    type: int


def whole_zone(zone: Name) -> RecordKey:
    """Return the key for an error that affects all RRsets of a zone."""
    return RecordKey(zone, zone, WHOLE_ZONE)


class PushReplacement(msgspec.Struct, frozen=True):
    """Replaces the RRset ``before`` by ``after``; None means that there is none."""

    name: Name
    type: int
    before: RRset | None
    after: RRset | None
    problem: str = ""
    """The reason if it cannot be replaced."""

    @property
    def key(self) -> Key:
        return self.name, self.type


def replacement(desired: DesiredRRset, present: RRset | None, own: Own) -> PushReplacement | None:
    """Return the replacement that makes the present RRset match the desired one, or None if it does."""
    present_rdatas = present.rdatas if present is not None else ()
    foreign = find_foreign_rdatas(desired, present_rdatas, own)
    wanted = make_rrset(desired.name, desired.type, desired.ttl, [*desired.rdatas, *foreign])
    if not desired.rdatas and present is not None:
        wanted = msgspec.structs.replace(wanted, ttl=present.ttl)  # the remaining records belong to others
    if wanted.rdatas == present_rdatas and (present is None or present.ttl in (wanted.ttl, TTL_OPEN)):
        return None
    return PushReplacement(desired.name, desired.type, present, wanted if wanted.rdatas else None)


def find_foreign_rdatas(
    desired: DesiredRRset, present_rdatas: tuple[bytes, ...], own: Own
) -> tuple[bytes, ...]:
    """Return the records of other writers that must stay in the RRset (rule 1)."""
    if own == "name" or (desired.type in SINGLE_TYPES and desired.rdatas):
        return ()
    return tuple(
        rdata for rdata in present_rdatas if rdata not in desired.owned and rdata not in desired.rdatas
    )


def are_same_records(left: RRset | None, right: RRset | None) -> bool:
    """Return whether the rdatas are equal; a server may choose its own TTL."""
    return _rdatas(left) == _rdatas(right)


class RunningChange(NamedTuple):
    """A replacement that the server has accepted and shows, but has not finished."""

    key: RecordKey
    has_ended: Callable[[], Awaitable[bool]]
    """Asks the server. It raises ``PushError`` only if the change has failed."""


class PushClient(Protocol):
    """Reads and changes RRsets on one server. All methods raise ``PushError``."""

    can_fence: bool
    """Whether ``replace`` fails if the RRset has changed since it was read."""
    batch_max: int
    """Maximum number of RRsets for ``replace``, which changes all or none of them."""
    open_ttl: int
    """The seconds that ``TTL_OPEN`` stands for, as far as they are known."""
    ttl_max: int
    """The highest TTL that the server accepts, in seconds."""
    pacer: Pacer
    running: list[RunningChange]
    """``replace`` appends to this list rather than wait, and the caller empties it."""

    def close(self) -> None:
        """Close connections, and forget what may change by the next attempt. The client stays usable."""

    async def minimum_ttl(self, zone: Name) -> int:
        """Return the lowest TTL that the server accepts, in seconds."""

    async def serial(self, zone: Name) -> int | None:
        """Return the zone's SOA serial, or None if the server does not show it."""

    async def negative_ttl(self, zone: Name) -> int | None:
        """Return the seconds for which resolvers cache the server's empty answers, or None if it does not show them."""

    async def prove_writes(self, keys: Collection[RecordKey]) -> dict[RecordKey, PushError]:
        """Return the errors that changes of these RRsets would meet, as far as can be told without a change."""

    async def read(self, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        """Return the present RRsets in canonical form, and a CNAME at the same name; nothing from a wildcard."""

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        """Make the replacements. The error is a ``conflict`` if ``before`` has changed."""


@dataclass(frozen=True, slots=True)
class DeliveryOptions:
    """The number of the plan, what the cluster owns at a name, and whether a sentinel fences old plans."""

    plan: int
    own: Own = "addresses"
    fence: bool = False
    raise_fence: bool = True
    """Write the sentinel even if nothing else changes."""


@dataclass(slots=True)
class DeliveryResult:
    """Replaced and failed RRsets of one zone."""

    replaced: list[PushReplacement] = field(default_factory=list)
    failed: dict[Key, PushError] = field(default_factory=dict)
    """Records that could not be delivered."""


async def deliver(
    client: PushClient,
    zone_plan: ZonePlan,
    options: DeliveryOptions,
    check_current: CheckCurrent,
    suspects: Suspects | None = None,
    former: FormerTtls | None = None,
    result: DeliveryResult | None = None,
) -> DeliveryResult:
    """Make the server's zone hold the desired RRsets, except records that it refuses.

    ``suspects`` has the records that the server has refused before. They are sent last, one by one, and this
    function updates the dictionary. It also adds the records that it replaces to ``former``. It does so before
    it sends a change, because the server may make the change even if its response is lost. A caller that
    passes the ``result`` learns what was replaced before an error or a cancellation.

    ``check_current`` is awaited before each message that changes something. Raises ``PushError`` if that check
    fails, and for errors of the whole zone or server. Errors of single RRsets are in the result.
    """
    if options.fence and not client.can_fence:
        raise PushError("permanent", "fence", "this kind of target cannot be fenced; set fence = false")

    zone = zone_plan.zone
    rrsets = await normalize_rrsets(client, zone_plan)
    result = result or DeliveryResult()
    sender = _Sender(
        client, zone, options, check_current, {} if suspects is None else suspects, result.replaced
    )
    for attempt in range(1, READINGS_MAX + 1):
        present = await read_present(client, zone, rrsets, options, result.failed)
        due = find_replacements(zone, rrsets, present, options, result.failed)
        if former is not None:
            for change in _without_sentinel(due, zone, options):
                _note_former(former, zone, change, client.open_ttl)

        accepted, refused = await sender.send(due, present, is_last=attempt == READINGS_MAX)
        result.failed |= await _read_back(client, zone, accepted)

        conflicts = {}
        for change, error in refused:
            if error.kind == "conflict":
                conflicts[change.key] = error
            else:
                result.failed[change.key] = error
        if not conflicts:
            return result

        # Read these names again (rule 4). Our delegations and DNAMEs stay, or they would count as foreign (rule 2).
        names = {name for name, _ in conflicts}
        rrsets = tuple(desired for desired in rrsets if desired.name in names or desired.type in (NS, DNAME))

    result.failed |= {key: _contended_error(key, error) for key, error in conflicts.items()}
    return result


def _note_former(former: FormerTtls, zone: Name, change: PushReplacement, open_ttl: int) -> None:
    """Note for how long resolvers may cache the records that a change replaces.

    ``--wait expired`` needs the TTL that the target served, which may be higher than ours.
    """
    if change.before is None:
        return
    ttl = open_ttl if change.before.ttl == TTL_OPEN else change.before.ttl
    losses = rrset_losses(msgspec.structs.replace(change.before, ttl=ttl), change.after)
    # A change that only adds records has no losses, but resolvers still cache the RRset without the new ones.
    for name, type_, server, _ in losses or [(change.name, change.type, b"", ttl)]:
        key = (zone, name, type_, server) if len(former) < FORMER_MAX else (zone, zone, ANY, b"")
        former[key] = max(ttl, former.get(key, 0))


def _contended_error(key: Key, error: PushError) -> PushError:
    name, _ = key
    text = f"{error}; if another writer changes {to_text(name)} there, let only one of them write it"
    return PushError("retryable", "contended", text, scope="records")


Batch = list[list[PushReplacement]]
"""The replacements of one message, in groups that must not be split."""


class _Sender:
    """Sends replacements in few messages and finds the refused ones (rule 5)."""

    def __init__(
        self,
        client: PushClient,
        zone: Name,
        options: DeliveryOptions,
        check_current: CheckCurrent,
        suspects: Suspects,
        replaced: list[PushReplacement],
    ) -> None:
        self._replaced = replaced
        self._client = client
        self._zone = zone
        self._options = options
        self._check_current = check_current
        self._suspects = suspects

    async def send(
        self, due: Sequence[PushReplacement], present: dict[Key, RRset], *, is_last: bool
    ) -> tuple[list[PushReplacement], list[tuple[PushReplacement, PushError]]]:
        """Return the accepted and the refused replacements; update ``present``.

        Before the last attempt, a conflict applies to all replacements of the message.
        """
        refusals = 0
        accepted: list[PushReplacement] = []
        refused: list[tuple[PushReplacement, PushError]] = []
        waiting, previously_refused = self._batches(due)

        while waiting or previously_refused:
            batch = (waiting or previously_refused).popleft()
            if refusals >= REFUSED_MAX:
                for change in itertools.chain.from_iterable(batch):
                    last_error = self._suspects.get(change.key, _postponed_error())
                    refused.append((change, last_error))
                continue

            fence = [_sentinel_replacement(self._zone, present, self._options)] if self._options.fence else []
            changes = [*itertools.chain.from_iterable(batch), *fence]
            # The wait comes first, because the check holds only for a moment.
            await self._client.pacer.wait(PacedRequest(self._zone, is_write=True))
            await self._check_current()
            try:
                with self._client.pacer.sending():
                    await self._client.replace(self._zone, changes)
            except PushError as error:
                if error.scope != "records" and error.kind != "conflict":
                    raise
                if error.kind == "conflict" and not is_last:
                    refused += [(change, error) for change in changes]
                elif len(batch) > 1:  # the server does not say which record it refuses, so try each half
                    halves = batch[: len(batch) // 2], batch[len(batch) // 2 :]
                    # Find one refused record at once, or a rate could end each delivery before it has learned anything.
                    waiting = deque((*waiting, *halves) if refusals else (*halves, *waiting))
                else:
                    suspects = self._suspect(batch[0] if batch else changes, error)
                    refused += [(change, error) for change in suspects]
                    refusals += len(suspects)
                continue

            self._note_accepted(changes, present)
            accepted += changes
        return accepted, refused

    def _note_accepted(self, changes: list[PushReplacement], present: dict[Key, RRset]) -> None:
        self._replaced += changes
        for change in changes:
            self._suspects.pop(change.key, None)
            present.pop(change.key, None)
            if change.after is not None:
                present[change.key] = change.after

    def _suspect(self, changes: list[PushReplacement], error: PushError) -> list[PushReplacement]:
        for change in changes:
            self._suspects.pop(change.key, None)  # move it to the end, so that the suspects take turns
            self._suspects[change.key] = error
        return changes

    def _batches(self, due: Sequence[PushReplacement]) -> tuple[deque[Batch], deque[Batch]]:
        """Return messages of groups that must change together, and one message for each suspect."""
        positions = {key: position for position, key in enumerate(self._suspects)}
        batches: deque[Batch] = deque()
        previously_refused: list[tuple[int, Batch]] = []
        limit = self._client.batch_max - (1 if self._options.fence else 0)
        size = limit  # as if a message were full, so that the first group begins one

        # A failover must not wait behind thousands of new records, and a removal makes room in a full account.
        groups = _groups(_without_sentinel(due, self._zone, self._options))
        for group in sorted(groups, key=_withdraws_records, reverse=True):
            position = min((positions[change.key] for change in group if change.key in positions), default=None)
            if position is not None:
                previously_refused.append((position, [group]))
                continue
            if size + len(group) > limit:
                batches.append([])
                size = 0
            batches[-1].append(group)
            size += len(group)

        if due and not batches and not previously_refused:
            batches.append([])  # only the sentinel
        return batches, deque(batch for _, batch in sorted(previously_refused, key=itemgetter(0)))


def _postponed_error() -> PushError:
    text = "not tried yet, as the server refused many others"
    return PushError("retryable", POSTPONED, text, scope="records")


def _groups(due: Iterable[PushReplacement]) -> Iterator[list[PushReplacement]]:
    """Group a CNAME with the records that replace it or that it replaces: they must change together."""
    for _, group in itertools.groupby(due, key=lambda change: change.name):
        changes = list(group)
        if any(change.type == CNAME for change in changes):
            yield sorted(changes, key=lambda change: change.after is not None)  # the removals come first
        else:
            yield from ([change] for change in changes)


def _withdraws_records(group: Iterable[PushReplacement]) -> bool:
    return any(_rdatas(change.before) - _rdatas(change.after) for change in group)


def _rdatas(rrset: RRset | None) -> set[bytes]:
    return set(rrset.rdatas if rrset else ())


async def read_present(
    client: PushClient,
    zone: Name,
    rrsets: tuple[DesiredRRset, ...],
    options: DeliveryOptions,
    failed: dict[Key, PushError],
) -> dict[Key, RRset]:
    """Return the present RRsets; add those that cannot be read to ``failed``."""
    keys = {desired.key for desired in rrsets}
    fence = sentinel_name(zone) if options.fence else None
    received = await client.read(zone, keys | {(fence, TXT)} if fence is not None else keys)

    wanted = {desired.key for desired in rrsets if desired.rdatas}
    present = {}
    for key, outcome in received.items():
        if not isinstance(outcome, PushError):
            present[key] = outcome
        elif key in wanted or outcome.code != "type":  # a type that the server lacks need not be removed
            failed[key] = outcome
    return present


def find_replacements(
    zone: Name,
    rrsets: tuple[DesiredRRset, ...],
    present: Mapping[Key, RRset],
    options: DeliveryOptions,
    failed: dict[Key, PushError],
) -> tuple[PushReplacement, ...]:
    """Return the necessary replacements; add the RRsets that are blocked to ``failed``."""
    due: dict[Key, PushReplacement] = {}
    own_cnames = {desired.name: desired for desired in rrsets if desired.type == CNAME}
    cuts = _find_foreign_cuts(zone, rrsets, present)
    fence_keys = itertools.product([sentinel_name(zone)], (TXT, CNAME)) if options.fence else ()
    reserved = set(fence_keys)
    for desired in rrsets:
        if desired.key in reserved and desired.rdatas:
            failed[desired.key] = _sentinel_in_the_way(desired)
        if desired.key in failed or desired.key in reserved:
            continue
        if cut := _find_hiding_cut(desired, cuts):
            failed[desired.key] = _cut_in_the_way(desired, *cut)
            continue

        # Rule 3. The CNAME is removed before other records are added (RFC 2136 section 3.4.2.2).
        cname = present.get((desired.name, CNAME))
        if cname is not None and desired.rdatas and desired.type != CNAME:
            removal = PushReplacement(desired.name, CNAME, cname, None)
            if not _may_remove_cname(removal, own_cnames.get(desired.name), options.own):
                failed[desired.key] = _cname_in_the_way(desired)
                continue
            due.setdefault(removal.key, removal)

        change = replacement(desired, present.get(desired.key), options.own)
        if change is not None:
            due.setdefault(desired.key, change)

    if options.fence:
        _check_sentinel(zone, present, options)
        if not due and options.raise_fence:
            fence = _sentinel_replacement(zone, present, options)
            if fence.after != fence.before:
                due[fence.key] = fence
    return tuple(due.values())


def _may_remove_cname(removal: PushReplacement, desired: DesiredRRset | None, own: Own) -> bool:
    """Return whether we own the whole name, or the plan removes this CNAME anyway (rule 3)."""
    return own == "name" or (desired is not None and replacement(desired, removal.before, own) == removal)


def _find_foreign_cuts(zone: Name, rrsets: Iterable[DesiredRRset], present: Iterable[Key]) -> set[Key]:
    """Return the delegations and DNAMEs of other writers."""
    cuts = {(name, type_) for name, type_ in present if type_ in (NS, DNAME)}
    return cuts - {(zone, NS)} - {desired.key for desired in rrsets}


def _find_hiding_cut(desired: DesiredRRset, cuts: set[Key]) -> Key | None:
    """Return the nearest of these cuts that would hide the desired records (rule 2)."""
    if not cuts or not desired.rdatas:
        return None
    return next((key for key in _iter_possible_cuts(desired.name) if key in cuts), None)


def _iter_possible_cuts(name: Name) -> Iterator[Key]:
    """Yield the keys of the RRsets that would hide a name: a delegation at or above it, or a DNAME above it."""
    for above in iter_ancestors(name):
        yield above, NS
        if above != name:
            yield above, DNAME


def _cut_in_the_way(desired: DesiredRRset, above: Name, type_: int) -> PushError:
    if type_ == DNAME:
        text = f"the server has a DNAME at {to_text(above)}, which hides {to_text(desired.name)}"
        return PushError("permanent", "dname", f"{text}; remove the DNAME there", scope="records")
    text = f"the server delegates {to_text(above)} to other name servers and does not answer {to_text(desired.name)}"
    return PushError("permanent", "delegated", f"{text}; remove the delegation there", scope="records")


def _cname_in_the_way(desired: DesiredRRset) -> PushError:
    text = f"{to_text(desired.name)} is a CNAME on the server, and a server ignores records beside one"
    return PushError(
        "permanent", "cname", f'{text}; remove it there or set ownership = "name"', scope="records"
    )


async def _read_back(
    client: PushClient, zone: Name, accepted: Sequence[PushReplacement]
) -> dict[Key, PushError]:
    """Read the replaced RRsets; return errors for those that the server does not show (rule 6)."""
    if not accepted:
        return {}
    seen = await client.read(zone, [change.key for change in accepted])
    failed = {key: error for key, error in seen.items() if isinstance(error, PushError)}
    shown = {key: rrset for key, rrset in seen.items() if not isinstance(rrset, PushError)}

    wrong = [
        change
        for change in accepted
        if change.key not in failed and not are_same_records(shown.get(change.key), change.after)
    ]
    for change in wrong:
        what = f"{to_text(change.name)} {type_to_text(change.type)}"
        text = f"the server accepted {what} but does not show it"
        failed[change.key] = PushError("retryable", "not-applied", text, scope="records")
    return failed


# --- the fence ------------------------------------------------------------------------------------


def sentinel_name(zone: Name) -> Name:
    """Return the name of a zone's sentinel record. Raises ``PushError``."""
    try:
        return from_labels([_SENTINEL_LABEL, *iter_labels(zone)])
    except BadName:
        text = f"the name {to_text(zone)} is too long for a fence below it"
        raise PushError("permanent", "fence", text, scope="zone") from None


def sentinel_rrset(name: Name, plan: int) -> RRset:
    """Return the TXT RRset with the number of the plan in the zone."""
    text = _SENTINEL_TEXT + str(plan).encode()
    return make_rrset(name, TXT, _SENTINEL_TTL, [bytes((len(text),)) + text])


def plan_of(present: RRset | None) -> int:
    """Return the plan number of a sentinel, 0 without a readable one."""
    return max((_plan_number(rdata) for rdata in (present.rdatas if present else ())), default=0)


def _plan_number(rdata: bytes) -> int:
    digits = rdata[1 + len(_SENTINEL_TEXT) :]
    readable = rdata[1:].startswith(_SENTINEL_TEXT) and digits.isdigit() and len(digits) < 20
    return int(digits) if readable else 0


def _check_sentinel(zone: Name, present: Mapping[Key, RRset], options: DeliveryOptions) -> None:
    """Raise ``PushError`` if the server has a newer plan than the one to deliver (rule 7)."""
    name = sentinel_name(zone)
    present_plan = plan_of(present.get((name, TXT)))
    if present_plan > options.plan:
        raise PushError(
            "stale",
            "stale",
            f"the target has plan {present_plan}, newer than {options.plan}: another cluster pushes to it, or this "
            f"cluster was created again; in the second case delete {to_text(name)} TXT there",
            scope="zone",
        )


def _sentinel_in_the_way(desired: DesiredRRset) -> PushError:
    text = f"the fence has its TXT record at {to_text(desired.name)}; use another name, or set fence = false"
    return PushError("permanent", "fence", text, scope="records")


def _without_sentinel(
    due: Iterable[PushReplacement], zone: Name, options: DeliveryOptions
) -> list[PushReplacement]:
    fence = (sentinel_name(zone), TXT) if options.fence else None
    return [change for change in due if change.key != fence]


def _sentinel_replacement(
    zone: Name, present: Mapping[Key, RRset], options: DeliveryOptions
) -> PushReplacement:
    name = sentinel_name(zone)
    return PushReplacement(name, TXT, present.get((name, TXT)), sentinel_rrset(name, options.plan))


async def normalize_rrsets(client: PushClient, zone_plan: ZonePlan) -> tuple[DesiredRRset, ...]:
    """Return the desired RRsets in the form in which the server shows them."""
    ttl_min = await client.minimum_ttl(zone_plan.zone)
    return tuple(
        msgspec.structs.replace(
            desired,
            ttl=min(max(desired.ttl, ttl_min), client.ttl_max),
            rdatas=_lowered(desired.type, desired.rdatas),
            owned=_lowered(desired.type, desired.owned),
        )
        for desired in zone_plan.rrsets
    )


def _lowered(type_: int, rdatas: Iterable[bytes]) -> tuple[bytes, ...]:
    return tuple(sorted({lowercase_names(type_, rdata) for rdata in rdatas}))
