"""Find what a host name stands for in the cluster's own zones."""

from node.health.service import Service, host_names
from node.state.state import State
from node.zone.name import Name, from_text, iter_ancestors


def names_to_look_up(state: State, service: Service, own_zones: tuple[Name, ...] | None) -> tuple[str, ...]:
    """Return the names for ``PutService.first_addresses``; ``own_zones`` is that of the ``Entry``."""
    old = state.whole.services.get(service.fqdn)
    zones = state.whole.zones if own_zones is None else own_zones
    new_hosts = (host for host in host_names(service) if old is None or host not in old.hosts)
    return tuple(
        host for host in new_hosts if not any(above in zones for above in iter_ancestors(from_text(host)))
    )
