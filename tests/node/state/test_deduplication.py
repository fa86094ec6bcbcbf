"""Deduplication by request ID: a repeated command is applied once."""

from collections import Counter

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.state.apply import deduplication
from node.state.machine import apply, apply_entry
from node.state.model.command import ChangeZone, Command, Entry, PutZone, RecordRefusal, RequestId, encode
from node.state.model.command_types import PutRRset
from node.state.snapshot import BadState, digest, dump, load
from node.state.state import Accepted, Applied, Changed, Refused, ResultCache, State, with_index
from node.zone.name import from_text
from tests.support.state.machine import COMMANDS, SETTINGS, ZONE, rrset, seeded


def put(address: str) -> Command:
    return ChangeZone(ZONE, (PutRRset(rrset("a", "A", address)),))


def request_id(key: int | str = 1, body_hash: bytes = b"one", since: int = 0) -> RequestId:
    return RequestId("ns1", key, body_hash, since)


def do(state: State, command: Command, request: RequestId | None) -> Applied:
    return apply(state, state.index + 1, encode(Entry(command, 1_000, "test", "", request)))


def without_results(state: State) -> State:
    return msgspec.structs.replace(state, node_requests=ResultCache(), client_requests=ResultCache())


@pytest.mark.parametrize("key", [1, "a key of a user"])
def test_repeated_request_gets_first_result(key: int | str) -> None:
    first = do(seeded().state, put("192.0.2.1"), request_id(key))
    assert isinstance(first.result, Accepted)
    other = do(first.state, put("192.0.2.2"), None)
    again = do(other.state, put("192.0.2.1"), request_id(key))
    third = do(again.state, put("192.0.2.1"), request_id(key, since=2))
    assert first.result == again.result == third.result
    assert again.changed == Changed()
    assert third.changed == Changed()
    assert with_index(other.state, third.state.index) == third.state


def test_repeated_request_gets_first_refusal() -> None:
    command = PutZone(from_text("new.test"), SETTINGS, if_index=7)
    refused = do(seeded().state, command, request_id())
    assert isinstance(refused.result, Refused)
    unconditional = PutZone(from_text("new.test"), SETTINGS)
    again = do(refused.state, unconditional, request_id())
    assert refused.result == again.result
    assert from_text("new.test") not in again.state.zones


def test_recorded_refusal_is_final() -> None:
    """The request was refused before it reached the log."""
    declined = do(seeded().state, RecordRefusal("not-found", "there is no such thing", "look"), request_id("k"))
    assert declined.result == Refused(2, "not-found", "there is no such thing", "look")
    late = do(declined.state, put("192.0.2.1"), request_id("k"))
    assert declined.result == late.result
    assert with_index(declined.state, 3) == late.state


def test_reused_key_with_other_body_is_refused() -> None:
    first = do(seeded().state, put("192.0.2.1"), request_id("k"))
    other = do(first.state, put("192.0.2.2"), request_id("k", b"two"))
    assert isinstance(other.result, Refused)
    assert other.result.code == "key-reused"
    assert other.result.index == 3
    assert first.result == do(other.state, put("192.0.2.1"), request_id("k")).result


def test_request_ids_are_per_node_and_type() -> None:
    state = seeded().state
    for request in (
        request_id(1),
        request_id("1"),
        RequestId("ns2", 1, b"one", 0),
        RequestId("ns2", "1", b"one", 0),
    ):
        applied = do(state, put("192.0.2.1"), request)
        assert applied.result.index == applied.state.index
        state = applied.state
    assert len(state.node_requests.rows) == 2
    assert len(state.client_requests.rows) == 2


def test_no_result_is_stored_without_request_id() -> None:
    state = do(seeded().state, put("192.0.2.1"), None).state
    assert state.node_requests == ResultCache()
    assert state.client_requests == ResultCache()


def test_evicted_request_is_stale(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deduplication, "NODE_REQUESTS_MAX", 3)
    state = seeded().state
    for number in range(1, 6):
        state = do(state, put(f"192.0.2.{number}"), request_id(number, since=state.index)).state
    assert len(state.node_requests.rows) == 3
    assert state.node_requests.next == 5
    assert state.node_requests.forgotten_index == 3
    assert set(state.node_requests.numbers) == {("ns1", 3), ("ns1", 4), ("ns1", 5)}
    late = do(state, put("192.0.2.1"), request_id(1, since=1))
    assert isinstance(late.result, Refused)
    assert late.result.code == "stale"
    assert with_index(state, late.state.index) == late.state
    assert isinstance(do(state, put("192.0.2.9"), request_id(9, since=3)).result, Accepted)
    assert isinstance(do(state, put("192.0.2.9"), request_id("k", since=1)).result, Accepted)


def test_kept_result_is_returned_after_others_were_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deduplication, "NODE_REQUESTS_MAX", 1)
    evicted = do(seeded().state, put("192.0.2.1"), request_id(1))
    kept = do(evicted.state, put("192.0.2.2"), request_id(2))
    assert kept.state.node_requests.forgotten_index == evicted.result.index
    assert do(kept.state, put("192.0.2.2"), request_id(2)).result == kept.result


def test_keys_of_all_clients_together_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deduplication, "ALL_CLIENT_REQUESTS_MAX", 3)
    state = seeded().state
    for client, key in (("busy", "a"), ("quiet", "b"), ("busy", "c"), ("new", "d")):
        state = do(state, put("192.0.2.1"), RequestId(client, key, b"one", state.index)).state
    assert set(state.client_requests.numbers) == {("quiet", "b"), ("busy", "c"), ("new", "d")}


def test_damaged_results_in_snapshot_are_rejected() -> None:
    state = do(seeded().state, put("192.0.2.1"), request_id("the key")).state
    pieces = list(dump(state))
    position = next(number for number, piece in enumerate(pieces) if b"the key" in piece)
    empty = msgspec.msgpack.encode(["client-requests", [["ns1", "the key", b"one", None, None]]])
    for damaged in (
        [piece.replace(b"the key", b"the kex") for piece in pieces],
        pieces[:position] + pieces[position + 1 :],
        [*pieces[:position], empty, *pieces[position + 1 :]],
    ):
        with pytest.raises(BadState):
            load(damaged)


@given(st.lists(st.tuples(st.integers(0, 9), COMMANDS), max_size=12), st.lists(st.integers(0, 9), max_size=30))
def test_duplicates_in_any_order_are_applied_once(
    requests: list[tuple[int, Command]], arrivals: list[int]
) -> None:
    by_key = dict(requests)
    state_ = reference = seeded().state
    results: dict[int, object] = {}
    for key in [each for each in arrivals if each in by_key]:
        index = state_.index + 1
        entry = Entry(by_key[key], 1_000, request_id=request_id(key))
        applied = apply(state_, index, encode(entry))
        state_ = applied.state
        if key in results:
            reference = with_index(reference, index)
            assert results[key] == applied.result
        else:
            plain = apply_entry(reference, index, Entry(by_key[key], 1_000))
            reference = plain.state
            results[key] = applied.result
            assert plain.result == applied.result
    assert without_results(state_) == reference
    assert load(dump(state_)) == state_


@given(st.lists(st.integers(0, 7), max_size=60), st.integers(1, 4), st.integers(0, 20))
def test_evicted_requests_are_never_applied_again(arrivals: list[int], rows_max: int, lag: int) -> None:
    done: Counter[int] = Counter()

    def first_time(state: State, index: int, entry: Entry) -> Applied:
        assert entry.request_id is not None
        done[int(entry.request_id.key)] += 1
        return Applied(with_index(state, index), Accepted(index, True), Changed())

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(deduplication, "NODE_REQUESTS_MAX", rows_max)
        state = State()
        started: dict[int, int] = {}
        for key in arrivals:
            since = started.setdefault(key, max(0, state.index - lag))
            entry = Entry(put("192.0.2.1"), 0, request_id=request_id(key, since=since))
            applied = deduplication.apply_once(state, state.index + 1, entry, first_time)
            state = applied.state
            assert len(state.node_requests.rows) <= rows_max
    assert all(count == 1 for count in done.values())


@given(st.lists(st.integers(0, 9), max_size=40), st.integers(1, 5), st.integers(0, 40))
def test_results_survive_snapshot(keys: list[int], rows_max: int, restored_at: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(deduplication, "NODE_REQUESTS_MAX", rows_max)
        state_ = seeded().state
        for number, key in enumerate(keys):
            if number == restored_at:
                state_ = load(dump(state_))
            state_ = do(state_, put(f"192.0.2.{key}"), request_id(key, since=state_.index)).state
        reference = seeded().state
        for key in keys:
            reference = do(reference, put(f"192.0.2.{key}"), request_id(key, since=reference.index)).state
    assert reference == state_
    assert digest(reference) == digest(state_)


def test_text_of_a_refusal_is_not_in_the_digest() -> None:
    def digest_after(refusal: RecordRefusal) -> str:
        return digest(apply_entry(State(), 1, Entry(refusal, 0, request_id=RequestId("ns1", 1, b"", 0))).state)

    usual = digest_after(RecordRefusal("conflict", "one wording", "a hint"))
    assert digest_after(RecordRefusal("conflict", "another wording", "")) == usual
    assert digest_after(RecordRefusal("invalid", "one wording", "a hint")) != usual
