"""The collector: a process that reads what the others have recorded, feeds the statistics, and sends dnstap.

Its standard input is a connection with the main process, and it ends with that. The first message has the memory of
``memory.py``. Each message has the settings, and the reply says what does not work, and whether a flush has ended.
The last message is ``STOP``.
"""

import fcntl
import json
import os
import select
import signal
import socket
import sys
import threading
import time
from collections import Counter, deque
from functools import lru_cache
from pathlib import Path
from typing import Any

from node.stats.dnstap import DnstapSender
from node.stats.memory import RECORD, STOP, CaptureMemory
from node.stats.samples import NO_ZONE, PROTOCOLS, RCODES, Counts, Sample
from node.stats.store import Store, StoreError
from node.zone.name import Name, format_name, is_canonical, is_within

MESSAGE_BYTES_MAX = 65_536
_COLLECT_INTERVAL_S = 0.4
"""Shorter than the time between two messages of the main process, so that each of them starts a round."""
_FLUSH_INTERVAL_S_MIN = 1.5
_FLUSH_INTERVAL_S_MAX = 5.0
_FLUSH_SHARE = 0.003
"""The part of a core for flushes. After one that took 12 ms, the next follows in 4 seconds."""
_IDLE_FLUSH_INTERVAL_S = 10.0
"""Without queries, a flush only notes that the node was running."""
_FLUSH_LATE_S = 30.0
_CATCH_UP_S_MAX = 3_600
"""Only this much of a pause is made up for. The rest is a gap in the charts."""
_IDLE_MS = 1500
"""The longest sleep without dnstap."""
_DNSTAP_MS = 50
"""The longest sleep with dnstap."""
_CLOSING_S = 0.3
_SWITCH_INTERVAL_S = 0.0005
"""Seconds that dnstap waits for the interpreter lock after each system call during a flush.

With Python's default of 5 ms, the rings would fill up.
"""
_SAMPLE_BYTES_MAX = 256 * 1024
"""Maximum size of the samples that one round takes from a line."""
_WEIGHT_MAX = 1 << 26
_CLOCK_SKEW_S = 60.0
_ZONES_PER_ROUND_MAX = 1 << 17


@lru_cache(maxsize=4096)
def _name_text(wire: bytes) -> str | None:
    return format_name(Name(wire)) if is_canonical(wire) else None


def _network_text(address: bytes) -> str:
    if len(address) == 4:
        return socket.inet_ntop(socket.AF_INET, address[:3] + bytes(1)) + "/24"
    return socket.inet_ntop(socket.AF_INET6, address[:7] + bytes(9)) + "/56"


def read_sample(record: bytes, classes: dict[int, str], now_s: float) -> Sample | None:
    """Decode a record of a ring of samples; return None if it is corrupt. ``classes`` has names by number."""
    _, _, weight, time_ns, _, type_, protocol, rcode, class_number, zone_bytes, width, address = (
        RECORD.unpack_from(record)
    )
    wire = record[RECORD.size :]
    time_s = time_ns / 1e9
    if not (protocol < len(PROTOCOLS) and rcode < len(RCODES) and 0 < weight <= _WEIGHT_MAX):
        return None
    # The size comes first: the cache must not keep long texts.
    name = _name_text(wire) if zone_bytes <= len(wire) <= 255 else None
    if name is None or width not in (4, 16) or time_s > now_s + _CLOCK_SKEW_S:
        return None
    zone: str | None = NO_ZONE
    if zone_bytes:
        apex = Name(wire[-zone_bytes:])
        zone = _name_text(apex) if is_within(Name(wire), apex) else None
    if zone is None:
        return None
    client_class = classes.get(class_number, "")
    network = _network_text(address[:width])
    return Sample(time_s, name, type_, RCODES[rcode], zone, client_class, network, PROTOCOLS[protocol], weight)


def take_samples(memory: CaptureMemory, classes: dict[int, str], now_s: float) -> list[Sample]:
    """Remove the waiting samples from the rings, and return them."""
    samples: list[Sample] = []
    for line in memory.list_active_lines():
        records, position = line.samples.peek(_SAMPLE_BYTES_MAX)
        line.samples.release(position)
        samples += filter(None, (read_sample(record, classes, now_s) for record in records))
    return samples


def take_counts(memory: CaptureMemory) -> Counts:
    """Return the counts of responses since the last call, even if an earlier collector made that call."""
    counts: Counter[tuple[str, str]] = Counter()
    for line in memory.list_active_lines():
        for wire, rcode, count in line.take_counts():
            zone = _name_text(wire) if len(counts) < _ZONES_PER_ROUND_MAX else None
            counts[zone or NO_ZONE, rcode] += count
    return dict(counts)


def save_pause(store: Store, samples: list[Sample], counts: Counts, began_s: float, now_s: float) -> None:
    """Make up for the flushes missed since ``began_s``, so that the charts have neither a gap nor a peak.

    Counts have no timestamps, but samples do, and on a quiet node every query is sampled. The newest queries
    are left in the store for its next flush, and so are all later ones when this raises ``StoreError``.
    """
    waiting = deque(sorted(samples))
    unsaved = Counter(counts)
    flush_s = max(began_s, now_s - _CATCH_UP_S_MAX)
    try:
        while (flush_s := flush_s + _IDLE_FLUSH_INTERVAL_S) < now_s:
            while waiting and waiting[0].time_s <= flush_s:
                sample = waiting.popleft()
                key = sample.zone, sample.rcode
                queries = min(sample.weight, unsaved[key])
                unsaved[key] -= queries
                store.add_samples([sample])
                store.add_counts({key: queries})
            store.flush(flush_s)
    finally:
        store.add_samples(waiting)
        store.add_counts(unsaved)


class Flusher:
    """Flushes the store in a thread, so that a slow disk does not hold up dnstap."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._thread: threading.Thread | None = None
        self._started_s = 0.0
        self._is_due = True
        self._interval_s = _FLUSH_INTERVAL_S_MIN
        self.has_news = self.has_flushed = False
        self.is_catching_up = False
        """While this is set, traffic that is added to the store would count for a time in the past."""
        self.error = ""
        """Why the last flush has failed; empty if it has not."""

    def proceed(self, now_s: float) -> None:
        """Start a flush if one is due."""
        passed_s = now_s - self._started_s
        if self._thread is not None and self._thread.is_alive():
            if passed_s > _FLUSH_LATE_S:
                self.error = f"writing takes more than {_FLUSH_LATE_S:g} seconds"
        elif self._is_due or passed_s >= (self._interval_s if self.has_news else _IDLE_FLUSH_INTERVAL_S):
            self._started_s = now_s
            self.has_news = False
            self._is_due = False
            self._thread = threading.Thread(target=self._flush)
            self._thread.start()

    def catch_up(self, samples: list[Sample], counts: Counts, paused_s: float) -> None:
        """Start saving the time in which no collector was needed. Call it before ``proceed``."""
        self._started_s = time.monotonic()
        self.is_catching_up = True
        self._thread = threading.Thread(target=self._save_pause, args=(samples, counts, paused_s))
        self._thread.start()
        self._thread.join(_COLLECT_INTERVAL_S)  # usually enough, so that the first round is not skipped

    def _save_pause(self, samples: list[Sample], counts: Counts, paused_s: float) -> None:
        now_s = time.time()
        try:
            save_pause(self._store, samples, counts, now_s - paused_s, now_s)
        except StoreError as error:
            # The next flush waits, or it could clear the error before the main process has seen it.
            self.error, self._started_s, self._is_due = str(error), time.monotonic(), False
        self.is_catching_up = False

    def wait(self) -> None:
        """Wait until nothing is being written."""
        if self._thread is not None:
            self._thread.join()

    def close(self) -> None:
        """Flush for the last time. Call ``wait`` first."""
        self._flush()
        self._store.close()

    def _flush(self) -> None:
        began_s = time.thread_time()
        try:
            self._store.flush(time.time())
        except StoreError as error:
            self.error = str(error)
        else:
            self.error = ""
        self.has_flushed = True
        interval_s = (time.thread_time() - began_s) / _FLUSH_SHARE
        self._interval_s = min(max(interval_s, _FLUSH_INTERVAL_S_MIN), _FLUSH_INTERVAL_S_MAX)


def _end_process(failure: threading.ExceptHookArgs) -> None:
    """End after an internal error in a thread: the main process logs it, and starts another collector."""
    threading.__excepthook__(failure)
    os._exit(70)


class Collector:
    """The loop of the process."""

    def __init__(self, link: socket.socket, memory: CaptureMemory, store: Store, version: str) -> None:
        self._link = link
        self._memory = memory
        self._store = store
        self._version = version
        self._classes: dict[int, str] = {}
        self._dnstap: DnstapSender | None = None
        self._dnstap_settings: dict[str, Any] | None = None
        self._collected_at_s = 0.0
        self._flusher = Flusher(store)

    def run(self, paused_s: float) -> str:
        """Work until ``STOP``, and then save all. Return why that has failed, or an empty text.

        No collector was needed in the last ``paused_s`` seconds.
        """
        is_running = self._read_messages()  # first, as samples need the names of the classes
        samples = take_samples(self._memory, self._classes, time.time())
        self._flusher.catch_up(samples, take_counts(self._memory), paused_s)
        while is_running and self._read_messages():
            now_s = time.monotonic()
            if now_s - self._collected_at_s >= _COLLECT_INTERVAL_S:
                self._collected_at_s = now_s
                if not self._flusher.is_catching_up:
                    self._collect()
                self._flusher.proceed(now_s)
            if self._dnstap is None or not self._dnstap.proceed(now_s):
                self._sleep()
        self._flusher.wait()
        self._collect()
        self._flusher.close()
        if self._dnstap is not None:
            deadline_s = time.monotonic() + _CLOSING_S
            while self._dnstap.proceed(now_s := time.monotonic()) and now_s < deadline_s:
                pass
            self._dnstap.close(_CLOSING_S)
        return self._flusher.error

    def _sleep(self) -> None:
        poll = select.poll()
        poll.register(self._link, select.POLLIN)
        if self._dnstap is not None and (awaited := self._dnstap.waits_for()):
            poll.register(*awaited)
        poll.poll(_IDLE_MS if self._dnstap is None else _DNSTAP_MS)

    def _collect(self) -> None:
        samples = take_samples(self._memory, self._classes, time.time())
        counts = take_counts(self._memory)
        self._store.add_samples(samples)
        self._store.add_counts(counts)
        self._flusher.has_news |= bool(samples or counts)

    def _read_messages(self) -> bool:
        """Apply the settings and reply; return False after ``STOP``."""
        try:
            while message := self._link.recv(MESSAGE_BYTES_MAX):
                if message == STOP:
                    return False
                self._apply(json.loads(message))
                has_flushed = self._flusher.has_flushed  # before its error, which the thread sets first
                errors = {"dnstap": self._dnstap.error if self._dnstap else "", "store": self._flusher.error}
                self._link.send(json.dumps([errors, has_flushed]).encode())
        except BlockingIOError:
            return True
        except ConnectionError:
            pass
        # The main process was killed. Write nothing more: the operator may be replacing the data directory already.
        os._exit(0)

    def _apply(self, settings: dict[str, Any]) -> None:
        self._classes = {number: name for name, number in settings["classes"].items()}
        dnstap = settings["dnstap"]
        if dnstap == self._dnstap_settings:
            return
        if self._dnstap is not None:
            self._dnstap.close(_CLOSING_S)
        self._dnstap = None
        self._dnstap_settings = dnstap
        rings = [line.dnstap for line in self._memory.lines]
        if dnstap is None:
            for ring in rings:
                ring.clear()
            return
        address = dnstap["address"] if isinstance(dnstap["address"], str) else tuple(dnstap["address"])
        self._dnstap = DnstapSender(address, rings, dnstap["identity"], self._version)


def main(arguments: list[str]) -> int:
    """Run the collector.

    The arguments are the directory of the statistics, the version to report in dnstap, and the number of
    seconds for which the collector was paused.
    """
    directory = Path(arguments[0])
    version = arguments[1]
    # systemd signals all processes of a service. This one must save its data after the others have stopped.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.excepthook = _end_process
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    link = socket.socket(fileno=0)
    _, fds, _, _ = socket.recv_fds(link, 1, 1)
    link.setblocking(False)
    try:
        directory.mkdir(mode=0o700, exist_ok=True)
        # The collector of a killed main process may not have ended yet.
        fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX)
    except OSError as error:
        print(f"cannot use {directory}: {error.strerror}", file=sys.stderr)  # noqa: T201 - the main process logs it
        return 1
    if failure := Collector(link, CaptureMemory(fds[0]), Store(directory), version).run(float(arguments[2])):
        print(failure, file=sys.stderr)  # noqa: T201 - the main process logs it
        return 1
    return 0
