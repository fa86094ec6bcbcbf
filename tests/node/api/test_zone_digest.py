"""A ZONEMD record is served only with the serial that it was made for."""

import pytest
from msgspec.structs import replace

from node.state.changes.plan import DesiredState, make_plan
from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import PutRRset
from node.state.state import Accepted, State
from node.zone.name import from_text
from node.zone.rrset import ZONEMD
from tests.support.api.fake_cluster import SETTINGS, Api
from tests.support.state.machine import rrset
from tests.support.state.restore import restore

APEX = from_text("example.net")
PATH = "/v1/zones/example.net"
DIGEST = f"7 1 1 {'ab' * 48}"
FILE = f"@ 60 SOA ns.example. host.example. 7 1 1 1 1\n@ 60 NS ns.example.\n@ 60 ZONEMD {DIGEST}\n"
ADDRESS = ChangeZone(APEX, (PutRRset(rrset("www.example.net.", "A", "192.0.2.1")),))


def import_file(api: Api, text: str = FILE) -> dict:
    response = api.put(f"{PATH}/file", content=text.encode(), headers={"Content-Type": "text/dns"})
    return response.raise_for_status().json()


def has_digest(state: State) -> bool:
    return state.zones[APEX].get(APEX, ZONEMD) is not None


def import_with_digest(api: Api) -> None:
    api.put(PATH, json={"nameservers": ["ns.example."], "serial_policy": "keep"}).raise_for_status()
    import_file(api)
    assert has_digest(api.cluster.state)


def test_import_leaves_it_out(api: Api) -> None:
    findings = import_file(api)["findings"]
    assert not has_digest(api.cluster.state)
    assert "the ZONEMD record is left out" in " ".join(findings)


def test_import_with_the_serial_of_its_file_keeps_it(api: Api) -> None:
    import_with_digest(api)
    assert api.cluster.state.zones[APEX].serial == 7


def test_import_drops_one_of_another_serial(api: Api) -> None:
    import_with_digest(api)
    import_file(api, FILE.replace(" 7 1 1 1 1", " 9 1 1 1 1") + "www 60 A 192.0.2.1\n")
    assert not has_digest(api.cluster.state)


@pytest.mark.parametrize(("format_", "stays"), [(4, True), (5, False)])
def test_change_drops_it(api: Api, format_: int, stays: bool) -> None:
    import_with_digest(api)
    api.cluster.state = replace(api.cluster.state, format=format_)
    api.cluster.do(ADDRESS)
    assert has_digest(api.cluster.state) == stays


def test_change_keeps_a_disabled_one(api: Api) -> None:
    import_file(api)
    disabled = replace(rrset("example.net.", "ZONEMD", DIGEST), disabled=True)
    api.cluster.do(ChangeZone(APEX, (PutRRset(disabled),)))
    api.cluster.do(ADDRESS)
    assert has_digest(api.cluster.state)


def test_file_from_before_it_was_dropped_has_no_differences(api: Api) -> None:
    zone = PutZone(APEX, SETTINGS, (rrset("example.net.", "ZONEMD", DIGEST),))
    api.cluster.do(zone)
    assert make_plan(api.cluster.state, DesiredState(zones=(zone,))).steps == ()


def test_restore_drops_it(api: Api) -> None:
    import_with_digest(api)
    assert not has_digest(restore(api.cluster.state).state)


def test_new_zone_of_a_configuration_is_not_refused(api: Api) -> None:
    result = api.cluster.do(PutZone(APEX, SETTINGS, (rrset("example.net.", "ZONEMD", DIGEST),)))
    assert isinstance(result, Accepted)
    assert not has_digest(api.cluster.state)


def test_stale_one_cannot_be_written(api: Api) -> None:
    import_file(api)
    refused = api.put(f"{PATH}/rrsets/example.net/ZONEMD", json={"rdatas": [DIGEST]})
    assert "cannot keep this digest up to date" in refused.json()["detail"]
    assert api.cluster.state.zones[APEX].serial == 7
