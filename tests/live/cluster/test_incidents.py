"""Four incidents on three nodes, as the operator on call sees them in a chat and on a phone."""

import re
import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

from tests.live.disks import SmallDisks
from tests.live.loaded_cluster import DISK_BYTES
from tests.support.browser import BROWSER_MARKS, CHROMIUM, sync_api
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_PORT, API_TOKEN, Nodes
from tests.support.notify.chat_server import ChatHandler, ChatServer
from tests.support.notify.chat_services import Ntfy
from tests.support.servers import WebServer
from tests.support.wait import wait_until

pytestmark = [
    *BROWSER_MARKS,
    pytest.mark.xdist_group("incidents"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

FLAPPING = Lab.extra(1)
STEADY = Lab.extra(2)
CHAT = Lab.extra(3)
TABLES = f"""
[[services]]
fqdn        = "shop.example.org"
healthcheck = "http://{{}}:8080/"
endpoints   = [{{ address = "{FLAPPING}", name = "web1" }}, "{STEADY}"]
"""
WITH_SHORT_TIMERS = """
import runpy
from node.notify import problems
from node.util import behind
from raft.consensus import majority
problems.ROUND_S = 0.8
behind.BEHIND_S = 2.0
majority.BELIEVED_S = 3.0

from node.cluster import peers
from node.daemon import conditions
from node.dns.server import capture
from node.notify import alarms
conditions.PERIOD_S = 0.8
peers.CACHE_S = 0.2
capture.REPORT_S = 10.0
# A busy machine causes these for a few seconds, and a cut link does until its connection times out.
alarms._NOT_SENT |= {"probes_late", "disk_slow", "node_status_unknown"}

import sys
from pathlib import Path
from raft.consensus.election import Election
*_, config, _, node = sys.argv
def start_pre_vote(self, original=Election._start_pre_vote):
    if not Path(config).with_name(f"no-election-{node}").exists():
        original(self)
Election._start_pre_vote = start_pre_vote
runpy.run_module("node", run_name="__main__")
"""
PERIOD = r"Resolved \([\d :-]+ to [\d :-]+ UTC\): "
PATIENCE_S = 90


class Chat(ChatServer):
    """An ntfy server, whose page has the link of the latest message."""

    def __init__(self) -> None:
        super().__init__(Ntfy(), (CHAT, 8000), PageHandler)
        self.messages = self.service.messages

    def link(self) -> str:
        return self.messages[-1].split()[-1]


class PageHandler(ChatHandler):
    server: Chat

    def do_GET(self) -> None:  # noqa: N802 - the name is that of http.server
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(f'<a rel="noreferrer" href="{self.server.link()}">Open</a>'.encode())


class Shift:
    """The cluster, the chat, and a phone that is logged in to ns1."""

    def __init__(self, nodes: Nodes, disks: SmallDisks, web: WebServer, chat: Chat, page: Any) -> None:
        self.nodes = nodes
        self.disks = disks
        self.web = web
        self.chat = chat
        self.page = page

    def titles(self) -> list[str]:
        return [message.partition("\n")[0] for message in self.chat.messages]

    def wait_for_title(self, words: str) -> None:
        wait_until(lambda: any(words in title for title in self.titles()), f"a title has {words}", PATIENCE_S)

    def alarms(self) -> list[dict[str, Any]]:
        rows = [
            self.nodes.api("GET", number, "/v1/status?scope=monitor").json() for number in self.nodes.numbers
        ]
        return [alarm for row in rows for alarm in row["alarms"]]

    def wait_until_over(self) -> None:
        """Wait until all nodes know that the end of every alarm was sent and recorded."""

        def is_over() -> bool:
            return all(
                alarm["has_ended"] and set(alarm["end_receivers"]) <= set(alarm["delivered"])
                for alarm in self.alarms()
            )

        self.nodes.wait_ready()
        wait_until(is_over, "all alarms have ended", PATIENCE_S, 0.3)

    @contextmanager
    def keeping_leader(self) -> Iterator[int]:
        """Yield the leader. No other node starts an election during the block, however slow the leader is."""
        nodes = self.nodes
        leader = nodes.leader()
        marks = [nodes.folder / f"no-election-ns{number}" for number in nodes.numbers if number != leader]
        for mark in marks:
            mark.touch()
        try:
            yield leader
        finally:
            for mark in marks:
                mark.unlink()

    def switch_server(self, *, is_up: bool) -> None:
        """Start or stop the flapping server, and wait for the verdicts of its services."""
        (self.web.start if is_up else self.web.stop)()

        def verdicts() -> set[str]:
            services = self.nodes.api("GET", 1, "/v1/status").json()["services"]
            return {service["endpoints"][0]["verdict"] for service in services}

        wait_until(lambda: verdicts() == {"up" if is_up else "down"}, "the verdicts change", PATIENCE_S, 0.3)

    def expect_activity(self, *patterns: str) -> None:
        """Wait for lines in Activity, each with its clock time."""
        self.page.goto("/activity")
        for pattern in patterns:
            row = self.page.locator("tr", has_text=re.compile(pattern)).first
            assert re.fullmatch(r"[\d-]{10} [\d:]{8} UTC", row.locator("time").inner_text())
        assert self.page.evaluate("document.documentElement.scrollWidth") == 390


@pytest.fixture(name="running", scope="module")
def _running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shift]:
    folder = tmp_path_factory.mktemp("incidents")
    lab = Lab(3)
    url_file = folder / "chat-url"
    url_file.write_text(f"ntfy://{CHAT}:8000/dns")
    url_file.chmod(0o600)
    tables = f'{TABLES}\n[[notify]]\nname = "team"\ntype = "chat"\nurl = "file:{url_file}"\n'

    with ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        disks = stack.enter_context(
            SmallDisks([folder / "data" / f"ns{number}" for number in (1, 2, 3)], DISK_BYTES)
        )
        stack.enter_context(lab.entered())

        chat = stack.enter_context(Chat())
        threading.Thread(target=chat.serve_forever, daemon=True).start()
        stack.callback(chat.shutdown)
        servers = [WebServer(address, 8080) for address in (FLAPPING, STEADY)]
        for server in servers:
            server.start()
            stack.callback(server.stop)

        nodes = Nodes(
            lab,
            folder,
            [FLAPPING, STEADY],
            {},
            around=lambda _: disks.command_prefix(),
            more=tables,
            timeout="5s",
        )
        stack.callback(nodes.stop)
        nodes.start(program=("-c", WITH_SHORT_TIMERS))
        nodes.wait_ready()

        driver = stack.enter_context(sync_api.sync_playwright())
        browser = driver.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox", "--no-proxy-server"])
        stack.callback(browser.close)
        url = f"http://{Lab.address(1)}:{API_PORT}"
        page = browser.new_page(base_url=url, viewport={"width": 390, "height": 800})
        page.goto("/")
        page.locator("[name=token]").fill(API_TOKEN)
        with page.expect_navigation():
            page.keyboard.press("Enter")
        yield Shift(nodes, disks, servers[0], chat, page)


@pytest.fixture(name="shift")
def _shift(running: Shift) -> Shift:
    running.wait_until_over()
    running.chat.messages.clear()
    return running


def test_flapping_server(shift: Shift) -> None:
    shift.switch_server(is_up=False)
    shift.wait_for_title("web1 is down (connection refused)")

    # The chat is another site, so its link comes without the cookie.
    shift.page.goto(f"http://{CHAT}:8000/")
    shift.page.get_by_role("link").click()
    shift.page.get_by_role("heading", name=re.compile(r"(shop|www)\.example\.org")).wait_for()
    for name in ("shop", "www"):
        shift.nodes.api(
            "PUT", 1, f"/v1/services/{name}.example.org/endpoints/{FLAPPING}/drain", json={}
        ).raise_for_status()

    for is_up in (True, False, True):
        shift.switch_server(is_up=is_up)
    shift.wait_for_title("Resolved: web1")
    shift.expect_activity(f"{FLAPPING} is down", "test drained", f"{FLAPPING} is up again")
    names = "shop.example.org and www.example.org"
    assert shift.titles() == [
        f"web1 is down (connection refused); {names} are still served",
        f"Resolved: web1 was down (connection refused); {names} were served",
    ]


def test_full_disk(shift: Shift) -> None:
    nodes = shift.nodes
    leader = nodes.leader()
    sick = next(number for number in nodes.numbers if number != leader)
    ballast = shift.disks.fill(nodes.folder / "data" / f"ns{sick}")
    # The last page of the journal still has room for some entries.
    rdatas = [f'"{letter * 250}"' for letter in "abcdefghijklmnopqrst"]
    nodes.api(
        "PUT", leader, "/v1/zones/example.org/rrsets/filler.example.org/TXT", json={"rdatas": rdatas}
    ).raise_for_status()
    shift.wait_for_title(f"ns{sick} has halted because its disk is full")
    assert Lab.address(sick) not in shift.chat.link()
    wait_until(lambda: "data_outdated" in nodes.log(sick), "the node has seen a consequence")

    ballast.unlink()
    shift.wait_until_over()
    shift.expect_activity(rf"{PERIOD}node halted \(ns{sick}\)")
    assert "No space left" in nodes.api("GET", 1, "/v1/events?kind=problem.ended").text
    # On a slow machine, the warning of the nearly full disk comes before the halt.
    assert len(shift.titles()) in (2, 4), shift.titles()
    assert re.match(f"ns{sick}.*its disk", shift.titles()[0])
    assert {alarm["severity"] for alarm in shift.alarms() if alarm["subject"] == f"ns{sick}"} == {"warning"}


def test_cut_link(shift: Shift) -> None:
    nodes = shift.nodes
    with shift.keeping_leader() as leader:  # the third node would reach both, and so end the incident
        sick = next(number for number in nodes.numbers if number != leader)
        ways = ((leader, Lab.address(sick)), (sick, Lab.address(leader)))
        for way in ways:
            nodes.lab.cut(*way)
        shift.wait_for_title(f"ns{sick} has been unreachable since")
        shift.wait_for_title(f"ns{sick} answers SERVFAIL")
        assert Lab.address(sick) not in shift.chat.link()

        for way in ways:
            nodes.lab.mend(*way)
    shift.wait_until_over()
    shift.expect_activity(
        f"ns{sick} has been unreachable", f"ns{sick} is back", rf"{PERIOD}node behind \(ns{sick}\)"
    )
    assert len(shift.titles()) == 4, shift.titles()


def test_lost_quorum(shift: Shift) -> None:
    nodes = shift.nodes
    for number in (2, 3):
        nodes.signal(number, signal.SIGTERM)
    for number in (2, 3):
        nodes.wait_ended(number)
    shift.wait_for_title("no quorum")

    nodes.start(2, 3, program=("-c", WITH_SHORT_TIMERS))
    shift.wait_until_over()
    shift.expect_activity(f"{PERIOD}no quorum")
    assert "ns1 reaches 1 of 3 nodes" in nodes.api("GET", 1, "/v1/events?kind=problem.ended").text
    assert shift.titles()[0].startswith("ns1: no quorum: this node reaches 1 of 3 nodes")
    # On a slow machine, one node returns so much later than the other that it is reported, too.
    assert len(shift.titles()) in (2, 4), shift.titles()
