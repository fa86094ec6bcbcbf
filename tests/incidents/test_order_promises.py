"""The model of the order accepts only the overtakes that the docs allow."""

from datetime import UTC, datetime

import pytest

from tests.incidents.cluster import EPOCH_MS, Attempt
from tests.incidents.order_promises import check_order, list_turns

EVENTS = (("www", "warning"), ("api", "warning"), ("api", "critical"), ("db", "critical"), ("ftp", "warning"))


def _check(order: tuple[int, ...], waited_s: float) -> None:
    attempts = []
    for number in order:
        service, severity = EVENTS[number]
        body = {
            "id": str(number),
            "incident": str(number),
            "index": number,
            "number": 0,
            "at": datetime.fromtimestamp(EPOCH_MS / 1000, UTC).isoformat(),
            "severity": severity,
            "subject": service,
            "data": {"service": service},
        }
        attempts.append(Attempt(waited_s, waited_s, "ns1", has_quorum=True, outcome="accepted", bodies=[body]))
    for turn in list_turns(attempts):
        check_order(turn, "hook")


@pytest.mark.parametrize(
    ("order", "waited_s", "fault"),
    [
        ((1, 2, 3, 0, 4), 9, "after only 9.0 s"),
        ((2, 1), 11, "of the same service"),
        ((3, 2), 11, "which is critical"),
        ((4, 0), 11, "without a critical event"),
        ((0, 3), 11, "waits behind it"),
        ((0, 4, 0), 11, "without a critical event"),
    ],
)
def test_forbidden_order_fails(order: tuple[int, ...], waited_s: float, fault: str) -> None:
    with pytest.raises(AssertionError, match=fault):
        _check(order, waited_s)
