"""The keys of a zone that moves here: choose its KSK and ZSK, and keep the old server's keys published."""

from collections.abc import Sequence
from typing import NamedTuple

from node.imports.errors import ImportRefused
from node.state.apply.signing import find_own_rrset
from node.state.draft import KEY_TTL
from node.state.state import State, ZoneSigning
from node.zone.dnssec.key_algorithms import BadKey
from node.zone.dnssec.keys import KSK_FLAGS, Keyring, ZoneKey, key_tag
from node.zone.dnssec.signer import SIGNING_TYPES, has_signed
from node.zone.name import Name, format_name
from node.zone.rrset import DNSKEY, NSEC3, RRSIG, SIGNING_STATE, SOA, RRset, make_rrset, rrsets_at
from node.zone.zone import Zone


class GivenKey(NamedTuple):
    """The texts of a key to import. ``name`` is for messages, and ``public_key`` may be empty."""

    name: str
    private_key: str
    public_key: str


class ChosenKeys(NamedTuple):
    """The imported keys that will sign a zone."""

    ksk: ZoneKey
    zsk: ZoneKey | None
    warnings: list[str]


def choose_keys(keyring: Keyring, zone: Zone, files: Sequence[GivenKey]) -> ChosenKeys:
    """Read the files, and choose the keys that sign the zone now. Raises ``ImportRefused`` and ``CannotSign``.

    The directory of a server often has former and future keys, too. Checking RSA keys can take seconds.
    """
    published = zone.get(zone.name, DNSKEY) if zone.is_signed else None
    dnskeys = published.rdatas if published else ()

    names: dict[ZoneKey, str] = {}
    for file in files:
        try:
            key = keyring.import_key(zone.name, file.private_key, file.public_key, dnskeys)
        except BadKey as error:
            raise ImportRefused(
                "invalid", f"{file.name} cannot sign {format_name(zone.name)}: {error}"
            ) from None
        names[key] = file.name

    ksks = [key for key in names if key.flags == KSK_FLAGS and _is_signing(zone, key, DNSKEY)]
    zsks = [key for key in names if key.flags != KSK_FLAGS and _is_signing(zone, key, SOA)]
    if len(ksks) > 1:
        hint = "give only the KSK that the DS of the parent zone names"
        if not zone.is_signed:
            hint += ", or first import the signed zone, which shows the role of each key"
        raise ImportRefused(
            "invalid", f"{' and '.join(names[key] for key in ksks)} could each be the KSK", hint
        )

    if not ksks:
        # Some zones have only a key without the flag of a KSK. In any other zone, applying refuses this key and
        # names the right one.
        ksks = zsks[:1] or [next(iter(names))]
        zsks = []
    ksk = ksks[0]
    zsk = zsks[0] if zsks else None

    warnings = [
        f"{name} is not imported: the key {key.tag} is not needed to sign {format_name(zone.name)}"
        for key, name in names.items()
        if key not in (ksk, zsk)
    ]
    warnings += [
        f"the zone has another KSK, {key_tag(dnskey)}; "
        f"before you switch, check that the parent zone has a DS for {ksk.tag}"
        for dnskey in dnskeys
        if int.from_bytes(dnskey[:2]) == KSK_FLAGS and dnskey != ksk.dnskey
    ]
    return ChosenKeys(ksk, zsk, warnings)


def require_one_nsec3_chain(zone: Zone) -> None:
    """Raise ``ImportRefused`` if the NSEC3 records differ in their settings.

    BIND builds a new chain before it publishes its NSEC3PARAM, and removes the old one afterwards. The signer
    would link the records of both chains. This function reads all records, so it is too slow to call while a
    log entry is applied.
    """
    first_owners: dict[bytes, Name] = {}
    for owner in zone.nsec3_owners:
        denial = zone.get(owner, NSEC3)
        for rdata in denial.rdatas if denial else ():
            # Algorithm, iterations and salt. The flags between them may differ (RFC 5155 section 6).
            first_owners.setdefault(rdata[:1] + rdata[2 : 5 + rdata[4]], owner)
        if len(first_owners) > 1:
            first, second, *_ = map(format_name, first_owners.values())
            detail = (
                f"the NSEC3 record {first} has other settings than {second},"
                " which happens while a chain is being replaced"
            )
            raise ImportRefused(
                "conflict", detail, "let the old server finish that change, then import the zone again"
            )


def opt_out_flags(zone: Zone) -> set[bool]:
    """Return the values that the opt-out flag has in the NSEC3 records.

    This function reads all records, so it is too slow to call while a log entry is applied.
    """
    denials = (zone.get(owner, NSEC3) for owner in zone.nsec3_owners)
    return {bool(denial.rdatas[0][1] & 1) for denial in denials if denial is not None}


def _is_signing(zone: Zone, key: ZoneKey, type_: int) -> bool:
    """Return whether the key has signed this RRset of the apex. In an unsigned zone, any key will do."""
    rrset = zone.get(zone.name, type_)
    return not zone.is_signed or (rrset is not None and has_signed(key, rrset, zone.get(zone.name, RRSIG)))


def without_signatures(
    state: State, apex: Name, rrsets: tuple[RRset, ...]
) -> tuple[tuple[RRset, ...], list[str]]:
    """Remove another signer's records from the file of a zone that the cluster signs; also return warnings.

    The keys of the old server stay published: as long as it answers, resolvers need them for its signatures.
    """
    signing = state.signing[apex]
    zone = state.zones[apex]
    at_apex = rrsets_at(rrsets, apex)
    keys = at_apex.get(DNSKEY)

    warnings: list[str] = []
    if any(rrset.type == RRSIG for rrset in rrsets):
        rrsets, warnings = _without_signing_records(rrsets, at_apex.get(SIGNING_STATE))
    elif keys is not None or not signing.is_imported:
        return rrsets, []

    present = find_own_rrset(state, zone, apex, DNSKEY)
    others = set(present.rdatas if present else ())
    if keys is not None and _is_signed_by_own_ksk(signing, keys, at_apex.get(RRSIG)):
        if signing.step != "signing":  # until then, the zone has signatures of the present ones
            others.clear()
        usable, key_warnings = _find_usable_keys(signing, keys)
        others |= usable
        warnings += key_warnings
    elif keys is not None:
        warnings.append("warning: the file's keys are left out: the zone's key has not signed them")

    if others:
        rrsets = (*rrsets, make_rrset(apex, DNSKEY, KEY_TTL, sorted(others)))
    return rrsets, warnings


def _without_signing_records(
    rrsets: tuple[RRset, ...], bind_state: RRset | None
) -> tuple[tuple[RRset, ...], list[str]]:
    kept = tuple(rrset for rrset in rrsets if rrset.type not in SIGNING_TYPES and rrset is not bind_state)
    warnings = ["warning: the file's signatures are left out: this cluster signs the zone"]
    if bind_state is not None:
        warnings.append("warning: BIND's signing state records (TYPE65534) are left out")
    return kept, warnings


def _is_signed_by_own_ksk(signing: ZoneSigning, keys: RRset, signatures: RRset | None) -> bool:
    """Return whether the zone's KSK has signed the keys in a file. Only that shows that they are not a stranger's."""
    return any(has_signed(key, keys, signatures) for key in signing.published_keys if key in signing.ksks)


def _find_usable_keys(signing: ZoneSigning, keys: RRset) -> tuple[set[bytes], list[str]]:
    """Return the old server's keys that can be published beside ours, and warnings."""
    # Strict resolvers want signatures for each algorithm of the DNSKEY records (RFC 4035 section 2.2).
    algorithms = {key.algorithm for key in signing.published_keys}
    usable = {dnskey for dnskey in keys.rdatas if dnskey[3] in algorithms}

    warnings = []
    if len(usable) < len(keys.rdatas):
        warnings.append(
            "warning: the old server is changing its algorithm, and its keys for the other algorithm are left out; "
            "stop that roll-over before the DS changes"
        )
    if signing.has_zsk and signing.keys[0].dnskey not in keys.rdatas:
        warnings.append(
            f"warning: the old server no longer publishes the ZSK {signing.keys[0].tag}, which signs the zone here; "
            "publish it there again, or resolvers that ask both servers reject answers"
        )
    return usable - {key.dnskey for key in signing.keys}, warnings
