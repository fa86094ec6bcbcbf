"""Faults in the records of zones. Most make validating resolvers refuse them, now or soon."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice

from node.state.state import State, ZoneView
from node.state.zone_queries import is_served, parent_zone
from node.util.faults import Fault
from node.zone.check import MARKED_DELETED_TEXT
from node.zone.dnssec.delegation_signer import matches_no_key
from node.zone.dnssec.signer import read_parameters
from node.zone.name import Name, format_name
from node.zone.rrset import DS, NS, NSEC3PARAM, RRSIG, SOA, hashing_problem, type_to_text
from node.zone.zone import Zone

SIGNATURE_DAYS = 7
"""Signatures that end within this many days are a problem: the leader renews them 10 days before."""
DAY_S = 86_400
SECONDARY_SIGNATURE_S = DAY_S
"""In secondary zones, signatures that end within this many seconds are a problem.

Other signers renew later than we do. By default, Knot DNS renews a signature less than two days before it ends.
"""
SCAN_NAMES_MAX = 10_000
"""Maximum number of names whose signatures one call of ``scan_signatures`` reads."""
RESCAN_S = 600.0
"""Minimum time between two scans of a zone that changes."""


@dataclass(frozen=True, slots=True)
class ZoneFindings:
    """The findings that depend only on the records, not on the current time."""

    undelegated: list[tuple[Name, Name]]
    """Zones and their signed parents, which have no NS records for them."""
    wrong_ds: list[tuple[Name, Name]]
    """Zones and their parents, whose DS records match none of their keys."""
    signed_elsewhere: dict[Name, int]
    """Zones with signatures that this cluster does not renew, and the Unix time at which those of the apex end."""
    unusable_nsec3: dict[Name, str]
    """Zones from a snapshot or a backup whose NSEC3 parameters are above the limits, with the reason."""
    marked_deleted: dict[Name, list[int]]
    """Zones with the types of their apex RRsets that DNS serves and the PowerDNS API hides."""


@dataclass(slots=True)
class _Scan:
    """The search for the signature that ends first in one version of a zone."""

    digest: int
    started_s: float
    ends: Iterator[tuple[int | None, Name]] | None
    """The names that are still to be read; None when the scan is complete."""
    first: tuple[int, Name] | None = None
    former_name: Name | None = None
    """The result of the previous scan, which is used until this scan is complete."""


class ZoneChecks:
    """Keeps the findings while no zone changes. Any thread may read; only one may call ``scan_signatures``."""

    def __init__(self) -> None:
        self._cached: tuple[tuple[object, ...], ZoneFindings] | None = None
        self._scans: dict[Name, _Scan] = {}

    def findings(self, state: State) -> ZoneFindings:
        """Return the findings; after a change, this looks at the apex and the parent of every zone."""
        if isinstance(state, ZoneView):
            return _find(state)
        sources = (state.zones, state.signing, state.secondary_zones)
        cached = self._cached
        if cached is None or any(old is not new for old, new in zip(cached[0], sources, strict=True)):
            cached = self._cached = (sources, _find(state))
        return cached[1]

    def signature_ends(self, state: State) -> Iterator[tuple[Name, int]]:
        """Yield the zones that are signed elsewhere, each with the Unix time at which its first signature ends.

        A scan only says at which name to look. So a zone that was signed again is never reported with an old time.
        """
        for name, end_s in self.findings(state).signed_elsewhere.items():
            scan = self._scans.get(name)
            owners = () if scan is None else (scan.first and scan.first[1], scan.former_name)
            ends = [_first_end_s(state.zones[name], owner) for owner in owners if owner and owner != name]
            yield name, min([end_s, *filter(None, ends)])

    def scan_signatures(self, state: State) -> None:
        """Read the signatures of the next ``SCAN_NAMES_MAX`` names, in zones that are signed elsewhere."""
        names = self.findings(state).signed_elsewhere
        now_s = time.monotonic()
        self._scans = {name: scan for name, scan in self._scans.items() if name in names}
        left = SCAN_NAMES_MAX
        for name in names:
            zone = state.zones[name]
            scan = self._scans.get(name)
            is_outdated = scan is not None and scan.ends is None and scan.digest != zone.digest
            if scan is None or (is_outdated and now_s - scan.started_s >= RESCAN_S):
                former_name = scan.first[1] if scan is not None and scan.first else None
                scan = self._scans[name] = _Scan(zone.digest, now_s, _iter_ends(zone), former_name=former_name)
            if scan.ends is None:
                continue
            ends = list(islice(scan.ends, left))
            candidates = [(end_s, owner) for end_s, owner in ends if end_s is not None]
            scan.first = min([*candidates, *filter(None, [scan.first])], default=None)
            left -= len(ends)
            if not left:
                return  # the next call continues this scan
            scan.ends = scan.former_name = None


def find_record_faults(checks: ZoneChecks, state: State, now_s: int) -> Iterator[Fault]:
    """Report records that make resolvers refuse a zone, even if the zone is signed elsewhere."""
    findings = checks.findings(state)
    for zone, parent in findings.undelegated:
        text = f"resolvers refuse {format_name(zone)}: the signed zone {format_name(parent)} has no NS records for it"
        yield Fault("not_delegated", "critical", text, format_name(zone))
    for zone, parent in findings.wrong_ds:
        text = f"no DS of {format_name(zone)} in the zone {format_name(parent)} matches its key-signing key"
        advice = "unless another provider signs that zone, correct or delete the DS"
        if state.zones[parent].is_signed:
            text += f": resolvers refuse it; {advice}"
            yield Fault("ds_mismatch", "critical", text, format_name(zone))
        else:
            text += f": resolvers will refuse it once {format_name(parent)} is signed; {advice}"
            yield Fault("ds_mismatch", "warning", text, format_name(zone))
    for zone, reason in findings.unusable_nsec3.items():
        text = f"resolvers refuse the negative and wildcard responses of {format_name(zone)}: {reason}"
        yield Fault("nsec3_too_expensive", "critical", text, format_name(zone))
    for zone, types in findings.marked_deleted.items():
        text = f"{format_name(zone)} {' and '.join(map(type_to_text, types))} {MARKED_DELETED_TEXT}"
        yield Fault("apex_deleted", "warning", text, format_name(zone))
    for zone, end_s in checks.signature_ends(state):
        is_secondary = zone in state.secondary_zones
        left_s = end_s - now_s
        limit_s = SECONDARY_SIGNATURE_S if is_secondary else SIGNATURE_DAYS * DAY_S
        if left_s >= limit_s:
            continue
        when = f"{'expire' if left_s > 0 else 'expired'} at {datetime.fromtimestamp(end_s, UTC):%Y-%m-%dT%H:%M:%SZ}"
        advice = (
            "its primary must sign it again"
            if is_secondary
            else "import it with new signatures, or import its key"
        )
        text = f"signatures of {format_name(zone)} {when} and this cluster does not renew them; {advice}"
        is_close = left_s < (limit_s // 4 if is_secondary else 3 * DAY_S)
        yield Fault("foreign_signatures_end", "critical" if is_close else "warning", text, format_name(zone))


def _find(state: State) -> ZoneFindings:
    findings = ZoneFindings(
        undelegated=[], wrong_ds=[], signed_elsewhere={}, unusable_nsec3={}, marked_deleted={}
    )
    for name, zone in state.zones.items():
        if not is_served(state, name):
            continue

        if name not in state.signing and (end_s := _first_end_s(zone, name)) is not None:
            findings.signed_elsewhere[name] = end_s
        if reason := _nsec3_problem(zone):
            findings.unusable_nsec3[name] = reason
        for type_ in (SOA, NS):
            if (rrset := zone.get(name, type_)) is not None and rrset.is_marked_deleted:
                findings.marked_deleted.setdefault(name, []).append(type_)

        parent = parent_zone(state, name)
        if parent is None:
            continue
        if parent.get(name, NS) is None and (parent.name in state.signing or parent.is_signed):
            # The parent's NSEC records deny the names, although this cluster answers for both zones.
            findings.undelegated.append((name, parent.name))
        elif (ds := parent.get(name, DS)) is not None and not ds.disabled and matches_no_key(zone, ds.rdatas):
            findings.wrong_ds.append((name, parent.name))
    return findings


def _nsec3_problem(zone: Zone) -> str | None:
    parameters = zone.get(zone.name, NSEC3PARAM)
    if parameters is None or parameters.disabled or read_parameters(parameters) is not None:
        return None
    return hashing_problem(parameters.rdatas[0])


def _iter_ends(zone: Zone) -> Iterator[tuple[int | None, Name]]:
    for name in zone.nodes:
        yield _first_end_s(zone, name), name


def _first_end_s(zone: Zone, name: Name) -> int | None:
    """Return the Unix time at which an RRset of a name loses its last signature; None without signatures."""
    signatures = zone.get(name, RRSIG)
    if signatures is None or signatures.disabled:
        return None
    by_type: dict[bytes, int] = {}
    for rdata in signatures.rdatas:  # RFC 4034 section 3.1
        covered = rdata[:2]
        end_s = int.from_bytes(rdata[8:12], "big")
        # An RRset is valid as long as any of its signatures is, so the latest one of each type counts.
        by_type[covered] = max(end_s, by_type.get(covered, 0))
    return min(by_type.values(), default=None)
