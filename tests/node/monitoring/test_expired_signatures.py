"""When the signatures of a node count as all expired, for its readiness."""

import pytest
from immutables import Map

from node.monitoring.signing_problems import expired_signatures_reason
from node.state.state import SigningStep, State, ZoneSigning
from node.zone.name import from_text

DAY_S = 86_400
NOW_S = 20_000 * DAY_S


def signed(days_ago: int, step: SigningStep = "signed") -> ZoneSigning:
    return ZoneSigning(keys=(), nsec3=False, time_s=NOW_S - days_ago * DAY_S, step=step, since_s=0, index=1)


@pytest.mark.parametrize(
    ("zones", "is_expired"),
    [
        ([], False),
        ([signed(20)], False),
        ([signed(22)], True),
        ([signed(22), signed(1)], False),
        ([signed(22, "unsign")], False),
    ],
)
def test_every_signed_zone_must_have_expired(zones: list[ZoneSigning], is_expired: bool) -> None:
    signing = Map({from_text(f"zone{number}.test."): zone for number, zone in enumerate(zones)})
    assert bool(expired_signatures_reason(State(signing=signing), NOW_S)) == is_expired
