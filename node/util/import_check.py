"""Detects foreign packages named ``node`` or ``raft`` that would be imported instead of ours."""

import importlib.util
from pathlib import Path

PACKAGES = ("node", "raft")


def foreign_package() -> str:
    """Return the path of a foreign package that hides or has replaced one of ours; else an empty text.

    It imports nothing: a foreign package could run any code.
    """
    home = Path(__file__).resolve().parents[2]
    for package in PACKAGES:
        spec = importlib.util.find_spec(package)
        if spec is None:
            return f"nowhere ({package} is missing)"
        # A package has directories, and the first one counts. A single module has only a file.
        places = list(spec.submodule_search_locations or [spec.origin or ""])
        if Path(places[0]).resolve() != home / package:
            return places[0]
        if b"quorumdns" not in (home / package / "__init__.py").read_bytes():
            return places[0]
    return ""
