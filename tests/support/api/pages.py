"""The text of dashboard pages."""

import re


def text(html: str) -> str:
    """Return what a reader sees, with single blanks."""
    return " ".join(re.sub(r"<[^>]*>", " ", html).split())
