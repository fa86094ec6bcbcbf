"""The leader's notices to UDP workers without a main process."""

from types import SimpleNamespace

import pytest

from node.dns.worker import expiry
from node.util.behind import BEHIND_S


def test_notice_counts_for_a_while_and_only_without_a_main_process(monkeypatch: pytest.MonkeyPatch) -> None:
    words = memoryview(bytearray(16)).cast("Q")
    receiver, other_worker = expiry.Notices(words), expiry.Notices(words)

    def is_behind_at(now_s: float) -> bool:
        monkeypatch.setattr(expiry, "time", SimpleNamespace(monotonic=lambda: now_s))
        return other_worker.is_behind()

    assert not is_behind_at(100)
    receiver.note(main_heard_at=100)
    assert not is_behind_at(100 + BEHIND_S)
    assert not is_behind_at(103)
    receiver.note(main_heard_at=100)
    times_s = (99 + BEHIND_S, 100 + BEHIND_S, 103 + expiry.NOTICE_COUNTS_S)
    assert [False, True, False] == [is_behind_at(now_s) for now_s in times_s]
