"""RRsets in responses.

A service's RRset contains all its endpoints, the withdrawn ones as disabled. So tools that manage zones as files see no
difference when endpoints are withdrawn.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec.structs import asdict

from node.api.name_order import NameOrder
from node.compat.powerdns.comments import list_comments
from node.compat.powerdns.contents import list_records
from node.health.service import Service
from node.state.apply.signing import own_rrsets
from node.state.state import ServiceState, State
from node.zone.name import Name, format_name, to_text
from node.zone.rrset import AAAA, A, RRset, WrittenComment, type_to_text
from node.zone.zone import Zone

Row = dict[str, Any]

SERVER = "/api/v1/servers/localhost"
_BYTES_PER_ROW = 100


def is_loaded(state: State, zone: Name) -> bool:
    """Return False for a secondary zone before its first transfer: its SOA and NS records are placeholders."""
    secondary = state.secondary_zones.get(zone)
    return secondary is None or secondary.status != "empty"


def row_count(zone: Zone) -> int:
    """Return the work of showing a zone, in rows. One RRset can have a thousand records, or long comments."""
    return max(zone.rrset_count, zone.record_count, zone.byte_count // _BYTES_PER_ROW)


def iter_rrset_rows(state: State, order: NameOrder, zone: Zone) -> Iterator[Row]:
    """Show every RRset of a zone in canonical order, those of services with all their endpoints."""
    services: set[Name] = set()
    if (zone.name, "services") in state.whole.usage:  # else a search would read all services for each zone
        services = {name for name, stored in state.services.items() if stored.service.zone == zone.name}
    for name in order.after(zone, None):
        services.discard(name)
        yield from name_rows(state, zone, name)
    # These services have no record in the zone, for example because all their endpoints are withdrawn.
    for name in sorted(services):
        yield from name_rows(state, zone, name)


def _shows_endpoints(state: State, name: Name) -> bool:
    """Return whether the records at a name stand for endpoints. Those of host names are shown as published."""
    return name in state.services and not state.services[name].hosts


def name_rows(state: State, zone: Zone, name: Name) -> Iterator[Row]:
    """Show the RRsets of one name."""
    if not is_loaded(state, zone.name):
        return
    is_ours = _shows_endpoints(state, name) and state.services[name].service.zone == zone.name
    stored = state.services[name] if is_ours else None
    for rrset in own_rrsets(state, zone, name):
        if not rrset.is_marked_deleted and (stored is None or rrset.type not in (A, AAAA)):
            yield _rrset_row(rrset)
    if stored is not None:
        yield from _service_rows(stored)


def _rrset_row(rrset: RRset) -> Row:
    records = [{"content": record.content, "disabled": record.is_disabled} for record in list_records(rrset)]
    return _row(rrset.name, rrset.type, rrset.ttl, records, list_comments(rrset))


def _is_of(address: str, type_: int) -> bool:
    """Return whether an address belongs into records of this type, A or AAAA."""
    return (":" in address) == (type_ == AAAA)


def _service_comment(service: Service) -> str:
    """Return the comment of a service's RRsets."""
    return f"decided by the health of the service {format_name(service.fqdn)}"


def _service_rows(stored: ServiceState) -> Iterator[Row]:
    service = stored.service
    comments = [WrittenComment(_service_comment(service), "", 0)]
    for type_ in (A, AAAA):
        addresses = [endpoint.key for endpoint in service.endpoints if _is_of(endpoint.key, type_)]
        if addresses:
            records = [
                {"content": address, "disabled": address not in stored.published} for address in addresses
            ]
            yield _row(service.fqdn, type_, service.ttl, records, comments)


def _row(name: Name, type_: int, ttl: int, records: list[Row], comments: Iterable[WrittenComment]) -> Row:
    return {
        "name": to_text(name),
        "type": type_to_text(type_),
        "ttl": ttl,
        "records": records,
        "comments": [asdict(comment) for comment in comments],
    }
