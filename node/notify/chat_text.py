"""Writes the title and the text of a chat message, within the limits of its service."""

import re
from collections.abc import Sequence
from textwrap import shorten

from node.state.notification import Notification

_TITLE_CHARACTERS_MAX = 200
_MESSAGE_BYTES_MAX = 2_000
"""Nobody reads more in a chat. It also leaves room for the escapes of Markdown, which Apprise adds afterwards."""
_CUT_NOTE = " ...\nFor the rest, see qdns status and qdns event list."
_MENTION = re.compile(r"(?<![A-Za-z0-9])@(?=\S)|@(?=everyone|here)|<(?=!|users/|at\b)")
"""The first character of a mention in any service. Discord finds its two words even in a mail address."""


def write_message(
    notifications: Sequence[Notification], size_max: int, *, shows_title: bool
) -> tuple[str, str]:
    """Return the title and the text. Unless the service ``shows_title`` in full, the text repeats it.

    Together they have at most ``size_max`` bytes, which fits whether the service counts bytes or characters.
    """
    first = notifications[0]
    title = shorten(first.title, _TITLE_CHARACTERS_MAX, placeholder=" ...")
    lines = first.lines_below(title if shows_title else "")
    if len(notifications) > 1:
        title += f" (and {len(notifications) - 1} more)"
        lines += ["Also:", *(notification.title for notification in notifications[1:])]
    title = _break_mentions(title)
    text = _break_mentions("\n".join(lines))
    footer = f"\nCluster: {first.cluster}\n{first.link}".rstrip()

    # Many services have no field for the title, and get it as the first line.
    room = min(size_max, _MESSAGE_BYTES_MAX) - len(f"{title}\r\n".encode())
    if len(f"{text}{footer}".encode()) > room:
        footer = _CUT_NOTE + footer
        text = _cut(text, room - len(footer.encode()))
    return title, _cut(f"{text}{footer}".strip(), room)


def _break_mentions(text: str) -> str:
    """Put a space without width into each mention, so that a reason such as "@channel rebooting" wakes nobody."""
    return _MENTION.sub("\\g<0>\u200b", text)


def _cut(text: str, bytes_max: int) -> str:
    return text.encode()[: max(bytes_max, 0)].decode(errors="ignore")
