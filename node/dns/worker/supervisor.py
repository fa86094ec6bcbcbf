"""Starts, replaces and adopts UDP workers.

The main process also holds the workers' sockets, so waiting datagrams survive the end of a worker. A file in
the runtime directory lists the processes for the next main process.

Workers keep answering from their table while the main process restarts. The next one takes them over:

1. It listens in the runtime directory, and waits for the processes in that file. Each one connects, and sends its
   sockets and its shared memory.
2. It adopts a worker of its own version, and sends it a new table when that is written.
3. Of a worker of another version it keeps only the sockets. When the new table is written, a successor starts on
   these sockets, and the old worker ends when the successor connects. So the sockets are never closed.
4. It kills the workers that have not connected in time, and starts new ones for the free slots.

Workers whose directory was deleted cannot be adopted. They end after a second, and new ones start only then.
While the directory cannot be written to, a temporary one takes its place.
"""

import asyncio
import contextlib
import os
import signal
import socket
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import structlog

from node.dns.rate_limit import Limiter
from node.dns.sockets import ListenAddress, ListenFailed, read_address, shared_datagram, wait_until_unused
from node.dns.time_share import TimeShare
from node.dns.worker import ipc, process
from node.dns.worker.native import BATCH
from node.dns.worker.policy import Policy
from node.dns.worker.process import Answer, Replies, WorkerRegistration, WorkerResources, WorkerSlot
from node.util.faults import ANSWERS_SLOW, Fault, faults
from node.util.tasks import start_task
from node.util.timers import next_period

logger = structlog.get_logger()

_ADOPT_S = 2.0
"""Time to wait for the workers of the previous main process; longer if this process is held up."""
_RELEASE_S = 8.0
"""Maximum time to wait for workers that cannot be adopted to release an address."""
_TEMPORARY_LIFE_S = 3.0
"""The next main process cannot find workers in a temporary directory, so they must end within ``_RELEASE_S``."""
_CHECK_INTERVAL_S = 0.25
_ENDING_S = 0.05
"""A process closes its connection a moment before it has ended."""
_PING_INTERVAL_S = 0.4
"""The first check after this time sends a ping, which makes two pings a second."""
_LATE_S = 2.0
"""A worker is reported after it has been silent for this time."""
_HUNG_S = 3.0
"""A worker is replaced after it has been silent for this time."""
_CLEARING_INTERVAL_S = 60.0
_REPORTS_MAX = 50
"""Maximum number of messages for the log. A sound worker sends one about its sandbox, two in an upgrade,
and one at its end.
"""
_SILENT_S = 10.0
"""A process that does not connect within this time is replaced; starting takes long on a busy machine."""
_PAUSED_S = 1.0
_BACK_OFF_S = 0.5
_POLL_INTERVAL_S = 0.01
_STOP_S = 2.0


@dataclass(frozen=True, slots=True)
class SupervisorSettings:
    """Number of UDP workers, runtime directory, and lifetime without a main process."""

    directory: Path
    """Used by one node only; its file system must support sockets and locks."""
    udp_workers: int = field(default_factory=lambda: len(os.sched_getaffinity(0)))
    orphan_life_s: float | None = None
    """None: until a main process connects or the directory is deleted."""
    notice: bytes = field(default=b"", repr=False)
    """See ``process.make_notice``."""


class Supervisor:
    """Runs the UDP workers; ``answer`` handles the queries that they forward."""

    def __init__(
        self, settings: SupervisorSettings, node: str, answer: Answer, policy: Policy, share: TimeShare
    ) -> None:
        self.settings = settings
        self.node = node
        self._replies = Replies(answer, share)
        self._share = share
        self._cleared_at = time.monotonic()
        self.slots: list[WorkerSlot] = []
        self.resources = WorkerResources(policy, settings.udp_workers, settings.notice)
        self.on_gone: Callable[[int], None] = lambda _: None
        """Called with the number of a worker that has ended."""
        self._identity = ""
        self._address_count = 0
        self._registration: WorkerRegistration | None = None
        self._directory = settings.directory
        self._temporary: tempfile.TemporaryDirectory[str] | None = None
        self._expected: dict[int, str] = {}
        """The start times of the workers that the previous main process left, by process ID."""
        self._supervision: asyncio.Task[None] | None = None
        self._pinged_at = 0.0
        self._checked_at = 0.0
        self._is_stopping = False

    async def start(
        self,
        addresses: tuple[str, ...],
        table: tuple[int, int],
        given: Mapping[str, socket.socket] | None = None,
    ) -> bool:
        """Adopt or start workers; return whether adopted ones have a table. Raises ``ListenFailed``.

        ``table`` has the descriptors of the answer table and of its epochs (``Heap.reader_fds``).
        ``given`` are bound sockets by address, used instead of new ones; they are closed here.
        """
        try:
            self._identity = f"{self.node}|{'|'.join(addresses)}"
            self._address_count = len(addresses)
            self._expected = process.still_running(process.read_state(self.settings.directory))
            self._listen()
            listen_addresses = [read_address(text) for text in addresses]
            await self._wait_for_orphans()
            await self._wait_for_addresses(listen_addresses, given or {})
            adopted = self.resources.fill(table)
            self._fill_slots(listen_addresses, given or {})
        except BaseException:
            self._abandon()
            raise
        finally:
            for bound in (given or {}).values():
                bound.close()
        self._supervision = start_task(self._supervise(), "supervises the UDP workers")
        return adopted

    def _listen(self) -> None:
        """Accept workers in the runtime directory, else in a temporary one. Raises ``ListenFailed`` and ``OSError``."""
        try:
            self._listen_in(self.settings.directory)
        except ListenFailed:
            raise
        except OSError as error:
            if self._temporary is not None and self._registration is not None:
                return
            logger.warning(
                "udp_worker.directory_failed", folder=str(self.settings.directory), detail=error.strerror
            )
            try:
                self._temporary = tempfile.TemporaryDirectory(prefix="quorumdns-", ignore_cleanup_errors=True)
            except OSError:  # the root of a container is often read-only
                self._temporary = tempfile.TemporaryDirectory(
                    prefix="quorumdns-", dir="/dev/shm", ignore_cleanup_errors=True
                )
            self._listen_in(Path(self._temporary.name))
        else:
            self._remove_temporary()

    def _listen_in(self, directory: Path) -> None:
        registration = WorkerRegistration(directory, self._register)
        try:
            registration.open()
        except OSError:
            registration.close()
            raise
        self._close_registration()
        self._registration = registration
        self._directory = directory

    def _close_registration(self) -> None:
        registration = self._registration
        self._registration = None
        if registration is not None:
            registration.close()

    def _remove_temporary(self) -> None:
        temporary = self._temporary
        self._temporary = None
        if temporary is not None:
            temporary.cleanup()

    def is_lost(self) -> bool:
        """Say whether the socket is missing from the runtime directory. Any thread may ask."""
        registration = self._registration
        return self._temporary is not None or registration is None or not registration.is_there()

    async def listen_again(self) -> None:
        """Create the runtime directory and its socket again, if that is possible now. Connected workers stay."""
        former = self._registration
        if former is not None and not former.is_there():
            self._close_registration()  # it may still have the lock
        with contextlib.suppress(ListenFailed, OSError):
            self._listen()
        if self._registration is not former:
            process.write_state_later(self._directory, self.slots)

    async def leave(self) -> None:
        """Disconnect from the workers, which continue until the next main process adopts them."""
        # A successor gets its sockets when it connects to this process. Without them, the next main process would not
        # adopt it, and the end of its predecessor would close the port.
        deadline = time.monotonic() + _SILENT_S
        while any(slot.predecessor for slot in self.slots) and time.monotonic() < deadline:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(_POLL_INTERVAL_S)
        await self._stop_supervising()
        for slot in self.slots:
            self._end_predecessor(slot)
            self._unlink(slot)
            for bound in slot.sockets:
                bound.close()
        self._close()

    async def _stop_supervising(self) -> None:
        self._is_stopping = True
        if self._supervision is not None:
            self._supervision.cancel()
            await asyncio.gather(self._supervision, return_exceptions=True)

    def _close(self) -> None:
        for slot in self.slots:
            process.close_stderr(slot)
        self.resources.close()
        self._close_registration()
        self._remove_temporary()

    async def stop(self) -> None:
        await self._stop_supervising()
        for slot in self.slots:
            self._end_predecessor(slot)
            self._send(slot, ipc.STOP)
            process.send_signal(slot.pid, slot.born, signal.SIGTERM)
        deadline = time.monotonic() + _STOP_S
        while any(map(process.is_running, self.slots)) and time.monotonic() < deadline:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(_POLL_INTERVAL_S)
        for slot in self.slots:
            process.kill(slot)
            self._unlink(slot)
            for bound in slot.sockets:
                bound.close()
        process.delete_state(self._directory)
        self._close()

    def _abandon(self) -> None:
        """Undo a failed start: end new workers, leave adopted ones running."""
        self._is_stopping = True
        for slot in self.slots:
            self._unlink(slot)
            if slot.process is not None:
                process.kill(slot)
            for bound in slot.sockets:
                bound.close()
        self._close()

    def show_table(self, table: tuple[int, int]) -> None:
        self.resources.show_table(table)
        for slot in self.slots:
            self._send_important(slot, lambda link: socket.send_fds(link, [ipc.TABLE], table))

    def _send_important(self, slot: WorkerSlot, send: Callable[[socket.socket], object]) -> None:
        """Send a message that must not be lost; a worker with a full queue must reconnect and gets it then."""
        if slot.link is None or slot.is_old_version:
            return
        try:
            send(slot.link)
        except OSError:
            self._unlink(slot)

    # --- registration ----------------------------------------------------------------------------

    def _register(self, link: socket.socket, message: bytes, fds: list[int]) -> bool:
        """Assign a new connection to a slot; return False if there is none."""
        try:
            hello = ipc.read_fields(message) if message[:1] == ipc.HELLO else {}
            slot = self._slot_for(link, hello, fds)
        except ValueError, KeyError, TypeError, OSError:
            slot = None
        if slot is None:
            return False
        slot.link = link
        slot.last_message_at = time.monotonic()
        asyncio.get_running_loop().add_reader(link, self._read, slot, link)
        return True

    def _slot_for(self, link: socket.socket, hello: dict[str, object], fds: list[int]) -> WorkerSlot | None:
        """Return the slot of a worker that connects, or None."""
        pid = ipc.peer_credentials(link)[0]
        if pid == os.getpid():
            # Older versions of gVisor name the caller instead of the other end, so we must believe the worker there.
            # Linux never names this process, because it does not connect to itself.
            pid = int(str(hello["pid"]))
        if hello.get("identity") != self._identity:
            return None
        # A version is "format of the messages.format of the table.checksum of the code".
        version = str(hello.get("version"))
        own_version = ipc.version()
        number = int(str(hello["number"]))
        slot = next((other for other in self.slots if other.number == number), None)
        if slot is not None:
            # The checksum may differ: if the installed files changed, nobody else would serve these sockets.
            has_our_formats = version.rpartition(".")[0] == own_version.rpartition(".")[0]
            if slot.pid != pid or slot.link is not None or not has_our_formats:
                return None
            self._set_up(slot, link, is_ready=bool(hello["ready"]))
            for fd in fds:
                os.close(fd)
            return slot
        # There is no slot yet, so this can only be a worker of the previous main process. The kernel has told its
        # process ID, so it cannot pose as another worker or take a second slot.
        is_expected = pid in self._expected and all(other.pid != pid for other in self.slots)
        if not (hello["ready"] and is_expected and 0 <= number < self.settings.udp_workers):
            return None
        if version != own_version:
            slot = self._adopt_sockets(number, pid, fds)
            slot.speaks_our_format = version.partition(".")[0] == str(ipc.FORMAT)
            return slot
        ipc.send_json(link, ipc.POLICY, self.resources.rules(), [])
        return self._adopt(number, pid, fds)

    def _set_up(self, slot: WorkerSlot, link: socket.socket, *, is_ready: bool) -> None:
        """Send a new worker all that it needs, or one that reconnects what it may have missed."""
        self._end_predecessor(slot)
        slot.speaks_our_format = True
        if is_ready:
            socket.send_fds(link, [ipc.TABLE], self.resources.table)
            ipc.send_json(link, ipc.POLICY, self.resources.rules(), [])
        else:
            memory = [self.resources.counters, *self.resources.table, self.resources.capture]
            sockets = [bound.fileno() for bound in slot.sockets]
            ipc.send_json(link, ipc.SETUP, self.resources.rules(), memory + sockets)

    def _split_fds(self, fds: list[int]) -> tuple[list[int], list[int]]:
        """Return the memory and the sockets that a worker has sent. Raises ``ValueError``."""
        sockets = [fd for fd in fds if ipc.is_socket(fd, socket.SOCK_DGRAM)]
        if len(sockets) != self._address_count:
            raise ValueError("a worker has one socket for each address")
        return [fd for fd in fds if fd not in sockets], sockets

    def _adopt_sockets(self, number: int, pid: int, fds: list[int]) -> WorkerSlot:
        """Let a worker of another version continue until a successor can take its sockets."""
        memory, sockets = self._split_fds(fds)
        for fd in memory:
            os.close(fd)
        slot = WorkerSlot(number, [socket.socket(fileno=fd) for fd in sockets], pid, self._expected[pid])
        slot.started_at = time.monotonic()
        slot.is_old_version = True
        self.slots.append(slot)
        logger.info("udp_worker.taken_over", number=number, pid=pid)
        return slot

    def replace_old_workers(self) -> None:
        """Start successors of workers of another version, as there is a table for them now."""
        for slot in self.slots:
            if slot.is_old_version:
                slot.is_old_version = False
                slot.predecessor = slot.pid, slot.born
                slot.link = None  # not closed: ``_read`` answers what the old worker forwards until it ends
                process.start(slot, self._arguments(slot))
                process.write_state_later(self._directory, self.slots)

    @property
    def is_replacing(self) -> bool:
        """Say whether a worker of another version still answers from an old table."""
        return any(slot.is_old_version or slot.predecessor is not None for slot in self.slots)

    def _end_predecessor(self, slot: WorkerSlot) -> None:
        """End the worker of another version when its successor is ready; they share the sockets."""
        if slot.predecessor is not None:
            process.send_signal(*slot.predecessor, signal.SIGTERM)
            slot.predecessor = None

    def apply_policy(self, policy: Policy) -> Limiter | None:
        """Send another policy to the workers; return the rate limiter for this process."""
        self.resources.policy = policy
        for slot in self.slots:
            self._send_important(slot, lambda link: ipc.send_json(link, ipc.POLICY, self.resources.rules(), []))
        self._replies.limiter = self.resources.limiter()
        return self._replies.limiter

    def _adopt(self, number: int, pid: int, fds: list[int]) -> WorkerSlot:
        """Take over a worker of this version, with its sockets, counters and table."""
        memory, sockets = self._split_fds(fds)
        self.resources.take(memory)
        slot = WorkerSlot(number, [socket.socket(fileno=fd) for fd in sockets], pid, self._expected[pid])
        slot.started_at = time.monotonic()
        self.slots.append(slot)
        logger.info("udp_worker.adopted", number=number, pid=pid)
        return slot

    async def _wait_for_orphans(self) -> None:
        """Wait for the workers of the previous main process to connect."""
        # Not a deadline: if this process stalls beyond it, it would kill workers that it has had no chance to accept.
        for _ in range(round(_ADOPT_S / _POLL_INTERVAL_S)):
            missing = set(process.still_running(self._expected)) - {slot.pid for slot in self.slots}
            if not missing:
                return
            await asyncio.sleep(_POLL_INTERVAL_S)
        for pid, born in process.still_running(self._expected).items():
            if pid not in {slot.pid for slot in self.slots}:
                logger.warning(
                    "udp_worker.ended", pid=pid, reason="left by an earlier process, cannot be adopted"
                )
                process.send_signal(pid, born, signal.SIGKILL)
        self._expected = {}  # the first message of a killed worker may still arrive

    async def _wait_for_addresses(
        self, addresses: list[ListenAddress], given: Mapping[str, socket.socket]
    ) -> None:
        """Wait until no other process has a socket on our addresses. Raises ``ListenFailed``.

        SO_REUSEPORT would let us bind beside it, for example beside the workers of a deleted data directory. They
        would answer a share of our queries with old data, and lose those that are waiting when they end.
        """
        if self.slots:  # the adopted sockets would count as those of another process
            return
        for address in addresses:
            if str(address) not in given:
                await wait_until_unused(address, _RELEASE_S)

    # --- supervision -----------------------------------------------------------------------------

    def _fill_slots(self, addresses: list[ListenAddress], given: Mapping[str, socket.socket]) -> None:
        taken = {slot.number for slot in self.slots}
        for number in range(self.settings.udp_workers):
            if number not in taken:
                slot = WorkerSlot(number, [])
                self.slots.append(slot)
                for address in addresses:  # appended one by one, so that they are closed if the next one fails
                    slot.sockets.append(shared_datagram(address, given.get(str(address))))
                process.start(slot, self._arguments(slot))
        process.write_state(self._directory, self.slots)

    def _arguments(self, slot: WorkerSlot) -> list[str]:
        life = self.settings.orphan_life_s if self._temporary is None else _TEMPORARY_LIFE_S
        return [
            str(self._directory.absolute()),
            str(slot.number),
            self._identity,
            "-" if life is None else str(life),
        ]

    def problems(self) -> list[str]:
        """Return a text for each worker that does not answer. One that is only starting is no problem."""
        problems = []
        for slot in self.slots:
            if slot.last_error:
                problems.append(f"UDP worker {slot.number} has failed: {slot.last_error}")
            elif process.is_stopped(slot.pid) or (
                slot.link is not None and self._checked_at - slot.last_message_at > _LATE_S
            ):
                problems.append(f"UDP worker {slot.number} hangs")
        return problems

    async def _supervise(self) -> None:
        while True:
            self._check_now()
            await next_period(_CHECK_INTERVAL_S)

    def _check_now(self) -> None:
        try:
            if not self._is_stopping:
                self._check_workers(time.monotonic())
        except Exception:
            logger.exception("udp_worker.supervision_failed")

    def _check_workers(self, now: float) -> None:
        """Replace workers that have ended; kill those that hang."""
        if now - self._checked_at > _PAUSED_S:  # this process was suspended and has read no messages
            for slot in self.slots:
                slot.last_message_at = now
        self._checked_at = now
        ping = self._next_ping(now) if now - self._pinged_at > _PING_INTERVAL_S else b""
        for slot in self.slots:
            if ping:
                self._send(slot, ping)
                _log_stderr(slot)
            if slot.link is not None or process.is_running(slot):
                silent_s = now - slot.last_message_at
                if silent_s > (_SILENT_S if slot.link is None else _HUNG_S):
                    logger.error("udp_worker.hung", number=slot.number, pid=slot.pid)
                    process.kill(slot)
                continue
            # The successor of a worker of another version waits for ``replace_old_workers``.
            if not slot.is_old_version and now - slot.started_at > _BACK_OFF_S * min(slot.failures, 20):
                self._replace(slot, now)

    def _replace(self, slot: WorkerSlot, now: float) -> None:
        # Only an early end counts: a worker that fails at each start is restarted with longer and longer pauses.
        if now - slot.started_at < 10 * _BACK_OFF_S:
            slot.failures += 1
        else:
            slot.failures = 0
        _log_stderr(slot)
        returncode = None if slot.process is None else slot.process.poll()
        ending = "ended" if returncode is None else process.describe_exit(returncode)
        slot.last_error = slot.last_error or ending
        logger.warning("udp_worker.replaced", number=slot.number, pid=slot.pid, detail=ending)
        faults.note_replaced_worker(f"UDP worker {slot.number}")
        self._unlink(slot)
        self.on_gone(slot.number)
        faults.end(ANSWERS_SLOW, f"reader {slot.number}")
        process.start(slot, self._arguments(slot))
        process.write_state_later(self._directory, self.slots)

    def _send(self, slot: WorkerSlot, message: bytes) -> None:
        if slot.link is not None:
            with contextlib.suppress(OSError):
                slot.link.send(message)

    def _unlink(self, slot: WorkerSlot) -> None:
        if slot.link is not None:
            asyncio.get_running_loop().remove_reader(slot.link)
            slot.link.close()
            slot.link = None

    # --- messages --------------------------------------------------------------------------------

    def _next_ping(self, now: float) -> bytes:
        """Return a ping, which lets the workers free the places of lost tickets while no message waits here.

        During a flood that must be rare: each worker would at once send thousands of messages more, and reading
        them could take all of this process's time.
        """
        self._pinged_at = now
        if self._share.waiting and now - self._cleared_at < _CLEARING_INTERVAL_S:
            return ipc.PING
        self._cleared_at = now
        return ipc.PING_AND_CLEAR

    def _read(self, slot: WorkerSlot, link: socket.socket) -> None:
        began_s = self._share.clock_s()
        self._read_batch(slot, link)
        self._share.budget.charge(self._share.clock_s() - began_s)

    def _read_batch(self, slot: WorkerSlot, link: socket.socket) -> None:
        for _ in range(BATCH):
            received = ipc.receive(link)
            if received is None:
                return
            message, fds = received
            for fd in fds:
                os.close(fd)
            if not message and link is not slot.link:  # a replaced worker has ended
                asyncio.get_running_loop().remove_reader(link)
                link.close()
                return
            if not message:
                self._unlink(slot)
                self._check_now()
                asyncio.get_running_loop().call_later(_ENDING_S, self._check_now)
                return
            slot.last_message_at = time.monotonic()
            if not slot.speaks_our_format:
                continue
            try:
                self._handle(slot, link, message)
            except ValueError as error:
                _log(slot, ipc.FAILED, f"it sent an invalid message: {error}")
                self._end_predecessor(slot)
                process.kill(slot)
                self._unlink(slot)
                return

    def _handle(self, slot: WorkerSlot, link: socket.socket, message: bytes) -> None:
        """Handle a worker's message. Raises ``ValueError`` for a message that no sound worker sends."""
        match message[:1]:
            case ipc.QUESTION:
                self._replies.ask(link, *ipc.unpack_packet(message))
            case ipc.PONG:
                slot.last_error = ""
            case _:
                _log_report(slot, message, self._directory)


def _log_report(slot: WorkerSlot, message: bytes, directory: Path) -> None:
    """Log a worker's report. Raises ``ValueError`` if it is invalid, or if the worker would fill the log."""
    slot.reports += 1
    if slot.reports > _REPORTS_MAX:
        raise ValueError(f"more than {_REPORTS_MAX} reports")
    if message[:1] == ipc.SANDBOX:
        missing = process.log_sandbox(f"UDP {slot.number}", message)
        process.save_missing_protections(directory, missing)
    else:
        _log(slot, message[:1], ipc.read_text(message))


def _log_stderr(slot: WorkerSlot) -> None:
    """Log what a worker wrote to stderr, which it does only when it fails."""
    if text := process.read_stderr(slot.process):
        _log(slot, ipc.FAILED, text)


def _log(slot: WorkerSlot, kind: bytes, text: str) -> None:
    number = slot.number
    match kind, text:
        case ipc.FAILED, _:
            slot.last_error = text.strip().rpartition("\n")[2]
            logger.error("udp_worker.failed", number=number, detail=text)
            faults.note_internal_error("udp_worker.failed")
        case ipc.READER, "":
            logger.info("udp_worker.reader_loaded", number=number)
            faults.end(ANSWERS_SLOW, f"reader {number}")
        case ipc.READER, _:
            logger.warning(
                "udp_worker.reader_rejected", number=number, reason=text, instead="the main process answers"
            )
            problem = f"UDP worker {number} passes all queries to the main process, which is slow: {text}"
            faults.begin(Fault(ANSWERS_SLOW, "warning", problem), f"reader {number}")
