"""Photographs the dashboard of a running cluster with realistic data.

    python -m scripts.screenshots --wait 3600          the pictures in docs/images, from three nodes
    python -m scripts.screenshots --out DIR --nodes 1 --width 1440 --width 390 --theme dark / /zones/example.com
    python -m scripts.screenshots --nodes 1 --serve    print the address, and run until Ctrl-C

The cluster listens on free ports of the loopback network. It needs chromium-headless-shell and the extra "test".
"""

import base64
import random
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click
import dns.message
import httpx
from playwright.sync_api import sync_playwright

IMAGES = Path(__file__).parent.parent / "docs" / "images"
DOCUMENTATION_PICTURES = (
    ("overview.png", "/?range=1h", "light"),
    ("service.png", "/services/www.example.com", "light"),
    ("records.png", "/zones/example.com", "light"),
    ("nodes.png", "/nodes", "light"),
    ("traffic.png", "/traffic?range=1h", "light"),
    ("activity.png", "/activity", "light"),
)
SITES = ("fra", "ams", "lhr")
ZONES = ("example.com", "example.org", "example.net", "2.0.192.in-addr.arpa")
SERVICES = ("www", "api", "app", "auth", "cdn", "shop", *(f"tenant{number}" for number in range(1, 25)))
FAILING_ADDRESS = "127.0.1.12"
DEADLINE_S = 120


class WebServer(BaseHTTPRequestHandler):
    """Answers the health checks of all endpoints."""

    failing: frozenset[str] = frozenset()

    def do_GET(self) -> None:
        """Answer 503 on the addresses in ``failing``."""
        self.send_response(503 if self.connection.getsockname()[0] in self.failing else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Log nothing."""


def free_port() -> int:
    """Return a TCP port that is free now."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def wait_until(condition: Callable[[], bool], what: str) -> None:
    """Wait for a condition. Raises ``click.ClickException`` after ``DEADLINE_S``."""
    ends_s = time.monotonic() + DEADLINE_S
    while time.monotonic() < ends_s:
        with suppress(httpx.TransportError):
            if condition():
                return
        time.sleep(0.3)
    raise click.ClickException(f"waited {DEADLINE_S} s in vain until {what}")


def example_records() -> str:
    """Return 2,000 records for example.com, with DKIM keys and long names."""
    lines = [
        "@ 3600 MX 10 mail",
        '@ 3600 TXT "v=spf1 mx -all"',
        '@ 3600 CAA 0 issue "letsencrypt.org"',
        '_dmarc 3600 TXT "v=DMARC1; p=reject; rua=mailto:dmarc@example.com"',
        "_sip._tls 3600 SRV 10 5 5061 mail",
        "mail 3600 A 192.0.2.25",
        "old-shop 3600 CNAME shop.example.org.",
        "a-very-long-name-of-an-internal-load-balancer.eu-central-1.staging 300 AAAA 2001:db8:85a3::8a2e:370:7334",
    ]
    for number in (1, 2):
        # The zone check wants the header of an RSA key.
        key = base64.b64encode(bytes.fromhex("30820122") + random.Random(number).randbytes(290)).decode()
        lines.append(f's{number}._domainkey 3600 TXT "v=DKIM1; k=rsa; p={key[:200]}" "{key[200:]}"')
    lines += [f"ns{number} 3600 A 127.0.0.{number}" for number in (1, 2, 3)]
    lines += [f"web{number} 300 A 198.51.100.{number % 250 + 1}" for number in range(1, 1988)]
    return "\n".join(lines)


def write_config(folder: Path, nodes: int, api_port: int, dns_port: int, *, has_zones: bool) -> Path:
    """Write the configuration of a cluster, and return its path."""
    text = (
        f'[cluster]\nname = "prod"\n[raft]\ndata_dir = "{{node}}"\n[dns]\nlisten = ["{{address}}:{dns_port}"]\n'
    )
    secret = folder / "encryption-secret"
    secret.touch(mode=0o600)
    secret.write_text(secrets.token_hex(32))
    text += f'[encryption]\nsecret = "file:{secret}"\n'
    raft_port = free_port()
    for number, site in enumerate(SITES[:nodes], 1):
        text += f'[[nodes]]\nname = "{site}"\nraft = "127.0.0.{number}:{raft_port}"\n'
        text += f'api = "http://127.0.0.{number}:{api_port}"\n'
    name_servers = [f"ns{number}.example.com" for number in range(1, nodes + 1)]
    for zone in ZONES if has_zones else ():
        records = example_records() if zone == "example.com" else ""
        text += f'[[zones]]\nname = "{zone}"\nnameservers = {name_servers}\n'
        text += f"records = '''\n{records}\n'''\n"
    path = folder / "cluster.toml"
    path.write_text(text)
    return path


def add_services(api: httpx.Client, stack: ExitStack) -> None:
    """Create the services and their web servers, make some changes, and let one endpoint fail."""
    port = free_port()
    addresses = ["127.0.1.10", "127.0.1.11", FAILING_ADDRESS]
    for address in addresses:
        server = stack.enter_context(ThreadingHTTPServer((address, port), WebServer))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
    for name in SERVICES:
        used = addresses if name == "www" else addresses[:2]
        service = {
            "healthcheck": f"http://{{}}:{port}/health",
            "interval": "2s" if name == "www" else "10s",
            "rise": 1,
            "endpoints": [
                {"address": address, "name": f"web{number}"} for number, address in enumerate(used, 1)
            ],
        }
        api.put(f"/v1/services/{name}.example.com", json=service).raise_for_status()

    def verdicts() -> set[str]:
        services = api.get("/v1/status").json()["services"]
        return {endpoint["verdict"] for service in services for endpoint in service["endpoints"]}

    wait_until(lambda: verdicts() == {"up"}, "all endpoints are up")
    record = {"ttl": 3600, "rdatas": ['"v=spf1 -all"']}
    api.put("/v1/zones/example.org/rrsets/example.org./TXT", json=record).raise_for_status()
    WebServer.failing = frozenset({FAILING_ADDRESS})
    wait_until(lambda: "down" in verdicts(), f"{FAILING_ADDRESS} is down")


def send_queries(port: int, stopped: threading.Event) -> None:
    """Send about 50 queries a second, most for a few names, and some for a name that does not exist."""
    weights = {"www": 50, "api": 25, "mail": 10, "cdn": 8, "web7": 5, "wpad": 2}
    queries = [dns.message.make_query(f"{name}.example.com", "A").to_wire() for name in weights]
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        while not stopped.wait(0.1):
            for query in random.choices(queries, list(weights.values()), k=5):
                client.sendto(query, ("127.0.0.1", port))


@contextmanager
def demo_cluster(nodes: int, *, is_empty: bool) -> Iterator[str]:
    """Run a cluster, and yield the address of its dashboard."""
    api_port = free_port()
    dns_port = free_port()
    url = f"http://127.0.0.1:{api_port}"
    with TemporaryDirectory() as folder, ExitStack() as stack, httpx.Client(base_url=url, timeout=30) as api:
        config = write_config(Path(folder), nodes, api_port, dns_port, has_zones=not is_empty)
        command = [sys.executable, "-m", "node", "cluster", "up", "--config", str(config)]
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        stack.callback(process.wait)
        stack.callback(process.send_signal, signal.SIGINT)
        wait_until(lambda: process.poll() is not None or api.get("/readyz").is_success, "the cluster is ready")
        if process.poll() is not None:
            raise click.ClickException("the cluster did not start")
        if not is_empty:
            stopped = threading.Event()
            stack.callback(stopped.set)
            threading.Thread(target=send_queries, args=(dns_port, stopped)).start()
            add_services(api, stack)
        yield url


def photograph(url: str, pictures: list[tuple[Path, str, int, Any]], *, is_full_page: bool) -> None:
    """Take pictures, each given by its file, path, width in pixels and theme."""
    with sync_playwright() as driver:
        browser = driver.chromium.launch(
            executable_path=shutil.which("chromium-headless-shell"), args=["--no-sandbox"]
        )
        page = browser.new_page(base_url=url)
        for file, path, width, theme in pictures:
            page.set_viewport_size({"width": width, "height": 900})
            page.emulate_media(color_scheme=theme)
            page.goto(path)
            if file.parent == IMAGES and page.locator("#checklist").is_visible():
                page.get_by_role("button", name="Hide").click()
                page.mouse.move(0, 0)
            page.evaluate("document.fonts.ready")
            page.screenshot(path=file, full_page=is_full_page)
            click.echo(file)
        browser.close()


@click.command(help=__doc__)
@click.argument("paths", nargs=-1)
@click.option("--out", type=Path, default=Path(), help="Directory for the pictures of PATHS.")
@click.option("--nodes", type=click.IntRange(1, len(SITES)), default=len(SITES), help="Number of nodes.")
@click.option("--width", "widths", type=int, multiple=True, default=[1440], help="Pixels; repeatable.")
@click.option("--theme", "themes", type=click.Choice(["light", "dark"]), multiple=True, default=["light"])
@click.option("--full-page", is_flag=True, help="Also what is below the first screen.")
@click.option("--empty", is_flag=True, help="A cluster without zones and services.")
@click.option("--wait", default=0, help="Seconds to let the charts fill first.")
@click.option("--serve", is_flag=True, help="Only run the cluster.")
@click.option("--url", help="Address of a cluster that is already running.")
def main(paths: tuple[str, ...], out: Path, nodes: int, **options: Any) -> None:
    """Run the command."""
    pictures = [(IMAGES / name, path, 1440, theme) for name, path, theme in DOCUMENTATION_PICTURES if not paths]
    for path, width, theme in product(paths, options["widths"], options["themes"]):
        name = re.sub(r"[^\w.]+", "-", path).strip("-") or "home"
        pictures.append((out / f"{name}-{width}-{theme}.png", path, width, theme))
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the nodes are stopped, too
    with ExitStack() as stack:
        url = options["url"] or stack.enter_context(demo_cluster(nodes, is_empty=options["empty"]))
        if options["serve"]:
            click.echo(url)
            threading.Event().wait()
        time.sleep(options["wait"])
        photograph(url, pictures, is_full_page=options["full_page"])


if __name__ == "__main__":
    main()
