"""Receivers of notifications for real nodes."""

import json
import sys
from pathlib import Path
from typing import Any

APPEND = "import sys; open(sys.argv[1], 'a').write(sys.stdin.read() + chr(10))"


def script_receiver(inbox: Path, more: str = "") -> str:
    """Return the table of a receiver that appends each notification to a file, and has the name of that file."""
    argv = json.dumps([sys.executable, "-S", "-c", APPEND, str(inbox)])
    return f'\n[[notify]]\nname = "{inbox.name}"\ntype = "script"\nargv = {argv}\n{more}\n'


def read_inbox(inbox: Path) -> list[dict[str, Any]]:
    """Return the notifications that have arrived completely, oldest first."""
    lines = inbox.read_text().split("\n")[:-1] if inbox.exists() else []
    # A node that is killed after it has started the script leaves an empty line.
    return [json.loads(line) for line in lines if line]
