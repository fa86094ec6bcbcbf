"""The command ``qdns explain``. Unlike ``qdns query``, it starts without the DNS libraries."""

from collections.abc import Sequence
from functools import partial

import click

from node.api_types.explanations import ExplanationRow
from node.cli.decoding import as_sent, decode
from node.cli.errors import usage
from node.cli.main import Command
from node.cli.options import client_options, complete_services
from node.cli.output import Printer
from node.cli.session import Session
from node.state.explanation_types import Line
from node.util.addresses import read_plain
from node.zone.name import fold_name


def _read_address(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    try:
        return None if text is None else str(read_plain(text.partition("%")[0]))
    except ValueError:
        raise click.BadParameter(f"{text} is not an IPv4 or IPv6 address") from None


from_option = click.option(
    "--from",
    "client",
    metavar="ADDRESS",
    callback=_read_address,
    help="Client address, which selects the class.",
)


@click.command(
    cls=Command,
    example="qdns explain www.example.org AAAA\nqdns explain 192.0.2.11\nqdns explain www.example.org/192.0.2.11 -v",
)
@click.argument("name", metavar="NAME[/ENDPOINT]|ADDRESS", shell_complete=complete_services)
@click.argument("type_", metavar="[TYPE]", required=False)
@from_option
@client_options
def explain(session: Session, name: str, type_: str | None, client: str | None) -> None:
    """Explain the answer to a DNS query.

    -v adds the votes, rules and overrides of each endpoint.
    """
    fqdn, _, address = name.rpartition("/") if "/" in name[1:] else (name, "", "")
    query_type = type_ or ("AAAA" if ":" in address else "A")
    params = {"type": query_type.upper(), "from": client}
    explanation = session.client.read(ExplanationRow, "/v1/explain", name=fqdn, **params)
    if address and explanation.kind == "outside" and not explanation.endpoints:
        # The slash is a part of the name, as in 5.0/26.2.0.192.in-addr.arpa (RFC 2317).
        explanation = session.client.read(ExplanationRow, "/v1/explain", name=name, **params)
    elif address:
        kept = [
            endpoint
            for endpoint in explanation.endpoints
            if fold_name(address) in (endpoint.address, endpoint.host)
        ]
        if not kept:
            addresses = ", ".join(endpoint.address for endpoint in explanation.endpoints) or "none"
            raise usage(f"{fqdn} has no endpoint {address} of type {query_type}; it has {addresses}")
        explanation = decode(ExplanationRow, as_sent(explanation) | {"endpoints": [*map(as_sent, kept)]})
    session.out.show(explanation, partial(show, has_details=session.settings.verbose))


def show(explanation: ExplanationRow, out: Printer, *, has_details: bool) -> None:
    """Print an explanation; without details, each endpoint has one line."""
    head, *rest = explanation.lines
    out.heading(f"{head.text}.")
    for record in explanation.records:
        out.line(f"  {record}")
    # Indented lines belong to the answer. The others are about the whole name and follow the endpoints.
    before = [line for line in rest if line.depth]
    _write(before, out)
    for position, endpoint in enumerate(explanation.endpoints):
        if has_details or position == 0:
            out.line()
        _write(endpoint.lines if has_details else endpoint.lines[:1], out)
    after = [line for line in rest if not line.depth]
    if after:
        out.line()
        _write(after, out)
    if has_details:
        out.line(f"as seen by {explanation.node}")
    elif explanation.endpoints:
        out.line("add -v to see the health checks and rules of each endpoint")


def _write(lines: Sequence[Line], out: Printer) -> None:
    for line in lines:
        out.line("  " * line.depth + line.text)
