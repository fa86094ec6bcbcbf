"""The command ``qdns compare``."""

import asyncio
import contextlib
import math
import textwrap
from collections import Counter
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import product
from pathlib import Path

import click
import dns.exception
import dns.flags
import dns.name
import dns.rcode
import dns.rdatatype
import dns.tsig

from node.api_types.services import ServiceKeys, ServiceRow
from node.api_types.status import ClusterStatus
from node.api_types.zones import ZoneRow
from node.cli.api_address import segment
from node.cli.decoding import decode
from node.cli.errors import ExitCode, Failure, usage
from node.cli.key_files import read_key
from node.cli.main import Command
from node.cli.node_lookup import dns_server, find_node
from node.cli.options import client_options
from node.cli.output import Column, Json, Printer, table_lines
from node.cli.session import Session
from node.cli.terminal import Terminal, columns_of
from node.cli.times import grouped
from node.cli.zone_files import ZONE_FILE_TYPE
from node.dns_client import BadResponse, build_query, exchange_udp, rcode_to_text, read_response
from node.health.hosts import LEVELS_MAX
from node.migrate.sources.transfer import Address, iter_transfer, read_address, transfer_error
from node.util.progress import show_progress
from node.util.text import and_more, pluralize
from node.zone.files.zone_file import open_text, parse
from node.zone.name import ROOT, Name, from_text, try_encode_labels
from node.zone.rdata_text import dnspython_name, rdata_to_text
from node.zone.rrset import AAAA, ALIAS, CNAME, GENERATED_TYPES, NS, SIGNING_STATE, SOA, A, lowercase_names
from node.zone.serial import is_newer

CONCURRENT_MAX = 50
UDP_TIMEOUT_S = 1.0
UDP_ATTEMPTS = 3
TCP_TIMEOUT_S = 5.0
SHOWN_MAX = 100
PIPE_COLUMNS = 200
"""Maximum width of the table if the output is not a terminal."""
QUESTIONS_MAX = 10_000
"""Maximum number of questions that are in memory with their answers."""
SAMPLES = 2_000
"""Number of queries to each server for a name whose answer is chosen by weight."""
DEVIATIONS_MAX = 6
"""Standard deviations by which two shares may differ. Equal weights exceed this about once in a billion times."""
_COMMON_TYPES = tuple(
    map(int, map(dns.rdatatype.from_text, ["A", "AAAA", "CNAME", "MX", "TXT", "SRV", "CAA", "NS"]))
)
"""The types to ask for at every name if the other server refuses to transfer the zone."""
# Building each query would take a third of the command's time. The root and the type are the bytes 12 to 14.
_ROOT_QUERY = build_query(ROOT, A, edns=True)
_QUERY_START = _ROOT_QUERY[2:12]
_QUERY_END = _ROOT_QUERY[15:]

Question = tuple[dns.name.Name, int]


@dataclass(frozen=True, slots=True)
class _Answer:
    """A comparable answer."""

    rcode: str
    ttl: int = 0
    data: frozenset[str] = frozenset()

    @property
    def has_soa(self) -> bool:
        """Whether it is an SOA, with its seven fields, and no delegation."""
        return any(len(rdata.split()) == 7 for rdata in self.data)

    def __str__(self) -> str:
        return f"{self.ttl} {', '.join(sorted(self.data))}" if self.data else self.rcode


_NO_RESPONSE = _Answer("no response")


@dataclass(frozen=True, slots=True)
class _Variation:
    """How the answers of a service differ from query to query."""

    is_weighted: bool = False
    types: tuple[int, ...] = ()
    ttl_min: int = 0
    """The TTL in seconds while an endpoint is not up; 0 if the TTL is fixed."""

    def allows_ttls(self, theirs: int, ours: int) -> bool:
        """Return whether two TTLs agree. Each server lowers its TTL by its own rules, but not below the minimum."""
        return theirs == ours or (0 < self.ttl_min <= theirs and (theirs < ours or ours == self.ttl_min))


_FIXED = _Variation()
Variations = dict[dns.name.Name, _Variation]


@dataclass(slots=True)
class _Server:
    """A DNS server. It is asked over TCP if possible, as a rate limit would drop most responses over UDP."""

    address: Address
    has_tcp: bool = True

    async def ask(self, questions: list[Question]) -> list[bytes]:
        """Return the responses to at most 65,536 questions; missing ones are empty."""
        queries = dict(_query(number, question) for number, question in enumerate(questions))
        responses: dict[bytes, bytes] = {}
        while self.has_tcp and len(responses) < len(queries):  # servers may close after some queries
            before = len(responses)
            unanswered = {id_: query for id_, query in queries.items() if id_ not in responses}
            with contextlib.suppress(OSError, EOFError):
                await self._ask_tcp(unanswered, responses)
            self.has_tcp = len(responses) > before  # give up after a connection without any response
        limit = asyncio.Semaphore(CONCURRENT_MAX)
        missing = [id_ for id_ in queries if id_ not in responses]
        udp_responses = await asyncio.gather(*(self._ask_udp(queries[id_], limit) for id_ in missing))
        responses.update(zip(missing, udp_responses, strict=True))
        return [responses[id_] for id_ in queries]

    async def _ask_tcp(self, queries: dict[bytes, bytes], responses: dict[bytes, bytes]) -> None:
        """Send all queries at once, and add the responses by ID (RFC 7766 section 6.2.1.1)."""
        async with asyncio.timeout(TCP_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(*self.address)
        try:
            writer.write(b"".join(len(query).to_bytes(2) + query for query in queries.values()))
            for _ in queries:
                async with asyncio.timeout(TCP_TIMEOUT_S):
                    response = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
                if response[:2] in queries:
                    responses[response[:2]] = response
        finally:
            writer.transport.abort()

    async def _ask_udp(self, query: bytes, limit: asyncio.Semaphore) -> bytes:
        async with limit:
            for _ in range(UDP_ATTEMPTS):
                with contextlib.suppress(OSError):
                    response = await exchange_udp(query, self.address, UDP_TIMEOUT_S)
                    if not int.from_bytes(response[2:4]) & dns.flags.TC:
                        return response
        return b""


@click.command(cls=Command, example="qdns compare 192.0.2.53\nqdns compare 192.0.2.53 example.org --skip NS")
@click.argument("server")
@click.argument("zones", metavar="[ZONE]...", nargs=-1)
@click.option("--key", type=click.Path(path_type=Path), metavar="FILE", help="TSIG key for zone transfers.")
@click.option("--skip", "skipped", multiple=True, metavar="TYPE", help="Record type to skip; repeatable.")
@client_options
def compare(
    session: Session, server: str, zones: tuple[str, ...], key: Path | None, skipped: tuple[str, ...]
) -> int:
    """Compare DNS answers with another server.

    Sends a query for each name and type of the zones to the other server and to a node of the cluster. Without
    ZONE, all zones of the cluster are compared. If the other server allows zone transfers, names that only it
    has are found, too. Serials may differ, but that of the cluster must not be older. A zone that the other
    server lacks is one difference. Exit code 12 if there are differences.

    A weighted service is queried 2,000 times, and the shares of its answers are compared. The TTL of a service
    with ttl_min may vary down to that value.
    """
    address = read_address(server)
    if address is None:
        raise usage(f"{server} is not a server address", "qdns compare 192.0.2.53")

    zone_names = tuple(try_encode_labels(zone) for zone in zones) or tuple(
        row.zone or "." for row in session.client.read_items(ZoneRow, "/v1/zones") if row.is_served
    )
    if not zone_names:
        hint = "import them first: qdns import SOURCE"
        raise Failure("the cluster has no zones to compare", ExitCode.NOT_FOUND, hint=hint)

    status = session.client.read(ClusterStatus, "/v1/status")
    own = find_node(status, status.node)
    if not own.dns:
        raise Failure(f"{own.name} does not answer DNS", ExitCode.NOT_FOUND, hint="set [dns] listen")
    ours = read_address(dns_server(session, own))
    assert ours is not None

    other = _Server(address)
    node = _Server(ours)
    tsig = read_key(key)
    left_out = {*map(_type, skipped), *GENERATED_TYPES}
    rows: list[Json] = []
    untransferred = []
    question_count = 0
    services = _read_variations(session)

    with show_progress("Comparing") as progress:
        for number, zone in enumerate(zone_names, 1):
            progress.detail = position = f"{zone}, zone {number} of {len(zone_names)}"
            apex = dns.name.from_text(zone)
            theirs = _answer(asyncio.run(other.ask([(apex, SOA)]))[0], (apex, SOA))
            if theirs == _NO_RESPONSE:
                hint = "check the address and port: qdns compare 192.0.2.53:5353"
                raise Failure(f"{server} does not answer DNS queries", ExitCode.UNREACHABLE, hint=hint)
            if not theirs.has_soa:
                rows.append(
                    {"name": str(apex), "type": "zone", "theirs": f"missing ({theirs.rcode})", "ours": "exists"}
                )
                continue

            asked, aliases, reason = _questions(session, address, zone, tsig)
            variations = services | {
                name: services[target] for name, target in aliases.items() if target in services
            }
            if reason:
                untransferred.append(f"{zone}: {reason}")

            zone_questions = [(name, type_) for name, type_ in asked if type_ not in left_out]
            zone_questions.sort(key=lambda question: question[0].labels)  # for the cache of ``_parse_answer``
            question_count += len(zone_questions)
            for start in range(0, len(zone_questions), QUESTIONS_MAX):
                progress.detail = f"{position}, {grouped(start)} of {grouped(len(zone_questions))} queries"
                rows += asyncio.run(
                    _compare(other, node, zone_questions[start : start + QUESTIONS_MAX], variations)
                )

    rows.sort(key=lambda row: (dns.name.from_text(row["name"]), row["type"]))
    _show(session, rows, untransferred)
    if session.out.is_for_people:
        counts = f"{pluralize(len(zone_names), 'zone')}, {grouped(question_count)} queries"
        session.out.line(f"{counts}: {pluralize(len(rows), 'difference') if rows else 'no differences'}")
    return ExitCode.DIFFERENT if rows else ExitCode.DONE


def _type(text: str) -> int:
    try:
        return int(dns.rdatatype.from_text(text))
    except dns.exception.DNSException, ValueError:
        raise usage(f"{text} is not a record type") from None


def _read_variations(session: Session) -> Variations:
    variations = {}
    pools = {}
    for row in session.client.read_items(ServiceRow, "/v1/services"):
        definition = decode(ServiceKeys, row.definition)
        types = (CNAME,) if definition.answer == "cname" else (A, AAAA)
        variation = _Variation(definition.selection == "weighted", types, definition.ttl_min)
        name = dns.name.from_text(row.fqdn)
        variations[name] = variation
        if row.hosts and definition.answer != "cname":
            pools[name] = [dns.name.from_text(host.name) for host in row.hosts]

    for _ in range(LEVELS_MAX):  # the weights of a pool also vary the answers of the services above it
        for name, hosts in pools.items():
            if any(variations.get(host, _FIXED).is_weighted for host in hosts):
                variations[name] = replace(variations[name], is_weighted=True)
    return variations


def _questions(
    session: Session, address: Address, zone: str, key: dns.tsig.Key | None
) -> tuple[set[Question], dict[dns.name.Name, dns.name.Name], str]:
    """Return names and types of both servers, the targets of ALIAS records, and why the zone is not transferred."""
    pieces: list[bytes] = []
    session.client.download(f"/v1/zones/{segment(zone)}/file", pieces.append, content_type=ZONE_FILE_TYPE)
    contents = parse(open_text(b"".join(pieces)), from_text(zone), 5)
    ours = {(dnspython_name(rrset.name), rrset.type) for rrset in contents.rrsets if not rrset.disabled}
    aliases = {
        dnspython_name(rrset.name): dnspython_name(Name(rrset.rdatas[0]))
        for rrset in contents.rrsets
        if rrset.type == ALIAS and not rrset.disabled
    }
    try:
        transferred = {(rrset.name, int(rrset.rdtype)) for rrset in iter_transfer(address, zone, key)}
    except (dns.exception.DNSException, OSError, EOFError, ValueError) as error:
        names = {name for name, type_ in ours if type_ not in GENERATED_TYPES}
        return _with_alias_addresses(ours) | set(product(names, _COMMON_TYPES)), aliases, transfer_error(error)
    transferred.discard((dns.name.from_text(zone), SIGNING_STATE))  # the import leaves it out
    return _with_alias_addresses(ours | transferred), aliases, ""


def _with_alias_addresses(questions: set[Question]) -> set[Question]:
    """Ask for A and AAAA in place of an ALIAS, which no server shows."""
    aliases = {(name, type_) for name, type_ in questions if type_ == ALIAS}
    return (questions - aliases) | {(name, type_) for name, _ in aliases for type_ in (A, AAAA)}


async def _compare(
    theirs: _Server, ours: _Server, questions: list[Question], variations: Variations
) -> list[Json]:
    """Return the questions with different answers."""
    responses = await asyncio.gather(theirs.ask(questions), ours.ask(questions))
    rows = []
    for (name, type_), old, new in zip(questions, *responses, strict=True):
        before = _answer(old, (name, type_))
        after = _answer(new, (name, type_))
        variation = variations.get(name, _FIXED)
        if type_ not in variation.types and CNAME not in variation.types:
            variation = _FIXED
        texts = str(before), str(after)
        if variation.is_weighted and before.data and after.data:
            if type_ not in variation.types:  # the answer is the CNAME, which has a question of its own
                continue
            their_counts, our_counts = await asyncio.gather(
                _sample(theirs, (name, type_)), _sample(ours, (name, type_))
            )
            has_same_data = _have_same_shares(their_counts, our_counts)
            texts = f"{before.ttl} {_format_shares(their_counts)}", f"{after.ttl} {_format_shares(our_counts)}"
        else:
            # Two missing responses prove nothing.
            has_same_data = replace(before, ttl=after.ttl) == after and after != _NO_RESPONSE
        if has_same_data and variation.allows_ttls(before.ttl, after.ttl):
            continue
        if type_ == SOA and _is_newer_soa(before, after):
            continue
        type_text = dns.rdatatype.to_text(dns.rdatatype.RdataType.make(type_))
        rows.append({"name": name.to_text(), "type": type_text, "theirs": texts[0], "ours": texts[1]})
    return rows


async def _sample(server: _Server, question: Question) -> Counter[str]:
    """Return how often a server gives each answer in ``SAMPLES`` queries, whatever its TTL."""
    counts: Counter[str] = Counter()
    # Without their IDs most responses are equal, so few have to be parsed.
    packets = Counter(packet[2:] for packet in await server.ask([question] * SAMPLES))
    for packet, count in packets.items():
        answer = _answer(b"\0\0" + packet, question)
        counts[" ".join(sorted(answer.data)) or answer.rcode] += count
    return counts


def _have_same_shares(theirs: Counter[str], ours: Counter[str]) -> bool:
    """Return whether chance explains the differences, by a z-test of two proportions for each answer."""
    for answer, total in (theirs + ours).items():
        deviation = math.sqrt(total * (1 - total / (2 * SAMPLES)))
        if abs(theirs[answer] - ours[answer]) > DEVIATIONS_MAX * deviation:
            return False
    return True


def _format_shares(counts: Counter[str]) -> str:
    return ", ".join(f"{answer} ({count / SAMPLES:.0%})" for answer, count in sorted(counts.items()))


def _is_newer_soa(before: _Answer, after: _Answer) -> bool:
    """Return whether only the serials differ, and secondaries of the other server would accept the cluster's."""
    if (before.ttl, len(before.data), len(after.data)) != (after.ttl, 1, 1):
        return False
    old, new = (next(iter(answer.data)).split() for answer in (before, after))
    old_serial = int(old.pop(2))
    new_serial = int(new.pop(2))
    return old == new and is_newer(new_serial, old_serial)


def _query(number: int, question: Question) -> tuple[bytes, bytes]:
    """Return ID and message of a query with EDNS."""
    name, type_ = question
    query_id = number.to_bytes(2)
    return query_id, b"".join((query_id, _QUERY_START, name.to_digestable(), type_.to_bytes(2), _QUERY_END))


def _answer(packet: bytes, question: Question) -> _Answer:
    """Return the records of the queried name, or the delegation. Other records are compared separately."""
    name = Name(question[0].to_digestable())
    response = read_response(packet, name, question[1])
    if response is None:
        return _NO_RESPONSE
    if response.is_authoritative and response.answer_count == 0:  # most are empty, and parsing is slow
        return _Answer(rcode_to_text(response.rcode))
    if not response.has_question:  # many servers send errors without the question
        return _parse_answer(packet, name)
    # Most types of a name with a CNAME get the same response. Without the ID and the type, it is parsed once.
    type_start = 12 + len(name)
    return _parse_answer(b"\0\0" + packet[2:type_start] + b"\0\0" + packet[type_start + 2 :], name)


@lru_cache(maxsize=16)
def _parse_answer(packet: bytes, name: Name) -> _Answer:
    """Return the answer in a response to a question of type 0."""
    response = read_response(packet, name, 0)
    assert response is not None
    try:
        sections = response.read_sections()
    except BadResponse:
        return _NO_RESPONSE
    records = [
        record for record in sections.answer if record.name == name and record.type not in GENERATED_TYPES
    ]
    # After a CNAME, the code is about its target (RFC 6604), which only some servers look up.
    is_about_target = bool(records) and sections.rcode == dns.rcode.NXDOMAIN
    rcode = "NOERROR" if is_about_target else rcode_to_text(sections.rcode)
    if not records:
        records = [record for record in sections.authority if record.type == NS]
    data = frozenset(
        rdata_to_text(record.type, lowercase_names(record.type, record.rdata)) for record in records
    )
    return _Answer(rcode, min((record.ttl for record in records), default=0), data)


COLUMNS = (
    Column("NAME", "name"),
    Column("TYPE", "type"),
    Column("OTHER SERVER", "theirs"),
    Column("CLUSTER", "ours"),
)


def _show_differences(out: Printer, rows: list[Json]) -> None:
    """Print a table if it fits, or else one answer below the other. Truncating could hide the part that differs."""
    width = out.terminal.width
    if max(map(columns_of, table_lines(rows, COLUMNS, Terminal()))) <= (width or PIPE_COLUMNS):
        out.table(rows, COLUMNS)
        return
    for row in rows:
        out.line(f"{row['name']} {row['type']}")
        for label, answer in (("  other server  ", row["theirs"]), ("  cluster       ", row["ours"])):
            lines = textwrap.wrap(answer, max(width - len(label), 1)) if width else [answer]
            for number, line in enumerate(lines):
                out.line((" " * len(label) if number else label) + line)


def _show(session: Session, rows: list[Json], untransferred: list[str]) -> None:
    if not session.out.is_for_people:
        session.out.rows(rows, COLUMNS, lambda row: f"{row['name']} {row['type']}")
        return
    if rows:
        _show_differences(session.out, rows[:SHOWN_MAX])
    if len(rows) > SHOWN_MAX:
        session.out.line(f"... {len(rows) - SHOWN_MAX} more: -o json")
    if untransferred:
        more = and_more(len(untransferred) - 1)
        session.out.line(
            f"# no zone transfer, so names that exist only on the other server were not found: {untransferred[0]}{more}"
        )
