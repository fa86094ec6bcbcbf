"""Quoting for the commands that messages advise, which operators paste into a shell."""

import re
from collections.abc import Sequence
from pathlib import PurePath

_PLAIN = re.compile(r"(?!=)[\w@%+=:,./-]+")
"""Words that mean nothing to a shell. zsh replaces ``=ls`` with the path of that program."""
QUOTED_WORD = rf"""(?:{_PLAIN.pattern}|(?:'[^']*'|"'")+)"""
"""A regular expression for a result of ``quote_word``. A shell expands nothing in a text that matches it."""
_OPTIONS = frozenset({"-o", "--node", "--raft", "--scope", "--stale", "--watch"})
"""The options that problems advise."""
_COMMANDS_WITH_OPTIONS = (
    "qdns status ",
    "qdns backup ",
    "qdns config ",
    "qdns node ",
    "qdns token ",
    "qdns zone list ",
)
"""These take no DNS names. In ``qdns zone show --watch``, the last word is the name of a zone."""


def quote_word(value: str | PurePath) -> str:
    r"""Write a name, path or URL so that a shell passes it as one argument, and no program takes it for an option.

    A leading hyphen becomes ``\045``, which is the same DNS name. So pass a path as a ``Path``: it gets ``./`` instead.
    """
    hyphen = "./-" if isinstance(value, PurePath) else r"\045"
    word = str(value)
    if word.startswith("-"):
        word = hyphen + word[1:]
    return word if _PLAIN.fullmatch(word) else "'" + word.replace("'", "'\"'\"'") + "'"


def format_command(words: Sequence[str]) -> str:
    """Write the ``next`` of a problem as a command line."""
    options = _OPTIONS if " ".join(words).startswith(_COMMANDS_WITH_OPTIONS) else ()
    return " ".join(word if word in options else quote_word(word) for word in words)
