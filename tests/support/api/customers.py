"""The zones and services of a hoster's customers."""

from node.health.check import Check
from node.health.service import Endpoint, Service, parse_endpoint
from node.state.model.command import BatchCommand, PutService, PutZone
from node.state.state import Accepted
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text, rdata_texts
from node.zone.rrset import make_rrset, type_from_text
from tests.support.api.fake_cluster import SETTINGS, FakeCluster

BLUE = "198.51.100.10"
GREEN = "198.51.100.20"
MAIL = "198.51.100.25"
_RECORDS = (("mail", "A", MAIL), ("@", "MX", "10 mail"), ("@", "TXT", f'"v=spf1 ip4:{MAIL} ip4:{MAIL}0 -all"'))


def add_customers(cluster: FakeCluster, *zones: str) -> None:
    """Create zones with mail records, each with a service ``www`` whose standby is green."""
    for zone in zones:
        apex = from_text(zone)
        rrsets = []
        for name, type_text, data in _RECORDS:
            type_ = type_from_text(type_text)
            rrsets.append(make_rrset(from_text(name, apex), type_, 300, [rdata_from_text(type_, data, apex)]))
        steps = (PutZone(apex, SETTINGS, tuple(rrsets)), blue_green(f"www.{zone}", zone))
        assert isinstance(cluster.do(BatchCommand(steps)), Accepted)


def blue_green(fqdn: str, zone: str) -> PutService:
    """Return the command that creates a service with a blue endpoint and a green standby."""
    endpoints = (
        Endpoint(parse_endpoint(BLUE), priority=1, site="fra", tags=("blue", "web")),
        Endpoint(parse_endpoint(GREEN), priority=2, site="ams", tags=("green", "web")),
    )
    service = Service(
        fqdn=from_text(fqdn),
        zone=from_text(zone),
        endpoints=endpoints,
        check=Check(kind="none", port=0),
        mode="active-standby",
    )
    return PutService(service)


def records(cluster: FakeCluster, zone: str, name: str, type_: str) -> list[str]:
    """Return the enabled records of a relative name as text."""
    apex = from_text(zone)
    rrset = cluster.state.zones[apex].get(from_text(name, apex), type_from_text(type_))
    return [] if rrset is None or rrset.disabled else rdata_texts(rrset)
