"""Health checks that limited clients write: clients without the scope ``admin``.

The log records who defined a check, and each node decides just before a probe. The refusal here only tells the client early.
"""

from msgspec.structs import replace

from node.api.context import ApiContext
from node.api.http_types import Identity
from node.api.problem_details import Problem
from node.health.service import Service, redefined_endpoints
from node.state.command import BatchCommand, Command, DeleteService, PutEndpoint, PutService
from node.state.state import State
from node.zone.name import Name, plain


def with_author(identity: Identity, command: Command) -> Command:
    """Return the command with its changes of services marked, if the client is limited."""
    if identity.has_scope("cluster:admin"):
        return command
    return command.from_limited_client()


def require_permitted_checks(context: ApiContext, identity: Identity, command: Command, state: State) -> None:
    """Refuse a check of a limited client that this node would not run. Raises ``Problem``."""
    if identity.has_scope("cluster:admin"):
        return
    changed: dict[Name, Service | None] = {}

    def find(fqdn: Name) -> Service | None:
        stored = state.services.get(fqdn)
        return changed.get(fqdn, None if stored is None else stored.service)

    for step in command.steps if isinstance(command, BatchCommand) else (command,):
        if isinstance(step, DeleteService):
            changed[step.fqdn] = None
        elif isinstance(step, PutService):
            _require_permitted(context, find(step.service.fqdn), step.service)
            changed[step.service.fqdn] = step.service
        elif isinstance(step, PutEndpoint) and (service := find(step.fqdn)) is not None:
            _require_permitted(context, service, replace(service, endpoints=(step.endpoint,)))


def _require_permitted(context: ApiContext, old: Service | None, new: Service) -> None:
    for endpoint in redefined_endpoints(old, new):
        try:
            reason = context.check_refusal(new.check, endpoint.target)
        except ValueError:
            continue  # not an address: the command is refused as invalid
        if reason is not None:
            raise Problem("forbidden", f"{plain(new.fqdn)}: {reason}")
