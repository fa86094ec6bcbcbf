"""The cluster signs zones: each change leaves a valid zone, and keys are replaced in steps."""

import base64
import random

import dns.dnssec
import dns.zone
import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.push.desired_rrsets import desired_rrsets
from node.state import snapshot
from node.state.apply.push_targets import TARGET
from node.state.apply.signing import DELEGATIONS_MAX, SIGNED_NAMES_MAX, own_rrset, signing_work
from node.state.changes.audit_log import find_entry
from node.state.changes.plan import DesiredState, make_plan
from node.state.changes.undo import plan_undo
from node.state.draft import CHANGED_NAMES_MAX
from node.state.model.command import (
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    DeleteZone,
    Entry,
    ExpireLeases,
    HealthVote,
    LeasePeriod,
    PutService,
    PutZone,
    StageImport,
    ZoneSettings,
    encode,
)
from node.state.model.command_types import (
    Change,
    DeleteRRset,
    KeepSignatures,
    LeaseRequest,
    NoteDs,
    PutRRset,
    RollKey,
    SignZone,
    Target,
    UnsignZone,
)
from node.state.state import Accepted, Refused
from node.zone.dnssec.key_algorithms import ED25519
from node.zone.dnssec.keys import CannotSign, Keyring
from node.zone.dnssec.signer import RENEWAL_S
from node.zone.files.zone_file import parse
from node.zone.lease import SUBTREE, LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import ANY, CDNSKEY, CDS, DNSKEY, DS, GENERATED_TYPES, NS, NSEC3PARAM, RRSIG, SOA, A
from node.zone.zone import new_zone
from tests.support.state import machine
from tests.support.state.commands import accept, refusal
from tests.support.state.machine import SETTINGS, WWW, ZONE, rrset
from tests.support.state.restore import restore
from tests.support.state.signing import (
    DAY_S,
    KEY,
    KEYRING,
    NEW_KEY,
    TIME_S,
    SigningCluster,
    findings,
    many,
    signed,
)


@pytest.mark.parametrize("nsec3", [False, True])
@pytest.mark.parametrize("ttl", [7200, 9 * DAY_S])
def test_the_ds_waits_until_resolvers_have_forgotten_unsigned_answers(nsec3: bool, ttl: int) -> None:
    """With a DS, resolvers would reject cached unsigned answers. The wait is the zone's longest TTL, up to a day."""
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.7", ttl=ttl)),)))
    cluster.do(SignZone(ZONE, KEY, TIME_S, nsec3))
    end_s = TIME_S + min(ttl, DAY_S)
    assert cluster.step == "signed"
    assert cluster.state.signing[ZONE].next_s == end_s
    cluster.keep(end_s - 1)
    assert findings(cluster.zone) == []
    assert cluster.zone.get(ZONE, CDS) is None
    cluster.keep(end_s)
    assert cluster.state.signing[ZONE].next_s == 0
    for type_, rdata in ((DNSKEY, KEY.dnskey), (CDS, KEY.ds(ZONE)), (CDNSKEY, KEY.dnskey)):
        found = cluster.zone.get(ZONE, type_)
        assert found is not None
        assert found.rdatas == (rdata,)


@pytest.mark.parametrize("nsec3", [False, True])
def test_a_large_zone_is_signed_in_parts(nsec3: bool) -> None:
    """It is complete when all parts are there, with the changes made meanwhile."""
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, many(SIGNED_NAMES_MAX + 50)))
    cluster.do(SignZone(ZONE, KEY, TIME_S, nsec3))
    assert cluster.step == "signing"
    assert cluster.zone.get(ZONE, CDS) is None
    for number, command in enumerate(signing_work(cluster.state, ZONE, TIME_S + 9)):
        if command is not None:
            cluster.do(ChangeZone(ZONE, (PutRRset(rrset(f"n{number * 99:04}.new", "A", "192.0.2.9")),)))
            assert isinstance(cluster.do(command).result, Accepted)
    assert cluster.step == "signed"
    assert findings(cluster.zone) == []


def test_all_ways_to_change_a_zone_keep_it_valid() -> None:
    """Records, services, settings, imports, backups."""
    cluster = signed()
    endpoints = (Endpoint("192.0.2.1"), Endpoint("192.0.2.2"))
    cluster.do(PutService(Service(fqdn=WWW, zone=ZONE, check=Check("http", 80), endpoints=endpoints)))
    assert cluster.zone.get(WWW, A) is not None
    cluster.do(ChangeZone(ZONE, (DeleteRRset(from_text("host", ZONE), ANY), DeleteRRset(ZONE, ANY))))
    assert findings(cluster.zone) == []
    cluster.do(PutZone(ZONE, msgspec.structs.replace(SETTINGS, refresh_s=9)))
    cluster.do(ChangeZone(ZONE, many(9), serial=cluster.zone.serial + 7))
    assert findings(cluster.zone) == []
    cluster.do(StageImport("x", ZONE, 0, many(20), cluster.zone.serial))
    cluster.do(PutService(Service(fqdn=WWW, zone=ZONE, check=Check("http", 80), endpoints=endpoints[:1])))
    cluster.do(KeepSignatures(ZONE, TIME_S + 5, cluster.state.signing[ZONE].index))
    assert isinstance(cluster.do(CommitImport(ZONE, "x", 1)).result, Accepted)
    assert cluster.zone.get(from_text("n0019", ZONE), A) is not None
    assert findings(cluster.zone) == []


@pytest.mark.parametrize("nsec3", [False, True])
def test_one_entry_signs_a_limited_number_of_names(nsec3: bool) -> None:
    """No heartbeats are sent while it is applied. Names below a removed delegation are signed, too."""
    cluster = signed(nsec3=nsec3)
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns1")),)))
    below = [PutRRset(rrset(f"h{number}.sub", "A", "192.0.2.1")) for number in range(CHANGED_NAMES_MAX)]
    assert isinstance(cluster.do(ChangeZone(ZONE, tuple(below))).result, Accepted)
    delete = ChangeZone(ZONE, (DeleteRRset(from_text("sub", ZONE), NS),))
    singly = tuple(ChangeZone(ZONE, (each,)) for each in many(CHANGED_NAMES_MAX + 1))
    for command in (delete, ChangeZone(ZONE, many(CHANGED_NAMES_MAX + 1)), BatchCommand(singly)):
        before = cluster.state.zones
        result = cluster.do(command).result
        assert isinstance(result, Refused)
        assert f"at most {CHANGED_NAMES_MAX} names at once" in result.detail
        assert "qdns zone import, which replaces the whole zone" in result.hint
        assert cluster.state.zones is before
    cluster.do(ChangeZone(ZONE, tuple(DeleteRRset(each.rrset.name, A) for each in below[:9])))
    assert isinstance(cluster.do(delete).result, Accepted)
    assert findings(cluster.zone) == []
    deep = [PutRRset(rrset(f"{'a.' * 20}n{number}", "A", "192.0.2.1")) for number in range(60)]
    result = cluster.do(ChangeZone(ZONE, tuple(deep))).result
    assert isinstance(result, Refused if nsec3 else Accepted), "NSEC3 also signs the empty non-terminals"


def test_delegations_of_signed_zones_have_no_leases() -> None:
    """When a delegation expires, all names below it need signatures, and an expiry cannot be refused as too large."""
    cluster = signed()
    put = PutRRset(rrset("sub", "NS", "ns1"))
    request = LeaseRequest(LeaseKey(ZONE, put.rrset.name, NS), 60)
    result = cluster.do(ChangeZone(ZONE, (put,), leases=(request,))).result
    assert isinstance(result, Refused)
    assert "cannot be leased in a signed zone" in result.detail
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, (put,), leases=(request,)))
    result = cluster.do(SignZone(ZONE, KEY, TIME_S)).result
    assert isinstance(result, Refused)
    assert "has a lease on sub.example.org. NS" in result.detail
    cluster.do(ChangeZone(ZONE, (put,)))
    assert isinstance(cluster.do(SignZone(ZONE, KEY, TIME_S)).result, Accepted)


def test_a_delegation_may_go_while_the_signatures_are_removed() -> None:
    cluster = signed()
    child = from_text("sub", ZONE)
    cluster.do(ChangeZone(ZONE, many(SIGNED_NAMES_MAX)))
    cluster.do(PutZone(child, SETTINGS))
    delete = ChangeZone(ZONE, (DeleteRRset(child, NS),))
    assert isinstance(cluster.do(delete).result, Refused)
    cluster.do(UnsignZone(ZONE, TIME_S, force=True))
    assert cluster.step == "unsign"
    assert isinstance(cluster.do(delete).result, Accepted)


def test_an_expired_directory_leaves_the_delegation_of_an_own_zone() -> None:
    cluster = signed()
    child = from_text("a.b", ZONE)
    put = PutRRset(rrset("b", "TXT", "x"))
    key = LeaseKey(ZONE, put.rrset.name, SUBTREE)
    cluster.do(PutZone(child, SETTINGS))
    cluster.do(ChangeZone(ZONE, (put,), leases=(LeaseRequest(key, 60),)))
    cluster.do(ExpireLeases((LeasePeriod(key, cluster.state.index),)))
    assert cluster.zone.get(key.name, put.rrset.type) is None
    assert cluster.zone.get(child, NS) is not None
    assert findings(cluster.zone) == []


@pytest.mark.parametrize("nsec3", [False, True])
def test_a_dname_of_the_whole_zone_hides_no_proofs(nsec3: bool) -> None:
    """NSEC3 records are below the DNAME, and are not hidden by it."""
    cluster = signed(nsec3=nsec3)
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("@", "DNAME", "example.net.")),)))
    assert findings(cluster.zone) == []


def test_a_time_in_the_future_does_not_keep_signatures() -> None:
    """A zone that was signed while the clock was far ahead can still be unsigned after the clock is corrected."""
    cluster = signed()
    cluster.do(ChangeZone(ZONE, many(SIGNED_NAMES_MAX)))
    cluster.do(UnsignZone(ZONE, TIME_S, force=True))
    cluster.keep(TIME_S - 999 * DAY_S)
    assert not cluster.zone.is_signed
    assert ZONE not in cluster.state.signing


def test_an_import_from_before_a_new_key_is_refused() -> None:
    """Its copy of the zone has signatures of the old key, which would stay when that key is removed."""
    cluster = signed()
    cluster.do(ChangeZone(ZONE, many(SIGNED_NAMES_MAX)))
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S, emergency=True))
    cluster.do(StageImport("x", ZONE, 0, many(1), cluster.zone.serial))
    cluster.keep(TIME_S + 1)
    assert cluster.step == "retire"
    result = cluster.do(CommitImport(ZONE, "x", 1)).result
    assert isinstance(result, Refused)
    assert "it changed in the meantime" in result.detail


def test_a_key_of_another_zone_is_refused_on_all_nodes() -> None:
    """Also on nodes that have used the key since their start."""
    cluster = signed()
    other = from_text("example.net")
    cluster.do(PutZone(other, SETTINGS))
    result = cluster.do(SignZone(other, KEY, TIME_S)).result
    assert isinstance(result, Refused)
    assert "was not made for this zone" in result.detail


def test_snapshot_and_backup_carry_the_keys() -> None:
    """A restored zone has other serials, so its SOA is signed again."""
    cluster = signed()
    loaded = snapshot.load(list(snapshot.dump(cluster.state)))
    assert snapshot.digest(loaded) == snapshot.digest(cluster.state)
    assert loaded.zones[ZONE].nsec_owners == cluster.zone.nsec_owners
    restored = restore(cluster.state, keyring=KEYRING)
    assert findings(restored.state.zones[ZONE]) == []
    assert restored.state.signing[ZONE].keys == (KEY,)


def test_a_node_without_the_secret_cannot_apply() -> None:
    """It must stop: its zones would differ from those of the other nodes."""
    for keyring in (Keyring(), Keyring(b"another secret of thirty-two byte")):
        with pytest.raises(CannotSign, match="secret"):
            SigningCluster(keyring).do(SignZone(ZONE, KEY, TIME_S))


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (SignZone(ZONE, KEY, TIME_S), "is already signed"),
        (SignZone(from_text("example.net"), KEY, TIME_S), "there is no zone"),
        (RollKey(ZONE, KEY, TIME_S), "the same tag"),
        (RollKey(ZONE, KEYRING.new_key(from_text("example.net")), TIME_S), "was not made for this zone"),
        (RollKey(ZONE, msgspec.structs.replace(KEY, algorithm=3), TIME_S), "algorithm 3 is not supported"),
        (RollKey(ZONE, msgspec.structs.replace(KEY, flags=2**16), TIME_S), "the key has the flags 65536"),
        (RollKey(from_text("example.net"), KEY, TIME_S), "there is no zone example.net"),
        (NoteDs(ZONE, TIME_S, (KEY.tag + 1,), 60), "has no key with the tag"),
        (KeepSignatures(ZONE, 2**32, 3), "`$.command.now_s`"),
        (ChangeZone(ZONE, (PutRRset(rrset("x", "NSEC3PARAM", "1 0 0 -")),)), "these records"),
        (ChangeZone(ZONE, (PutRRset(rrset("*", "NS", "ns1")),)), "a wildcard cannot delegate"),
    ],
)
def test_refusals(command: Command, expected: str) -> None:
    """Bad commands change nothing."""
    cluster = signed()
    before = cluster.state.zones
    result = cluster.do(command).result
    assert isinstance(result, Refused)
    assert expected in result.detail
    assert cluster.state.zones is before


@pytest.mark.parametrize("count", [0, SIGNED_NAMES_MAX])
def test_a_key_is_replaced_in_steps(count: int) -> None:
    """Each answer is valid with any DNSKEY and DS that a resolver may have cached."""
    cluster = signed()
    cluster.do(ChangeZone(ZONE, many(count)))
    cluster.do(NoteDs(ZONE, TIME_S, (KEY.tag,), 3600))
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S))
    now_s = TIME_S
    steps = []
    while not steps or cluster.step != "signed":
        steps.append(cluster.step)
        assert findings(cluster.zone, now_s) == []
        assert len(cluster.zone.get(ZONE, DNSKEY).rdatas) == 2  # type: ignore[union-attr]
        if cluster.step == "replace-ds" and not cluster.state.signing[ZONE].next_s:
            cluster.keep(now_s + DAY_S)
            assert cluster.step == "replace-ds"
            cluster.do(NoteDs(ZONE, now_s + DAY_S, (NEW_KEY.tag,), 3600))
        now_s = max(cluster.state.signing[ZONE].next_s, now_s + DAY_S)
        cluster.keep(now_s)
    assert list(dict.fromkeys(steps)) == ["publish", "replace-ds", "resign", "retire"]
    assert cluster.state.signing[ZONE].keys == (NEW_KEY,)
    assert findings(cluster.zone, now_s) == []


@pytest.mark.parametrize("step", ["publish", "replace-ds", "resign", "retire"])
def test_an_emergency_interrupts_another_roll_over(step: str) -> None:
    """A key may be stolen at any time; the DS of each former key is valid until the new key has signed all."""
    cluster = signed()
    cluster.do(ChangeZone(ZONE, many(SIGNED_NAMES_MAX)))
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S))
    now_s = TIME_S
    while cluster.step != step:
        now_s += DAY_S
        if cluster.step == "replace-ds":
            cluster.do(NoteDs(ZONE, now_s, (NEW_KEY.tag,), 3600))
        due_commands = filter(None, signing_work(cluster.state, ZONE, now_s + DAY_S))
        cluster.do(next(due_commands))  # only one, so that the rollover stops at ``step``
        now_s += DAY_S
    third = KEYRING.new_key(ZONE)
    assert isinstance(cluster.do(RollKey(ZONE, third, now_s)).result, Refused)
    assert isinstance(cluster.do(RollKey(ZONE, third, now_s, emergency=True)).result, Accepted)
    assert isinstance(cluster.do(RollKey(ZONE, KEYRING.new_key(ZONE), now_s, emergency=True)).result, Refused)
    assert findings(cluster.zone, now_s) == []
    while cluster.step != "signed":
        cluster.keep(now_s)
        assert findings(cluster.zone, now_s) == []
    assert cluster.state.signing[ZONE].keys == (third,)


def test_signed_file_during_unsigning_does_not_stop_health_checks() -> None:
    """If the file's signatures were stored, the zone would count as signed elsewhere and become read-only."""
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, many(SIGNED_NAMES_MAX + 1)))
    cluster.do(PutService(machine.service("192.0.2.1", "192.0.2.2")))
    cluster.do(SignZone(ZONE, KEY, TIME_S))
    signatures = cluster.zone.get(ZONE, RRSIG)
    assert signatures is not None
    cluster.do(UnsignZone(ZONE, TIME_S, force=True))
    *removals, end = filter(None, signing_work(cluster.state, ZONE, TIME_S))
    for command in (*removals, ChangeZone(ZONE, (PutRRset(signatures),), serial=99), end):
        assert isinstance(cluster.do(command).result, Accepted)
    assert ZONE not in cluster.state.signing
    vote = HealthVote(WWW, "192.0.2.1", up=False)
    assert isinstance(cluster.do(CastVotes("ns1", (vote,))).result, Accepted)


@pytest.mark.parametrize("is_rolling", [False, True])
def test_unsign_can_be_taken_back(is_rolling: bool) -> None:
    """The present keys stay, because the DS names one of them."""
    cluster = signed()
    cluster.do(NoteDs(ZONE, TIME_S, (KEY.tag,), 3600))
    if is_rolling:
        cluster.do(RollKey(ZONE, NEW_KEY, TIME_S))
    keys = cluster.state.signing[ZONE].keys
    cluster.do(UnsignZone(ZONE, TIME_S))
    assert isinstance(cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), TIME_S)).result, Accepted)
    assert cluster.state.signing[ZONE].keys == keys
    assert findings(cluster.zone) == []
    cluster.keep(TIME_S + DAY_S)
    cluster.keep(TIME_S + 2 * DAY_S)
    assert cluster.step == ("replace-ds" if is_rolling else "signed")
    assert cluster.zone.get(ZONE, CDS).rdatas == (keys[-1].ds(ZONE),)  # type: ignore[union-attr]


def test_an_old_key_stays_when_its_ds_comes_back() -> None:
    """Somebody may write the old DS again; the new key then waits for its DS once more."""
    cluster = signed()
    cluster.do(NoteDs(ZONE, TIME_S, (KEY.tag,), 3600))
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S))
    cluster.keep(TIME_S + DAY_S)
    cluster.do(NoteDs(ZONE, TIME_S + DAY_S, (NEW_KEY.tag,), 3600))
    cluster.keep(TIME_S + 2 * DAY_S)
    cluster.keep(TIME_S + 2 * DAY_S)
    assert cluster.step == "retire"
    cluster.do(NoteDs(ZONE, TIME_S + 2 * DAY_S, (KEY.tag,), 3600))
    cluster.keep(TIME_S + 3 * DAY_S)
    assert cluster.step == "replace-ds"
    assert findings(cluster.zone, TIME_S + 3 * DAY_S) == []


@pytest.mark.parametrize("count", [0, SIGNED_NAMES_MAX])
def test_signing_ends_after_the_ds(count: int) -> None:
    """The delete form of CDS asks the parent zone to remove the DS (RFC 8078)."""
    cluster = signed()
    cluster.do(ChangeZone(ZONE, many(count)))
    cluster.do(NoteDs(ZONE, TIME_S, (KEY.tag,), 3600))
    cluster.do(UnsignZone(ZONE, TIME_S))
    assert cluster.zone.get(ZONE, CDS).rdatas == (bytes(5),)  # type: ignore[union-attr]
    cluster.keep(TIME_S + DAY_S)
    index = cluster.zone.nodes[from_text("host", ZONE)].index
    assert cluster.step == "withdraw-ds"
    cluster.do(NoteDs(ZONE, TIME_S + DAY_S, (), 3600))
    cluster.keep(TIME_S + 2 * DAY_S)
    if count:
        cluster.keep(TIME_S + 2 * DAY_S)
    assert ZONE not in cluster.state.signing
    assert cluster.zone.nodes[from_text("host", ZONE)].index == index, "conditional writes use it"
    types = {each.type for each in cluster.zone.iter_rrsets()}
    assert not types & {*GENERATED_TYPES, DNSKEY, CDS, CDNSKEY, NSEC3PARAM}


def test_signatures_are_renewed_before_they_end() -> None:
    """The leader looks at the zone once an hour; without work the zone keeps its serial."""
    cluster = signed()
    cluster.keep(TIME_S + 3600)
    serial = cluster.zone.serial
    cluster.keep(TIME_S + 7200)
    assert cluster.zone.serial == serial
    margin_s = 4 * DAY_S  # ``findings`` warns three days before a signature expires; one more day to spare
    for day in range(1, 60):
        cluster.keep(TIME_S + day * DAY_S)
        assert findings(cluster.zone, TIME_S + day * DAY_S + RENEWAL_S - margin_s) == []
    assert serial < cluster.zone.serial < serial + 60


def test_a_parent_zone_in_the_cluster_gets_the_ds() -> None:
    """Nothing has to be copied between two zones of one cluster."""
    cluster = signed()
    child = from_text("sub", ZONE)
    key = KEYRING.new_key(child)
    cluster.do(PutZone(child, ZoneSettings((from_text("ns1.example.org"),), from_text("h.example.org"))))
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns1")),)))
    cluster.do(SignZone(child, key, TIME_S))
    assert cluster.zone.get(child, DS) is None
    cluster.keep(TIME_S + DAY_S, child)
    assert cluster.zone.get(child, DS).rdatas == (key.ds(child),)  # type: ignore[union-attr]
    assert cluster.state.signing[child].ds_tags == (key.tag,)
    cluster.do(UnsignZone(child, TIME_S))
    assert cluster.zone.get(child, DS) is None
    cluster.do(UnsignZone(child, TIME_S, force=True))
    cluster.do(SignZone(child, key, TIME_S))
    cluster.keep(TIME_S + DAY_S, child)
    assert cluster.zone.get(child, DS) is not None
    cluster.do(DeleteZone(child))
    assert cluster.zone.get(child, DS) is None
    assert findings(cluster.zone) == []


def test_undo_does_not_bring_back_the_ds_of_an_unsigned_zone() -> None:
    """Resolvers would reject all its names."""
    cluster = SigningCluster()
    child = from_text("sub", ZONE)
    cluster.do(PutZone(child, SETTINGS))
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns1")),)))
    cluster.do(SignZone(child, KEYRING.new_key(child), TIME_S))
    cluster.keep(TIME_S + DAY_S, child)
    assert cluster.zone.get(child, DS) is not None
    index = cluster.do(UnsignZone(child, TIME_S + DAY_S, force=True)).result.index
    entry = find_entry(cluster.state.audit, index)
    assert entry is not None
    assert plan_undo(cluster.state, entry, lambda: None).steps == ()


@pytest.mark.parametrize("is_signed_first", [False, True])
def test_a_signed_zone_delegates_the_other_zones_of_the_cluster(is_signed_first: bool) -> None:
    """Else its NSEC records deny them, and resolvers reject all their names."""
    cluster = signed() if is_signed_first else SigningCluster()
    child = from_text("sub", ZONE)
    cluster.do(PutZone(child, ZoneSettings((from_text("ns9.example.org"),), from_text("h.example.org"))))
    assert (cluster.zone.get(child, NS) is not None) == is_signed_first
    if not is_signed_first:
        cluster.do(SignZone(ZONE, KEY, TIME_S))
    assert cluster.zone.get(child, NS).rdatas == (from_text("ns9.example.org"),)  # type: ignore[union-attr]
    assert findings(cluster.zone) == []


@pytest.mark.parametrize("is_own", [False, True])
def test_the_cluster_s_ns_records_follow_those_of_the_zone_below(is_own: bool) -> None:
    """A delegation that the cluster added (``is_own``) gets the new name servers. A user's delegation does not."""
    cluster = signed()
    child = from_text("sub", ZONE)
    if not is_own:
        cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns8")),)))
    cluster.do(PutZone(child, SETTINGS))
    cluster.do(ChangeZone(child, (PutRRset(rrset("sub", "NS", "ns9")),)))
    expected = from_text("ns9" if is_own else "ns8", ZONE)
    assert cluster.zone.get(child, NS).rdatas == (expected,)  # type: ignore[union-attr]
    assert findings(cluster.zone) == []


@pytest.mark.parametrize("label", ["sub", "x.sub"])
def test_a_signed_zone_keeps_delegating_the_other_zones_of_the_cluster(label: str) -> None:
    """Also a zone that was below another delegation."""
    cluster = signed()
    child = from_text(label, ZONE)
    servers = rrset("sub", "NS", "ns8")
    cluster.do(ChangeZone(ZONE, (PutRRset(servers),)))
    cluster.do(PutZone(child, SETTINGS))
    removal = DeleteRRset(servers.name, NS)
    for change in (
        removal,
        DeleteRRset(servers.name, ANY),
        PutRRset(msgspec.structs.replace(servers, disabled=True)),
    ):
        assert "resolvers would reject" in cluster.do(ChangeZone(ZONE, (change,))).result.detail
    cluster.do(StageImport("i", ZONE, 0, (removal,)))
    assert "resolvers would reject" in cluster.do(CommitImport(ZONE, "i", 1)).result.detail
    assert isinstance(cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns9")),))).result, Accepted)
    assert isinstance(
        cluster.do(BatchCommand((ChangeZone(ZONE, (removal,)), DeleteZone(child)))).result, Accepted
    )


def test_many_missing_delegations_are_refused() -> None:
    """One entry cannot add and sign any number of them."""
    cluster = SigningCluster()
    for number in range(DELEGATIONS_MAX + 1):
        cluster.do(PutZone(from_text(f"sub{number}", ZONE), SETTINGS))
    result = cluster.do(SignZone(ZONE, KEY, TIME_S)).result
    assert isinstance(result, Refused)
    assert f"has no NS records for {DELEGATIONS_MAX + 1} zones" in result.detail
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub0", "NS", "ns1")),)))
    assert isinstance(cluster.do(SignZone(ZONE, KEY, TIME_S)).result, Accepted)
    assert findings(cluster.zone) == []


@pytest.mark.parametrize("is_own", [False, True])
def test_only_the_cluster_s_ns_records_go_with_a_deleted_zone(is_own: bool) -> None:
    """A delegation that the cluster added (``is_own``) would hide records that are later written below it.

    A user's delegation stays, because it may point to the servers to which the zone has moved.
    """
    cluster = signed()
    child = from_text("sub", ZONE)
    if not is_own:
        cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns9")),)))
    cluster.do(PutZone(child, ZoneSettings((from_text("ns9.example.org"),), from_text("h.example.org"))))
    grandchild = from_text("a.sub", ZONE)
    cluster.do(PutZone(grandchild, SETTINGS))
    cluster.do(DeleteZone(child))
    assert (cluster.zone.get(child, NS) is None) == is_own
    assert (cluster.zone.get(grandchild, NS) is not None) == is_own, "else its names would be denied"
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("www.sub", "A", "192.0.2.1")),)))
    assert findings(cluster.zone) == []


def test_a_zone_signed_elsewhere_moves_in_with_its_key() -> None:
    """Its signatures stay until the cluster's replace them; without the key it is refused."""
    zone = signed().zone
    cluster = SigningCluster()
    cluster.do(DeleteZone(ZONE))
    cds = rrset("@", "CDS", f"{KEY.tag} 13 4 {'AB' * 48}")
    cluster.do(PutZone(ZONE, SETTINGS, (*(each for each in zone.iter_rrsets() if each.type != CDS), cds)))
    refused = cluster.do(SignZone(ZONE, NEW_KEY, TIME_S)).result
    assert isinstance(refused, Refused)
    assert "do not include this key" in refused.detail
    assert "remove the DS, wait two days" in refused.hint
    assert isinstance(cluster.do(SignZone(ZONE, KEY, TIME_S)).result, Accepted)
    cluster.do(ChangeZone(ZONE, many(3)))
    assert findings(cluster.zone) == []
    assert cluster.zone.get(ZONE, CDS).rdatas == (KEY.ds(ZONE),)  # type: ignore[union-attr]


@pytest.mark.parametrize("is_signed_elsewhere", [False, True])
def test_keys_that_strangers_wrote_are_never_signed(is_signed_elsewhere: bool) -> None:
    """Otherwise, anyone who may write records could add a key before the zone is signed, and use it for ever."""
    stranger = PutRRset(rrset("@", "DNSKEY", f"257 3 13 {'A' * 86}=="))
    cluster = SigningCluster()
    if is_signed_elsewhere:
        rrsets = {(each.name, each.type): each for each in signed().zone.iter_rrsets()}
        keys = rrsets[ZONE, DNSKEY]
        rrsets[ZONE, DNSKEY] = msgspec.structs.replace(keys, rdatas=(*keys.rdatas, *stranger.rrset.rdatas))
        cluster.do(DeleteZone(ZONE))
        cluster.do(PutZone(ZONE, SETTINGS, tuple(rrsets.values())))
        result = cluster.do(SignZone(ZONE, KEY, TIME_S)).result
        assert isinstance(result, Refused)
        assert "has not signed the DNSKEY records" in result.detail
    else:
        cluster.do(ChangeZone(ZONE, (stranger,)))
        cluster.do(SignZone(ZONE, KEY, TIME_S))
        assert cluster.zone.get(ZONE, DNSKEY).rdatas == (KEY.dnskey,)  # type: ignore[union-attr]


@pytest.mark.parametrize("count", [3, SIGNED_NAMES_MAX])
def test_a_zone_with_two_keys_moves_in_with_its_ksk(count: int) -> None:
    """Knot and older versions of BIND sign with a KSK and a ZSK.

    The ZSK stays valid until the cluster's signatures replace its own.
    """
    hosts = "".join(f"h{number} A 192.0.2.2\n" for number in range(count))
    text = f"$TTL 300\n@ SOA ns1 h 1 3600 600 604800 60\n@ NS ns1\n{hosts}"
    foreign = dns.zone.from_text(text, "example.org.", relativize=False)
    ksk, zsk = (generate_private_key(SECP256R1()) for _ in range(2))
    keys = [
        (key, dns.dnssec.make_dnskey(key.public_key(), 13, flags)) for key, flags in ((ksk, 257), (zsk, 256))
    ]
    dns.dnssec.sign_zone(foreign, keys=keys, inception=TIME_S - DAY_S, expiration=TIME_S + 30 * DAY_S)
    cluster = SigningCluster()
    cluster.do(DeleteZone(ZONE))
    cluster.do(PutZone(ZONE, SETTINGS, parse(foreign.to_text(), ZONE, 300).rrsets))
    private = ksk.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    assert isinstance(cluster.do(SignZone(ZONE, KEYRING.import_key(ZONE, private), TIME_S)).result, Accepted)
    assert findings(cluster.zone) == []
    for command in signing_work(cluster.state, ZONE, TIME_S):
        if command is not None:
            assert isinstance(cluster.do(command).result, Accepted)
            assert findings(cluster.zone) == []
    assert cluster.step == "signed"


def test_generated_records_are_hidden_from_tools() -> None:
    """A tool would otherwise delete them, or copy them into another zone."""
    cluster = signed(nsec3=True)
    own = rrset("@", "DNSKEY", "256 3 13 " + "A" * 86 + "==")
    cluster.do(ChangeZone(ZONE, (PutRRset(own),)))
    shown = [own_rrset(cluster.state, ZONE, each) for each in cluster.zone.iter_rrsets()]
    types = {each.type for each in shown if each is not None}
    assert types == {SOA, NS, A, DNSKEY}
    assert own.rdatas in [each.rdatas for each in shown if each is not None]


@pytest.mark.parametrize("nsec3", [False, True])
def test_two_nodes_have_equal_bytes(nsec3: bool) -> None:
    """One applied the log, the other began with a snapshot; after random changes the zone equals one signed anew."""
    numbers = random.Random(7)
    cluster = signed(nsec3=nsec3)
    other = signed(nsec3=nsec3)
    labels = ["a", "b", "x.b", "*.b", "q.r.s", "r.s", "sub", "ns.sub"]
    texts = {"A": "192.0.2.1", "NS": "ns.sub", "TXT": "x", "DNAME": "y.example."}
    for number in range(120):
        changes: dict[tuple[Name, int], Change] = {}
        for _ in range(numbers.randint(1, 3)):
            type_ = numbers.choice(sorted(texts))
            new = rrset(numbers.choice(labels), type_, texts[type_])
            is_put = numbers.random() < 0.6
            changes[new.name, new.type] = PutRRset(new) if is_put else DeleteRRset(new.name, new.type)
        command = ChangeZone(ZONE, tuple(changes.values()))
        if number == 60:
            other.state = snapshot.load(list(snapshot.dump(cluster.state)))
        cluster.do(command)
        other.do(command)
    assert list(snapshot.dump(cluster.state)) == list(snapshot.dump(other.state))
    assert findings(cluster.zone) == []
    rrsets = [each for each in cluster.zone.iter_rrsets() if each.type not in GENERATED_TYPES]
    signer = cluster.state.signing[ZONE].signer(ZONE, KEYRING)
    assert signer is not None
    unsigned = new_zone(ZONE, rrsets, 1, cluster.zone.serial)
    again = signer.with_changes(unsigned, [], 1, serial=cluster.zone.serial, renewed=sorted(unsigned.nodes))
    assert list(again.iter_rrsets()) == list(cluster.zone.iter_rrsets())
    assert again.get(ZONE, RRSIG) is not None


def test_private_keys_are_encrypted() -> None:
    """Neither the log nor a snapshot has the secret in clear."""
    _, public_file, private_file = KEYRING.export_key(ZONE, KEY)
    private = private_file.split("PrivateKey: ")[1].strip()
    secret = base64.b64decode(private)
    cluster = signed()
    assert secret not in encode(Entry(SignZone(ZONE, KEY, TIME_S), 0))
    assert not any(secret in piece for piece in snapshot.dump(cluster.state))
    assert KEYRING.import_key(ZONE, private_file, public_file) == KEY


KNOT_KEYS = (
    """-----BEGIN PRIVATE KEY-----
MIGUAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBHoweAIBAQQhAOeAEjny7vVpMF1s
7x40dVOcsRkUrNKrYktIQFu1uO9PoAoGCCqGSM49AwEHoUQDQgAEb+RsfWgf/ms9
lEIgk3OZlVLU+4GRsVcUId0H/zm9PMh6km8cQGjOP8SKymqiJbFTZQbaQWpGrvOI
PZTUCpoJHw==
-----END PRIVATE KEY-----
""",
    """-----BEGIN PRIVATE KEY-----
MIGSAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBHgwdgIBAQQfauHpfXYYmQQkH4ym
97YtabCSlgc2909ee+0H74/sfaAKBggqhkjOPQMBB6FEA0IABPeilSG7N1xi11LW
Go6zjQuoa6sKSbZ0lrbuWF8wPWhZgkyeCCc+ptazOyG6Zx5haXlZy4XZu3wy/V9N
p3uD5aI=
-----END PRIVATE KEY-----
""",
)
"""Written by Knot DNS 3.2.6, which encodes half of its private keys in 33 bytes and a few in 31, instead of 32."""


@pytest.mark.parametrize("pem", KNOT_KEYS)
def test_keys_of_knot_dns_are_read(pem: str) -> None:
    assert KEYRING.import_key(ZONE, pem).public in base64.b64decode("".join(pem.splitlines()[1:-1]))


def test_push_targets_and_plans_ignore_generated_records() -> None:
    """A target signs its zone itself, and no configuration lists signatures."""
    cluster = signed()
    cluster.do(TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53", (ZONE,), "all")))
    cluster.do(
        ChangeZone(ZONE, (DeleteRRset(from_text("host", ZONE), A), PutRRset(rrset("new", "A", "192.0.2.1"))))
    )
    target = cluster.state.targets["knot"].spec
    for since in (0, cluster.state.index - 1):
        (plan,) = desired_rrsets(cluster.state, target, since)
        assert {each.type for each in plan.rrsets} == {A}
        assert from_text("new", ZONE) in {desired.name for desired in plan.rrsets}
    wanted = PutZone(ZONE, SETTINGS, (rrset("new", "A", "192.0.2.1"),))
    assert {each.kind for each in make_plan(cluster.state, DesiredState((wanted,), (), ())).differences} == {
        "target"
    }


def test_a_plan_keeps_what_signed_zones_below_need() -> None:
    """Without NS and DS records in the zone above, resolvers refuse them."""
    cluster = signed()
    child = from_text("sub.example.org")
    cluster.do(PutZone(child, SETTINGS))
    cluster.do(SignZone(child, KEYRING.new_key(child), TIME_S))
    cluster.keep(TIME_S + DAY_S, child)
    assert {NS, DS} <= {each.type for each in cluster.zone.nodes[child].rrsets}
    wanted = (PutZone(ZONE, SETTINGS, (rrset("host", "A", "192.0.2.7"),)), PutZone(child, SETTINGS))
    assert make_plan(cluster.state, DesiredState(wanted, (), ())).differences == ()


def test_name_servers_signal_the_ds_until_the_parent_zone_has_it() -> None:
    """RFC 9615: below each name server that has a signed zone for signals in the cluster."""
    child = from_text("example.net")
    home = from_text("_signal.ns1.example.org")
    name = from_text("_dsboot.example.net", home)
    cluster = signed()
    cluster.do(PutZone(home, SETTINGS))
    cluster.do(SignZone(home, KEYRING.new_key(home), TIME_S))
    cluster.do(PutZone(child, SETTINGS))  # its name server is ns1.example.org

    def has_signal() -> bool:
        return name in cluster.state.zones[home].nodes

    key = KEYRING.new_key(child)
    cluster.do(SignZone(child, key, TIME_S))
    assert not has_signal()  # resolvers may have unsigned answers
    cluster.keep(TIME_S + DAY_S, child)
    for type_ in (CDS, CDNSKEY):
        own = cluster.state.zones[child].get(child, type_)
        found = cluster.state.zones[home].get(name, type_)
        assert own is not None
        assert found is not None
        assert found.rdatas == own.rdatas
    assert findings(cluster.state.zones[home]) == []
    cluster.do(NoteDs(child, TIME_S + DAY_S, (key.tag,), 60))
    assert not has_signal()
    cluster.do(NoteDs(child, TIME_S + DAY_S, (), 60))
    assert has_signal()
    cluster.do(PutZone(child, msgspec.structs.replace(SETTINGS, nameservers=(from_text("ns.other.test"),))))
    assert not has_signal()
    cluster.do(PutZone(child, SETTINGS))
    assert has_signal()
    cluster.do(DeleteZone(child))
    assert not has_signal()


def test_ds_needs_a_delegation() -> None:
    cluster = signed(nsec3=True)
    servers = rrset("sub", "NS", "ns.example.net.")
    ds = rrset("sub", "DS", f"1 13 2 {'0A' * 32}")
    for changes, is_accepted in (
        ((PutRRset(ds),), False),
        ((PutRRset(ds), PutRRset(servers)), True),
        ((DeleteRRset(ds.name, NS),), False),
        ((PutRRset(msgspec.structs.replace(servers, disabled=True)),), False),
        ((DeleteRRset(ds.name, ANY),), True),
    ):
        assert isinstance(cluster.do(ChangeZone(ZONE, changes)).result, Accepted) == is_accepted, changes


def test_an_unsigned_zone_has_no_key_to_replace() -> None:
    assert "is not signed by this cluster" in refusal(SigningCluster(), RollKey(ZONE, KEY, TIME_S))


def test_an_emergency_does_not_cancel_the_end_of_signing() -> None:
    cluster = signed()
    accept(cluster, UnsignZone(ZONE, TIME_S))
    assert "step withdraw-ds" in refusal(cluster, RollKey(ZONE, NEW_KEY, TIME_S, emergency=True))


def test_a_stolen_key_goes_although_the_parent_zone_still_has_its_ds() -> None:
    cluster = signed()
    accept(cluster, RollKey(ZONE, NEW_KEY, TIME_S, emergency=True), NoteDs(ZONE, TIME_S, (KEY.tag,), 3600))
    for _ in range(2):
        cluster.keep(TIME_S)
    assert cluster.state.signing[ZONE].keys == (NEW_KEY,)


def test_a_key_from_before_signing_leaves_neither_its_comment_nor_its_ttl() -> None:
    """No resolver has validated with it, so a roll-over waits the usual two hours."""
    cluster = SigningCluster()
    unused = msgspec.structs.replace(rrset("@", "DNSKEY", f"257 3 13 {'A' * 86}==", ttl=DAY_S), comments="test")
    accept(cluster, ChangeZone(ZONE, (PutRRset(unused),)), SignZone(ZONE, KEY, TIME_S))
    keys = cluster.zone.get(ZONE, DNSKEY)
    assert keys is not None
    assert keys.comment_texts == []
    accept(cluster, RollKey(ZONE, NEW_KEY, TIME_S + DAY_S))
    assert cluster.state.signing[ZONE].next_s == TIME_S + DAY_S + 2 * 3600


def test_the_cds_and_cdnskey_of_a_second_provider_outlast_a_change_of_the_algorithm() -> None:
    cluster = signed()
    others = (rrset("@", "CDS", f"1 13 2 {'0A' * 32}"), rrset("@", "CDNSKEY", f"257 3 13 {'A' * 86}=="))
    key = KEYRING.new_key(ZONE, ED25519)
    accept(cluster, ChangeZone(ZONE, tuple(map(PutRRset, others))), RollKey(ZONE, key, TIME_S, emergency=True))
    for _ in range(2):
        cluster.keep(TIME_S)
    assert cluster.state.signing[ZONE].keys == (key,)
    for other in others:
        present = cluster.zone.get(ZONE, other.type)
        assert present is not None
        assert other.rdatas[0] in present.rdatas


def test_signing_of_a_large_zone_can_be_forced_to_end_during_a_change_of_the_algorithm() -> None:
    cluster = signed()
    accept(cluster, ChangeZone(ZONE, many(SIGNED_NAMES_MAX // 2)))  # with two keys, each name counts twice
    accept(cluster, RollKey(ZONE, KEYRING.new_key(ZONE, ED25519), TIME_S), UnsignZone(ZONE, TIME_S, force=True))
    assert cluster.step == "unsign"
    cluster.keep(TIME_S)
    assert ZONE not in cluster.state.signing
    assert not cluster.zone.is_signed


def test_two_leaders_may_remove_the_signatures_of_a_deleted_name() -> None:
    """A new leader may repeat the entry of the former one, after which the name is gone."""
    cluster = SigningCluster()
    accept(cluster, ChangeZone(ZONE, many(SIGNED_NAMES_MAX)), SignZone(ZONE, KEY, TIME_S))
    accept(
        cluster,
        ChangeZone(ZONE, (PutRRset(rrset("www", "A", "192.0.2.1")),)),
        UnsignZone(ZONE, TIME_S, force=True),
    )
    part, end = filter(None, signing_work(cluster.state, ZONE, TIME_S))
    assert WWW in part.names
    accept(cluster, ChangeZone(ZONE, (DeleteRRset(WWW, A),)), part)
    assert WWW not in cluster.zone.nodes
    accept(cluster, part, end)
    assert ZONE not in cluster.state.signing


def test_a_delegation_may_go_in_the_batch_that_ends_signing() -> None:
    cluster = signed()
    child = from_text("sub", ZONE)
    accept(cluster, PutZone(child, SETTINGS))
    delete = ChangeZone(ZONE, (DeleteRRset(child, NS),))
    accept(cluster, BatchCommand((delete, UnsignZone(ZONE, TIME_S, force=True))))
    assert cluster.zone.get(child, NS) is None


def test_one_batch_may_create_sign_and_edit_a_zone() -> None:
    cluster = machine.MemoryCluster(KEYRING)
    accept(cluster, PutZone(from_text("example.net"), SETTINGS))
    servers = rrset("sub", "NS", "ns.example.net.")
    delete = ChangeZone(ZONE, (DeleteRRset(servers.name, NS),))
    accept(cluster, BatchCommand((PutZone(ZONE, SETTINGS, (servers,)), SignZone(ZONE, KEY, TIME_S), delete)))
    assert cluster.state.zones[ZONE].get(servers.name, NS) is None


@pytest.mark.parametrize("day", [1, 9])
def test_the_status_has_the_end_of_the_signature_that_expires_first(day: int) -> None:
    """The problem ``signatures_end`` depends on it. By day 9, the leader renews the first signatures."""
    cluster = signed()
    accept(cluster, ChangeZone(ZONE, many(9)))
    cluster.keep(TIME_S + 3600)
    cluster.keep(TIME_S + day * DAY_S)
    signatures = (present for present in cluster.zone.iter_rrsets() if present.type == RRSIG)
    ends_s = [int.from_bytes(rdata[8:12], "big") for present in signatures for rdata in present.rdatas]
    assert cluster.state.signing[ZONE].valid_until_s == min(ends_s)
