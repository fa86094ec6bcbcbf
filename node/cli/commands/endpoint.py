"""The command ``qdns endpoint``."""

import shlex

import click

from node.cli import service_view
from node.cli.api_address import segment
from node.cli.errors import usage
from node.cli.main import Group
from node.cli.options import allow_empty_option, client_options, complete_services, for_option
from node.cli.output import Json, report
from node.cli.session import Session
from node.cli.spec_options import SpecCommand, given_keys, make_options
from node.cli.writes import write_options

_ADD = "qdns endpoint add www.example.org 192.0.2.12"


@click.group(cls=Group, example=_ADD)
def endpoint() -> None:
    """Manage the endpoints of services."""


@endpoint.command("list", example="qdns endpoint list www.example.org")
@click.argument("fqdn", required=False, shell_complete=complete_services)
@client_options
def list_endpoints(session: Session, fqdn: str | None) -> None:
    """List endpoints."""
    client = session.client
    services = [client.get(f"/v1/services/{segment(fqdn)}")] if fqdn else list(client.items("/v1/services"))
    rows = []
    for service in services:
        rows += [{"service": service["fqdn"], **row} for row in service["endpoints"]]
    session.out.rows(rows, service_view.listed_columns(), lambda row: f"{row['service']}/{row['address']}")


def _endpoint_options() -> list[click.Option]:
    from node.health.service import Endpoint
    from node.util.fields import options

    return make_options(options(Endpoint), show_defaults=False)


@endpoint.command("add", cls=SpecCommand, load_options=_endpoint_options, example=_ADD)
@click.argument("fqdn", shell_complete=complete_services)
@click.argument("address")
@write_options
def add_endpoint(
    session: Session,
    /,
    fqdn: str,
    address: str,
    **options: object,
) -> None:
    """Add or change an endpoint.

    ADDRESS is an IP address or a host name.

    It is published until enough nodes vote down. An existing endpoint keeps the settings that you do not give. In
    active-standby mode, a new one without --priority is the last standby.
    """
    body: Json | None = given_keys(options) or None
    if body is not None:
        body = _present_settings(session, fqdn, address) | body
    reply = session.client.write("PUT", _path(fqdn, address), body)
    report(session.out, "added", f"{fqdn} {address}", reply)


def _present_settings(session: Session, fqdn: str, address: str) -> Json:
    """Return the settings of an existing endpoint, as the API replaces all of them."""
    from node.health.service import canonical_endpoint

    try:
        canonical = canonical_endpoint(address.strip("[]"))
    except ValueError:
        return {}  # the API explains the error
    service = session.client.find(f"/v1/services/{segment(fqdn)}")
    if not service:
        return {}
    for row in service["definition"]["endpoints"]:
        if row["address"] == canonical:
            return dict(row)
    return {}


@endpoint.command("remove", example="qdns endpoint remove www.example.org 192.0.2.12")
@click.argument("fqdn", shell_complete=complete_services)
@click.argument("address")
@write_options
def remove_endpoint(session: Session, fqdn: str, address: str) -> None:
    """Remove an endpoint from its service."""
    reply = session.client.write("DELETE", _path(fqdn, address))
    report(session.out, "removed", f"{fqdn} {address}", reply)


_DRAIN = "qdns endpoint drain 'www.example.org/192.0.2.1*' --for 30m --reason 'kernel update'"


@endpoint.command("drain", example=_DRAIN)
@click.argument("places", nargs=-1, required=True, metavar="SERVICE/ENDPOINT...")
@for_option
@allow_empty_option
@write_options
def drain(session: Session, /, places: tuple[str, ...], for_s: float | None, allow_empty: bool) -> None:
    """Remove endpoints from DNS temporarily.

    ENDPOINT is an address, a name, a network, tag:TAG, site:SITE or a pattern. Either all or none are drained.
    """
    reply = _override(session, places, "drain", for_s, allow_empty=allow_empty)
    service_view.show_overrides(session.out, "drained", reply)
    session.undo_command = f"qdns endpoint undrain {shlex.join(places)}"


@endpoint.command("undrain", example="qdns endpoint undrain 'www.example.org/*'")
@click.argument("places", nargs=-1, required=True, metavar="SERVICE/ENDPOINT...")
@write_options
def undrain(session: Session, places: tuple[str, ...]) -> None:
    """End drain and force.

    The votes decide again.
    """
    reply = _override(session, places, "release", None)
    service_view.show_overrides(session.out, "undrained", reply)


@endpoint.command(
    "force", example="qdns endpoint force www.example.org/192.0.2.11 down --for 15m --reason 'bad disk'"
)
@click.argument("places", nargs=-1, required=True, metavar="SERVICE/ENDPOINT...")
@click.argument("verdict", type=click.Choice(("up", "down", "auto")))
@for_option
@allow_empty_option
@write_options
def force(
    session: Session,
    /,
    places: tuple[str, ...],
    verdict: str,
    for_s: float | None,
    allow_empty: bool,
) -> None:
    """Force endpoints up or down.

    The votes are ignored until you use auto.
    """
    if verdict == "auto" and (for_s is not None or allow_empty):
        raise usage("--for and --allow-empty cannot be used with auto", "remove the option")
    if verdict == "auto":
        action, word = "release", "released"
    else:
        action, word = f"force-{verdict}", f"forced {verdict}"
        session.undo_command = f"qdns endpoint force {shlex.join(places)} auto"
    reply = _override(session, places, action, for_s, allow_empty=allow_empty)
    service_view.show_overrides(session.out, word, reply)


@endpoint.command("heartbeat", example="qdns endpoint heartbeat www.example.org/192.0.2.12")
@click.argument("place", metavar="SERVICE/ADDRESS")
@client_options
def heartbeat(session: Session, place: str) -> None:
    """Send a heartbeat for an endpoint.

    Its service must have a push:// check.
    """
    fqdn, slash, address = place.partition("/")
    if not slash or not address:
        raise usage(
            f'"{place}" is not an endpoint (SERVICE/ADDRESS)',
            "qdns endpoint heartbeat www.example.org/192.0.2.12",
        )
    reply = session.client.write("POST", f"{_path(fqdn, address)}/heartbeat")
    dns_state = "in DNS" if reply["published"] else "out of DNS"
    accepted = f"heartbeat accepted by {reply['node']} for {reply['lease_s']} s"
    session.out.result(
        reply, f"{reply['service']} {reply['address']}: {accepted}; {reply['verdict']}, {dns_state}"
    )


@endpoint.command("failback", example="qdns endpoint failback 'api.example.org/*'")
@click.argument("places", nargs=-1, required=True, metavar="SERVICE/ENDPOINT...")
@write_options
def failback(session: Session, places: tuple[str, ...]) -> None:
    """Publish endpoints that are on hold."""
    reply = _override(session, places, "failback", None)
    service_view.show_overrides(session.out, "back", reply)


def _override(
    session: Session,
    places: tuple[str, ...],
    action: str,
    for_s: float | None,
    *,
    allow_empty: bool = False,
) -> Json:
    body: Json = {"endpoints": list(places), "action": action}
    if for_s is not None:
        body["for_s"] = for_s
    if allow_empty:
        body["allow_empty"] = True
    return session.client.write("POST", "/v1/overrides", body)


def _path(fqdn: str, address: str) -> str:
    return f"/v1/services/{segment(fqdn)}/endpoints/{segment(address)}"
