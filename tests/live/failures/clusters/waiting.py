"""Logs that nothing reads, and a node that restarts in the middle of a notification."""

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path
from threading import Event, Lock, Thread

from node.notify.schedule import assignment_order
from tests.live.cluster.faulty_endpoints import Endpoint
from tests.live.disks import SmallDisks
from tests.live.failures.incident import Incident, wait_for
from tests.live.failures.scenario import Steps, common_tables, scenario
from tests.live.loaded_cluster import DISK_BYTES, LoadedCluster
from tests.live.receivers import read_inbox
from tests.support.netns import Lab
from tests.support.nodes import three_nodes

NUMBERS = (1, 2, 3)
ENDPOINTS = [Lab.extra(number) for number in (2, 3, 4)]
PORT = 8081
_reading = Lock()
"""The logs are not read while a scenario holds it."""


def _pipe(folder: Path, node: int) -> Path:
    return folder / f"stderr-{node}"


def _tables(folder: Path) -> str:
    """The receiver "slow" takes a notification. After a "down", it does not end while the file "busy" exists."""
    is_busy = f"[ $QDNS_EVENT = endpoint.down ] && [ -e {folder}/busy ]"
    script = f"{{ cat; echo; }} >> {folder}/slow; while {is_busy}; do sleep 0.5; done"
    return f"""{common_tables(folder)}
[[notify]]
name   = "slow"
type   = "script"
argv   = {json.dumps(["/bin/sh", "-c", script])}
events = ["endpoint.down", "endpoint.up"]

[[services]]
fqdn        = "app.example.org"
healthcheck = "tcp://{{}}:{PORT}"
endpoints   = {ENDPOINTS}
"""


@contextlib.contextmanager
def _log_readers(folder: Path) -> Iterator[None]:
    """Copy what the nodes write into their pipes to the usual log files."""
    for node in NUMBERS:
        os.mkfifo(_pipe(folder, node))
    pipes = {node: os.open(_pipe(folder, node), os.O_RDWR | os.O_NONBLOCK) for node in NUMBERS}
    has_ended = Event()

    def copy() -> None:
        while not has_ended.wait(0.2):
            for node, pipe in pipes.items():
                with _reading, contextlib.suppress(BlockingIOError):
                    lines = os.read(pipe, 1 << 20)
                    with (folder / "cluster" / f"ns{node}.log").open("ab") as log:
                        log.write(lines)

    reader = Thread(target=copy)
    reader.start()
    try:
        yield
    finally:
        has_ended.set()
        reader.join()
        for pipe in pipes.values():
            os.close(pipe)


@contextlib.contextmanager
def start(folder: Path) -> Iterator[LoadedCluster]:
    data = [folder / "cluster" / "data" / f"ns{node}" for node in NUMBERS]
    with _log_readers(folder), SmallDisks(data, DISK_BYTES) as disks:

        def around(node: int) -> list[str]:
            return [*disks.command_prefix(), "sh", "-c", f'exec "$@" > {_pipe(folder, node)} 2>&1', "sh"]

        with three_nodes(folder, "", around, more=_tables(folder)) as nodes:
            yield LoadedCluster(nodes, disks, None)


def _fill(path: Path) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_NONBLOCK), "wb", buffering=0) as pipe:
        for size in (4096, 1):
            while pipe.write(b"\n" * size):
                pass


def _events(incident: Incident, address: str) -> list[str]:
    """Return what the receiver "slow" has got about an endpoint."""
    bodies = read_inbox(incident.folder / "slow")
    return [
        body["event"] for body in bodies if "app.example.org" in body["subject"] and address in body["subject"]
    ]


def _wait_for_event(incident: Incident, address: str, event: str) -> None:
    wait_for(lambda: _events(incident, address)[-1:] == [event], f"{event} of {address} arrives")


@contextlib.contextmanager
def _endpoints(incident: Incident) -> Iterator[list[Endpoint]]:
    servers = [Endpoint(address, PORT) for address in ENDPOINTS]
    try:
        for server in servers:
            server.start()

        def are_up() -> bool:
            service = incident.nodes.api("GET", 1, "/v1/services/app.example.org", timeout_s=60).json()
            return {endpoint["verdict"] for endpoint in service["endpoints"]} == {"up"}

        wait_for(are_up, "all endpoints are up")
        yield servers
    finally:
        for server in servers:
            server.stop()


@scenario("nothing reads the log")
def log_not_read(incident: Incident) -> None:
    with _endpoints(incident) as servers:
        with _reading:
            for node in NUMBERS:
                _fill(_pipe(incident.folder, node))
            for node in NUMBERS:
                incident.write(f"unread-{node}", node)
            servers[2].stop()
            incident.expect_answer("app", " ".join(ENDPOINTS[:2]))
            incident.confirm("ns1", by=1)

        def is_resolved() -> bool:
            status = incident.nodes.api("GET", 1, "/v1/status", timeout_s=60).json()
            return all(problem["code"] != "log_blocked" for problem in status["problems"])

        wait_for(is_resolved, "the problem ends")
        wait_for(lambda: "log_blocked" in incident.nodes.log(1), "lines that have waited are written")


@scenario("a node restarts while it sends a notification")
def restart_during_notification(incident: Incident) -> None:
    sender = int(assignment_order([f"ns{node}" for node in NUMBERS], "slow", 0)[0].removeprefix("ns"))
    with _endpoints(incident) as servers:
        _wait_for_event(incident, ENDPOINTS[2], "endpoint.up")
        (incident.folder / "busy").touch()
        servers[0].stop()
        _wait_for_event(incident, ENDPOINTS[0], "endpoint.down")
        incident.terminate(sender)
        (incident.folder / "busy").unlink()
        servers[0].start()
        _wait_for_event(incident, ENDPOINTS[0], "endpoint.up")

        incident.nodes.start(sender)
        incident.nodes.wait_ready(sender)
        servers[1].stop()  # the node would send the old notification before this one
        _wait_for_event(incident, ENDPOINTS[1], "endpoint.down")
        assert _events(incident, ENDPOINTS[0])[-1] == "endpoint.up"


STEPS: Steps = [[log_not_read], [restart_during_notification]]
