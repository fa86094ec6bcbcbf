"""The harm ``endpoint_returns``: a service is renamed, and a server is back in DNS while somebody works on it."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.api.review.services import find_redefined
from node.health.endpoint_texts import describe_overrides
from node.state.endpoints import effective_overrides, endpoint_names
from node.state.model.command import DeleteService
from node.state.state import ServiceState
from node.zone.name import Name, format_name


def replaces_service(intent: Intent) -> bool:
    """Return whether a write deletes a service with an overridden or waiting endpoint, and defines a service."""
    return any(map(_describe_held, _find_deleted(intent).values())) and bool(find_redefined(intent.steps))


def iter_returning_endpoint_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the endpoints that move from a deleted service to another, and lose their override or their wait."""
    deleted = _find_deleted(outcome.intent)
    if not deleted:
        return

    arrivals: dict[str, Name] = {}
    for stored in filter(None, map(outcome.after.services.get, find_redefined(outcome.intent.steps))):
        fqdn = stored.service.fqdn
        old = None if fqdn in deleted else outcome.before.services.get(fqdn)
        # The drain of a site also applies to the new service.
        unaffected = {*effective_overrides(stored), *dict(old.endpoints if old else ())}
        arrivals |= dict.fromkeys(dict(stored.endpoints).keys() - unaffected, fqdn)

    for fqdn, stored in deleted.items():
        held = _describe_held(stored)
        names = endpoint_names([stored])
        for key in sorted(held.keys() & arrivals.keys()):
            yield (
                f"{names.get(key, key)} is {held[key]} in {format_name(fqdn)}, "
                f"which this change deletes, but not in {format_name(arrivals[key])}"
            )


def _find_deleted(intent: Intent) -> dict[Name, ServiceState]:
    services = intent.before.services
    fqdns = (step.fqdn for step in intent.steps if isinstance(step, DeleteService))
    return {fqdn: services[fqdn] for fqdn in fqdns if fqdn in services}


def _describe_held(stored: ServiceState) -> dict[str, str]:
    """Return the endpoints whose place in DNS an operator decides, each with words such as ``drained``."""
    held = {}
    if stored.service.failback.kind == "manual":
        failed = {key for key, row in stored.endpoints if row.is_waiting or row.has_failed}
        held = dict.fromkeys(failed.difference(stored.published), "waiting for its failback")
    return held | {key: describe_overrides(override.kinds) for key, override in stored.overrides}
