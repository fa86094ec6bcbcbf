"""A program for ThreadSanitizer: the real writer and collector work beside the compiled reader.

The argument is the library, with ``reader_thread.c``. The sanitizer sees Python's accesses as calls of memcpy(3). It
knows only threads and addresses, so the reader is a thread and uses the writer's mappings.
"""

import ctypes
import sys
from pathlib import Path

from node.dns.table import heap
from node.dns.table.shared_memory import create_memory
from node.dns.worker.native import NativeReader, open_library
from node.stats.memory import WORD_DNSTAP_INTERVAL, CaptureMemory, size_bytes
from node.util import shared_words
from node.zone.name import from_text
from tests.node.dns.signed_zones import Elsewhere
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.zones import zones

VERSIONS = 8


def make_zones(version: int) -> dict:
    """Return zones that differ from the last ones in records, signatures, proofs, and in the list of zones."""
    text = f"www TXT {'x' * 50}{version}\nhost{version} A 192.0.2.1\n"
    plain = zones({f"zone{number}.": text for number in range(1 + version % 3)})
    return plain | {apex: Elsewhere().sign(zone) for apex, zone in zones({"signed.": text}).items()}


def main(path: Path) -> None:
    library = open_library(path)
    shared_words.LIBRARY = path
    heap._GRACE_S = -1.0  # only epochs protect the blocks
    table = AnswerTable(make_zones(0))
    memory = CaptureMemory(create_memory("capture", size_bytes(lines=1)))
    memory.words[WORD_DNSTAP_INTERVAL] = 1
    (line,) = memory.lines
    reader = NativeReader(library)
    reader.use_table(table.writer.heap.buffer, table.writer.heap.epochs)
    reader.use_capture(memory, 0)
    reader._follow_clock()
    names = [f"{label}.{apex}." for label in ("www", "missing") for apex in ("zone0", "zone2", "signed")]
    queries = [packet(from_text(name), 16, edns=1232, dnssec=True) for name in names]
    stream = b"".join(len(query).to_bytes(2) + query for query in queries)
    publish = table.writer.heap.publish

    def publish_and_wait(word: int, value: int) -> None:
        """Publish a value, and wait until the reader has seen it.

        Otherwise a later store could hide a missing memory barrier.
        """
        publish(word, value)
        library.await_round()

    table.writer.heap.publish = publish_and_wait
    library.start_reader(ctypes.c_void_p(reader._at), stream, len(stream))
    for version in range(1, VERSIONS):
        table.change(make_zones(version), None)
    # Only now: the order that the rings give would hide a missing order of the epochs.
    library.await_round()
    assert all(ring.peek(2**25)[0] for ring in (line.dnstap, line.samples))
    counted = {(zone, rcode) for zone, rcode, _ in line.take_counts()}
    library.stop_reader()
    assert {(from_text("signed."), "NXDOMAIN"), (from_text("zone2."), "NOERROR")} <= counted, counted


if __name__ == "__main__":
    main(Path(sys.argv[1]))
