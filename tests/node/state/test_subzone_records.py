"""The NS and DS records of a subzone in its parent."""

import pytest
from msgspec.structs import replace

from node.api_types.builders.dnssec import signing_row
from node.state.apply.signing import RETIRED_DS_MAX, signing_work
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.draft import KEY_TTL
from node.state.machine import apply_entry
from node.state.model.command import BatchCommand, ChangeZone, Command, DeleteZone, Entry, PutZone, Step
from node.state.model.command_types import DeleteRRset, PutRRset, RollKey, SignZone, UnsignZone
from node.state.state import Accepted, Refused
from node.zone.dnssec.key_algorithms import ED25519
from node.zone.name import Name, from_text
from node.zone.rrset import CNAME, DNSKEY, DS, NS, RRset, make_rrset, with_records
from tests.support.state.machine import SETTINGS, ZONE, rrset
from tests.support.state.signing import DAY_S, KEY, KEYRING, TIME_S, SigningCluster

LAB = from_text("lab", ZONE)
LAB_KEY = KEYRING.new_key(LAB)
OUR_DS = LAB_KEY.ds(LAB)
THEIR_DS = rrset("lab", "DS", f"4711 13 2 {'ab' * 32}", ttl=7200)
LAB_CNAME = rrset("lab", "CNAME", "pages.example.net.")
AT_PROVIDER = rrset("lab", "NS", "ns.provider.example.", ttl=4 * 3600)
AT_HOME = rrset("lab", "NS", "ns1.example.org.")
MOVED = replace(SETTINGS, nameservers=(from_text("ns.provider.example"),))


class Parent(SigningCluster):
    """A cluster with a signed zone, and a clock."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = TIME_S
        self.accept(SignZone(ZONE, KEY, TIME_S))

    def accept(self, *commands: Command) -> int:
        """Apply each command, and return the index of the last."""
        for command in commands:
            result = self.do(command, 1000 * self.now_s).result
            assert isinstance(result, Accepted), result
        return self.state.index

    def refusal(self, command: Command) -> Refused:
        result = self.do(command, 1000 * self.now_s).result
        assert isinstance(result, Refused)
        return result

    def wait(self, seconds: int) -> None:
        """Let time pass, and then do the leader's work for the subzone."""
        self.now_s += seconds
        self.accept(*filter(None, signing_work(self.state, LAB, self.now_s)))

    def sign_lab(self) -> None:
        """Create and sign the subzone, and wait until its unsigned answers have expired."""
        self.accept(PutZone(LAB, SETTINGS), SignZone(LAB, LAB_KEY, self.now_s))
        self.wait(DAY_S)

    def replace_key(self) -> bytes:
        """Give the subzone another key at once, and return its DS."""
        taken = {key.tag for key in self.state.signing[LAB].keys}
        key = next(key for key in iter(lambda: KEYRING.new_key(LAB), None) if key.tag not in taken)
        self.accept(RollKey(LAB, key, self.now_s, emergency=True))
        self.wait(1)
        self.wait(1)
        return key.ds(LAB)

    def undo(self, index: int) -> list[str]:
        """Undo an entry, and return the names of what is left."""
        entry = find_entry(self.state.audit, index)
        assert entry is not None
        plan = plan_undo(self.state, entry, lambda: None)
        if plan.steps:
            self.accept(BatchCommand(plan.steps))
        return [row.name for row in plan.differences if row.change == "left"]

    @property
    def ds(self) -> set[bytes]:
        present = self.zone.get(LAB, DS)
        return set() if present is None or present.disabled else set(present.rdatas)

    @property
    def status(self) -> str:
        return signing_row(self.state, LAB).text


@pytest.fixture(name="parent")
def _parent() -> Parent:
    return Parent()


def put(*rrsets: RRset) -> ChangeZone:
    return ChangeZone(ZONE, tuple(map(PutRRset, rrsets)))


def delete(*types: int) -> ChangeZone:
    return ChangeZone(ZONE, tuple(DeleteRRset(LAB, type_) for type_ in types))


# --- a CNAME in the way -----------------------------------------------------------------------------


def test_cname_refuses_a_new_subzone(parent: Parent) -> None:
    parent.accept(put(LAB_CNAME))
    assert (
        parent.refusal(PutZone(LAB, SETTINGS)).hint
        == "qdns record delete lab.example.org CNAME --zone example.org"
    )


def test_cname_refuses_the_signing_of_the_parent(parent: Parent) -> None:
    parent.accept(UnsignZone(ZONE, TIME_S, force=True), put(LAB_CNAME), PutZone(LAB, SETTINGS))
    assert "the CNAME of lab.example.org" in parent.refusal(SignZone(ZONE, KEY, TIME_S)).detail


@pytest.mark.parametrize(
    "steps", [(PutZone(LAB, SETTINGS), delete(CNAME)), (delete(CNAME), PutZone(LAB, SETTINGS))]
)
def test_batch_replaces_a_cname_in_any_order_and_is_undone(parent: Parent, steps: tuple[Step, ...]) -> None:
    parent.accept(put(LAB_CNAME), BatchCommand(steps))
    for expected in (NS, CNAME, NS):
        assert parent.zone.get(LAB, expected) is not None
        assert parent.undo(parent.state.index) == []


# --- DS records -------------------------------------------------------------------------------------


def test_foreign_ds_stays_through_signing_and_a_new_key(parent: Parent) -> None:
    parent.accept(put(AT_PROVIDER, THEIR_DS))
    parent.sign_lab()
    assert parent.ds == {OUR_DS, *THEIR_DS.rdatas}
    new_ds = parent.replace_key()
    assert parent.ds == {new_ds, *THEIR_DS.rdatas}


def test_our_ds_comes_at_once_with_a_foreign_one(parent: Parent) -> None:
    parent.accept(PutZone(LAB, SETTINGS), SignZone(LAB, LAB_KEY, TIME_S), put(THEIR_DS))
    assert parent.ds == {OUR_DS, *THEIR_DS.rdatas}


def test_leader_leaves_the_ttl_and_comment_of_a_foreign_ds(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(put(replace(THEIR_DS, comments="spare key")))
    written = parent.zone.get(LAB, DS)
    parent.wait(3600)
    assert parent.zone.get(LAB, DS) == written


def test_disabled_foreign_ds_stays_disabled(parent: Parent) -> None:
    parent.accept(put(AT_HOME, with_records(THEIR_DS, (), THEIR_DS.rdatas)))
    parent.sign_lab()
    assert parent.ds == {OUR_DS}
    assert parent.zone.get(LAB, DS).disabled_rdatas == THEIR_DS.rdatas


def test_ds_of_a_former_key_does_not_come_back(parent: Parent) -> None:
    parent.sign_lab()
    new_ds = parent.replace_key()
    parent.accept(put(make_rrset(LAB, DS, KEY_TTL, [OUR_DS])))
    assert parent.ds == {new_ds}


def test_only_the_last_former_keys_are_remembered(parent: Parent) -> None:
    parent.sign_lab()
    former = [parent.replace_key() for _ in range(RETIRED_DS_MAX + 1)][:-1]
    assert list(parent.state.signing[LAB].retired_ds) == former


def test_first_ds_waits_for_other_servers_and_their_cached_records(parent: Parent) -> None:
    parent.accept(put(AT_PROVIDER))
    parent.sign_lab()
    assert parent.ds == set()
    assert "no longer ask ns.provider.example" in parent.status
    parent.accept(put(AT_HOME))
    parent.wait(AT_PROVIDER.ttl - 1)
    assert parent.ds == set()
    parent.wait(1)
    assert parent.ds == {OUR_DS}


def test_ds_stays_when_other_servers_appear(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(put(AT_PROVIDER))
    parent.wait(DAY_S)
    assert parent.ds == {OUR_DS}


def test_ds_that_the_operator_adds_for_secondaries_follows_the_key(parent: Parent) -> None:
    parent.accept(put(AT_PROVIDER))
    parent.sign_lab()
    parent.accept(put(make_rrset(LAB, DS, KEY_TTL, [OUR_DS])))
    new_ds = parent.replace_key()
    assert parent.ds == {new_ds}


def test_unsigning_waits_for_the_ttls_of_the_ds_and_the_key(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(UnsignZone(LAB, parent.now_s))
    assert parent.ds == set()
    assert parent.state.signing[LAB].next_s == parent.now_s + 2 * KEY_TTL


def test_unsigning_keeps_our_ds_until_a_foreign_one_is_gone(parent: Parent) -> None:
    """With the foreign DS alone, resolvers would reject the answers of the nodes."""
    parent.sign_lab()
    parent.accept(put(THEIR_DS), UnsignZone(LAB, parent.now_s))
    parent.wait(DAY_S)
    assert parent.ds == {OUR_DS, *THEIR_DS.rdatas}
    assert "a DS for another key (4711)" in parent.status
    parent.accept(put(make_rrset(LAB, DS, KEY_TTL, [OUR_DS])))
    assert parent.ds == set()
    parent.wait(1)
    parent.wait(DAY_S)
    assert LAB not in parent.state.signing


def test_status_names_the_way_to_unsign_a_subzone_that_has_moved(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(put(AT_PROVIDER, THEIR_DS), UnsignZone(LAB, parent.now_s))
    assert "qdns dnssec unsign lab.example.org --force" in parent.status
    parent.accept(UnsignZone(LAB, parent.now_s, force=True))
    assert parent.ds == set(THEIR_DS.rdatas)


def test_status_does_not_claim_that_a_later_ds_holds_up_the_unsigning(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(UnsignZone(LAB, parent.now_s), put(AT_PROVIDER, THEIR_DS))
    assert parent.status.startswith("waiting for the DS and the key to expire")


def test_status_says_when_the_operator_may_add_the_first_ds(parent: Parent) -> None:
    parent.accept(put(AT_PROVIDER), PutZone(LAB, SETTINGS), SignZone(LAB, LAB_KEY, TIME_S))
    assert "add the DS yourself after 2030-" in parent.status


def test_status_promises_no_wait_for_other_servers_in_format_4(parent: Parent) -> None:
    parent.state = replace(parent.state, format=4)
    parent.accept(put(AT_PROVIDER), PutZone(LAB, SETTINGS), SignZone(LAB, LAB_KEY, TIME_S))
    assert "the nodes add the DS to example.org after" in parent.status


def remove_long_lived_foreign_ds(parent: Parent) -> int:
    """Return until when resolvers may have our DS, which had the TTL of the foreign one."""
    parent.sign_lab()
    parent.accept(put(replace(THEIR_DS, ttl=DAY_S)), put(make_rrset(LAB, DS, KEY_TTL, [OUR_DS])))
    return parent.now_s + DAY_S


def test_unsigning_waits_for_the_ttl_of_a_removed_foreign_ds(parent: Parent) -> None:
    cached_until_s = remove_long_lived_foreign_ds(parent)
    parent.accept(UnsignZone(LAB, parent.now_s))
    assert parent.state.signing[LAB].next_s == cached_until_s + KEY_TTL


def test_old_key_waits_for_the_ttl_of_a_removed_foreign_ds(parent: Parent) -> None:
    cached_until_s = remove_long_lived_foreign_ds(parent)
    parent.accept(RollKey(LAB, KEYRING.new_key(LAB), parent.now_s))
    parent.wait(3 * KEY_TTL)
    assert parent.state.signing[LAB].next_s >= cached_until_s


def test_ds_of_a_key_that_was_replaced_without_the_parent_does_not_stay(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(DeleteZone(ZONE, accept_loss=True))
    new_ds = parent.replace_key()
    parent.accept(PutZone(ZONE, SETTINGS, (AT_HOME, make_rrset(LAB, DS, KEY_TTL, [OUR_DS]))))
    parent.wait(1)
    assert parent.ds == {new_ds}


def test_change_of_algorithm_keeps_a_second_providers_new_key(parent: Parent) -> None:
    theirs = KEYRING.new_key(ZONE, ED25519).dnskey
    parent.accept(put(make_rrset(ZONE, DNSKEY, KEY_TTL, [theirs])))
    parent.accept(RollKey(ZONE, KEYRING.new_key(ZONE, ED25519), TIME_S))
    assert theirs in parent.zone.get(ZONE, DNSKEY).rdatas


# --- deletion ---------------------------------------------------------------------------------------


def test_delegation_to_our_servers_goes_with_every_ds(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(put(THEIR_DS), DeleteZone(LAB))
    assert parent.zone.node(LAB) is None


def test_loss_of_a_delegation_to_other_servers_must_be_accepted(parent: Parent) -> None:
    parent.accept(PutZone(LAB, MOVED))
    assert "ns.provider.example" in parent.refusal(DeleteZone(LAB)).detail
    parent.accept(DeleteZone(LAB, accept_loss=True))
    assert parent.zone.node(LAB) is None


@pytest.mark.parametrize(
    ("writable", "words"), [(None, "first run: qdns"), ((LAB,), "first ask your operator to run: qdns")]
)
def test_hint_says_who_can_keep_the_delegation(
    parent: Parent, writable: tuple[Name, ...] | None, words: str
) -> None:
    parent.accept(PutZone(LAB, MOVED))
    entry = Entry(DeleteZone(LAB), 1000 * parent.now_s, writable_zones=writable)
    result = apply_entry(parent.state, parent.state.index + 1, entry, keyring=KEYRING).result
    assert isinstance(result, Refused)
    assert words in result.hint


@pytest.mark.parametrize("later", [DeleteZone(ZONE), put(AT_PROVIDER)], ids=["parent", "delegation"])
def test_batch_may_delete_the_parent_or_write_the_delegation_again(parent: Parent, later: Step) -> None:
    parent.accept(PutZone(LAB, MOVED), BatchCommand((DeleteZone(LAB), later)))


def test_delegation_to_other_servers_stays_beside_their_ds(parent: Parent) -> None:
    parent.sign_lab()
    parent.accept(PutZone(LAB, MOVED), put(THEIR_DS), DeleteZone(LAB))
    assert parent.zone.get(LAB, NS).rdatas == AT_PROVIDER.rdatas
    assert parent.ds == set(THEIR_DS.rdatas)


# --- undo -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_our_ds_returned", [False, True])
def test_undo_restores_a_foreign_ds(parent: Parent, has_our_ds_returned: bool) -> None:
    parent.sign_lab()
    index = parent.accept(put(THEIR_DS), delete(DS))
    if has_our_ds_returned:
        parent.wait(3600)
    assert parent.undo(index) == []
    assert parent.ds == {OUR_DS, *THEIR_DS.rdatas}


def test_undo_of_a_foreign_ds_leaves_that_of_a_later_key(parent: Parent) -> None:
    parent.sign_lab()
    index = parent.accept(put(THEIR_DS))
    new_ds = parent.replace_key()
    assert parent.undo(index) == []
    assert parent.ds == {new_ds}


def test_undo_restores_no_ds_for_a_subzone_that_is_no_longer_signed(parent: Parent) -> None:
    parent.sign_lab()
    index = parent.accept(delete(DS))
    parent.accept(UnsignZone(LAB, parent.now_s, force=True))
    assert parent.undo(index) == ["lab.example.org DS"]


def test_undo_of_a_deleted_subzone_restores_its_ds(parent: Parent) -> None:
    index = parent.accept(PutZone(LAB, SETTINGS), put(THEIR_DS), DeleteZone(LAB))
    assert parent.undo(index) == []
    assert parent.ds == set(THEIR_DS.rdatas)


def test_undo_restores_the_delegation_in_a_parent_that_is_no_longer_signed(parent: Parent) -> None:
    parent.undo(parent.accept(PutZone(LAB, SETTINGS), UnsignZone(ZONE, TIME_S, force=True), DeleteZone(LAB)))
    assert parent.zone.get(LAB, NS).rdatas == AT_HOME.rdatas


def test_undo_leaves_a_delegation_that_a_later_subzone_needs(parent: Parent) -> None:
    index = parent.accept(put(AT_PROVIDER))
    parent.accept(PutZone(LAB, SETTINGS))
    assert parent.undo(index) == ["lab.example.org NS"]


def test_undo_leaves_out_a_subzone_whose_name_has_a_cname_now(parent: Parent) -> None:
    index = parent.accept(PutZone(LAB, SETTINGS), DeleteZone(LAB))
    parent.accept(put(LAB_CNAME))
    assert parent.undo(index) == ["lab.example.org"]


def test_batch_cannot_sign_the_parent_and_delete_the_delegation() -> None:
    cluster = SigningCluster()
    cluster.do(PutZone(LAB, SETTINGS))
    batch = BatchCommand((SignZone(ZONE, KEY, TIME_S), ChangeZone(ZONE, (DeleteRRset(LAB, NS),))))
    result = cluster.do(batch).result
    assert isinstance(result, Refused)
    assert "resolvers would reject that zone" in result.detail
