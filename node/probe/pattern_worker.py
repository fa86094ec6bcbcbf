"""Worker process that searches regular expressions."""

import re
import signal
import struct
import sys
import time
from typing import BinaryIO

SEARCH_LIMIT_S = 0.25
"""Processor seconds for one search; then the kernel ends the process with SIGVTALRM."""
RESPONSE = struct.Struct(">?f")
"""Whether the pattern was found, and the processor seconds of the search."""


def main(requests: BinaryIO, responses: BinaryIO) -> None:
    """Answer each request (two lengths, pattern, text) with a ``RESPONSE``."""
    while len(head := requests.read(8)) == 8:
        begun_s = time.process_time()
        pattern_bytes, text_bytes = struct.unpack(">II", head)
        pattern = requests.read(pattern_bytes).decode()
        text = requests.read(text_bytes).decode()
        signal.setitimer(signal.ITIMER_VIRTUAL, SEARCH_LIMIT_S)
        is_match = _is_found(pattern, text)
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        responses.write(RESPONSE.pack(is_match, time.process_time() - begun_s))
        responses.flush()


def _is_found(pattern: str, text: str) -> bool:
    try:
        return re.search(pattern, text) is not None
    except (re.error, RecursionError, OverflowError):
        return False


if __name__ == "__main__":
    main(sys.stdin.buffer, sys.stdout.buffer)
