"""Progress on a terminal."""

import os
import pty
import select
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import msgspec
import pytest

from node.api_types.dnssec import SignedZone, SigningProgress, ZoneSigned
from node.cli.client import Client
from node.util.progress import show_progress
from tests.node.cli.fake import Serve, complete
from tests.support.cli.results import Qdns

SIGNING_REPLY = msgspec.to_builtins(ZoneSigned(7, 2, changed=True, is_signing=True, warnings=[]))
SIGNING_ROW: dict[str, Any] = complete(
    SignedZone, step="signing", progress=msgspec.to_builtins(SigningProgress(5, 9))
)


@contextmanager
def stderr_on_terminal() -> Iterator[Callable[[str], None]]:
    """Connect standard error to a pseudo-terminal; yields a function that waits until it shows a text."""
    parent, child = pty.openpty()

    def wait_for(text: str) -> None:
        shown = b""
        poll = select.poll()
        poll.register(parent, select.POLLIN)
        while text.encode() not in shown:
            assert poll.poll(30_000), shown
            shown += os.read(parent, 65_536)

    with os.fdopen(child, "w", encoding="utf-8") as stream, pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stderr", stream)
        patch.setattr("node.util.progress.DELAY_S", 0.0)
        patch.setenv("TERM", "xterm")
        yield wait_for
    os.close(parent)


def test_progress_is_shown_and_erased() -> None:
    with stderr_on_terminal() as wait_for:
        with show_progress("Downloading [red]") as progress:
            progress.add_bytes(600_000)
            progress.add_bytes(600_000)
            wait_for("Downloading [red]: 1.2 MB")
        wait_for("\r\x1b[K")


def test_no_progress_without_terminal() -> None:
    with show_progress("Downloading"):
        assert "progress" not in [thread.name for thread in threading.enumerate()]


def test_signing_is_awaited_on_terminal(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    serve({"PUT /v1/zones/example.org/dnssec": SIGNING_REPLY})
    assert qdns("dnssec", "sign", "example.org").out.startswith("Zone example.org is being signed\n")
    with stderr_on_terminal() as wait_for:
        rows = [SIGNING_ROW]

        def get(*_: Any) -> dict[str, Any]:
            if rows:
                return rows.pop()
            wait_for("5 of 9 names")
            return complete(SignedZone, step="signed")

        monkeypatch.setattr(Client, "get", get)
        assert qdns("dnssec", "sign", "example.org").out.startswith("Zone example.org signed\n")


def test_stalled_signing_is_not_awaited(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    serve({"PUT /v1/zones/example.org/dnssec": SIGNING_REPLY})
    monkeypatch.setattr("node.cli.commands.dnssec.STALL_S", 0.1)
    monkeypatch.setattr(Client, "get", lambda *_: SIGNING_ROW)
    with stderr_on_terminal() as wait_for:
        assert qdns("dnssec", "sign", "example.org").out.startswith("Zone example.org is being signed\n")
        wait_for("stopped waiting")
