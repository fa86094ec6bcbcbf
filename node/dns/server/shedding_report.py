"""Reports in the status and in the log that UDP messages were shed, or that the rate limit acted."""

import math

import structlog

from node.util.faults import Fault, faults

logger = structlog.get_logger()

REPORT_S = 60.0
"""Seconds for which the problem is reported, and minimum seconds between two log lines."""
QUERIES_SHED = Fault(
    "queries_shed",
    "warning",
    "more UDP messages arrive than the main process has time for, so some are truncated or dropped",
)
# Only a note: any stranger can cause it, and against a flood the limit does what it should.
RATE_LIMITED = Fault(
    "rate_limited",
    "note",
    "the rate limit has dropped or truncated responses in the last minute; qdns stats --by client shows who asks most; "
    "if those are your own clients, add them to exempt in [dns.rate_limit]",
)


class SheddingReport:
    """Follows the total number of messages that got no full response for one reason."""

    def __init__(self, total: int, fault: Fault, log_event: str) -> None:
        self._seen = self._logged = total
        self._logged_at_s = -math.inf
        self._fault = fault
        self._log_event = log_event

    def update(self, total: int, now_s: float) -> None:
        """Report the messages since the last call."""
        if total > self._seen:
            faults.begin(self._fault, for_s=REPORT_S)
        self._seen = total
        if total > self._logged and now_s - self._logged_at_s >= REPORT_S:
            logger.warning(self._log_event, messages=total - self._logged)
            self._logged = total
            self._logged_at_s = now_s
