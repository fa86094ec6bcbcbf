"""A configured node imports nothing when it is needed most, because Python's library may have been updated by then."""

import contextlib
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests
import trustme

from tests.support.nodes import API_TOKEN
from tests.support.notify.chat_server import ChatServer
from tests.support.notify.chat_services import Matrix, Ntfy
from tests.support.notify.mail_server import MailServer
from tests.support.pebble import run_pebble
from tests.support.ports import free_port
from tests.support.push.servers import PROGRAM_PATH, SECRET, Knot
from tests.support.servers import WebServer
from tests.support.single_node import Node
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(
        not (shutil.which("knotd", path=PROGRAM_PATH) and shutil.which("pebble")),
        reason="knotd or pebble is missing",
    ),
]

PROGRAM = """
import pathlib, runpy, sys, threading, time

def list_modules():
    request = pathlib.Path("request")
    while True:
        # Apprise imports its plugins one by one, with other work in between.
        importers = "importlib._bootstrap", "apprise/manager.py"
        is_importing = any(name in frame.f_code.co_filename for frame in walk_frames() for name in importers)
        if request.exists() and not is_importing:
            # An order would wait two minutes for the name server, which does not exist.
            sys.modules["node.daemon.acme_renewer"].CONFIRM_S_MAX = 0
            request.write_text(" ".join(sys.modules.copy()))
            request.rename("modules")
        time.sleep(0.1)

def walk_frames():
    for frame in sys._current_frames().values():
        while frame:
            yield frame
            frame = frame.f_back

threading.Thread(target=list_modules, daemon=True).start()
runpy.run_module("node", run_name="__main__")
"""
"""A node that renames the file ``request`` to ``modules``, with its modules in it, once no import is running."""
CONFIG = """
[cluster]
name = "lab"

[[nodes]]
name = "ns1"
raft = "127.0.0.1:{raft}"
api = "https://127.0.0.1:{api}"

[raft]
data_dir = "data"

[dns]
listen = ["127.0.0.1:{dns}"]
udp_workers = 1

[api]
tls = {{ cert = "api.pem", key = "file:api.key" }}
acme = {{ names = ["ns1.example.net"], directory = "{directory}", ca = "cert.pem" }}
tokens = [{{ name = "test", token = "file:token" }}]

[[zones]]
name = "example.org"
nameservers = ["ns1.example.test"]

[[services]]
fqdn = "www.example.org"
healthcheck = "http://{{}}:{web}/"
endpoints = ["127.0.0.1", "127.0.0.2"]

[[tsig]]
name = "push"
secret = "file:tsig"

[[push]]
name = "knot"
type = "rfc2136"
server = "{knot}"
zones = ["example.org"]
tsig = "push"

[[notify]]
name = "mail"
type = "mail"
server = "localhost:{mail}"
tls = "none"
sender = "dns@example.net"
to = ["ops@example.net"]

[[notify]]
name = "ntfy"
type = "chat"
url = "file:ntfy"

[[notify]]
name = "matrix"
type = "chat"
url = "file:matrix"
"""


class Site:
    """A node, and the servers that it talks to."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self.folder = folder
        self.api = free_port()
        self.dns = free_port()
        port = free_port()
        self.webs = [WebServer("127.0.0.1", port), WebServer("127.0.0.2", port)]
        self.knot = Knot(folder / "knot")
        for server in (*self.webs, self.knot):
            server.start()
            stack.callback(server.stop)
        self.mail = MailServer()
        self.chats = [ChatServer(Ntfy()), ChatServer(Matrix())]
        for receiver in (self.mail, *self.chats):
            threading.Thread(target=stack.enter_context(receiver).serve_forever, daemon=True).start()
            stack.callback(receiver.shutdown)

        authority = trustme.CA()
        certificate = authority.issue_cert("127.0.0.1")
        config = CONFIG.format(
            raft=free_port(),
            api=self.api,
            dns=self.dns,
            web=port,
            knot=self.knot.address,
            mail=self.mail.server_address[1],
            directory=stack.enter_context(run_pebble(folder, f"127.0.0.1:{self.dns}")),
        )
        files = {
            "cluster.toml": config,
            "ca.pem": authority.cert_pem.bytes().decode(),
            "api.pem": certificate.cert_chain_pems[0].bytes().decode(),
            "api.key": certificate.private_key_pem.bytes().decode(),
            "token": API_TOKEN,
            "tsig": SECRET,
            "ntfy": f"ntfy://{self.chats[0].address}/dns",
            "matrix": f"matrix://dns:password@{self.chats[1].address}/#dns",
        }
        for name, text in files.items():
            (folder / name).touch(0o600)
            (folder / name).write_text(text)

    @contextlib.contextmanager
    def running(self) -> Iterator[Node]:
        words = ["run", "--config", "cluster.toml", "--node", "ns1"]
        node = Node(self.folder, "ns1", words, self.api, self.dns, program=("-c", PROGRAM))
        try:
            node.wait_answer("www.example.org", "A", {"127.0.0.1", "127.0.0.2"})
            wait_until(lambda: self.call("GET", "/readyz").ok, "the node is ready")
            yield node
        finally:
            node.stop()
            print(node.log())

    def call(self, method: str, path: str, body: object = None) -> requests.Response:
        headers = {"Authorization": f"Bearer {API_TOKEN}"}
        url = f"https://127.0.0.1:{self.api}{path}"
        try:
            return requests.request(
                method, url, json=body, headers=headers, verify=str(self.folder / "ca.pem"), timeout=30
            )
        except requests.ConnectionError:
            unavailable = requests.Response()
            unavailable.status_code = 503
            return unavailable

    def list_modules(self) -> set[str]:
        request = self.folder / "request"
        request.touch()
        wait_until(lambda: not request.exists(), "the node lists its modules")
        return set((self.folder / "modules").read_text().split())


def test_failover_alert_push_and_renewal_import_nothing(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path, stack)
        with site.running():  # the next process is like a node that has left the pushes to others so far
            site.call("POST", "/v1/push/knot/pause").raise_for_status()
        node = stack.enter_context(site.running())
        before = site.list_modules()

        site.webs[0].stop()
        node.wait_answer("www.example.org", "A", {"127.0.0.2"})
        inboxes = [site.mail.messages, *(chat.service.messages for chat in site.chats)]
        wait_until(lambda: all(inboxes), "each receiver has an alert")
        site.call("POST", "/v1/push/knot/resume").raise_for_status()
        wait_until(lambda: site.knot.ask("www.example.org") == ["127.0.0.2"], "the failover is pushed")
        site.call("PUT", "/v1/zones/example.net", {"nameservers": ["ns1.example.test"]}).raise_for_status()
        wait_until(lambda: "acme.issued" in node.log(), "the node has a certificate")
        assert site.list_modules() - before == set()
