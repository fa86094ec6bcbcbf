"""One failure in a real cluster, as an operator sees it."""

import contextlib
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import dns.exception
import dns.message
import dns.query
import dns.rcode
import requests

from tests.live.failures.table import Report
from tests.live.loaded_cluster import LoadedCluster
from tests.live.receivers import read_inbox
from tests.support.documents import ROOT
from tests.support.netns import Lab
from tests.support.nodes import API_PORT, API_TOKEN, DNS_PORT
from tests.support.wait import wait_until

PATIENCE_S = 150
"""A notification takes 40 seconds, and 40 more if the third node has to send it."""
ADDRESS = "192.0.2.7"
"""Of all names that ``write`` creates."""
_TELLING = re.compile(r"warning|error|critical|problem\.|notification\.|disk\.")


def wait_for(condition: Callable[[], Any], what: str) -> None:
    """Wait with few polls, because many incidents wait at the same time."""
    wait_until(condition, what, PATIENCE_S, every_s=0.5)


class Incident:
    """Compares a cluster with one row of the table.

    Create it before the failure: earlier notifications do not count.
    """

    def __init__(self, cluster: LoadedCluster, reports: list[Report]) -> None:
        self.cluster = cluster
        self.nodes = cluster.nodes
        self.folder = cluster.nodes.folder.parent
        self.unconfirmed = list(reports)
        self.ignore_earlier_notifications()

    def ignore_earlier_notifications(self) -> None:
        """Count only notifications that arrive from now on."""
        self._earlier = {body["id"] for body in read_inbox(self.folder / "team")}

    # --- status and notifications -----------------------------------------------------------------

    def confirm(self, subject: str, *, by: int, unless: Callable[[], bool] = lambda: False) -> bool:
        """Wait for the row's next problem in the status of a node, and for its notification.

        ``subject`` is that of the problem, empty for the cluster. Return False as soon as ``unless`` holds.
        """
        report = self.unconfirmed[0]
        wait_for(lambda: self._shows(report, subject, by) or unless(), f"ns{by} shows {report.code} {subject}")
        wait_for(lambda: self._received(report.receiver, report, subject) or unless(), f"{report} arrives")
        if not self._received(report.receiver, report, subject):
            return False
        wait_for(lambda: self._received("team", report, subject), f"the team gets {report}")
        # The pager's copy may come later than the team's, so its absence alone would prove little.
        severity = self._received("team", report, subject)[0]["severity"]
        assert severity == {"team": "warning", "pager": "critical"}[report.receiver]
        assert (report.receiver == "pager") == bool(self._received("pager", report, subject))
        del self.unconfirmed[0]
        return True

    def describe_nodes(self) -> str:
        """Return the last lines of each node's log that explain a failed scenario."""
        parts = []
        for node in self.nodes.numbers:
            with contextlib.suppress(OSError):
                lines = [line[:300] for line in self.nodes.log(node).splitlines() if _TELLING.search(line)]
                parts += [f"--- ns{node}", *lines[-15:]]
        return "\n".join(parts)

    def _shows(self, report: Report, subject: str, by: int) -> bool:
        with contextlib.suppress(requests.RequestException):
            status = self.nodes.api("GET", by, "/v1/status").json()
            listed = {(problem["code"], problem["subject"]) for problem in status.get("problems", ())}
            return (report.code, subject) in listed and status["health"] != "healthy"
        return False

    def _received(self, receiver: str, report: Report, subject: str) -> list[dict[str, Any]]:
        """Return the new notifications of a receiver that match a report and a subject.

        Events of the log, such as ``endpoint.down``, have no problem code.
        """
        return [
            body
            for body in read_inbox(self.folder / receiver)
            if body["id"] not in self._earlier
            and body["event"] == report.event
            and body["data"].get("code", report.code) == report.code
            and subject in body["subject"]
        ]

    # --- DNS --------------------------------------------------------------------------------------

    def query(self, node: int, name: str, type_: str = "A") -> dns.message.Message | None:
        """Return the response of a node over UDP, with signatures; None without a response."""
        query = dns.message.make_query(name, type_, want_dnssec=True)
        with contextlib.suppress(OSError, dns.exception.Timeout):
            return dns.query.udp(query, Lab.address(node), 2, DNS_PORT)
        return None

    def answer(self, node: int, label: str) -> str:
        """Return the sorted addresses of a name in example.org, else the response code, else an empty text."""
        response = self.query(node, f"{label}.example.org")
        if response is None:
            return ""
        if not response.answer:
            return dns.rcode.to_text(response.rcode())
        return " ".join(sorted(str(rdata) for rdata in response.answer[0]))

    def expect_answer(self, label: str, expected: str, *nodes: int) -> None:
        """Wait until these nodes, or all, give an answer."""
        for node in nodes or self.nodes.numbers:
            wait_for(lambda n=node: self.answer(n, label) == expected, f"ns{node} answers {label}: {expected}")

    # --- actions ----------------------------------------------------------------------------------

    def put(self, node: int, path: str, body: dict[str, Any]) -> None:
        """Make a change; try again during an election."""

        def is_done() -> bool:
            with contextlib.suppress(requests.RequestException):
                response = self.nodes.api("PUT", node, path, json=body)
                assert response.ok or response.status_code >= 500, response.text
                return response.ok
            return False

        wait_for(is_done, f"ns{node} accepts {path}")

    def write(self, label: str, *nodes: int) -> None:
        """Create a name through the first of these nodes, or of all, and wait until they answer with it."""
        nodes = nodes or tuple(self.nodes.numbers)
        self.put(nodes[0], _rrset_path(label), {"rdatas": [ADDRESS]})
        self.expect_answer(label, ADDRESS, *nodes)

    def expect_refused_write(self, node: int) -> None:
        """Check that a node takes no change."""
        response = self.nodes.api("PUT", node, _rrset_path("refused"), json={"rdatas": [ADDRESS]}, timeout_s=60)
        assert response.status_code == 503, response.text

    def qdns(self, *words: str, by: int | None = None) -> None:
        """Run a command that must succeed; without ``by``, it asks no node."""
        api = () if by is None else ("--api", f"http://{Lab.address(by)}:{API_PORT}")
        done = subprocess.run(
            [sys.executable, "-m", "node", *words, *api],
            check=False,
            capture_output=True,
            text=True,
            cwd=self.folder,
            env=os.environ | {"PYTHONPATH": str(ROOT), "QDNS_TOKEN": API_TOKEN},
            timeout=PATIENCE_S,
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def terminate(self, node: int) -> None:
        """Stop a node with its workers."""
        self.nodes.signal(node, signal.SIGTERM)
        assert self.nodes.wait_ended(node) == 0


def _rrset_path(label: str) -> str:
    return f"/v1/zones/example.org/rrsets/{label}.example.org/A"
