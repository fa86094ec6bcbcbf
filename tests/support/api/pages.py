"""The text of dashboard pages."""

import re


def text(html: str) -> str:
    """Return the visible text of a page, with whitespace collapsed."""
    return " ".join(re.sub(r"<[^>]*>", " ", html).split())
