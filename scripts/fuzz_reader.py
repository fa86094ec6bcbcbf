"""Fuzzing the compiled reader: hostile packets to it and to ``respond``, over tables that change meanwhile.

A library that checks itself (``build_native.py --sanitize``) needs the sanitizer's own library in the process
from its start, so ``run`` starts Python again with it.
"""

import ctypes
import ipaddress
import mmap
import os
import random
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import msgspec

from node.config.schema import default_dns_table
from node.dns.message import opt_record
from node.dns.query_types import QueryClient, RespondSettings, Send
from node.dns.rate_limit import ACCOUNTS_BYTES, Limiter, LimiterSettings
from node.dns.respond import respond
from node.dns.table.shared_memory import create_memory
from node.dns.worker.native import NativeReader, StreamReader, load_library
from node.dns.worker.policy import Policy
from node.stats.memory import WORD_DNSTAP_INTERVAL, CaptureMemory, size_bytes
from node.zone.name import from_text, to_text
from node.zone.rrset import make_rrset
from node.zone.zone import Replacement, with_changes
from tests.node.dns.signed_zones import Elsewhere
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.zones import view, zones

_MARK = "QDNS_FUZZ_SANITIZED"
_NOW_S = 1_900_000_000
_TURNS_MAX = 12
_CHANGE_EVERY = 50
_ANEW_EVERY = 2_000
_ZONES = {
    ".": "out A 192.0.2.99\n",
    "example.": "www A 192.0.2.1\nwww A 192.0.2.2\nwww AAAA 2001:db8::1\nal CNAME www\nmx MX 1 www\nsub NS ns.sub\n"
    "ns.sub A 192.0.2.9\n*.wild A 192.0.2.7\n*.wild TXT hello\n*.alias CNAME www\nent.a.b A 192.0.2.8\n"
    "*.wild SRV 1 1 1 www\n*.wild HTTPS 1 .\n"
    "dn DNAME other.\nbig TXT " + " ".join(f'"{"x" * 200}{number}"' for number in range(6)) + "\n",
    "in.example.": "www A 192.0.2.3\n",
}
_SIGNED_ZONES = {"nsec.": Elsewhere(), "nsec3.": Elsewhere(iterations=1, salt=b"\xaa", has_opt_out=True)}


def run(library: Path, words: list[str]) -> int:
    """Start this program again with the sanitizers preloaded; return its exit code."""
    compiler = next(filter(None, map(shutil.which, ("gcc", "cc"))))
    sanitizers = [
        subprocess.run(
            [compiler, f"-print-file-name={name}"], check=True, capture_output=True, text=True
        ).stdout.strip()
        for name in ("libasan.so", "libubsan.so")
    ]
    environ = {
        **os.environ,
        _MARK: "1",
        "LD_PRELOAD": ":".join(sanitizers),
        "ASAN_OPTIONS": "detect_leaks=0",
        "PYTHONMALLOC": "malloc",
    }
    return subprocess.run(
        [sys.executable, *words, "--reader", str(library)], check=False, env=environ
    ).returncode


def is_sanitized() -> bool:
    """Return whether this process was started by ``run``."""
    return _MARK in os.environ


@patch("time.time", lambda: _NOW_S)  # cookies contain the time
def fuzz_readers(
    library: Path, seeds: list[bytes], count: int, chance: random.Random, mutated: Callable[..., bytes]
) -> int:
    """Give packets to the compiled reader and to ``respond``; return how often they differed."""
    native = load_library(library)
    if native is None:
        raise SystemExit(f"{library} is not a compiled reader of this version")
    names = (
        "www",
        "WwW",
        "al",
        "no",
        "nO",
        "on",
        "x.wild",
        "wild",
        "x.alias",
        "ns.sub",
        "a.b",
        "x.dn",
        "big",
        "in",
        "www.in",
    )
    for name in names:
        for type_ in (1, 28, 16, 33, 43, 65, 255):
            seeds = [
                *seeds,
                packet(from_text(f"{name}.example."), type_, edns=chance.choice((None, 512, 1232))),
                packet(
                    from_text(f"{name}.{chance.choice(list(_SIGNED_ZONES))}"), type_, edns=1232, dnssec=True
                ),
            ]
    options = (
        (10, bytes(8)),
        (10, bytes(8) + b"\1" + bytes(15)),
        (8, b"\0\1\x17\0\xc0\0\2"),
        (3, b""),
        (11, b""),
        (12, bytes(9)),
    )
    seeds += [
        seed[:-11] + opt_record(tuple(chance.sample(options, chance.randint(1, 3))), 0, 512, dnssec_ok=True)
        for seed in seeds
        if seed.endswith(b"\x80\0\0\0")
    ]
    broken = 0
    both = _Both(native)
    for number in range(count):
        if number % _ANEW_EVERY == _ANEW_EVERY - 1:
            both = _Both(native)
        elif number % _CHANGE_EVERY == 0:
            both.change(chance)
        query = mutated(seeds, chance)[:4095]
        address = bytes(chance.choices((192, 0, 2, 7), k=chance.choice((4, 16))))
        response = both.answer(query, address)
        if response is not None and not both.is_expected(query, address, response):
            broken += 1
            print(f"{query.hex()}: {response!r} is not the response of respond")
    return broken


class _Both:
    """The compiled reader and ``respond``, with the same zones."""

    def __init__(self, library: ctypes.PyDLL) -> None:
        signed = zones(dict.fromkeys(_SIGNED_ZONES, _ZONES["example."]))
        signed = {apex: _SIGNED_ZONES[to_text(apex)].sign(zone) for apex, zone in signed.items()}
        self.twin = AnswerTable(zones(_ZONES) | signed)
        limits = LimiterSettings(responses_per_s=10**9)
        self.policy = Policy(limits, (bytes(16),), client_subnet=True, nsid=view({}).node)
        self.settings = RespondSettings(
            msgspec.structs.replace(default_dns_table(), client_subnet=True),
            cookie_secrets=self.policy.cookie_secrets,
        )
        self.native = NativeReader(library)
        self.native.set_policy(self.policy)
        self.native.use_limiter(Limiter(mmap.mmap(-1, ACCOUNTS_BYTES), 2, 1, limits, b"0123456789abcdef"))
        self.native.use_table(self.twin.writer.heap.buffer)
        self.stream = StreamReader(library)
        self.stream.set_policy(self.policy)
        self.stream.use_table(self.twin.writer.heap.buffer)
        self.capture = CaptureMemory(create_memory("capture", size_bytes(lines=2)))
        self.capture.words[WORD_DNSTAP_INTERVAL] = 1
        for line, reader in enumerate((self.native, self.stream)):
            reader.use_capture(self.capture, line)

    def change(self, chance: random.Random) -> None:
        """Change a record, so that blocks move and readers get a notice. Empty the rings of the collector."""
        for line in self.capture.lines:
            line.samples.clear()
            line.dnstap.clear()
        apex = from_text("example.")
        name = from_text(chance.choice(("www.example.", "new.example.", "*.wild.example.")))
        rdatas = [chance.randbytes(4) for _ in range(chance.randrange(1, 5))]
        rrset = None if chance.random() < 0.2 else make_rrset(name, 1, 60, rdatas)
        zone = with_changes(self.twin.zones[apex], [Replacement(name, 1, rrset)], 2)
        self.twin.zones[apex] = zone
        self.twin.writer.publish(self.twin.zones, None)

    def answer(self, query: bytes, address: bytes) -> bytes | None:
        """Return the compiled reader's response. It also reads the query over TLS, so the sanitizer checks padding."""
        self.stream.answer_stream(bytearray(len(query).to_bytes(2) + query), address, "tls")
        return self.native.answer(query, address)

    def is_expected(self, query: bytes, address: bytes, response: bytes) -> bool:
        """Return whether ``respond`` gives this response in some rotation of addresses; empty means a dropped query."""
        client = QueryClient(str(ipaddress.ip_address(address)), "udp")
        seen = view(self.twin.zones, self.settings)
        outcomes = (respond(query, client, seen, turn, _NOW_S) for turn in range(_TURNS_MAX))
        return any(response == (outcome.packet if isinstance(outcome, Send) else b"") for outcome in outcomes)
