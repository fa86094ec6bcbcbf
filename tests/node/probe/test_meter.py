"""Which probes count as late."""

import pytest

from node.probe.meter import Meter


@pytest.mark.parametrize(
    ("delay_s", "interval_s", "late_percent"),
    [(0.3, 2.0, 0), (1.1, 2.0, 50), (0.3, 0.5, 50), (0.09, 0.1, 0), (4.0, 60.0, 0)],
)
def test_delay_is_compared_with_the_interval(delay_s: float, interval_s: float, late_percent: int) -> None:
    meter = Meter(probes_max=10)
    meter.start(0.0, interval_s)
    meter.start(delay_s, interval_s)
    assert meter.late_percent == late_percent
    assert meter.schedule_delay_s == delay_s
