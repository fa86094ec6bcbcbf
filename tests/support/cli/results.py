"""The results of qdns commands in tests, and their comparison with golden files."""

import os
from collections.abc import Callable
from dataclasses import dataclass

from tests.support.repository import ROOT

NOW_S = 1795356723.0
"""2026-11-22T14:12:03Z"""
GOLDEN = ROOT / "tests" / "node" / "cli" / "golden"
REWRITE = os.environ.get("QDNS_GOLDEN") == "rewrite"


@dataclass
class Result:
    """The result of a command."""

    code: int
    out: str
    err: str


Qdns = Callable[..., Result]
RunCommands = Callable[..., list[Result]]


def require_golden(name: str, text: str) -> None:
    """Compare with a golden file. QDNS_GOLDEN=rewrite writes the file."""
    path = GOLDEN / f"{name}.txt"
    if REWRITE:
        path.write_text(text, "utf-8")
    assert path.read_text("utf-8") == text
