"""The text of dashboard pages."""

import re


def text(html: str) -> str:
    """Return the visible text of a page, with whitespace collapsed."""
    return " ".join(re.sub(r"<[^>]*>", " ", html).split())


def find_terminal_wording(html: str) -> list[str]:
    """Return the raw times, paths of the manual and options in a page, with some words around them.

    The page's matching command and the commands that it offers to copy are meant for a terminal.
    """
    shown = text(re.sub(r'(?s)<p id="command".*?</p>|<div class="code">.*?</div>', "", html))
    return re.findall(r".{0,60}(?:\d-\d\dT\d\d:\d|\bdocs/|(?<![\w-])--[a-z]).{0,30}", shown)
