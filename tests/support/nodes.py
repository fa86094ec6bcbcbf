"""Real nodes in network namespaces."""

import contextlib
import math
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import requests

from node.util.behind import BEHIND_S
from tests.support.links import Link, Links
from tests.support.netns import Lab
from tests.support.repository import ROOT
from tests.support.secrets import CLUSTER_SECRET
from tests.support.servers import TSIG_SECRET
from tests.support.wait import wait_until

API_TOKEN = "qdns_test_0123456789abcdef0123456789abcdef"
_LAST_PING_AGE_S_MAX = 3.0
"""Workers count from the last ping of their main process. It sends two a second, but a busy machine delays them."""
START_S = 60.0
"""So long a start may take on a machine with much else to do."""
RAFT_PORT = 7300
API_PORT = 7380
DNS_PORT = 53

CONFIG = """
[cluster]
name   = "lab"
secret = "file:{folder}/raft-secret"

{nodes}
[raft]
data_dir = "{folder}/data/{{node}}"
{raft}

[dns]
listen = {listen}
rate_limit = {{ exempt = ["10.99.0.0/16"] }}
udp_workers = {udp_workers}
{dns}

[[zones]]
name        = "example.org"
nameservers = ["ns1.example.org"]
records     = \"\"\"
ns1 300 A 127.0.0.53
\"\"\"

[health]
interval = "{interval}"
timeout  = "{timeout}"
recheck  = "{recheck}"
fall     = {fall}
rise     = 2

[[services]]
fqdn        = "www.example.org"
healthcheck = "http://{{}}:8080/"
endpoints   = [{endpoints}]

[[tsig]]
name   = "push"
secret = "file:{folder}/tsig-secret"
grant  = [{grant}]

[[api.tokens]]
name  = "test"
token = "file:{folder}/api-token"

{push}
{more}
"""


class Nodes:
    """A cluster with one node on each machine of the lab."""

    def __init__(
        self,
        lab: Lab,
        folder: Path,
        endpoints: list[str],
        targets: dict[str, str],
        raft: str = "",
        around: Callable[[int], Iterable[str]] = lambda _: (),
        dns: str = "",
        udp_workers: int = 1,
        grant: str = "",
        more: str = "",
        **health: Any,
    ) -> None:
        """Write the configuration of the cluster.

        ``raft`` and ``dns`` are lines for the tables of these names, ``more`` is further configuration, and
        ``grant`` is the grant of the TSIG key. ``around`` takes the number of a node and returns a prefix
        for its command.
        """
        self.lab = lab
        self.folder = folder
        self._raft = raft
        self._around = around
        self._dns = dns
        self._grant = grant
        self._more = more
        self._udp_workers = udp_workers
        self.session = requests.Session()
        self.session.trust_env = False
        self.session.headers["Authorization"] = f"Bearer {API_TOKEN}"
        self._killed_at_s: dict[int, float] = {}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._write(
            endpoints, targets, {"interval": "1s", "timeout": "500ms", "recheck": "250ms", "fall": 2, **health}
        )

    @property
    def numbers(self) -> range:
        return range(1, self.lab.nodes + 1)

    def _write(self, endpoints: list[str], targets: dict[str, str], health: dict[str, Any]) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        for name, text in (
            ("raft-secret", CLUSTER_SECRET),
            ("tsig-secret", TSIG_SECRET),
            ("api-token", API_TOKEN),
        ):
            path = self.folder / name
            path.write_text(text)
            path.chmod(0o600)
        nodes = "".join(
            f'[[nodes]]\nname = "ns{number}"\nraft = "{self.lab.address(number)}:{RAFT_PORT}"\n'
            f'api = "http://{self.lab.address(number)}:{API_PORT}"\n\n'
            for number in self.numbers
        )
        push = "".join(
            f'[[push]]\nname = "{name}"\ntype = "rfc2136"\n'
            f'server = "{server}"\nzones = ["example.org"]\ntsig = "push"\n\n'
            for name, server in targets.items()
        )
        text = CONFIG.format(
            folder=self.folder,
            nodes=nodes,
            raft=self._raft,
            push=push,
            dns=self._dns,
            udp_workers=self._udp_workers,
            grant=self._grant,
            more=self._more,
            listen=f'["{{address}}:{DNS_PORT}"]',
            endpoints=", ".join(f'"{each}"' for each in endpoints),
            **health,
        )
        (self.folder / "cluster.toml").write_text(text)

    def start(
        self,
        *numbers: int,
        program: Sequence[str] = ("-m", "node"),
        code: Path = ROOT,
        command: Sequence[str] = ("run",),
    ) -> None:
        """Start these nodes, or all of them.

        ``program`` holds the arguments with which Python runs ``qdns``, and ``code`` is the folder
        of its source.
        """
        for number in numbers or self.numbers:
            self._processes[number] = self._run(number, code, *program, *command)

    def _run(self, number: int, code: Path, *arguments: str) -> subprocess.Popen[bytes]:
        words = [sys.executable, *arguments, "-c", str(self.folder / "cluster.toml"), "--node", f"ns{number}"]
        with (self.folder / f"ns{number}.log").open("ab") as log:
            return subprocess.Popen(
                [*self._around(number), *self.lab.command(number, *words)],
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env={**os.environ, "PYTHONPATH": str(code)},
            )

    def signal(self, number: int, which: signal.Signals) -> None:
        self._processes[number].send_signal(which)

    def kill(self, *numbers: int) -> None:
        """Kill some nodes, or all."""
        chosen = [number for number in numbers or self.numbers if number in self._processes]
        for number in chosen:
            self._killed_at_s[number] = time.monotonic()
            self._processes[number].kill()
        for number in chosen:
            self._processes.pop(number).wait(10)

    def may_be_behind(self, number: int, since_s: float = 0) -> bool:
        """Return whether a node was killed after ``since_s``, and so long ago that its workers may answer SERVFAIL.

        Call this after the response has arrived, so that a slow test cannot take it for an early one.
        """
        killed_at_s = self._killed_at_s.get(number, math.inf)
        return killed_at_s >= since_s and time.monotonic() - killed_at_s >= BEHIND_S - _LAST_PING_AGE_S_MAX

    def pid(self, number: int) -> int:
        return self._processes[number].pid

    def has_ended(self, number: int) -> bool:
        return self._processes[number].poll() is not None

    def wait_ended(self, number: int, timeout_s: float = START_S) -> int:
        """Wait until a node stops by itself; return its exit code."""
        code = self._processes[number].wait(timeout_s)
        del self._processes[number]
        return code

    def log(self, number: int) -> str:
        """Return the log since the first start."""
        return (self.folder / f"ns{number}.log").read_text()

    def stop(self) -> None:
        for process in self._processes.values():
            process.terminate()
        for process in self._processes.values():
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait(10)
        self._processes.clear()

    # --- asking -----------------------------------------------------------------------------------

    def api(
        self, method: str, number: int, path: str, *, timeout_s: float = 10.0, **arguments: Any
    ) -> requests.Response:
        """Send a request to the API of one node."""
        url = f"http://{self.lab.address(number)}:{API_PORT}{path}"
        return self.session.request(method, url, timeout=timeout_s, **arguments)

    def status(self, number: int) -> dict[str, Any] | None:
        """Return the local status of a node, or None without a response."""
        try:
            answer = self.api("GET", number, "/v1/status?scope=local", timeout_s=2)
        except requests.RequestException:
            return None
        return answer.json() if answer.status_code == 200 else None

    def running_status(self, number: int) -> dict[str, Any]:
        """Return the local status of a node that must respond, however busy the machine is."""
        answer = self.api("GET", number, "/v1/status?scope=local", timeout_s=START_S)
        answer.raise_for_status()
        return dict(answer.json())

    def leader(self, among: set[int] | None = None) -> int:
        """Wait until a node calls itself leader; return its number.

        A busy machine can cause an election at any time.
        """
        number = None

        def is_elected() -> bool:
            nonlocal number
            number = self.find_leader(among)
            return number is not None

        wait_until(is_elected, "a leader is known", START_S)
        assert number is not None
        return number

    def followers(self) -> list[int]:
        """Wait for a leader; return the numbers of the other nodes."""
        leader = self.leader()
        return [number for number in self.numbers if number != leader]

    def find_leader(self, among: set[int] | None = None) -> int | None:
        """Return the number of the node that calls itself leader now, or None."""
        for number in sorted(among or set(self.numbers)):
            row = self.status(number)
            if row is not None and row["role"] == "leader":
                return number
        return None

    def wait_ready(self, *numbers: int, timeout_s: float = START_S) -> None:
        """Wait until these nodes are ready and there is a leader."""
        chosen = numbers or tuple(self.numbers)
        for number in chosen:
            wait_until(
                lambda n=number: (self.status(n) or {}).get("state") == "ready",
                f"ns{number} is ready",
                timeout_s,
            )
        self.leader()

    def wait_connected(self, *numbers: int) -> None:
        """Wait until these nodes, or all, have had a reply from every other node.

        A ready node may know only the leader.
        """

        def has_all_replies(number: int) -> bool:
            metrics = self.api("GET", number, "/metrics", timeout_s=START_S).text
            return metrics.count("qdns_raft_peer_round_trip_seconds{") == len(self.numbers) - 1

        for number in numbers or self.numbers:
            wait_until(lambda n=number: has_all_replies(n), f"ns{number} is connected to all nodes", START_S)

    def answer(self, number: int, name: str = "www.example.org", type_: str = "A") -> set[str] | None:
        """Return the rdatas of a DNS response, or None without a response."""
        return ask(self.lab.address(number), DNS_PORT, name, type_)

    def answer_or_error(self, number: int, name: str) -> set[str] | None:
        """Like ``answer``, but return the response code of an error, such as ``{"SERVFAIL"}``."""
        response = _query(self.lab.address(number), DNS_PORT, name, "A")
        if response is None:
            return None
        if response.rcode() != dns.rcode.NOERROR:
            return {dns.rcode.to_text(response.rcode())}
        return _rdatas(response, "A")

    def everywhere(self, expected: set[str], *numbers: int, name: str = "www.example.org") -> bool:
        """Return whether all these nodes answer with these rdatas."""
        return all(self.answer(number, name) == expected for number in numbers or self.numbers)


def ask(address: str, port: int, name: str, type_: str = "A") -> set[str] | None:
    """Return the rdatas of a DNS response over UDP, or None without a response."""
    response = _query(address, port, name, type_)
    return None if response is None else _rdatas(response, type_)


def _query(address: str, port: int, name: str, type_: str) -> dns.message.Message | None:
    query = dns.message.make_query(name, type_)
    try:
        return dns.query.udp(query, address, timeout=3, port=port)
    except OSError, dns.exception.DNSException:
        return None


def _rdatas(response: dns.message.Message, type_: str) -> set[str]:
    wanted = dns.rdatatype.from_text(type_)
    return {rdata.to_text() for rrset in response.answer if rrset.rdtype == wanted for rdata in rrset}


def encryption_table(folder: Path) -> str:
    """Write a secret into a folder; return the table ``[encryption]`` for it."""
    secret = folder / "secret"
    secret.write_text("s" * 40)
    secret.chmod(0o600)
    return f'[encryption]\nsecret = "file:{secret}"\n'


ENDPOINT = Lab.extra(1)
LOG_LINES_SHOWN = 25
USUAL = "zone.changed"


@contextlib.contextmanager
def three_nodes(
    folder: Path,
    raft: str = "",
    around: Callable[[int], Iterable[str]] = lambda _: (),
    dns: str = "",
    grant: str = "",
    more: str = "",
    link: Link | None = None,
    code: Path = ROOT,
) -> Iterator[Nodes]:
    """Start three nodes and wait until they are ready.

    ``link`` applies between each pair of nodes. During the block, this thread is in the lab's network.
    """
    folder.chmod(0o755)
    lab = Lab(3)
    nodes = Nodes(
        lab, folder / "cluster", [ENDPOINT], {}, raft=raft, around=around, dns=dns, grant=grant, more=more
    )
    try:
        lab.start()
        links = Links(lab, {} if link is None else dict.fromkeys(((1, 2), (1, 3), (2, 3)), link))
        with links, lab.entered():
            try:
                nodes.start(code=code)
                nodes.wait_ready()
                nodes.wait_connected()  # else a follower refuses to sign a zone
                wait_until(lambda: nodes.everywhere({ENDPOINT}), "the seed is applied everywhere", START_S)
                yield nodes
            except BaseException:
                _show_logs(nodes)
                raise
            finally:
                nodes.stop()
    finally:
        lab.stop()


def _show_logs(nodes: Nodes) -> None:
    for number in nodes.numbers:
        with contextlib.suppress(OSError):
            lines = [line for line in nodes.log(number).splitlines() if USUAL not in line]
            print("\n".join((f"--- ns{number}", *lines[-LOG_LINES_SHOWN:])))
