"""The error of a failed push."""

from typing import Literal

Kind = Literal["permanent", "retryable", "wait", "conflict", "stale", "cut-off"]
Scope = Literal["target", "zone", "records"]


class PushError(Exception):
    """A push failed.

    ``kind``: ``permanent`` (an operator must change something), ``retryable``, ``wait`` (no failure; continue after
    ``retry_after_s``), ``conflict`` (another writer changed the records; read again), ``stale`` (the target has a newer
    plan), ``cut-off`` (this node may not push; nothing was sent). ``code`` identifies the error; the text is for the
    operator. The status gets a new text only with a new code, so errors with different remedies need different codes.

    ``scope`` is what the error affects: the whole target, one zone, or only the records that were sent or
    read. Everything else is still pushed.
    """

    def __init__(
        self, kind: Kind, code: str, text: str, retry_after_s: float = 0.0, scope: Scope = "target"
    ) -> None:
        super().__init__(text)
        self.kind = kind
        self.code = code
        self.retry_after_s = retry_after_s
        """Minimum delay that the server asks for, in seconds."""
        self.scope = scope
