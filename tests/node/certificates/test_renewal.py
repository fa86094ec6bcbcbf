"""The dates and hosts of renewed certificates, and what a replica can ask for."""

import asyncio
import datetime as dt
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from node.certificates.authority import CertificateError
from node.certificates.files import CertificateFiles, read_certificates
from node.certificates.issuing import (
    create_ca,
    create_key,
    hosts_in,
    issue,
    issue_server_certificate,
    role_in,
    signing_request,
)
from node.certificates.renewer import RenewalSettings, Renewer
from node.certificates.replicas import check_membership, proven_certificate, renew_for_replica
from node.certificates.rules import ClusterTime, is_due, issue_successor
from node.state.model.command import Member
from node.state.state import Learner, State
from raft.consensus.clocks import ClockStatus
from raft.identity import NodeIdentity
from raft.membership import Membership, MembershipChange, RaftMember, apply_change
from raft.network.certificates import KeyPair, key_id
from raft.network.tls import fingerprint
from raft.settings import TlsFiles
from raft.status import RaftStatus

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)
CA = create_ca("lab")
VOTER = NodeIdentity("lab", "ns1", "voter")
REPLICA = NodeIdentity("lab", "r1", "replica")
STATE = State(
    members=(Member("ns1", "192.0.2.1:7300"),),
    learners=(Learner(Member("r1", "192.0.2.9:7300", "https://r1.example.net:7380"), "replica"),),
)
MEMBERS = (RaftMember("ns1", "192.0.2.1:7300", "voter"), RaftMember("r1", "192.0.2.9:7300", "replica"))
STATUS = RaftStatus("ns1", "leader", "ns1", 1, 1, 1, 1, 0, 0, True, True, ("ns1",), (), members=MEMBERS)


def day(number: int) -> dt.datetime:
    return NOW + dt.timedelta(days=number)


def parse(content: bytes) -> x509.Certificate:
    return x509.load_pem_x509_certificate(content)


def request_of(pair: KeyPair, hosts: tuple[str, ...] = ()) -> bytes:
    key: Any = load_pem_private_key(pair.key, password=None)
    return signing_request(key, "ns1", hosts)


def test_renewals_over_years_keep_two_months_left() -> None:
    certificate = parse(issue(CA, VOTER, days=90, now=lambda: NOW).certificate)
    renewals = 0
    for number in range(1000):
        time = ClusterTime(day(number), is_confirmed=True)
        if is_due(certificate, time):
            certificate = parse(issue_successor(CA, certificate, "ns1", "voter", (), time))
            renewals = renewals + 1
        assert day(number - 121) < certificate.not_valid_before_utc < day(number)
        assert day(number + 60) <= certificate.not_valid_after_utc <= day(number + 90)
    assert renewals == 32


@pytest.mark.parametrize("clock_days", [-15_000, -100, 70, 5_000])
def test_wrong_clock_only_extends_a_certificate(clock_days: int) -> None:
    present = parse(issue(CA, VOTER, days=90, now=lambda: NOW).certificate)
    wrong = ClusterTime(day(clock_days), is_confirmed=False)
    assert is_due(present, wrong)
    extended = parse(issue_successor(CA, present, "ns1", "voter", (), wrong))
    assert extended.not_valid_before_utc <= present.not_valid_before_utc
    assert extended.not_valid_after_utc >= present.not_valid_after_utc
    assert not is_due(extended, wrong)
    assert (clock_days != 70) == is_due(extended, ClusterTime(NOW, is_confirmed=True))


@pytest.mark.parametrize(
    ("clock", "is_confirmed"),
    [
        (ClockStatus(offsets_s={"ns1": 0, "r1": 2}), True),
        (ClockStatus(offsets_s={"ns1": 0, "r1": 9000}), False),
        (ClockStatus(offsets_s={"ns1": 0}), False),
        (ClockStatus(is_agreed=False, offsets_s={"ns1": 0, "r1": 2}), False),
    ],
)
def test_another_node_must_confirm_the_time(clock: ClockStatus, is_confirmed: bool) -> None:
    assert ClusterTime.of(replace(STATUS, clock=clock)).is_confirmed == is_confirmed


@pytest.mark.parametrize("name", ["ns1", "ns2"])
def test_without_agreement_a_certificate_covers_the_clock_of_each_voter(name: str) -> None:
    clock = ClockStatus(is_agreed=False, offsets_s={name: 100 * 86_400, "r1": 900 * 86_400})
    time = ClusterTime.of(replace(STATUS, voters=("ns1", "ns2"), clock=clock))
    present = parse(issue(CA, VOTER, days=90).certificate)
    assert is_due(present, time)
    extended = parse(issue_successor(CA, present, "ns1", "voter", (), time))
    assert extended.not_valid_before_utc < NOW
    assert day(189) < extended.not_valid_after_utc < day(191)
    assert not is_due(extended, time)


def test_replica_gets_only_its_own_hosts() -> None:
    pair = issue_server_certificate(
        CA, "r1", ["192.0.2.1", "extra.example.net"], days=90, now=lambda: day(-200)
    )
    request = request_of(pair, ("ns1", "192.0.2.1", "bank.example"))
    present = proven_certificate(CA, REPLICA, pair.certificate, request, frozenset())
    renewed = parse(renew_for_replica(CA, present, "r1", STATE, ClusterTime(NOW, is_confirmed=True)))
    assert set(hosts_in(renewed)) == {"192.0.2.9", "r1.example.net", "extra.example.net"}
    assert role_in(renewed) == "replica"
    assert renewed.public_key() == present.public_key()


@pytest.mark.parametrize(
    ("pair", "reason"),
    [
        (issue(create_ca("lab"), REPLICA), "not from the present CA"),
        (issue(CA, replace(REPLICA, role="voter")), "does not belong"),
        (issue(CA, replace(REPLICA, cluster="other")), "does not belong"),
        (issue(CA, replace(REPLICA, node="r2")), "does not belong"),
        (issue_server_certificate(CA, "ns1", ["r1"]), "does not belong"),
        (replace(issue(CA, REPLICA), key=issue(CA, REPLICA).key), "not for the key"),
        (replace(issue(CA, REPLICA), certificate=b"junk"), "not valid PEM"),
    ],
)
def test_request_without_proof_is_refused(pair: KeyPair, reason: str) -> None:
    with pytest.raises(CertificateError, match=reason):
        proven_certificate(CA, REPLICA, pair.certificate, request_of(pair), frozenset())


def test_revoked_certificate_is_not_renewed() -> None:
    pair = issue(CA, REPLICA)
    revoked = frozenset({fingerprint(parse(pair.certificate))})
    with pytest.raises(CertificateError, match="revoked"):
        proven_certificate(CA, REPLICA, pair.certificate, signing_request(create_key(), "r1"), revoked)


def renew_voter(folder: Path, ca: KeyPair, api: KeyPair) -> x509.Certificate:
    """Let a voter look at its files once, and return its API certificate afterwards."""
    for name, pair in (("ca", ca), ("raft", issue(ca, VOTER, days=90)), ("api", api)):
        (folder / f"{name}.pem").write_bytes(pair.certificate)
        (folder / f"{name}.key").write_bytes(pair.key)
    raft = TlsFiles(folder / "ca.pem", folder / "raft.pem", folder / "raft.key")
    files = CertificateFiles(folder / "api.pem", folder / "api.key")
    settings = RenewalSettings(VOTER, raft, folder / "ca.key", files, ("ns1", "new.example.net"))
    asyncio.run(Renewer(settings, lambda: STATE, lambda: STATUS, dict).renew_due())
    return read_certificates(files.cert)[0]


def test_voter_follows_its_addresses_and_keeps_its_key(tmp_path: Path) -> None:
    api = issue_server_certificate(CA, "ns1", ["192.0.2.9"], days=90)
    renewed = renew_voter(tmp_path, CA, api)
    assert set(hosts_in(renewed)) == {"ns1", "new.example.net", "192.0.2.1"}
    assert parse(api.certificate).public_key() == renewed.public_key()
    assert api.key == (tmp_path / "api.key").read_bytes()


def test_voter_adds_its_role(tmp_path: Path) -> None:
    api = issue_server_certificate(CA, "ns1", ["ns1", "new.example.net", "192.0.2.1"], days=90)
    assert role_in(renew_voter(tmp_path, CA, api)) == "voter"


def test_certificate_of_another_ca_stays(tmp_path: Path) -> None:
    api = issue_server_certificate(create_ca("public"), "ns1", ["ns1.example.net"], days=5)
    assert parse(api.certificate) == renew_voter(tmp_path, CA, api)


def test_replaced_replica_renews_nothing_before_the_new_one_connects() -> None:
    old, new = (parse(issue(CA, REPLICA).certificate) for _ in range(2))
    members = (RaftMember("r1", "192.0.2.9:7300", "replica", "known", (key_id(old.public_key()),)),)
    change = MembershipChange("replace", "r1", key_id=key_id(new.public_key()))
    membership = apply_change(Membership("c", members), change)
    status = replace(STATUS, members=membership.members, committed=membership)
    check_membership(status, "r1", "", new)
    with pytest.raises(CertificateError, match="another machine has replaced r1"):
        check_membership(status, "r1", "known", old)
