"""A hoster's commands for many zones and services, through qdns and through the API.

Each customer has a zone with six records and a service with a blue and a green endpoint. The figures are processor
time, so a busy machine hardly changes them. To time another command, add it to ``TASKS``.
"""

import argparse
import resource
import secrets
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import batched, groupby
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

import requests

from node.cli.commands.plan import encode_request
from node.cli.plan_inputs import load_inputs
from scripts.bench.support.process_usage import processor_s
from scripts.bench.support.progress import counted
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.wait import wait_until

SIZES = (40, 400, 4_000)
_CONFIG = '[dns]\nlisten = "127.0.0.1:{port}"\nudp_workers = 1\n[encryption]\nsecret = "file:{folder}/secret"\n'
_SECRETS = {"secret": secrets.token_hex(32)}
_TIMEOUT_S = 600
_POLL_S = 0.2
_IDLE_S = 0.02
"""A node that takes less processor time between two polls is idle."""
_OLD = "192.0.2.25"
_NEW = "192.0.2.26"

type Json = dict[str, Any]


class Refused(Exception):
    """The node refused a change, as it does past a limit."""


class Hoster:
    """A node with customers, and the two ways to change them."""

    def __init__(self, node: Process) -> None:
        self.node = node
        self.url = f"http://127.0.0.1:{node.api}"

    def call(self, method: str, path: str, body: Json | None = None, content: bytes = b"") -> Any:
        response = requests.request(method, self.url + path, json=body, data=content, timeout=_TIMEOUT_S)
        if not response.ok:
            raise Refused(response.json()["detail"])
        return response.json()

    def qdns(self, line: str) -> None:
        words = [sys.executable, "-m", "node", *shlex.split(line), "--api", self.url]
        result = subprocess.run(words, capture_output=True, text=True, timeout=_TIMEOUT_S, check=False)
        if result.returncode not in (
            0,
            10,
            12,
        ):  # 10: replace leaves the SPF records; 12: a dry run has changes
            raise Refused(result.stderr.strip().partition("\n")[0])

    def node_s(self) -> float:
        assert self.node.process is not None
        return processor_s(self.node.process.pid, with_children=False)

    def node_s_when_idle(self) -> float:
        """Wait for the work that follows a write, such as a snapshot, so that it does not count for the next one."""
        last_s = -1.0
        while (now_s := self.node_s()) - last_s > _IDLE_S:
            last_s = now_s
            time.sleep(_POLL_S)
        return now_s


class Task(NamedTuple):
    """One piece of work in both forms. They get patterns for the zones that it is for."""

    title: str
    command: Callable[[list[str]], str]
    request: Callable[[Hoster, list[str]], object]
    zones_max: int | None = None
    """The most customers that fit into one change, rounded down to one significant digit."""
    needs_outages: bool = False


def _each(template: str, patterns: list[str]) -> list[str]:
    return [template.format(pattern) for pattern in patterns]


def _words(template: str, patterns: list[str]) -> str:
    return " ".join(_each(template, patterns))


def _records_task(title: str, line: str, path: str, body: Json) -> Task:
    return Task(
        title,
        lambda zones: f"record {line} " + _words("--zone '{}'", zones),
        lambda hoster, zones: hoster.call("POST", path, body | {"zones": zones}),
    )


def _selector_task(
    title: str, line: str, selector: str, route: str, key: str, body: Json, zones_max: int = 1_000
) -> Task:
    method, path = route.split()
    return Task(
        title,
        lambda zones: line.format(_words(f"'{selector}'", zones)),
        lambda hoster, zones: hoster.call(method, path, body | {key: _each(selector, zones)}),
        zones_max,
    )


def _history_task(title: str, line: str, path: str, cursor: tuple[str, str]) -> Task:
    """``cursor`` has the key of a page that leads to another one, and the parameter that takes its value."""

    def read_pages(hoster: Hoster, _zones: list[str]) -> None:
        key, parameter = cursor
        page = hoster.call("GET", f"{path}&limit=1000")
        while page.get(key):
            page = hoster.call("GET", f"{path}&limit=1000&{parameter}={page[key]}")

    return Task(title, lambda _zones: line, read_pages, needs_outages=True)


_FORWARD = ("next", "after")
_BACKWARD = ("previous", "before")
_FIRST = "c0000.example"
_START = "2020-01-01T00:00:00Z"
_END = "2100-01-01T00:00:00Z"
_REPLACE = {"type": "A", "data": _OLD, "new_data": _NEW}
_CAA = {"name": "@", "type": "CAA"}
TASKS = (
    _records_task(
        "record replace, preview", f"replace A {_OLD} {_NEW} --dry-run", "/v1/records/plan", _REPLACE
    ),
    _records_task("record replace", f"replace A {_OLD} {_NEW} -y", "/v1/records/apply", _REPLACE),
    _records_task(
        "record replace --word",
        f"replace TXT {_OLD} {_NEW} --word -y",
        "/v1/records/apply",
        _REPLACE | {"type": "TXT", "word": True},
    ),
    _records_task("record ttl", "ttl 60 --name mail -y", "/v1/records/apply", {"name": "mail", "new_ttl": 60}),
    _records_task(
        "record add",
        "add @ CAA 0 issue one.example -y",
        "/v1/rrsets",
        _CAA | {"action": "add", "rdatas": ["0 issue one.example"]},
    ),
    _records_task(
        "record set",
        "set @ CAA 0 issue two.example -y",
        "/v1/rrsets",
        _CAA | {"action": "set", "rdatas": ["0 issue two.example"]},
    ),
    _records_task("record delete", "delete @ CAA -y", "/v1/rrsets", _CAA | {"action": "delete"}),
    _selector_task(
        "zone set", "zone set {} --negative-ttl 30 -y", "{}", "PATCH /v1/zones", "zones", {"negative_ttl": 30}
    ),
    Task(
        "endpoint list",
        lambda _zones: "endpoint list '*/tag:blue' -o wide",
        lambda hoster, _zones: _list_blue_endpoints(hoster),
    ),
    _selector_task(
        "endpoint set",
        "endpoint set {} --priority 3",
        "www.{}/tag:blue",
        "POST /v1/endpoints",
        "endpoints",
        {"action": "set", "settings": {"priority": 3}},
    ),
    _selector_task(
        "service failover",
        "service failover {} --to tag:green",
        "www.{}",
        "POST /v1/failovers",
        "services",
        {"action": "start", "to": "tag:green"},
    ),
    _selector_task(
        "service maintenance",
        "service maintenance {} on",
        "www.{}",
        "POST /v1/maintenances",
        "services",
        {"action": "start"},
    ),
    _selector_task(
        "endpoint delete",
        "endpoint delete {} -y",
        "www.{}/tag:blue",
        "POST /v1/endpoints",
        "endpoints",
        {"action": "delete"},
    ),
    _selector_task("dnssec sign", "dnssec sign {} -y", "{}", "POST /v1/dnssec", "zones", {}, zones_max=80),
    _history_task(
        "past: service history",
        f"service history --since {_START} -o csv",
        f"/v1/outages?since={_START}",
        _FORWARD,
    ),
    _history_task(
        "past: service history --zone",
        f"service history --zone {_FIRST}",
        f"/v1/outages?zone={_FIRST}",
        _FORWARD,
    ),
    _history_task(
        "past: event list --zone",
        f"event list --zone {_FIRST} --since {_START}",
        f"/v1/events?zone={_FIRST}",
        _BACKWARD,
    ),
    _history_task(
        "past: event list --kind --until",
        f"event list --kind endpoint.down --since {_START} --until {_END}",
        f"/v1/events?kind=endpoint.down&until={_END}",
        _BACKWARD,
    ),
)
"""In this order, each finds something to change."""


def _list_blue_endpoints(hoster: Hoster) -> None:
    page = hoster.call("GET", "/v1/services?endpoints=*/tag:blue")
    while page["next"]:
        page = hoster.call("GET", f"/v1/services?endpoints=*/tag:blue&after={page['next']}")


def iter_repository_tasks(hoster: Hoster, home: Path, way: str) -> Iterator[Task]:
    """Yield the tasks with one file for each customer. Their files are prepared in between, which is not timed."""
    folder = home / "dns"

    def send_files(title: str, verb: str) -> Task:
        content = encode_request(load_inputs([folder], {}, prune=False), prune=False) if way == "API" else b""
        return Task(
            title,
            lambda _zones: f"{verb} -f {folder}",
            lambda _hoster, _zones: hoster.call("POST", f"/v1/{verb}", content=content),
        )

    def download_zones(_hoster: Hoster, _zones: list[str]) -> None:
        with requests.Session() as session:
            for path in folder.glob("c*.toml"):
                session.get(f"{hoster.url}/v1/zones/{path.stem}/file", timeout=_TIMEOUT_S).raise_for_status()

    hoster.qdns(f"export --folder {folder}")
    yield Task(
        "export --folder",
        lambda _zones: f"export --folder {folder}",
        lambda _hoster, _zones: hoster.call("GET", "/v1/export?split=true"),
    )
    yield Task("zone export --folder", lambda _zones: f"zone export --folder {home / 'zones'}", download_zones)
    yield send_files("plan, no differences", "plan")
    for path in folder.iterdir():
        path.write_text(path.read_text().replace("10 mail", "20 mail"))
    yield send_files("plan, a record in each zone", "plan")
    yield send_files("apply, a record in each zone", "apply")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--zones", type=int, nargs="+", default=SIZES, help="customers (default %(default)s)")
    parser.add_argument("--only", default="", metavar="TEXT", help="only tasks whose title has this text")
    parser.add_argument("--through", nargs="+", choices=("qdns", "API"), default=("qdns", "API"))


def run(arguments: argparse.Namespace) -> int:
    tasks = [task for task in TASKS if arguments.only in task.title]
    print(f"{'task':<34}{'through':<8}{'zones':>6}{'node ms':>9}{'qdns ms':>9}{'wall ms':>9}")
    for count in counted(arguments.zones, "size"):
        # A zone can be signed only once, so each way gets a node of its own.
        for way in counted(arguments.through, "way"):
            with (
                tempfile.TemporaryDirectory(prefix="bench-hosting-") as home,
                Process(Path(home), _CONFIG, _SECRETS) as node,
            ):
                hoster = Hoster(node)
                add_customers(hoster, count)
                for task in iter_repository_tasks(hoster, Path(home), way):
                    if arguments.only in task.title:
                        time_task(hoster, task, way, count)
                for needs_outages, group in groupby(tasks, attrgetter("needs_outages")):
                    if needs_outages:
                        add_outages(hoster, count)
                    for task in counted(group, "task"):
                        time_task(hoster, task, way, count)
    return 0


def add_customers(hoster: Hoster, count: int) -> None:
    for numbers in batched(range(count), 100, strict=False):
        operations = [operation for number in numbers for operation in _customer_operations(number)]
        hoster.call("POST", "/v1/batch", {"operations": operations})


def add_outages(hoster: Hoster, count: int) -> None:
    """Give each customer a service that fails, and is deleted again, so that no probes disturb the figures."""
    body = {"healthcheck": f"tcp://{{}}:{free_port()}", "endpoints": [{"address": "127.0.0.1"}], "fall": 1}
    for numbers in batched(range(count), 200, strict=False):
        paths = [f"/v1/services/shop.c{number:04}.example" for number in numbers]
        puts = [{"method": "PUT", "path": path, "body": body} for path in paths]
        hoster.call("POST", "/v1/batch", {"operations": puts})
        for path in paths:
            wait_until(partial(_is_down, hoster, path), f"{path} is down")
        hoster.call("POST", "/v1/batch", {"operations": [{"method": "DELETE", "path": path} for path in paths]})


def _is_down(hoster: Hoster, path: str) -> bool:
    return bool(hoster.call("GET", path)["endpoints"][0]["verdict"] == "down")


def _customer_operations(number: int) -> list[Json]:
    zone = f"c{number:04}.example"
    records = {
        f"{zone}/MX": "10 mail",
        f"{zone}/TXT": f"v=spf1 ip4:{_OLD} -all",
        f"mail.{zone}/A": _OLD,
        f"ftp.{zone}/CNAME": "www",
    }
    endpoints = [
        {"address": "203.0.113.10", "priority": 1, "tags": ["blue"]},
        {"address": "203.0.113.20", "priority": 2, "tags": ["green"]},
    ]
    bodies: dict[str, Json] = {f"/v1/zones/{zone}": {"nameservers": ["ns1.example.org"]}}
    bodies |= {f"/v1/zones/{zone}/rrsets/{key}": {"rdatas": [rdata]} for key, rdata in records.items()}
    bodies[f"/v1/services/www.{zone}"] = {
        "healthcheck": "none",
        "mode": "active-standby",
        "endpoints": endpoints,
    }
    return [{"method": "PUT", "path": path, "body": body} for path, body in bodies.items()]


def time_task(hoster: Hoster, task: Task, way: str, count: int) -> None:
    """Time a task for all customers. If they are too many, time the refusal, and then the most that fit."""
    if task.zones_max is None or count <= task.zones_max:
        _measure(hoster, task, way, count, ["*.example"])
        return
    try:
        _measure(hoster, task._replace(title=f"{task.title}, refused"), way, count, ["*.example"])
    except Refused:
        zeros = len(str(task.zones_max)) - 1
        starts = range(task.zones_max // 10**zeros)
        patterns = [f"c{start:0{4 - zeros}}{'?' * zeros}.example" for start in starts]
        _measure(hoster, task, way, task.zones_max, patterns)
    else:
        raise SystemExit(f"{task.title} was not refused for {count:,} zones")


def _measure(hoster: Hoster, task: Task, way: str, count: int, patterns: list[str]) -> None:
    before = (hoster.node_s_when_idle(), _children_s(), time.monotonic())
    try:
        if way == "qdns":
            hoster.qdns(task.command(patterns))
        else:
            task.request(hoster, patterns)
    finally:
        after = (hoster.node_s(), _children_s(), time.monotonic())
        figures = "".join(f"{(end - start) * 1000:>9,.0f}" for start, end in zip(before, after, strict=True))
        print(f"{task.title:<34}{way:<8}{count:>6,}{figures}", flush=True)


def _children_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
