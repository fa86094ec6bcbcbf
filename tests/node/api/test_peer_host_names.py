"""Requests to the APIs of other nodes while the resolver hangs."""

import subprocess
import sys
from pathlib import Path

PROGRAM = """
import asyncio, socket, sys, threading
from node.cluster import peers

socket.getaddrinfo = lambda *_: threading.Event().wait()
peers.THREADS_MAX = 2

async def run():
    urls = {f"ns{number}": f"http://ns{number}.test:7380" for number in range(5)}
    answers = await peers.Peers(lambda _: urls, dict).ask()
    print(*{answer.error for answer in answers.values()}, "with", len(sys._current_frames()) - 1, "threads")

asyncio.run(run())
"""


def test_hanging_resolver_blocks_neither_the_answer_nor_the_exit() -> None:
    command = [sys.executable, "-c", PROGRAM]
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=60, check=True, cwd=Path(__file__).parents[3]
    )
    assert result.stdout == "no answer within 2 seconds with 2 threads\n"
    assert result.stderr == ""
