"""The command ``qdns query``."""

import asyncio
import os
import time

import click
import dns.flags

from node.api_types.explanations import ExplanationRow
from node.api_types.node_status import NodeStatus
from node.api_types.status import ClusterStatus
from node.cli.commands.explain import from_option
from node.cli.errors import ExitCode, Failure, usage
from node.cli.main import Command
from node.cli.node_lookup import ask_node, dns_server
from node.cli.options import client_options
from node.cli.output import Column, Json, Printer, table_lines
from node.cli.session import Session
from node.dns_client import BadResponse, ResponseRecord, ask, rcode_to_text
from node.util.addresses import host_of, port_of
from node.zone.name import BadName, fold_name, from_text, to_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import BadRdata, type_from_text, type_to_text


def send_query(
    server: str, name: str, type_: str, timeout_s: float, *, tcp: bool = False, client: str | None = None
) -> Json:
    """Query a server (``ip:port``); return rcode, flags, records and time, or ``error``.

    ``client`` is an IP address for EDNS Client Subnet; the row has ``scope`` if the server used it. Raises
    ``Failure`` for an invalid name or type.
    """
    row = _empty_row(server)
    try:
        question = from_text(name), type_from_text(type_)
    except (BadName, BadRdata) as error:
        raise usage(f"invalid query {name} {type_}: {error}", "qdns query www.example.org AAAA") from None
    address = host_of(server), port_of(server)
    with asyncio.Runner() as runner:  # made first, so that the time is that of the query alone
        begun_s = time.perf_counter()
        try:
            response = runner.run(ask(address, *question, timeout_s, tcp=tcp, client=client))
            time_ms = round((time.perf_counter() - begun_s) * 1000, 1)
            sections = response.read_sections()
        except (OSError, BadResponse) as error:
            return _empty_row(server, _reason(error))
    row["time_ms"] = time_ms
    row["rcode"] = rcode_to_text(sections.rcode)
    row["flags"] = dns.flags.to_text(response.flags)
    row["answer"] = [_record_row(record) for record in sections.answer]
    row["authority"] = [_record_row(record) for record in sections.authority]
    if sections.subnet_scope is not None:
        row["scope"] = sections.subnet_scope
    return row


def _empty_row(server: str | None, error: str = "") -> Json:
    return {
        "server": server,
        "rcode": None,
        "flags": "",
        "answer": [],
        "authority": [],
        "time_ms": None,
        "error": error,
    }


def query_serial(server: str, zone: str, timeout_s: float) -> int | None:
    """Return the SOA serial of a zone on a server, None without a response."""
    for record in send_query(server, f"{zone}.", "SOA", timeout_s)["answer"]:
        is_readable = not record["data"].startswith("\\# ")  # invalid data has the generic form of RFC 3597
        if record["type"] == "SOA" and is_readable:
            return int(record["data"].split()[2])
    return None


def _reason(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, OSError) and error.errno and error.errno > 0:
        return os.strerror(error.errno).lower()  # asyncio's own text is "Connect call failed"
    return str(error) or type(error).__name__


def _record_row(record: ResponseRecord) -> Json:
    return {
        "name": to_text(record.name),
        "ttl": record.ttl,
        "type": type_to_text(record.type),
        "data": rdata_to_text(record.type, record.rdata),
    }


COLUMNS = (
    Column("NODE", "node"),
    Column("RCODE", "rcode"),
    Column("SERIAL", lambda row: "-" if row["serial"] is None else row["serial"], right=True),
    Column(
        "ANSWER",
        lambda row: row["error"] or " ".join(_data(row)) or "-",
        flexible=True,
        footnote=lambda row: row["error"],
    ),
    Column("TIME", lambda row: "" if row["time_ms"] is None else f"{row['time_ms']} ms", right=True),
    Column("SERVER", "server", wide=True),
)

RECORD_COLUMNS = (
    Column("NAME", "name"),
    Column("TTL", "ttl", right=True),
    Column("TYPE", "type"),
    Column("DATA", "data"),
)


@click.command(cls=Command, example="qdns query www.example.org\nqdns query www.example.org AAAA --all")
@click.argument("name")
@click.argument("words", nargs=-1, metavar="[TYPE] [@NODE]")
@click.option(
    "--all", "asks_all", is_flag=True, help="Query all nodes and compare; exit code 12 if they differ."
)
@click.option("--tcp", is_flag=True, help="Use TCP only.")
@from_option
@client_options
def query(
    session: Session, name: str, words: tuple[str, ...], asks_all: bool, tcp: bool, client: str | None
) -> int:
    """Send a DNS query to the cluster's nodes.

    --from sends EDNS Client Subnet. If that is off, the answer for this client comes from the node's API.
    """
    type_, node_name = _read_words(words)
    if asks_all and node_name is not None:
        raise usage(f"--all cannot be combined with @{node_name}", "use only one of them")
    status = session.client.read(ClusterStatus, "/v1/status", scope="all" if asks_all else None, brief="true")
    nodes = status.nodes if asks_all else [ask_node(session, status, node_name or status.node)]
    rows = [_query_node(session, node, name, type_, client, tcp=tcp) for node in nodes]
    for row in rows:
        # Without a scope in the response, the node has answered for this machine and not for the client.
        if client and not row["error"] and "scope" not in row:
            if asks_all or row["node"] != status.node:
                raise usage(
                    f"{row['node']} does not use EDNS Client Subnet",
                    "leave out --all and @NODE, or set [dns] client_subnet = true",
                )
            row.update(_explained(session, name, type_, client))
    if asks_all:
        return _compare(session, rows, _zone_of(status, name))
    _write_response(session, rows[0])
    return ExitCode.DONE


def _explained(session: Session, name: str, type_: str, client: str) -> Json:
    """Return the parts of a response for another client, from the API."""
    explanation = session.client.read(ExplanationRow, "/v1/explain", name=name, type=type_, **{"from": client})
    answer = [
        dict(zip(("name", "type", "data"), record.split(" ", 2), strict=True), ttl=ttl)
        for record, ttl in zip(explanation.records, explanation.ttls, strict=True)
    ]
    return {"rcode": rcode_to_text(explanation.rcode), "answer": answer, "scope": None}


def _read_words(words: tuple[str, ...]) -> tuple[str, str | None]:
    """Return type and node, which can be in any order. Raises ``Failure``."""
    nodes = [word[1:] for word in words if word.startswith("@")]
    types = [word.upper() for word in words if not word.startswith("@")]
    if len(nodes) > 1 or len(types) > 1:
        raise usage("a query has one name, one type and one @NODE", "qdns query www.example.org AAAA @ns2")
    return types[0] if types else "A", nodes[0] if nodes else None


def _zone_of(status: ClusterStatus, name: str) -> str | None:
    plain_name = fold_name(name)
    enclosing = [row.zone for row in status.zones if f".{plain_name}".endswith(f".{row.zone}")]
    return max(enclosing, key=len, default=None)


def _query_node(
    session: Session, node: NodeStatus, name: str, type_: str, client: str | None, *, tcp: bool
) -> Json:
    """Query one node; errors are in the row. Raises ``Failure`` for an invalid name or type."""
    row: Json = {"node": node.name, "serial": None}
    if node.dns:
        try:
            server = dns_server(session, node)
            return row | send_query(server, name, type_, session.timeout_s, tcp=tcp, client=client)
        except ValueError, OverflowError:  # a replica reports any address that it likes
            error = "its DNS address is not valid"
    elif node.error:
        error = node.error
    elif node.state == "connected":  # its status was not requested
        error = "its DNS address is unknown; ask a voter"
    else:
        error = "has no DNS server"
    return row | _empty_row(None, error)


def _data(row: Json) -> list[str]:
    return [record["data"] for record in row["answer"]]


def _write_response(session: Session, row: Json) -> None:
    """Print a response in the format of kdig. Raises ``Failure`` without one."""
    if row["error"]:
        message = f"{row['node']} did not answer: {row['error']}"
        raise Failure(message, ExitCode.UNREACHABLE, hint="qdns query NAME --all")
    session.out.show(row, _write_kdig)


def _write_kdig(row: Json, out: Printer) -> None:
    flags = row["flags"].lower()
    out.line(f";; {row['rcode']}   {flags}   {row['node']} {row['server']}   {row['time_ms']} ms")
    if "scope" in row:
        out.line(
            ";; from the API, as client_subnet is off" if row["scope"] is None else f";; scope /{row['scope']}"
        )
    lines = row["answer"] or row["authority"]
    if not row["answer"]:
        out.line(";; no records" + ("; authority:" if lines else ""))
    for text in table_lines(lines, RECORD_COLUMNS, out.terminal, headers=False):
        out.write(text)


def _compare(session: Session, rows: list[Json], zone: str | None) -> int:
    """Print all responses and whether they agree. Raises ``Failure`` without any."""
    answered = [row for row in rows if not row["error"]]
    if zone is not None:
        for row in answered:
            row["serial"] = query_serial(row["server"], zone, session.timeout_s)
    if not answered:
        facts = [f"{row['node']}  {row['error']}" for row in rows]
        raise Failure("no node answered", ExitCode.UNREACHABLE, facts=facts, hint="qdns status")
    session.out.rows(rows, COLUMNS, lambda row: str(row["node"]))
    agree = len({(row["rcode"], *sorted(_data(row))) for row in answered}) == 1
    if session.out.is_for_people:
        session.out.line("all nodes that answered agree" if agree else "! the answers differ")
    return ExitCode.DONE if agree else ExitCode.DIFFERENT
