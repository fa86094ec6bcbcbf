"""Health checks that limited clients write: clients without the scope ``admin``.

The log records who defined a check, and each node decides just before a probe whether it is permitted. Refusing
the check here only serves to tell the client early.
"""

from collections.abc import Iterator
from functools import partial

from msgspec import msgpack
from msgspec.structs import replace

from node.api.context import ApiContext
from node.api.http.http_types import Identity
from node.api.http.problem_details import Problem
from node.cluster.address_rights import AddressRights
from node.cluster.cluster_tables import read_grants
from node.health.check import Check
from node.health.service import Endpoint, Service, redefined_endpoints
from node.state.apply.sealed_tables import TSIG_KEY
from node.state.apply.tokens import TOKEN
from node.state.model.command import Command, DeleteService, PutEndpoint, PutService, steps_of
from node.state.model.command_types import AddUserToken, ApiToken, Put, PutUser, SealedTable
from node.state.state import State
from node.zone.grant import Grant
from node.zone.name import Name, format_name


def with_author(identity: Identity, command: Command) -> Command:
    """Return the command with its changes of services marked, if the client is limited."""
    if not identity.is_limited:
        return command
    return command.from_limited_client()


def require_permitted_checks(context: ApiContext, identity: Identity, command: Command, state: State) -> None:
    """Refuse a command after which this node would not run a check. Raises ``Problem``."""
    if not identity.is_limited:
        _require_harmless_rights(context, command, state.whole)
        return
    for service, endpoint in _iter_new_probes(command, state):
        reason = _refusal(context, service.check, endpoint)
        if reason is not None:
            raise Problem("forbidden", f"{format_name(service.fqdn)}: {reason}")


def _require_harmless_rights(context: ApiContext, command: Command, state: State) -> None:
    """Refuse a token, user or TSIG key that would end the failover between private addresses. Raises ``Problem``."""
    rights = _read_given_rights(context, command, state)
    if not rights:
        return
    loss = min(context.prober.permissions.iter_losses(state, partial(rights.covers, state)), default=None)
    if loss is not None:
        fqdn, host, reason = loss
        raise Problem(
            "conflict",
            f"this would stop the failover of {format_name(fqdn)}: a client without the scope admin could choose "
            f"the addresses of {host}, and {reason}",
            "limit the scope or grant to other names, or allow the network on all nodes first",
        )


def _read_given_rights(context: ApiContext, command: Command, state: State) -> AddressRights:
    clients: list[tuple[str, ...]] = []
    grants: list[Grant] = []
    for step in steps_of(command):
        if isinstance(step, PutUser):
            clients.append(step.scopes or ())
        elif isinstance(step, AddUserToken):
            clients.append(step.token.scopes)
        elif isinstance(step, Put) and step.kind == TOKEN.name:
            clients.append(msgpack.decode(step.spec, type=ApiToken).scopes)
        elif isinstance(step, Put) and step.kind == TSIG_KEY.name:
            grants += read_grants(state, context.cluster.keyring, msgpack.decode(step.spec, type=SealedTable))
    return AddressRights(clients, grants)


def has_privileged_probe(context: ApiContext, command: Command, state: State) -> bool:
    """Return whether a command defines a privileged probe.

    A probe is privileged if it may send a node's secrets, or if limited clients are not allowed to define it.
    """
    return any(
        _may_send_secrets(service.check) or _refusal(context, service.check, endpoint) is not None
        for service, endpoint in _iter_new_probes(command, state)
    )


def _may_send_secrets(check: Check) -> bool:
    """Return whether a check may send a secret from any node.

    This node's configuration is ignored, because other nodes may have different secrets.
    """
    if check.credentials or check.kind == "exec":
        return True
    return any(_may_send_secrets(part.check) for part in check.parts)


def _iter_new_probes(command: Command, state: State) -> Iterator[tuple[Service, Endpoint]]:
    """Yield the endpoints whose probe a command adds or changes, each with its service."""
    # A step of a batch sees the services as the steps before it have left them; None marks a deleted one.
    changed: dict[Name, Service | None] = {}

    def find(fqdn: Name) -> Service | None:
        stored = state.services.get(fqdn)
        return changed.get(fqdn, None if stored is None else stored.service)

    for step in steps_of(command):
        if isinstance(step, DeleteService):
            changed[step.fqdn] = None
        elif isinstance(step, PutService):
            for endpoint in redefined_endpoints(find(step.service.fqdn), step.service):
                yield step.service, endpoint
            changed[step.service.fqdn] = step.service
        elif isinstance(step, PutEndpoint) and (service := find(step.fqdn)) is not None:
            for endpoint in redefined_endpoints(service, replace(service, endpoints=(step.endpoint,))):
                yield service, endpoint


def _refusal(context: ApiContext, check: Check, endpoint: Endpoint) -> str | None:
    try:
        return context.prober.permissions.refusal(check, endpoint.target, is_limited=True)
    except ValueError:
        return None  # not an address: the command is refused as invalid
