"""Run another server with a test's files, import these files, and compare the answers."""

import contextlib
import io
import itertools
import json
import random
import shutil
import subprocess
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import dns.exception
import dns.flags
import dns.message
import dns.query
import dns.rcode
import pytest

from node.cli.main import main
from tests.support.process import Process
from tests.support.wait import wait_until

Address = tuple[str, int]
Question = tuple[str, str]


def needs(program: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(not shutil.which(f"/usr/sbin/{program}"), reason=f"{program} is not installed")


def write_files(folder: Path, files: Mapping[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


@contextlib.contextmanager
def running(command: str, folder: Path, address: Address, zones: Iterable[str]) -> Iterator[None]:
    """Run a server in a folder, and wait until it has loaded the zones."""
    with (folder / "log").open("wb") as log:
        words = f"/usr/sbin/{command}".split()
        process = subprocess.Popen(words, stdout=log, stderr=log, cwd=folder)

    def has_loaded(zone: str) -> bool:
        assert process.poll() is None, (folder / "log").read_text(errors="replace")[-3000:]
        with contextlib.suppress(OSError, dns.exception.Timeout):
            return bool(ask(address, (zone, "SOA"), timeout_s=1).records)
        return False

    try:
        waiting = list(zones)
        wait_until(lambda: all(map(has_loaded, waiting)), f"{command} answers", timeout_s=60)
        yield
    finally:
        process.terminate()
        process.wait(60)


class Answer(NamedTuple):
    """What a resolver learns about the name in the question."""

    rcode: str
    records: frozenset[str] = frozenset()


def ask(address: Address, question: Question, timeout_s: float = 30) -> Answer:
    """Send a query. An RRset gets its lowest TTL, and what follows a CNAME is left out: not all servers add it."""
    query = dns.message.make_query(*question, use_edns=0, flags=0)
    response = dns.query.udp(query, address[0], timeout_s, address[1], raise_on_truncation=True)
    rrsets = [rrset for rrset in response.answer if rrset.name == query.question[0].name]
    rcode = "NOERROR" if rrsets else dns.rcode.to_text(response.rcode())
    if rcode == "NOERROR" and not response.flags & dns.flags.AA:
        rcode = "referral"
        rrsets = response.authority
    records = []
    for rrset in rrsets:
        for rdata in rrset:
            has_names = rrset.rdtype.name in ("CNAME", "MX", "NS", "PTR", "SOA", "SRV")
            text = str(rdata).lower() if has_names else str(rdata)
            records.append(f"{rrset.name} {rrset.ttl} {rrset.rdtype.name} {text}")
    return Answer(rcode, frozenset(records))


def wait_for_refusal(address: Address, zones: Collection[str], rcode: str = "REFUSED") -> None:
    """Wait until a server responds with ``rcode`` for all these zones.

    Queries for a private zone fail until the server has loaded it, and only then are refused.
    """
    wait_until(lambda: {rcode} == {ask(address, (zone, "SOA")).rcode for zone in zones}, f"{zones} are private")


@dataclass(frozen=True, slots=True)
class Import:
    """The result of ``qdns import``."""

    code: int
    zones: set[str]
    losses: dict[str, str]
    """By zone: the position and text of its first loss."""
    skipped: set[str]


def run_import(node: Process, source: Path | str, *options: str) -> Import:
    words = ["import", str(source), *options, "--yes", "-o", "json", "--api", f"http://127.0.0.1:{node.api}"]
    with contextlib.redirect_stdout(io.StringIO()) as output:
        code = int(main(words))
    document: dict[str, Any] = json.loads(output.getvalue())
    losses = {row["zone"]: f"{row['place']}: {row['detail']}" for row in reversed(document["losses"])}
    zones = {row["zone"] for row in document["zones"]}
    return Import(code, zones, losses, {row["name"] for row in document["skipped"]})


def find_differences(old: Address, node: Process, questions: Iterable[Question]) -> list[str]:
    """Return the questions that the node answers differently.

    An unrectified PowerDNS denies a name that only has names below it. This hides these names from
    resolvers (RFC 8020), so the node may answer that the name has no records.
    """
    differences = []
    has_records = False
    for question in questions:
        theirs = ask(old, question)
        ours = ask(("127.0.0.1", node.port), question)
        has_records |= bool(ours.records)
        if theirs != ours and (theirs, ours) != (Answer("NXDOMAIN"), Answer("NOERROR")):
            differences.append(f"{question}: {theirs} there, {ours} here")
    assert has_records
    return differences


def questions_for(zones: Iterable[str], labels: str, types: str) -> list[Question]:
    """Return the questions for all combinations; the label ``@`` is the zone itself."""
    combinations = itertools.product(sorted(zones), labels.split(), types.split())
    return [(zone if label == "@" else f"{label}.{zone}", type_) for zone, label, type_ in combinations]


def _iter_names(labels: str) -> Iterator[str]:
    for depth in (1, 2, 3):
        yield from map(".".join, itertools.product(labels, repeat=depth))


TREE_NAMES = " ".join(_iter_names("abx"))
"""All names that ``random_tree`` can use, and unused ones beside and below them."""


def random_tree(seed: int) -> list[tuple[str, str, int]]:
    """Return relative names, types and TTLs of a zone with wildcards, empty non-terminals and delegations."""
    chance = random.Random(seed)
    names = chance.sample(list(_iter_names("ab")), 5) + chance.sample(["*", "*.a", "*.b", "*.a.b"], 2)
    records = []
    for name in names:
        choices = [["A"], ["A", "A", "TXT"], ["TXT", "TXT"], ["CNAME"]]
        if name.count(".") == 1 and "*" not in name:
            choices.append(["NS"])
        records += [(name, type_, chance.choice([0, 60, 300])) for type_ in chance.choice(choices)]
    return records
