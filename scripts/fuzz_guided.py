"""Coverage-guided fuzzing of the compiled reader: libFuzzer with AddressSanitizer and UndefinedBehaviorSanitizer.

The real writer makes the tables. ``fuzz_target.c`` loads them, and describes the inputs.
"""

import ipaddress
import os
import random
import shutil
import struct
import subprocess
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from unittest.mock import patch

from node.dns.message import opt_record
from node.dns.query_types import QueryClient, RespondSettings, Send
from node.dns.respond import respond
from node.dns.table import layout
from node.dns.table.heap import Heap
from node.zone.name import Name, from_text
from scripts.build_native import FOLDER, ROOT, SANITIZED, SOURCES
from tests.node.dns.signed_zones import Elsewhere
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.classes import FRA, Server, by_site, by_weight, put
from tests.support.dns.zones import view, zones
from tests.support.state.classes import SIGN, for_class

WORK = ROOT / "build" / "fuzz"
"""The corpus stays there, so the next run continues with it."""
TARGET = ("-I", str(FOLDER), str(Path(__file__).with_name("fuzz_target.c")))
_INCLUDED = ("native.c", "capture.c")
"""The target includes these files, as it uses their structs and sizes."""
OTHER_SOURCES = tuple(str(path) for path in SOURCES if path.suffix == ".c" and path.name not in _INCLUDED)
_TOOLS = ("clang", "llvm-profdata", "llvm-cov")
_NOW_S = 1_900_000_000
_LONG = ".".join(letter * 55 for letter in "abcd")
_ZONE = f"""www A 192.0.2.1
www A 192.0.2.2
www AAAA 2001:db8::1
mail A 192.0.2.25
alias CNAME www
mx MX 1 mail
sub NS ns.sub
ns.sub A 192.0.2.9
secure NS ns.example.net.
secure DS 1 13 2 {"ab" * 32}
child NS ns.example.net.
a.b.c.insecure NS ns.example.net.
*.wild A 192.0.2.7
*.wild MX 1 mx.wild
*.wild HTTPS 1 .
*.to CNAME www
a.b.empty A 192.0.2.8
dname DNAME example.net.
z\\000\\001 A 192.0.2.3
*.{_LONG} TXT long
big TXT {" ".join(letter * 250 for letter in "abcdef")}
huge TXT {" ".join(letter * 250 for letter in "abcdefghijklmno")}
"""
_LABELS = (
    "@",
    "WwW",
    "mail",
    "alias",
    "mx",
    "x.sub",
    "secure",
    "child",
    "www.child",
    "wild",
    "x.y.wild",
    "mx.wild",
    "x.c.insecure",
    "b.c.insecure",
    "x.to",
    "b.empty",
    "x.dname",
    "z\\000\\001",
    "z\\000",
    f"x.{_LONG}",
    "big",
    "huge",
    "no",
    "a." * 100 + "no",
)
_TYPES = (1, 2, 6, 15, 16, 28, 43, 48, 65, 255)
_ADDRESSES = ("10.1.2.3", "198.51.100.7", "203.0.113.9", "2001:db8::9", "::ffff:192.0.2.1")
_OPTIONS = (
    (3, b""),
    (8, b"\0\1\x18\0\xc6\x33\x64"),
    (8, b"\0\2\x20\0\x20\x01\x0d\xb8"),
    (8, b"\0\1\x10\0\xc0\xa8"),
    (11, b""),
    (12, bytes(9)),
)
_COOKIE = 10
_IPV6 = 1
_FIRST_STREAM = 2


def _make_tables() -> Iterator[AnswerTable]:
    """Yield tables of example.org: unsigned, with NSEC, with NSEC3, with weights, and with client classes."""
    many = "".join(f"h{number} A 192.0.2.4\n" for number in range(layout.LEAF_ENTRIES_MAX))
    yield AnswerTable(zones({"example.org.": _ZONE, "child.example.org.": _ZONE, ".": "out A 192.0.2.99\n"}))
    for signer, text in (
        (Elsewhere(), _ZONE + many),
        (Elsewhere(iterations=0), _ZONE + many),
        (Elsewhere(iterations=0, salt=bytes(255)), _ZONE),
        (Elsewhere(keys=2, iterations=1, salt=b"salt", has_opt_out=True), _ZONE),
    ):
        yield AnswerTable({apex: signer.sign(zone) for apex, zone in zones({"example.org.": text}).items()})
    classes = (by_site("nearest"), put("alias", "CNAME", "mail"))
    weights = (
        by_weight("www", "sticky", "nearest"),
        by_weight("*.wild", "weighted"),
        put("alias", "CNAME", "www"),
    )
    yield Server(*weights).table
    yield Server(*weights, SIGN).table
    yield Server(*classes, for_class("eu", "*.wild", "A", FRA)).table
    yield Server(*classes, SIGN).table


def write_tables(folder: Path) -> int:
    """Write the tables, with the places of their padding, which the reader must not touch; return their number."""
    paddings: dict[Heap, dict[int, bytes]] = {}
    put_block = Heap.put

    def put_and_note(heap: Heap, data: bytes) -> int:
        offset = put_block(heap, data)
        used = layout.BLOCK_HEAD.size + len(data)
        (size,) = layout.BLOCK_HEAD.unpack_from(heap.buffer, offset)
        paddings.setdefault(heap, {})[offset] = struct.pack("=QQ", offset + used, size - used)
        return offset

    with patch.object(Heap, "put", put_and_note):
        heaps = [table.writer.heap for table in _make_tables()]
    folder.mkdir(parents=True, exist_ok=True)
    for number, heap in enumerate(heaps):
        paddings[heap].pop(heap.words[layout.WORD_ZONES])  # the list of zones grows in place
        parts = (struct.pack("=Q", heap.end), heap.buffer[: heap.end], *paddings[heap].values())
        (folder / str(number)).write_bytes(b"".join(parts))
    return len(heaps)


def make_seeds(tables: int) -> Iterator[bytes]:
    """Yield an input for each table, name and type; entry point, policy and EDNS options are random."""
    chance = random.Random(1)
    apex = from_text("example.org.")
    for table, label, type_ in product(range(tables), _LABELS, _TYPES):
        address = ipaddress.ip_address(chance.choice(_ADDRESSES))
        query = _make_query(from_text(label, apex), type_, str(address), chance)
        entry_point = chance.randrange(4)
        policy = chance.randrange(256) & ~_IPV6
        if address.version == 6:
            policy |= _IPV6
        if entry_point >= _FIRST_STREAM:
            query = (len(query).to_bytes(2) + query) * chance.choice((1, 3))
        yield bytes((table, entry_point, policy)) + address.packed.ljust(16, b"\0") + query


def _make_query(name: Name, type_: int, address: str, chance: random.Random) -> bytes:
    if chance.random() < 0.15:
        return packet(name, type_)
    cookies = ((_COOKIE, bytes(8)), (_COOKIE, _valid_cookie(address, chance.choice((0, 2000)))))
    options = tuple(chance.sample((*_OPTIONS, *cookies), chance.randrange(3)))
    opt = opt_record(options, 0, chance.choice((512, 1232)), dnssec_ok=chance.random() < 0.7)
    return packet(name, type_, edns=512)[:-11] + opt


def _valid_cookie(address: str, age_s: int) -> bytes:
    """Return a valid cookie: a fuzzer cannot guess its hash."""
    query = packet(b"\0", 1, edns=512)[:-11] + opt_record(((_COOKIE, bytes(8)),), 0, 512, dnssec_ok=False)
    settings = RespondSettings(cookie_secrets=(bytes(16),))
    outcome = respond(query, QueryClient(address, "udp"), view(zones({".": ""}), settings), 0, _NOW_S - age_s)
    assert isinstance(outcome, Send)
    return outcome.packet[-24:]


def run_fuzzer(folder: Path, compiler_options: Sequence[str], fuzzer_options: Sequence[str]) -> bool:
    """Build the target in a folder, run it, and return whether all inputs passed. A failing input stays there."""
    tables = folder / "tables"
    corpus = folder / "corpus"
    program = folder / "reader"
    corpus.mkdir(parents=True, exist_ok=True)
    for number, data in enumerate(make_seeds(write_tables(tables))):
        (corpus / f"seed-{number}").write_bytes(data)

    # Some kernels may load a position-independent program where the AddressSanitizer of clang 14 has its heap.
    options = (*SANITIZED, "-fsanitize=fuzzer", "-no-pie", *compiler_options)
    subprocess.run(["clang", *options, *TARGET, *OTHER_SOURCES, "-o", program], check=True)

    environment = {
        **os.environ,
        "QDNS_FUZZ_TABLES": str(tables),
        "LLVM_PROFILE_FILE": str(folder / "profile.raw"),
    }
    output = (f"-artifact_prefix={folder}/", "-print_final_stats=1", "-verbosity=0")
    done = subprocess.run(
        [program, corpus, "-max_len=4400", *output, *fuzzer_options], env=environment, check=False
    )
    if done.returncode:
        print(f"to repeat the failure: QDNS_FUZZ_TABLES={tables} {program} FILE")
    return done.returncode == 0


def fuzz(minutes: float, seed: int) -> int:
    """Fuzz in ``WORK`` for some time, and print the coverage. Return the exit code."""
    if not all(map(shutil.which, _TOOLS)):
        raise SystemExit(f"this needs {', '.join(_TOOLS)}; on Debian: apt install clang llvm libclang-rt-dev")

    coverage = ("-fprofile-instr-generate", "-fcoverage-mapping")
    limits = (f"-max_total_time={max(1, round(minutes * 60))}", "-timeout=10")
    if not run_fuzzer(WORK, coverage, (*limits, f"-seed={seed}", "-use_value_profile=1")):
        return 1

    profile = WORK / "profile"
    subprocess.run(["llvm-profdata", "merge", WORK / "profile.raw", "-o", profile], check=True)
    subprocess.run(["llvm-cov", "report", WORK / "reader", f"-instr-profile={profile}", FOLDER], check=True)
    return 0
