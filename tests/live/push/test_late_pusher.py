"""A push target refuses outdated records."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.push.rfc2136_client import client, desired, push
from tests.support.push.servers import NameServer

pytestmark = [pytest.mark.live, pytest.mark.safety]
ROOT = Path(__file__).parent.parent.parent.parent


@pytest.mark.parametrize("newer", ["192.0.2.1", "192.0.2.2"])
def test_outdated_push_is_refused(server: NameServer, newer: str) -> None:
    """The sentinel record also protects if the newer push restored the old records."""
    known = ("192.0.2.1", "192.0.2.2", "192.0.2.9")
    push(client(server), desired("192.0.2.1", known=known), plan=6, fence=True)
    arguments = [
        sys.executable,
        "-m",
        "tests.node.push.late_pusher",
        server.address,
        "7",
        "192.0.2.9",
        "192.0.2.1",
    ]
    with subprocess.Popen(arguments, cwd=ROOT, stdout=subprocess.PIPE, text=True) as late:
        try:
            _, status = os.waitpid(late.pid, os.WUNTRACED)
            assert os.WIFSTOPPED(status)
            push(client(server), desired(newer, known=known), plan=8, fence=True)
            late.send_signal(signal.SIGCONT)
            output, _ = late.communicate(timeout=20)
        finally:
            late.kill()
    assert output.strip() == "stale"
    assert server.ask("www.example.org") == [newer]
    assert server.ask("_quorumdns.example.org", "TXT") == ['"plan=8"']
