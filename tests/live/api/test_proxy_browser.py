"""A browser uses the dashboard through the nginx of the guide, which replaces the Host header."""

import shutil
import socket
import subprocess
from pathlib import Path

import pytest
import trustme

from node.api.server import ApiServer
from node.state.model.command_types import PutUser
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.api.users import PASSWORD, password_hash
from tests.support.browser import BROWSER_MARKS, page_of, run_in_thread
from tests.support.documents import ROOT, titled
from tests.support.ports import free_port
from tests.support.wait import wait_until

pytestmark = [
    *BROWSER_MARKS,
    pytest.mark.safety,
    pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is missing"),
]


def write_config(folder: Path, port: int, node_address: str) -> Path:
    certificate = trustme.CA().issue_cert("localhost")
    certificate.cert_chain_pems[0].write_to_path(folder / "fullchain.pem")
    certificate.private_key_pem.write_to_path(folder / "privkey.pem")
    server = (
        titled(ROOT / "docs" / "guides" / "dashboard.md", "nginx.conf")
        .replace("443", f"127.0.0.1:{port}")
        .replace("/etc/letsencrypt/live/example.com", str(folder))
        .replace("https://192.0.2.1:7380", f"http://{node_address}")
    )
    path = folder / "nginx.conf"
    path.write_text(f"daemon off; pid {folder}/pid; events {{}} http {{ access_log off; {server} }}")
    return path


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def test_log_in_and_write_behind_nginx(tmp_path: Path) -> None:
    cluster = FakeCluster()
    port = free_port()
    cluster.do(SEED)
    cluster.do(PutUser("alice", ("admin",), password_hash()))

    def browse(server: ApiServer) -> None:
        with page_of(server, [], ignore_https_errors=True) as page:
            page.goto(f"https://localhost:{port}/new-zone")
            page.get_by_label("Username").fill("alice")
            page.get_by_label("Password", exact=True).fill(PASSWORD)
            page.keyboard.press("Enter")
            page.get_by_role("link", name="Zones").first.wait_for()
            assert page.url == f"https://localhost:{port}/new-zone"
            assert all(cookie["secure"] for cookie in page.context.cookies())
            page.goto(f"https://localhost:{port}/services/www.example.org/settings")
            page.get_by_role("button", name="Delete service").first.click()
            page.get_by_role("dialog").get_by_role("button", name="Delete service").click()
            page.wait_for_url(f"https://localhost:{port}/services*")

    def work(server: ApiServer) -> None:
        config = write_config(tmp_path, port, server.addresses[0])
        with subprocess.Popen(["nginx", "-e", "stderr", "-c", config]) as nginx:
            try:
                wait_until(lambda: is_listening(port), "nginx listens")
                browse(server)
            finally:
                nginx.terminate()

    run_in_thread(cluster, work)
    assert not cluster.state.services
