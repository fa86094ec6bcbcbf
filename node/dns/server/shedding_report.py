"""Reports shed messages in the status and in the log."""

import math

import structlog

from node.util.faults import Fault, faults

logger = structlog.get_logger()

REPORT_S = 60.0
"""Seconds for which shedding is reported as a problem, and minimum seconds between two log lines."""


class SheddingReport:
    """Follows the total number of shed messages."""

    def __init__(self, total: int) -> None:
        self._seen = self._logged = total
        self._logged_at_s = -math.inf

    def update(self, total: int, now_s: float) -> None:
        """Report the messages that were shed since the last call."""
        if total > self._seen:
            text = (
                "more UDP messages arrive than the main process has time for, so some are truncated or dropped"
            )
            faults.begin(Fault("queries_shed", "warning", text), for_s=REPORT_S)
        self._seen = total
        if total > self._logged and now_s - self._logged_at_s >= REPORT_S:
            logger.warning("dns.shedding", messages=total - self._logged)
            self._logged, self._logged_at_s = total, now_s
