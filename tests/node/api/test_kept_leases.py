"""To comment, disable or enable a record does not change when it expires."""

import pytest

from node.state.model.command import ExpireLeases, LeasePeriod
from tests.support.api.fake_cluster import Api
from tests.support.api.powerdns import patch

NAME = "pool.example.org."
PATH = f"/v1/zones/example.org/rrsets/{NAME}/A"
LEASED = "192.0.2.7"
OTHER = "192.0.2.8"


def add(api: Api, address: str, **more) -> None:
    api.call("PATCH", PATH, json={"add": [address], **more}).raise_for_status()


def after_expiry(api: Api) -> list[str]:
    """Let all leases expire, and return the records that are left, also disabled ones."""
    periods = tuple(LeasePeriod(key, lease.index) for key, lease in api.cluster.state.leases.items())
    api.cluster.do(ExpireLeases(periods))
    row = api.get(PATH).json()
    return [*row["rdatas"], *row.get("disabled_rdatas", ())]


@pytest.fixture(autouse=True)
def _two_records(api: Api) -> None:
    add(api, OTHER)
    add(api, LEASED, lease_s=60)


@pytest.mark.parametrize(
    "edits",
    [
        [{"comment": "rack 7"}],
        [{"disabled": True}],
        [{"disabled": True}, {}],
        [{"disabled": True, "lease_s": 30}],
    ],
    ids=["comment", "disable", "enable", "disable and renew"],
)
def test_edited_record_expires(api: Api, edits: list[dict]) -> None:
    for edit in edits:
        add(api, LEASED, **edit)
    assert after_expiry(api) == [OTHER]


def test_record_with_a_comment_from_the_powerdns_api_expires(api: Api) -> None:
    comments = [{"content": "rack 7", "account": ""}]
    patch(api, {"name": NAME, "type": "A", "changetype": "REPLACE", "comments": comments}).raise_for_status()
    assert after_expiry(api) == [OTHER]


def test_plain_addition_makes_the_record_permanent(api: Api) -> None:
    add(api, LEASED)
    assert after_expiry(api) == [LEASED, OTHER]
