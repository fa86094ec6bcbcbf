"""Pretend that format 2 has added commands."""

import functools

import pytest

from node.util import since


def pretend_new_commands(monkeypatch: pytest.MonkeyPatch, *commands: type) -> None:
    """Let format 2 add these commands, until the end of the test."""
    for class_ in commands:
        monkeypatch.setattr(class_, "since_format", 2)
    # What was derived from the classes before must not count now, nor the other way round.
    monkeypatch.setattr(since, "_older_structs", {})
    for name in ("_newest_within", "_deciding_fields"):
        monkeypatch.setattr(since, name, functools.cache(getattr(since, name).__wrapped__))
