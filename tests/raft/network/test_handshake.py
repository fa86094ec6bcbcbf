"""The hellos between two nodes."""

from contextlib import suppress
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.errors import Refusal
from raft.formats import FORMAT, OLDEST_FORMAT
from raft.identity import LocalIdentity, NodeIdentity, Role
from raft.network.handshake import Handshake, Hello, refusal_payload


def side(name: str, dialled: str | None, **identity: Any) -> Handshake:
    roles: dict[str, Role] = {"a": "voter", "b": "voter"}
    local = LocalIdentity("c1", name, "voter", **identity)
    return Handshake(local, dialled=dialled, role_of=roles.get)


def meet(dialler: Handshake, acceptor: Handshake) -> tuple[Hello, Hello]:
    """Return the hello that the dialler got, and the one that the acceptor got. Raises ``Refusal``."""
    answer = acceptor.receive(dialler.start())
    assert answer.peer is None, "the acceptor waits for the dialler's consent"
    assert answer.payload is not None
    consent = dialler.receive(answer.payload)
    assert consent.payload is not None
    done = acceptor.receive(consent.payload)
    assert consent.peer is not None
    assert done.peer is not None
    return consent.peer, done.peer


def test_each_side_gets_the_other_hello() -> None:
    assert [hello.node for hello in meet(side("a", "b"), side("b", None))] == ["b", "a"]


@given(st.sampled_from([b"", b"\1", b"\1raftlog\1\1", b"\2", b"\3"]), st.binary(max_size=200))
def test_other_payload_than_a_hello_is_refused(start: bytes, rest: bytes) -> None:
    with pytest.raises(Refusal):
        side("b", None).receive(start + rest)


def test_second_hello_is_refused() -> None:
    acceptor = side("b", None)
    hello = side("a", "b").start()
    acceptor.receive(hello)
    with pytest.raises(Refusal, match="protocol"):
        acceptor.receive(hello)


def test_reflected_hello_is_refused() -> None:
    """With a shared secret, TLS does not stop a node from connecting to itself."""
    with pytest.raises(Refusal, match="duplicate-name"):
        side("a", None).receive(side("a", "b").start())


@pytest.mark.parametrize("formats", [(FORMAT + 1, FORMAT + 2), (0, OLDEST_FORMAT - 1)])
def test_version_without_a_common_format_is_refused(formats: tuple[int, int]) -> None:
    """Whatever the rest of its hello is."""
    with pytest.raises(Refusal) as caught:
        side("b", None).receive(b"\1raftlog" + bytes(formats) + b"\xc1")
    assert "upgrade one version at a time" in caught.value.reason
    assert f"formats {formats[0]} to {formats[1]}" in caught.value.reason


def test_next_version_is_accepted() -> None:
    """Also with another field in its hello."""
    fields = msgspec.msgpack.decode(side("a", "b").start()[10:])
    hello = b"\1raftlog" + bytes((FORMAT, FORMAT + 1)) + msgspec.msgpack.encode([*fields, "new"])
    assert side("b", None).receive(hello).payload is not None


def test_text_of_a_peer_is_logged_short_and_escaped() -> None:
    refusal = Refusal("cluster", "x\n" * 1000)
    assert len(refusal.reason) < 400
    assert "\n" not in refusal.reason
    assert "known reason" in Refusal.from_peer(b"\x1b[31mroot").reason


def test_later_versions_have_room_for_more_tags() -> None:
    tags = {f"tag{number}": "x" * 255 for number in range(64)}
    _, hello = meet(side("a", "b", tags=tags), side("b", None))
    assert hello.tags == tags


def test_tags_are_received_within_limits() -> None:
    _, hello = meet(side("a", "b", tags={"format": "3"}), side("b", None))
    assert hello.tags == {"format": "3"}
    for tags in ({str(number): "" for number in range(65)}, {"format": "3" * 256}):
        with pytest.raises(Refusal):
            meet(side("a", "b", tags=tags), side("b", None))


def test_hello_that_is_cut_off_is_refused() -> None:
    hello = side("a", "b").start()
    for length in range(len(hello)):
        with pytest.raises(Refusal, match="protocol"):
            side("b", None).receive(hello[:length])


@pytest.mark.parametrize(("role", "code"), [("voter", "cluster-id"), ("admin", "not-a-member")])
def test_only_a_voter_counts_as_a_second_cluster(role: Role, code: str) -> None:
    local = LocalIdentity("c1", "stranger", role, cluster_id=lambda: "theirs")
    hello = Handshake(local, dialled="b", role_of=lambda _: "voter").start()
    with pytest.raises(Refusal) as caught:
        side("b", None, cluster_id=lambda: "ours").receive(hello)
    assert caught.value.code == code


B = NodeIdentity("c1", "b", "voter")
CLOCK = b"\4" + (5_000).to_bytes(8)


def side_with_expired_peer(
    certified: NodeIdentity | None, dialled: str | None, readings: list[tuple[str, int]]
) -> Handshake:
    roles: dict[str, Role] = {"b": "voter"}
    local = LocalIdentity("c1", "a", "voter", clock_read=lambda *reading: readings.append(reading))
    refusal = Refusal("certificate", "it has expired")
    return Handshake(local, dialled=dialled, role_of=roles.get, certified=certified, date_refusal=refusal)


def test_peer_with_an_expired_certificate_gets_the_clock_and_no_hello() -> None:
    """The hello has IDs and a token."""
    assert side_with_expired_peer(B, "b", []).start()[:1] == CLOCK[:1]


@pytest.mark.parametrize(
    ("certified", "payload", "expected"),
    [
        (B, CLOCK, [("b", 5_000)]),
        (B, CLOCK[:-1], []),
        (NodeIdentity("c2", "b", "voter"), CLOCK, []),
        (NodeIdentity("c1", "b", "admin"), CLOCK, []),
        (None, CLOCK, []),
    ],
)
def test_only_the_clock_of_a_member_is_read(
    certified: NodeIdentity | None, payload: bytes, expected: list[tuple[str, int]]
) -> None:
    """The CA also signs for admins and other clusters, and clocks decide when signatures and leases end."""
    readings: list[tuple[str, int]] = []
    with suppress(Refusal):
        side_with_expired_peer(certified, None, readings).receive(payload)
    assert readings == expected


@pytest.mark.parametrize(
    ("name", "differences", "has_majority"),
    [
        ("removed", {}, True),
        ("a", {"accepts_data_dir": lambda *_: False}, True),
        ("removed", {"has_majority": lambda: False}, False),
        ("removed", {"cluster_id": lambda: ""}, False),
        ("removed", {"cluster_id": lambda: "restored"}, False),
        ("removed", {"members_index": lambda: 5}, False),
        ("b", {}, False),
    ],
    ids=["removed", "replaced", "no majority", "empty", "restored", "no later members", "other refusal"],
)
def test_refusal_says_whether_the_cluster_works_without_the_node(
    name: str, differences: dict[str, Any], has_majority: bool
) -> None:
    dialler = side(name, "b", cluster_id=lambda: "first", members_index=lambda: 5)
    working = {"cluster_id": lambda: "first", "members_index": lambda: 6, "has_majority": lambda: True}
    with pytest.raises(Refusal) as sent:
        side("b", None, **working | differences).receive(dialler.start())
    with pytest.raises(Refusal) as received:
        dialler.receive(refusal_payload(sent.value))
    assert received.value.code == sent.value.code
    assert received.value.has_majority == has_majority
