"""The wait that a receiver asks for with ``Retry-After``.

It is a part of the error's text. The log stores that text, so the node that tries next knows of the wait, too.
"""

import math
import re

import requests

from node.util.http_client import retry_after_s

WAIT_MAX_S = 300
"""As long as the longest usual pause.

A proxy that asks for an hour must not hold back alerts after it has recovered.
"""
_WAIT = re.compile(r"the \w+ answered HTTP \d+ \(retry after (\d{1,3}) s\)")


def describe_status(response: requests.Response) -> str:
    """Return a text such as ``HTTP 429 (retry after 30 s)``."""
    status = response.status_code
    wait_s = min(math.ceil(retry_after_s(response.headers)), WAIT_MAX_S) if status in (429, 503) else 0
    return f"HTTP {status} (retry after {wait_s} s)" if wait_s else f"HTTP {status}"


def read_asked_wait_s(error: str) -> int:
    """Return the seconds that ``describe_status`` has put into the text of an error; 0 without them.

    The text about a dropped alert only quotes such an error, and delays nothing.
    """
    match = _WAIT.match(error)
    return min(int(match[1]), WAIT_MAX_S) if match else 0
