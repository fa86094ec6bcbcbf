"""The file with which an operator tells a node to take the state of another node at its next start."""

from pathlib import Path
from typing import Final

FILE_NAME: Final = "repair-from"


def read_repair_request(data_dir: Path) -> str | None:
    """Return the name of the node whose state is wanted; None without a readable request."""
    try:
        return (data_dir / FILE_NAME).read_text(errors="replace").strip() or None
    except OSError:
        return None


def write_repair_request(data_dir: Path, source: str) -> None:
    """Replace any earlier request. Raises ``OSError``."""
    (data_dir / FILE_NAME).write_text(f"{source}\n")


def remove_repair_request(data_dir: Path) -> None:
    """Raises ``OSError``."""
    (data_dir / FILE_NAME).unlink(missing_ok=True)
