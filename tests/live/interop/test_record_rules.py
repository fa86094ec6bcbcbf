"""The rules for new records, compared with BIND, Knot DNS and NSD on generated data for every type."""

import contextlib
import re
import socketserver
import subprocess
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import pytest

from node.dns.message import pack_stream
from node.dns.query import parse
from node.zone.files.zone_file import format_zone_file
from node.zone.name import ROOT, Name, format_name, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.record_rules import record_problem
from node.zone.rrset import NS, SOA, RRset, type_from_text, type_to_text
from tests.live.interop.references import PROGRAMS, ReferenceServer, missing_programs
from tests.support.ports import free_port
from tests.support.wait import wait_until
from tests.support.zone.odd_records import iter_odd_records

MISSING = missing_programs(*PROGRAMS, "named-checkzone", "kzonecheck", "nsd-checkzone")
pytestmark = [pytest.mark.live, pytest.mark.skipif(bool(MISSING), reason=f"{MISSING} is not installed")]
ZONE = from_text("odd.test")
CHECKERS = {
    "named": ["named-checkzone", "-i", "none", "-k", "ignore", "odd.test"],
    "knotd": ["kzonecheck", "-d", "off", "-o", "odd.test"],
    "nsd": ["nsd-checkzone", "odd.test"],
}
FAILED_TRANSFER = {
    "named": r"transfer of '(\S+)/IN'.* failed while receiving",
    "knotd": r"\[(\S+)\.\] refresh.* (?:malformed|failed)",
    "nsd": r"zone (\S+) (?:bad transfer|unable to parse)",
}
EXPORTED_TYPES = "A AAAA TXT SPF HINFO NAPTR CAA TLSA SMIMEA SSHFP DNSKEY CDS CERT LOC OPENPGPKEY DHCID ZONEMD"
"""Types that all three read as text. Knot DNS refuses some characters in names that the others allow."""
Records = list[tuple[int, bytes]]


def owner(number: int, zone: Name) -> Name:
    """Return a name that suits every type: NSEC3 needs a hash."""
    return from_text(f"{number:032}", zone)


def select_records(*, is_accepted: bool) -> Records:
    records = iter_odd_records(seed=1, count=40)
    return [record for record in records if (record_problem(owner(0, ZONE), *record) is None) == is_accepted]


def make_zone(zone: Name, records: Records) -> list[RRset]:
    soa = rdata_from_text(SOA, "ns.invalid. host.invalid. 1 3600 600 86400 60", ROOT)
    apex = [RRset(zone, SOA, 60, (soa,)), RRset(zone, NS, 60, (from_text("ns.invalid"),))]
    return apex + [
        RRset(owner(number, zone), type_, 60, (rdata,)) for number, (type_, rdata) in enumerate(records)
    ]


def check_file(program: str, text: str, folder: Path) -> subprocess.CompletedProcess[str]:
    (folder / "zone").write_text(text)
    command = [*CHECKERS[program], "zone"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, errors="replace", check=False)


@contextlib.contextmanager
def serve_zones(zones: Mapping[Name, Records]) -> Iterator[int]:
    """Run a primary that sends any data, in the messages of our transfers. Yield its port."""

    def respond(packet: bytes) -> Iterator[bytes]:
        query = parse(packet)
        assert query is not None
        assert query.question is not None
        rrsets = make_zone(query.question.name, zones[query.question.name])
        return pack_stream(query, rrsets[:1] if query.question.type == SOA else [*rrsets, rrsets[0]], 16_384)

    class StreamHandler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):  # a secondary hangs up at a bad record
                while length := self.rfile.read(2):
                    for message in respond(self.rfile.read(int.from_bytes(length))):
                        self.wfile.write(len(message).to_bytes(2) + message)

    class DatagramHandler(socketserver.DatagramRequestHandler):
        def handle(self) -> None:
            self.wfile.write(next(respond(self.rfile.read())))

    class StreamServer(socketserver.ThreadingTCPServer):
        request_queue_size = 256
        daemon_threads = True

    address = ("127.0.0.1", free_port())
    with contextlib.ExitStack() as stack:
        for server in (StreamServer(address, StreamHandler), socketserver.UDPServer(address, DatagramHandler)):
            stack.enter_context(server)
            threading.Thread(target=server.serve_forever).start()
            stack.callback(server.shutdown)
        yield address[1]


def is_served(server: ReferenceServer, zone: str) -> bool:
    try:
        return bool(dns.query.udp(dns.message.make_query(zone, "SOA"), "127.0.0.1", 0.2, server.port).answer)
    except OSError, dns.exception.DNSException:
        return False


def find_rejected(program: str, zones: Mapping[Name, Records], folder: Path) -> set[str]:
    """Transfer the zones to a secondary, and return those that it rejects."""
    files = {format_name(zone): folder / format_name(zone) for zone in zones}
    unserved = set(files)
    with serve_zones(zones) as port, ReferenceServer(program, folder, files, port) as server:

        def has_tried_all() -> bool:
            failed = set(re.findall(FAILED_TRANSFER[program], (folder / "log").read_text(errors="replace")))
            unserved.difference_update([zone for zone in unserved - failed if is_served(server, zone)])
            return unserved <= failed

        wait_until(has_tried_all, f"{program} has tried all zones", timeout_s=30)
    return unserved


@pytest.mark.parametrize("program", PROGRAMS)
def test_secondary_takes_every_record_that_we_accept(program: str, tmp_path: Path) -> None:
    zones: dict[Name, Records] = {}
    for type_, rdata in select_records(is_accepted=True):
        zones.setdefault(from_text(f"{type_to_text(type_)}.test"), []).append((type_, rdata))
    assert find_rejected(program, zones, tmp_path) == set()


def test_a_secondary_rejects_every_record_that_we_refuse(tmp_path: Path) -> None:
    # BIND reads the generic form with its parser of messages, which saves a thousand transfers.
    refused = select_records(is_accepted=False)
    lines = [
        f"{number:032} 60 TYPE{type_} \\# {len(rdata)} {rdata.hex()}\n"
        for number, (type_, rdata) in enumerate(refused)
    ]
    output = check_file("named", "".join(lines), tmp_path).stdout
    reported = {int(line) - 1 for line in re.findall(r"dns_rdata_fromtext: zone:(\d+):", output)}
    zones = {
        from_text(f"{number}.test"): [record] for number, record in enumerate(refused) if number not in reported
    }
    rejected = set().union(*(find_rejected(program, zones, tmp_path / program) for program in PROGRAMS))
    assert [records for zone, records in zones.items() if format_name(zone) not in rejected] == []


@pytest.mark.parametrize("program", PROGRAMS)
def test_export_of_accepted_records_loads(program: str, tmp_path: Path) -> None:
    types = set(map(type_from_text, EXPORTED_TYPES.split()))
    records = [record for record in select_records(is_accepted=True) if record[0] in types]
    checked = check_file(program, format_zone_file(make_zone(ZONE, records), ZONE), tmp_path)
    assert checked.returncode == 0, checked.stdout + checked.stderr
