"""Worker process that searches regular expressions."""

import re
import signal
import struct
import sys
import time
from enum import IntEnum
from typing import BinaryIO

SEARCH_LIMIT_S = 0.25
"""Processor seconds for one search; then the kernel ends the process with SIGVTALRM."""
RESPONSE = struct.Struct(">Bf")
"""The ``SearchOutcome``, and the processor seconds of the search."""


class SearchOutcome(IntEnum):
    """The result of a search."""

    MISSING = 0
    FOUND = 1
    INVALID = 2


def main(requests: BinaryIO, responses: BinaryIO) -> None:
    """Answer each request (two lengths, pattern, text) with a ``RESPONSE``."""
    while len(head := requests.read(8)) == 8:
        begun_s = time.process_time()
        pattern_bytes, text_bytes = struct.unpack(">II", head)
        pattern = requests.read(pattern_bytes).decode()
        text = requests.read(text_bytes).decode()
        signal.setitimer(signal.ITIMER_VIRTUAL, SEARCH_LIMIT_S)
        outcome = find(pattern, text)
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        responses.write(RESPONSE.pack(outcome, time.process_time() - begun_s))
        responses.flush()


def find(pattern: str, text: str) -> SearchOutcome:
    """Search the pattern anywhere in the text."""
    try:
        return SearchOutcome.FOUND if re.search(pattern, text) else SearchOutcome.MISSING
    except re.error, RecursionError, OverflowError:
        return SearchOutcome.INVALID


if __name__ == "__main__":
    main(sys.stdin.buffer, sys.stdout.buffer)
