"""The leader's notices to UDP workers without a main process."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import dns.message
import dns.rcode
import pytest

from node.dns.table import layout
from node.dns.worker import expiry, ipc, udp_worker
from node.util.behind import BEHIND_S


def test_notice_counts_for_a_while_and_only_without_a_main_process(monkeypatch: pytest.MonkeyPatch) -> None:
    words = memoryview(bytearray(16)).cast("Q")
    receiver = expiry.Notices(words)
    other_worker = expiry.Notices(words)

    def is_behind_at(now_s: float) -> bool:
        monkeypatch.setattr(expiry, "time", SimpleNamespace(monotonic=lambda: now_s))
        return other_worker.is_behind()

    assert not is_behind_at(100)
    receiver.note(main_heard_at=100)
    assert not is_behind_at(100 + BEHIND_S)
    assert not is_behind_at(103)
    receiver.note(main_heard_at=100)
    times_s = (99 + BEHIND_S, 100 + BEHIND_S, 103 + expiry.NOTICE_COUNTS_S)
    assert [is_behind_at(now_s) for now_s in times_s] == [False, True, False]


def test_only_a_new_table_resets_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Mock(return_value=100.0)
    for module in (expiry, udp_worker):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=clock))
    for name in ("select", "signal", "MappedTable", "Backlog", "ipc.Directory"):
        monkeypatch.setattr(f"node.dns.worker.udp_worker.{name}", Mock())
    monkeypatch.setattr(udp_worker, "os", Mock(O_NONBLOCK=0, O_CLOEXEC=0, pipe2=lambda _flags: (-1, -1)))
    worker = udp_worker.UdpWorker(Path(), 0, "", None)
    worker._notice = b"notice"

    def is_behind_after_start(message: bytes) -> bool:
        """Let a main process send one message and die. The leader's notice follows 4 seconds later."""
        monkeypatch.setattr(ipc, "receive", Mock(side_effect=[(message, [-1, -1]), (b"", [])]))
        worker._link = Mock()
        worker._read_messages()

        clock.return_value += 4
        worker._forward(0, b"notice", Mock())
        return worker._notices.is_behind()

    messages = (ipc.TABLE, ipc.PING, ipc.PING, ipc.PING, ipc.TABLE)
    assert [is_behind_after_start(message) for message in messages] == [False, False, True, True, False]


@pytest.mark.parametrize(
    ("now_ms", "has_expired"), [(4_999, True), (5_000, False), (8_999, False), (9_000, True)]
)
def test_table_is_expired_while_behind_and_after_its_time(
    monkeypatch: pytest.MonkeyPatch, now_ms: int, *, has_expired: bool
) -> None:
    words = memoryview(bytearray(4096)).cast("Q")
    words[layout.WORD_BEHIND] = 5_000
    words[layout.WORD_EXPIRY] = 9_000
    monkeypatch.setattr(expiry, "time", SimpleNamespace(monotonic_ns=lambda: now_ms * 1_000_000))
    assert expiry.has_expired(words) == has_expired


def test_servfail_is_a_response_to_its_query() -> None:
    query = dns.message.make_query("www.example.org", "A")
    response = dns.message.from_wire(expiry.servfail(query.to_wire()))
    assert query.is_response(response)
    assert response.question == query.question
    assert response.rcode() == dns.rcode.SERVFAIL
