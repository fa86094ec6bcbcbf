"""Questions about the zones of a State: who writes them, and which one is above which."""

from node.state.state import State
from node.zone.catalog import INVALID
from node.zone.name import Name, iter_ancestors
from node.zone.rrset import AAAA, NS, A
from node.zone.zone import Zone


def has_begun_signing(state: State, zone: Name) -> bool:
    """Return whether the cluster signs a zone, and the zone does not wait for its turn any more."""
    signing = state.signing.get(zone)
    return signing is not None and not signing.is_queued


def is_signed_elsewhere(state: State, zone: Zone) -> bool:
    """Return whether the zone has signatures of another signer, which any change here would make invalid."""
    return zone.name not in state.signing and zone.is_signed


def is_catalog(state: State, name: Name) -> bool:
    """Return whether a zone is a catalog, of this cluster or of another server."""
    return name in state.catalogs or (
        name in state.secondary_zones and state.secondary_zones[name].spec.is_catalog
    )


def is_loaded(state: State, name: Name) -> bool:
    """Return False for a secondary zone that was never transferred or has expired."""
    return name not in state.secondary_zones or state.secondary_zones[name].status == "loaded"


def is_served(state: State, name: Name) -> bool:
    """Return whether a zone answers the queries of all clients."""
    return is_loaded(state, name) and not is_catalog(state, name)


def is_automatic(state: State, name: Name) -> bool:
    """Return whether the cluster alone writes the records of a zone."""
    return name in state.catalogs or name in state.secondary_zones


def is_read_only(state: State, zone: Zone) -> bool:
    """Return whether single records of a zone cannot be changed."""
    return is_automatic(state, zone.name) or is_signed_elsewhere(state, zone)


def why_read_only(state: State, name: Name) -> str:
    """Return why a zone is read-only, as words that complete "it is ..."."""
    if name in state.secondary_zones:
        return "transferred from a primary"
    return "a catalog" if name in state.catalogs else "signed elsewhere"


def parent_zone(state: State, name: Name) -> Zone | None:
    """Return the zone of this cluster that delegates a zone, None if that is on other servers."""
    if is_catalog(state, name):
        return None
    between: list[Name] = []
    for above in iter_ancestors(name):
        if above == name:
            continue
        zone = state.zones.get(above)
        if zone is not None:
            # If example.org delegates b.example.org elsewhere, it is not the parent of a.b.example.org.
            cuts = (zone.get(owner, NS) for owner in between)
            return None if any(cut is not None and not cut.disabled for cut in cuts) else zone
        between.append(above)
    return None


def find_apex(state: State, name: Name) -> Name | None:
    """Return the name of our closest zone that contains a name, or None."""
    return next((above for above in iter_ancestors(name) if above in state.zones), None)


def zone_above(state: State, name: Name) -> Zone | None:
    """Return the closest zone of this cluster above a name, also if it delegates the name to other servers."""
    return next(
        (state.zones[above] for above in iter_ancestors(name) if above != name and above in state.zones), None
    )


def count_rrsets(state: State, zone: Zone) -> int:
    """Return the number of a zone's RRsets without the addresses that its ALIAS records have written."""
    names = () if zone.name in state.secondary_zones else zone.aliases
    return zone.rrset_count - sum(zone.get(name, type_) is not None for name in names for type_ in (A, AAAA))


def keeps_referral(state: State, name: Name) -> bool:
    """Return whether a secondary zone has had no transfer yet, so that the zone above answers with its delegation."""
    secondary = state.secondary_zones.get(name)
    if secondary is None or secondary.status != "empty":
        return False
    above = zone_above(state, name)
    if above is None:
        return False
    if not is_served(state, above.name):
        return keeps_referral(state, above.name)
    # A signed parent gets the name server of the placeholder, which leads to nobody.
    cuts = (above.get(owner, NS) for owner in iter_ancestors(name) if len(owner) > len(above.name))
    return any(cut is not None and not cut.disabled and cut.rdatas != (INVALID,) for cut in cuts)
