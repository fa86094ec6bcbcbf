"""Advice about rights that let others change more than the operator may expect."""

from collections.abc import Iterator

from node.api.context import ApiContext
from node.api.review.outcome import Outcome
from node.cluster.address_rights import AddressRights
from node.cluster.cluster_tables import read_grants
from node.state.event_values import format_some
from node.state.state import Event, State
from node.state.zone_queries import find_apex
from node.util.cancellation import until_cancelled
from node.zone.name import format_name


def iter_rights_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the tokens, users and TSIG keys that a write has allowed to change name servers."""
    if outcome.identity.is_limited:  # single sign-on sets a user's scopes in that user's own request
        return
    for event in outcome.events:
        if rights := _read_given_rights(outcome.context, outcome.after, event):
            yield from _iter_name_server_warnings(outcome.context, outcome.after, event.subject, rights)


def _read_given_rights(context: ApiContext, state: State, event: Event) -> AddressRights | None:
    """Return the rights of the token, user or TSIG key that an event has created or changed."""
    name = event.subject
    match event.kind:
        # The token of a user is not in this table, and has no rights that the user lacks.
        case "token.created" | "token.changed" if name in state.tokens:
            return AddressRights([state.tokens[name].spec.scopes], ())
        case "user.created" | "user.changed" if event.data.get("scopes") and name in state.users:
            return AddressRights([state.users[name].scopes], ())
        case "tsig.created" | "tsig.changed" if name in state.tsig_keys:
            return AddressRights((), read_grants(state, context.cluster.keyring, state.tsig_keys[name].spec))
    return None


def _iter_name_server_warnings(
    context: ApiContext, state: State, client: str, rights: AddressRights
) -> Iterator[str]:
    """Warn if a client can redirect zones beyond its rights by changing the addresses of their name servers."""
    zones_by_server, _ = context.delegations.name_servers(state)
    servers = set()
    exposed = set()
    for server, zones in until_cancelled(zones_by_server.items()):
        home = find_apex(state, server)
        if home is None or not rights.covers_as_tenant(state, server):
            continue

        for zone in until_cancelled(zones):
            if zone != home and not rights.covers(state, zone):
                servers.add(format_name(server))
                exposed.add(format_name(zone))

    if exposed:
        yield (
            f"{client} may change name servers ({format_some(sorted(servers))}), "
            "and so redirect zones beyond its rights: "
            f"{format_some(sorted(exposed))}; limit it to other names or types, "
            "or give those zones other name servers with qdns zone set --ns"
        )
