"""Run the guides for patching and moving a server and for Kubernetes, with one node."""

import json
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dns.message
import dns.query
import pytest
import requests

from scripts.bench.support import failover_systems as systems
from tests.support.documents import ROOT, titled
from tests.support.external_dns import ExternalDns, endpoint
from tests.support.nodes import ask
from tests.support.ports import free_port
from tests.support.servers import WebServer
from tests.support.shell import user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("guides")]


class Guide:
    """A page with its own zone, and web servers in place of 192.0.2.7, 192.0.2.8 and 192.0.2.9."""

    def __init__(self, node: systems.System, page: str, number: int) -> None:
        self.node = node
        self.page = ROOT / "docs" / "guides" / f"{page}.md"
        self._network = f"127.45.{number}"
        self.zone = f"{page}-{number}.test"
        self.port = free_port()
        self.servers = {host: WebServer(f"{self._network}.{host}", self.port) for host in (7, 8, 9)}

    def localize(self, text: str) -> str:
        text = text.replace("203.0.113.10", "192.0.2.7").replace("203.0.113.11", "192.0.2.8")
        text = text.replace("example.com", self.zone).replace("192.0.2", self._network)
        text = text.replace("http://127.0.0.1:7380", self.node.api)
        return text.replace("https://{}", f"http://{{}}:{self.port}")

    def block(self, title: str) -> str:
        return self.localize(titled(self.page, title))

    def run(self, script: str) -> str:
        """Run a script as the administrator. ``ssh`` only prints its arguments."""
        preamble = f"export QDNS_API={self.node.api} QDNS_TOKEN_FILE=$PWD/admin-token\n"
        preamble += 'exec 2>&1; ssh() { echo "ssh $*"; }\n'
        return user_shell(self.node.folder)(preamble + self.localize(script))

    def step(self, title: str, exit_code: int = 0) -> str:
        """Run the block with this title."""
        return self.run(f"set +e; (set -e\n{self.block(title)}); test $? = {exit_code}")

    def hosts(self, name: str) -> set[int]:
        """Return the last byte of each address that the node answers with."""
        addresses = ask(*self.node.servers[0], self.localize(name))
        assert addresses is not None
        return {int(address.rpartition(".")[2]) for address in addresses}

    def expect(self, name: str, *hosts: int) -> None:
        wait_until(lambda: self.hosts(name) == {*hosts}, f"{name} has the servers {hosts}")

    def cached_until_s(self, name: str) -> float:
        """Return when a resolver that asks now forgets the answer, on ``time.monotonic``."""
        asked_s = time.monotonic()
        (address, port) = self.node.servers[0]
        response = dns.query.udp(dns.message.make_query(self.localize(name), "A"), address, 30, port)
        return asked_s + response.answer[0].ttl

    def wait_until_up(self, name: str) -> None:
        def are_up() -> bool:
            service = json.loads(self.run(f"qdns service show {name} --json"))
            return all(endpoint["verdict"] == "up" for endpoint in service["endpoints"])

        wait_until(are_up, f"the endpoints of {name} are up")


@pytest.fixture(name="node", scope="module")
def _node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[systems.System]:
    # The tokens of the pages are limited, and the nodes do not probe loopback for such clients by default.
    egress = '[egress]\nallow = ["127.45.0.0/16"]\n'
    node = systems.ours(tmp_path_factory.mktemp("guides") / "node", [], 80, fall=3, size=1, tables=egress)
    node.start()
    try:
        wait_until(lambda: systems.is_serving(node), "the node is ready")
        user_shell(node.folder)(
            f"umask 077; QDNS_API={node.api} qdns token create admin --scope admin > admin-token"
        )
        yield node
    finally:
        node.stop()


@pytest.fixture(name="guide")
def _guide(node: systems.System, request: pytest.FixtureRequest) -> Iterator[Guide]:
    guide = Guide(node, *request.param)
    guide.run("qdns zone create example.com --ns ns1.example.net")
    for server in guide.servers.values():
        server.start()
    yield guide
    for server in guide.servers.values():
        server.stop()


@pytest.mark.parametrize("guide", [("patch-server", 1)], indirect=True)
def test_patch_a_server(guide: Guide, tmp_path: Path) -> None:
    page = (ROOT / "docs" / "guides" / "patch-server.md").read_text()
    drain, undrain = re.findall(r"^\$ (qdns endpoint .* --(?:reason|wait) .*)", page, re.MULTILINE)
    guide.run(
        "qdns service create www.example.com 192.0.2.7 192.0.2.8 --check 'https://{}/health' --ttl 3\n"
        "qdns record set example.com ALIAS www.example.com\n"
        "qdns record set web1.example.com A 192.0.2.7 --ttl 1h"
    )
    guide.wait_until_up("www.example.com")
    assert "ssh" not in guide.step("patch", 7)

    cached_until_s = guide.cached_until_s("example.com")
    guide.run(drain)
    assert guide.hosts("example.com") == {8}
    guide.run("qdns endpoint drain '*/192.0.2.8' && exit 1; test $? = 7")

    # This ssh runs its command here, with a folder in place of /run, and counts its calls.
    calls = tmp_path / "calls"
    marker = tmp_path / "patching"
    ssh = f'ssh() {{ echo >> {calls}; eval "${{2//\\/run/{tmp_path}}}"; }}; apt-get() {{ :; }}; reboot() {{ :; }}\n'
    guide.run(ssh + guide.block("patch"))
    assert cached_until_s <= time.monotonic()

    def is_waiting_for_probes() -> bool:
        return (
            json.loads(guide.run("qdns endpoint show www.example.com/192.0.2.7 --json"))["states"][0]["reason"]
            == "new"
        )

    with ThreadPoolExecutor() as pool:
        script = pool.submit(guide.run, f"{ssh}{guide.block('back')}\n{undrain}")
        try:
            wait_until(lambda: len(calls.read_text()) >= 3, "the script waits while the server has yet to stop")
            assert guide.hosts("example.com") == {8}
            guide.servers[7].stop()
            marker.unlink()
            wait_until(is_waiting_for_probes, "the script waits while the web server has yet to start")
            assert guide.hosts("example.com") == {8}
        finally:
            marker.unlink(missing_ok=True)
            guide.servers[7].stop()
            guide.servers[7].start()
        script.result()
    assert guide.hosts("example.com") == {7, 8}


@pytest.mark.parametrize("guide", [("patch-server", 4)], indirect=True)
def test_rolling_deploy_of_a_broken_release_stops_at_the_first_server(guide: Guide, tmp_path: Path) -> None:
    guide.run(
        "qdns service create www.example.com 192.0.2.7 192.0.2.8 --check 'https://{}/health' --ttl 2\n"
        "qdns record set web1.example.com A 192.0.2.7 --ttl 1h\n"
        "qdns record set web2.example.com A 192.0.2.8 --ttl 1h"
    )
    guide.wait_until_up("www.example.com")
    # This ssh returns as soon as the test has broken the server, so the last probes before the undrain were good.
    ssh = f"ssh() {{ touch {tmp_path}/$1; until test -e {tmp_path}/$1.broken; do sleep 0.01; done; }}\n"
    cached_until_s: dict[int, float] = {}
    visited: set[int] = set()
    failures: list[int] = []

    def visit() -> None:
        """Request a page from each server that a resolver may have."""
        until_s = guide.cached_until_s("www.example.com")
        cached_until_s.update(dict.fromkeys(guide.hosts("www.example.com"), until_s))
        for host in [host for host, end_s in cached_until_s.items() if end_s > time.monotonic()]:
            visited.add(host)
            try:
                requests.get(f"http://{guide.servers[host].address}:{guide.port}/", timeout=30)
            except requests.ConnectionError:
                failures.append(host)

    def has_ended() -> bool:
        for name, host in (("web1", 7), ("web2", 8)):
            if (tmp_path / name).exists():
                guide.servers[host].stop()
                (tmp_path / f"{name}.broken").touch()
        visit()
        return script.done()

    visit()
    with ThreadPoolExecutor() as pool:
        script = pool.submit(guide.run, f"{ssh}{guide.block('deploy').rstrip()} || echo exit code $?")
        try:
            wait_until(has_ended, "the deploy has ended", timeout_s=120)
        finally:
            (tmp_path / "web1.broken").touch()
            (tmp_path / "web2.broken").touch()
    assert "exit code 13" in script.result()
    assert (tmp_path / "web1").exists()
    assert not (tmp_path / "web2").exists()
    assert visited == {7, 8}
    assert failures == []
    assert guide.hosts("www.example.com") == {8}


@pytest.mark.parametrize("guide", [("move-server", 2)], indirect=True)
def test_move_a_server(guide: Guide) -> None:
    page = guide.page.read_text()
    page = page.replace("{}:80", f"{{}}:{guide.port}")
    convert, add, drain, remove, wait = re.findall(r"^\$ (qdns .*)", page, re.MULTILINE)[:5]
    guide.run("qdns record set shop.example.com A 192.0.2.7 --ttl 12")
    cached_until_s = guide.cached_until_s("shop.example.com")
    guide.run(convert)
    assert guide.cached_until_s("shop.example.com") <= time.monotonic() + 5
    guide.run(add)
    assert guide.hosts("shop.example.com") == {7, 8}
    guide.run(drain)
    assert cached_until_s <= time.monotonic()
    assert guide.hosts("shop.example.com") == {8}
    guide.run(remove)
    assert "safe to switch off" in guide.run(wait)


class KubernetesCluster:
    """An Ingress and its external-dns, with the settings of the page."""

    def __init__(self, guide: Guide, site: str) -> None:
        self._guide = guide
        self._auth = ("any", guide.run(f"cat {site}-token").strip())
        settings = guide.block("external-dns").replace("fra", site)
        options = dict(re.findall(r"--([\w-]+)=(.*)", settings))
        self._external_dns = ExternalDns(self.call, options["txt-owner-id"], options["txt-prefix"])
        (self.name,) = re.findall(r"/hostname: (.*)", guide.block("ingress").replace("fra", site))

    def call(self, method: str, path: str, body: object = None) -> requests.Response:
        url = f"{self._guide.node.api}/external-dns{path}"
        return requests.request(method, url, json=body, auth=self._auth, timeout=30)

    def synchronize(self, *hosts: int) -> bool:
        """Give the Ingress these addresses; return whether there was something to change."""
        addresses = [self._guide.servers[host].address for host in hosts]
        return self._external_dns.synchronize(endpoint(self.name, "A", *addresses))


@pytest.mark.safety
@pytest.mark.parametrize("guide", [("kubernetes", 3)], indirect=True)
def test_kubernetes_clusters_under_one_name(guide: Guide) -> None:
    guide.run("\n".join(re.findall(r"qdns token create .*", guide.page.read_text())))
    fra = KubernetesCluster(guide, "fra")
    nyc = KubernetesCluster(guide, "nyc")
    assert fra.synchronize(7) is True
    assert nyc.synchronize(8) is True
    assert fra.synchronize(7) is False
    fra.call("POST", "/records", {"create": [endpoint(nyc.name, "A", "127.0.0.1")]})
    assert nyc.synchronize(8) is False, "the other cluster has added no address"
    guide.run("qdns service create www.example.com in.fra.example.com in.nyc.example.com --check 'https://{}/'")
    guide.wait_until_up("www.example.com")
    assert guide.hosts("www.example.com") == {7, 8}

    guide.servers[9].stop()
    fra.synchronize(7, 9)
    assert guide.hosts("www.example.com") == {7, 8}
    guide.servers[9].start()
    guide.expect("www.example.com", 7, 8, 9)
    guide.servers[7].stop()
    guide.expect("www.example.com", 8, 9)
