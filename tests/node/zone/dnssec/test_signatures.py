"""A signed zone is good if a resolver that validates accepts its records and its denials."""

from collections.abc import Callable

import dns.dnssec
import dns.zone
import pytest
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key

from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset, SignZone
from node.zone.check import check_zone
from node.zone.dnssec.signer import hashed_owner
from node.zone.files.zone_file import parse
from node.zone.name import from_text
from node.zone.rrset import DNSKEY, NSEC, NSEC3, RRSIG, A, RRset, make_rrset
from tests.support.state.commands import accept
from tests.support.state.machine import ZONE
from tests.support.state.signing import KEY, TIME_S, SigningCluster
from tests.support.zone.valid_zone import GOOD, ORIGIN

NOW_S = 1_800_000_000
DAY_S = 86_400
MAIL = from_text("mail.example.com")


@pytest.fixture(name="signed", scope="module")
def _signed() -> list[RRset]:
    """Return a zone that is signed for 30 days."""
    zone = dns.zone.from_text(f"$TTL 300\n{GOOD}", "example.com.", relativize=False)
    key = generate_private_key(SECP256R1())
    keys = [(key, dns.dnssec.make_dnskey(key.public_key(), 13, 257))]
    dns.dnssec.sign_zone(zone, keys=keys, inception=NOW_S - DAY_S, expiration=NOW_S + 30 * DAY_S)
    return list(parse(zone.to_text(), ORIGIN, 300).rrsets)


def found(rrsets: list[RRset], now_s: int = NOW_S, **options: int) -> list[str]:
    return [str(each) for each in check_zone(rrsets, ORIGIN, now_s=now_s, **options)]


def without(rrsets: list[RRset], *keys: tuple[object, int]) -> list[RRset]:
    return [each for each in rrsets if (each.name, each.type) not in keys]


def test_a_signed_zone_has_no_findings(signed: list[RRset]) -> None:
    """Glue and delegations have no signatures, and need none."""
    assert found(signed) == []


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (
            lambda z: [*without(z, (MAIL, A)), make_rrset(MAIL, A, 300, [bytes(4)])],
            "mail.example.com. A: its signature by",
        ),
        (lambda z: without(z, (MAIL, RRSIG)), "mail.example.com. A: it has no signature"),
        (lambda z: without(z, (ORIGIN, DNSKEY)), "example.com. DNSKEY: there is none"),
        (lambda z: without(z, (MAIL, NSEC)), "mail.example.com. NSEC: there is none"),
        (
            lambda z: without(z, (MAIL, A)),
            "mail.example.com. NSEC: it lists A RRSIG NSEC, and the name has RRSIG NSEC",
        ),
        (
            lambda z: [*z, make_rrset(from_text("a.example.com"), A, 300, [bytes(4)])],
            "_sip._tcp.example.com. NSEC: it leads to at.example.com. and not to the next name, a.example.com.",
        ),
    ],
)
def test_what_breaks_a_signed_zone_is_found(
    signed: list[RRset], change: Callable[[list[RRset]], list[RRset]], expected: str
) -> None:
    """Each record that was changed, added or lost after signing is an error."""
    assert any(each.startswith(f"error: {expected}") for each in found(change(signed)))


def test_times_of_signatures(signed: list[RRset]) -> None:
    """A warning comes three days before the end, an error with it; both are one finding for the whole zone."""
    assert [each.partition(":")[0] for each in found(signed, NOW_S + 28 * DAY_S)] == ["warning"]
    ended = found(signed, NOW_S + 31 * DAY_S)
    assert len(ended) == 1
    assert "its signature expired on 2027-02-14 08:00 UTC, and those of" in ended[0]
    assert "is not valid before" in found(signed, NOW_S - 2 * DAY_S)[0]


def test_the_work_is_bounded(signed: list[RRset]) -> None:
    """Whoever has little time verifies some signatures, those of the apex first, and says so."""
    assert found(signed, signatures_max=5) == [
        "warning: example.com.: only the first 5 signatures were verified"
    ]


def test_keys_with_the_same_tag_are_bounded(signed: list[RRset], monkeypatch: pytest.MonkeyPatch) -> None:
    """A zone made for it must not cost the product of its keys and signatures (CVE-2023-50387)."""
    tried = []
    verify = dns.dnssec._validate_signature  # type: ignore[attr-defined]
    monkeypatch.setattr(dns.dnssec, "_validate_signature", lambda *each: tried.append(each) or verify(*each))
    by_key = {(each.name, each.type): each for each in signed}
    keys = by_key[ORIGIN, DNSKEY]
    signatures = by_key[MAIL, RRSIG]
    key = keys.rdatas[0]
    # The tag is a sum of 16-bit words: it stays the same when they change places.
    alike = [key[:4] + key[4 + at : 6 + at] + key[4 : 4 + at] + key[6 + at :] for at in range(0, 60, 2)]
    forged = [each[:-1] + bytes((octet,)) for each in signatures.rdatas for octet in range(30)]
    by_key[ORIGIN, DNSKEY] = make_rrset(ORIGIN, DNSKEY, keys.ttl, alike)
    by_key[MAIL, RRSIG] = make_rrset(MAIL, RRSIG, signatures.ttl, forged)
    found(list(by_key.values()))
    assert 8 * 4 * len(signed) > len(tried) > 0
    at_mail = [each for each in tried if each[0][-1] < 30 and each[0][:-1] == forged[0][-64:-1]]
    assert 32 >= len(at_mail) > 0


def test_name_may_have_records_beside_an_nsec3() -> None:
    """RFC 5155 section 7.2.8 expects such names."""
    cluster = SigningCluster()
    owner = hashed_owner(ZONE, ZONE, 0, b"")
    assert owner is not None
    accept(cluster, ChangeZone(ZONE, (PutRRset(make_rrset(owner, A, 300, [bytes(4)])),)))
    accept(cluster, SignZone(ZONE, KEY, TIME_S, nsec3=True))
    zone = cluster.state.zones[ZONE]
    assert zone.get(owner, NSEC3) is not None
    findings = check_zone(zone.iter_rrsets(), ZONE, now_s=TIME_S)
    assert [str(finding) for finding in findings if finding.type == NSEC3] == []
