"""The check of a zone in the cluster says when it omits findings."""

import msgspec
import pytest

from node.api_types.zones import ZoneCheck
from node.cli.commands.doctor import _zone_errors
from node.imports.zone_file import FINDINGS_SHOWN_MAX
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.check import FINDINGS_MAX, FINDINGS_OMITTED
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.state.hosts import unchecked
from tests.support.state.machine import rrset


def add_mail_records(api: Api, target: str, count: int) -> None:
    """Add MX records with one finding each: the target is either missing or a web site."""
    api.cluster.do(unchecked("example.org", "192.0.2.1"))
    for number in range(count):
        api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset(f"x{number}-of-{count}", "MX", f"10 {target}.")),)))


def check(api: Api) -> ZoneCheck:
    return msgspec.json.decode(api.get("/v1/zones/example.org/check").content, type=ZoneCheck)


@pytest.mark.parametrize("excess", [0, 1])
def test_findings_about_services_have_their_own_limit(api: Api, excess: int) -> None:
    add_mail_records(api, "example.org", FINDINGS_SHOWN_MAX + excess)
    assert [row.text for row in check(api).items].count(FINDINGS_OMITTED) == excess


def test_omission_is_reported_once_at_the_end(api: Api) -> None:
    add_mail_records(api, "example.org", FINDINGS_SHOWN_MAX + 1)
    add_mail_records(api, "gone.example.org", FINDINGS_MAX + 1)
    texts = [row.text for row in check(api).items]
    assert texts.index(FINDINGS_OMITTED) == len(texts) - 1
    assert "The first 500 of at least" in api.get("/zones/example.org/check").text


def test_doctor_ignores_the_omission_of_findings_that_it_ignores(api: Api) -> None:
    before = list(_zone_errors("example.org", check(api)))
    add_mail_records(api, "example.org", FINDINGS_SHOWN_MAX + 1)
    assert list(_zone_errors("example.org", check(api))) == before
