"""Every place reads a duration as zone files do."""

import dns.ttl
import pytest

from node.api.http.query_params import read_duration_s
from node.cli.times import duration_s
from node.dashboard.record_fields import read_seconds
from node.health.check import read_check
from node.util.field_types import parse_duration_ms, parse_whole_seconds, write_duration

READERS = {
    "command line": duration_s,
    "query parameter": read_duration_s,
    "form": lambda text: read_seconds({"ttl": text}, "ttl"),
    "configuration": lambda text: parse_duration_ms(text) / 1000,
}


@pytest.mark.parametrize("place", READERS)
@pytest.mark.parametrize("text", ["1h30m", "1w", "1D", "5M", "1w2d3h4m5s", "30m1h", "0s"])
def test_duration_means_what_it_does_in_a_zone_file(place: str, text: str) -> None:
    assert READERS[place](text) == dns.ttl.from_text(text)


def test_heartbeat_takes_several_units() -> None:
    assert read_check("push://1m30s").lease_s == 90


def test_duration_can_be_typed_as_it_is_shown() -> None:
    assert duration_s("3d 4h") == 76 * 3_600


@pytest.mark.parametrize("text", ["", "h", "1x", "1h-5m", "1h30", "1hm", "-1", "1e3", "inf", "1..2", "\u0663s"])
def test_nonsense_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a duration"):
        duration_s(text)


def test_duration_that_no_date_can_hold_is_refused() -> None:
    with pytest.raises(ValueError, match="longer than 100,000 days"):
        duration_s("999999999999d")


def test_ttl_has_no_fraction() -> None:
    with pytest.raises(ValueError, match="whole number of seconds"):
        parse_whole_seconds("1s500ms")


def test_weeks_are_written_as_days_which_older_versions_read() -> None:
    assert write_duration(parse_duration_ms("1w")) == "7d"
