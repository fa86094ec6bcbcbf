"""Time that one node needs for each page of the dashboard, and for each keystroke in a filter.

The node has a zone of 100,000 records, 1,000 zones, 500 services with one failed endpoint each, and 30 days of traffic.
Times are the processor time of its main process, so they include the little that it does besides.
The exit code is 1 if a median is above 100 ms.
"""

import argparse
import random
import re
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import httpx

import node.api.handlers
import node.daemon.outer_routes  # noqa: F401 - both register routes
from node.api.http.routes import ROUTES
from node.dashboard.layout import render_problem_page
from node.stats.samples import DAY_S, Sample
from node.stats.store import Store
from scripts.bench.support.process_usage import memory_mb, processor_s
from scripts.bench.support.progress import counted
from scripts.bench.support.quiet_log import wait_until_quiet
from tests.support.process import Process

ZONE = "big.example"
RECORDS_PATH = f"/zones/{ZONE}"
LIMIT_MS = 100
START_TIMEOUT_S = 600
"""A busy machine needs minutes to read and create thousands of services."""
WHOLE_READS = ("/file", "/export", "/check", "/verify")
"""Downloads and checks read everything, so they are no pages in this sense."""
SEARCHES = ("app4711", "app", "10.0.18.103", "10.0.0.0/16", "dkim1 s47")
TYPED = {RECORDS_PATH: ("app4711", "10.0.", "a p 1 0"), "/zones": ("zone47",), "/services": ("web47",)}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    for option, default, text in (
        ("--records", 100_000, "records in the large zone"),
        ("--zones", 1_000, "further zones"),
        ("--services", 500, "services"),
        ("--rounds", 5, "requests of each page"),
    ):
        parser.add_argument(option, type=int, default=default, help=f"{text} (default %(default)s)")


class Browser:
    """Requests pages, and keeps the milliseconds that they took the node."""

    def __init__(self, client: httpx.Client, pid: int) -> None:
        self.client = client
        self.pid = pid
        self.times_ms: dict[str, list[float]] = {}

    def request(self, label: str, path: str, form: dict[str, str] | None = None) -> httpx.Response:
        before_s = processor_s(self.pid, with_children=False)
        response = self.client.get(path) if form is None else self.client.post(path, data=form)
        self.times_ms.setdefault(label, []).append(
            1000 * (processor_s(self.pid, with_children=False) - before_s)
        )
        if response.status_code >= 400:
            raise SystemExit(f"{path}: status {response.status_code}")
        return response


def run(arguments: argparse.Namespace) -> int:
    with tempfile.TemporaryDirectory(prefix="bench-pages-") as home:
        config = write_files(Path(home), arguments)
        write_traffic(Path(home, "data", "stats"), arguments.zones)
        server = Process(Path(home), config)
        server.start_timeout_s = START_TIMEOUT_S
        api = f"http://127.0.0.1:{server.api}"
        with server, httpx.Client(base_url=api, timeout=120) as client:
            assert server.process is not None
            wait_until_quiet(api)
            file = Path(home, "zone").read_bytes()  # too large for the configuration
            client.put(f"/v1/zones/{ZONE}/file", content=file).raise_for_status()
            client.put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]}).raise_for_status()
            browser = Browser(client, server.process.pid)
            measure_first_view(browser)
            measure_pages(browser, arguments.rounds)
            measure_keystrokes(browser)
            measure_writes(browser, arguments.rounds)
    print(f"{'ms of processor time':<52}{'best':>8}{'median':>8}{'worst':>8}")
    for label, times in browser.times_ms.items():
        print(f"{label:<52}{min(times):>8.1f}{statistics.median(times):>8.1f}{max(times):>8.1f}")
    return int(any(statistics.median(times) > LIMIT_MS for times in browser.times_ms.values()))


def write_files(folder: Path, arguments: argparse.Namespace) -> str:
    """Write the large zone; return the configuration of the node."""
    head = "$TTL 1h\n@ SOA ns1.example.org. hostmaster 1 1h 10m 2w 5m\n@ NS ns1.example.org.\n"
    (folder / "zone").write_text(head + "".join(map(record_line, range(arguments.records))))
    tables = ['[dns]\nlisten = "127.0.0.1:{port}"\nudp_workers = 0']
    zone = '[[zones]]\nname = "zone%d.example"\nnameservers = ["ns1.example.org"]'
    # The API of the node is the endpoint. Probes are rare, so that they add little to the times.
    service = '[[services]]\nfqdn = "web%d.example.org"\nhealthcheck = "tcp://{}:{api}"\n'
    service += 'endpoints = ["127.0.0.1", "127.0.0.2"]\ninterval = "60s"'
    tables += [zone % number for number in range(arguments.zones)]
    tables += [service % number for number in range(arguments.services)]
    return "\n".join(tables)


def write_traffic(directory: Path, zones: int) -> None:
    """Fill each day's tables of frequent names and clients. Half of the names are random, as in a flood."""
    directory.parent.mkdir(mode=0o700)
    store = Store(directory)
    chance = random.Random(1)
    for days_ago in range(30, -1, -1):
        time_s = time.time() - days_ago * DAY_S
        samples = []
        for number in range(1_000):
            network = f"10.{chance.randrange(16)}.{chance.randrange(256)}.0/24"
            name, rcode = (
                (f"app{number}", "NOERROR") if number % 2 else (f"x{chance.getrandbits(32)}", "NXDOMAIN")
            )
            samples.append(Sample(time_s, f"{name}.{ZONE}", 1, rcode, ZONE, "", network, "udp", 10))
        store.add_samples(samples)
        names = [ZONE, *(f"zone{number}.example" for number in range(zones))]
        store.add_counts({(name, rcode): 100 for name in names for rcode in ("NOERROR", "NXDOMAIN")})
        store.flush(time_s)
    store.close()


def record_line(number: int) -> str:
    if number % 100 == 0:
        return f's{number}._domainkey TXT "v=DKIM1; k=rsa; p={"MIIB" * 55}" "{"AQAB" * 45}"\n'
    if number % 10 == 0:
        return f"alias{number} CNAME app{number + 1}\n"
    return f"app{number} A 10.{number >> 16}.{number >> 8 & 255}.{number & 255}\n"


def measure_first_view(browser: Browser) -> None:
    browser.client.get("/zones/example.org").raise_for_status()  # loads the templates
    browser.request("search", "/v1/search?q=app4711")
    print(f"search before {ZONE} has an index: {browser.times_ms.pop('search')[0]:.0f} ms")
    before_mb = memory_mb(browser.pid)
    browser.request("first", RECORDS_PATH)
    (time_ms,) = browser.times_ms.pop("first")
    print(
        f"first view of {ZONE}, which builds its index: {time_ms:.0f} ms, {memory_mb(browser.pid) - before_mb:.0f} MB"
    )


def iter_pages() -> Iterator[tuple[str, str]]:
    """Yield the pattern and a path of every page."""
    values = {"zone": ZONE, "fqdn": "web1.example.org", "address": "127.0.0.2", "class": "office"}
    for route in ROUTES:
        is_page = route.method == "GET" and route.render_problem is render_problem_page
        if is_page and not route.pattern.endswith(WHOLE_READS):
            yield (
                route.pattern,
                re.sub(r"\{(\w+)\}", lambda match: values.get(match[1], match[0]), route.pattern),
            )
    yield "/zones/{zone}, last page", f"{RECORDS_PATH}?page=1000000"
    yield "/zones/{zone}, one type", f"{RECORDS_PATH}?type=A"
    yield "/, 30 days", "/?range=30d"
    yield "/traffic, 30 days", "/traffic?range=30d"
    yield "/traffic, 30 days of a pattern", "/traffic?range=30d&name=app*"
    yield "/zones/{zone}/traffic, 30 days", f"{RECORDS_PATH}/traffic?range=30d"
    for text in SEARCHES:
        yield f"/search?q={text}", f"/search?q={text}"


def measure_pages(browser: Browser, rounds: int) -> None:
    skipped = []
    for pattern, path in counted(iter_pages(), "page"):
        # This request is not measured: it compiles the page's template.
        if "{" in path or browser.client.get(path).status_code != 200:
            skipped.append(pattern)
            continue
        for _ in range(rounds):
            browser.request(pattern, path)
    print(f"not measured, as they need other data: {' '.join(skipped)}")


def measure_keystrokes(browser: Browser) -> None:
    for path, texts in TYPED.items():
        for text in texts:
            for length in range(1, len(text) + 1):
                browser.request(f"typing {text!r} in {path}", f"{path}?q={text[:length]}")


def measure_writes(browser: Browser, rounds: int) -> None:
    token = re.findall(r'name="form_token" value="(\w+)"', browser.client.get(f"{RECORDS_PATH}?add=A").text)[0]
    for number in range(rounds):
        form = {"form_token": token, "action": "save", "name": f"new{number}", "type": "A", "ipv4": "192.0.2.1"}
        saved = browser.request("adding a record", RECORDS_PATH, form)
        browser.request("/zones/{zone} right after that", saved.headers["Location"])
