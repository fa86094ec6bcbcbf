"""Decides when a certificate is renewed, and which dates and hosts its successor gets. It does no I/O.

A renewal keeps the key. So it replaces one file, and no crash can leave a certificate beside the wrong key.
"""

import datetime as dt
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from cryptography import x509

from node.certificates.authority import LIFETIME_DAYS, CertificateError
from node.certificates.issuing import Validity, certify_node, certify_server
from node.state.state import State
from node.util.addresses import certified_hosts
from raft.consensus.clocks import AGREEMENT_S
from raft.identity import NodeIdentity, Role
from raft.network.certificates import KeyPair, read_identity
from raft.status import RaftStatus

RENEW_DAYS: Final = 60
"""A certificate is renewed when it has fewer days left."""
_LIFETIME: Final = dt.timedelta(days=LIFETIME_DAYS)
_SPAN_MAX: Final = 2 * _LIFETIME + dt.timedelta(days=1)
"""A regular renewal is valid for a lifetime before and after the day of its issue, and no longer."""


@dataclass(frozen=True, slots=True)
class ClusterTime:
    """The time of the cluster, as far as this node knows it."""

    now: dt.datetime
    is_confirmed: bool
    """Whether a majority of the voters and at least one other node agree, or there is no other node."""
    readings: tuple[dt.datetime, ...] = ()
    """Without an agreed time, what the clocks of this node and of the voters show. Any of them may be right."""

    @classmethod
    def of(cls, status: RaftStatus) -> "ClusterTime":
        """Return the time now."""
        offsets_s = [offset_s for name, offset_s in status.clock.offsets_s.items() if name != status.node]
        has_witness = len(status.members) == 1 or any(abs(offset_s) <= AGREEMENT_S for offset_s in offsets_s)
        now = dt.datetime.fromtimestamp(status.clock.now_ms() / 1000, dt.UTC)
        if status.clock.is_agreed:
            return cls(now, has_witness)
        # If the machine was suspended for 100 days, the last agreed time is 100 days behind, and only the
        # machine's own clock shows that.
        readings = tuple(
            now + dt.timedelta(seconds=offset_s)
            for name, offset_s in status.clock.offsets_s.items()
            if name == status.node or name in status.voters
        )
        return cls(now, is_confirmed=False, readings=readings)

    @property
    def possible(self) -> tuple[dt.datetime, ...]:
        """All candidates for the current time."""
        return (self.now, *self.readings)


def suits(certificate: x509.Certificate, now: dt.datetime) -> bool:
    """Return whether a certificate is valid at a time, and for ``RENEW_DAYS`` after it."""
    return (
        certificate.not_valid_before_utc
        <= now
        <= certificate.not_valid_after_utc - dt.timedelta(days=RENEW_DAYS)
    )


def is_due(certificate: x509.Certificate, time: ClusterTime) -> bool:
    """Return whether a certificate must be renewed because of its validity period."""
    begins = certificate.not_valid_before_utc
    ends = certificate.not_valid_after_utc
    if not all(suits(certificate, now) for now in time.possible):
        return True
    return time.is_confirmed and ends - begins > _SPAN_MAX


def next_validity(certificate: x509.Certificate, time: ClusterTime) -> Validity:
    """Return the dates for the successor of a certificate."""
    begins = certificate.not_valid_before_utc
    ends = certificate.not_valid_after_utc
    if time.is_confirmed:
        fresh = Validity.starting(time.now, LIFETIME_DAYS)
        # It reaches back, so that a node whose clock is some days behind accepts it as it did the present one.
        return Validity(min(fresh.begins, max(begins, time.now - _LIFETIME)), fresh.ends)
    # This clock may be wrong, so the period only grows: every node that accepts the present certificate also
    # accepts the new one. If the clock says 2040, the certificate is valid from its present start to 2040,
    # until the time is confirmed.
    first, last = (Validity.starting(choose(time.possible), LIFETIME_DAYS) for choose in (min, max))
    return Validity(min(begins, first.begins), max(ends, last.ends))


def member_hosts(state: State) -> dict[str, list[str]]:
    """Return the hosts that administrators gave to each member. Addresses that a node announces do not count."""
    members = [(member, "voter") for member in state.members]
    members += [(learner.member, learner.role) for learner in state.learners]
    return {
        member.name: certified_hosts(member.name, role, member.raft, member.api) for member, role in members
    }


def next_hosts(
    present: Sequence[str], own: Sequence[str], by_member: Mapping[str, Collection[str]]
) -> set[str]:
    """Return the hosts for the successor of an API certificate: ``own``, and present ones that no member has."""
    taken = {host for hosts in by_member.values() for host in hosts}
    return {*own, *(host for host in present if host not in taken)}


def identity_in(certificate: x509.Certificate) -> NodeIdentity | None:
    """Return the identity in a Raft certificate; None for an API certificate."""
    try:
        return read_identity(certificate)
    except ValueError:
        return None


def issue_successor(
    authority: KeyPair,
    certificate: x509.Certificate,
    node: str,
    role: Role,
    hosts: Collection[str],
    time: ClusterTime,
) -> bytes:
    """Return a certificate for the same key, in PEM. Raises ``CertificateError``.

    Only an API certificate gets ``role`` and ``hosts``.
    """
    identity = identity_in(certificate)
    key = certificate.public_key()
    validity = next_validity(certificate, time)
    if identity is not None:
        return certify_node(authority, identity, key, validity)
    try:
        return certify_server(authority, node, sorted(hosts), key, validity, role)
    except ValueError as error:
        raise CertificateError(f"cannot create a certificate for {', '.join(sorted(hosts))}: {error}") from None
