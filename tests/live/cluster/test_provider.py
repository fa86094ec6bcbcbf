"""A real BIND as a provider's secondary, of which the cluster knows only the NS record."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import pytest

from tests.support.netns import PREFIX, Lab, namespace_problem, run_ip
from tests.support.nodes import ENDPOINT, START_S, Nodes
from tests.support.servers import Named
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(Named.missing(), reason="named is not installed"),
]
# Only public addresses get NOTIFY after a lookup. The lab has no route out.
PROVIDER = "11.0.0.50"
RESOLVER = "11.0.0.53"
ROOT_ZONE = f"""$TTL 60
. SOA root. host.root. 1 3600 600 86400 5
. NS root.
root. A {RESOLVER}
ns.provider.zz. A {PROVIDER}
shop.zz. NS ns.provider.zz.
"""


class Root(Named):
    """The parent of all zones. It has the provider's address too, so it can stand in for a resolver."""

    def write(self) -> None:
        super().write()
        (self.folder / "zone").write_text(ROOT_ZONE)


class Provider(Named):
    """A secondary of the first node."""

    def write(self) -> None:
        super().write()
        config = self.folder / "named.conf"
        options = config.read_text().partition('zone "')[0]
        config.write_text(
            f'{options}zone "{self.zone}" {{ type secondary; primaries {{ {Lab.address(1)}; }}; }};\n'
        )


@pytest.fixture(name="nodes")
def _nodes(tmp_path: Path) -> Iterator[Nodes]:
    resolv_conf = tmp_path / "resolv.conf"
    resolv_conf.write_text(f"nameserver {RESOLVER}\noptions timeout:1\n")
    with_resolver = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"']
    lab = Lab(1)
    nodes = Nodes(
        lab,
        tmp_path / "cluster",
        [ENDPOINT],
        {},
        around=lambda _: [*with_resolver, str(resolv_conf)],
        dns=f'allow_transfer = ["{PREFIX}.0.0/16"]',
    )
    try:
        lab.start()
        for address in (PROVIDER, RESOLVER):
            run_ip("-n", lab.router, "addr", "add", f"{address}/32", "dev", "lo")
        with lab.entered():
            nodes.start()
            nodes.wait_ready()
            yield nodes
    finally:
        nodes.stop()
        lab.stop()


def provider_gives(address: str) -> bool:
    try:
        response = dns.query.udp(dns.message.make_query("www.shop.zz", "A"), PROVIDER, timeout=1)
    except dns.exception.Timeout, OSError:
        return False
    return [str(rdata) for rrset in response.answer for rdata in rrset] == [address]


def test_provider_follows_as_soon_as_its_address_is_known(nodes: Nodes, tmp_path: Path) -> None:
    def set_address(address: str) -> str:
        path = "/v1/zones/shop.zz/rrsets/www.shop.zz/A?wait=all"
        response = nodes.api("PUT", 1, path, json={"rdatas": [address]}, timeout_s=30)
        assert response.status_code < 300, response.text
        return response.headers.get("Qdns-Warning", "")

    def follows_after_a_check() -> bool:
        nodes.api("GET", 1, "/v1/zones?recheck=true", timeout_s=30)
        return provider_gives("192.0.2.2")

    zone = {"nameservers": ["ns1.example.org", "ns.provider.zz"]}
    wait_until(lambda: nodes.api("PUT", 1, "/v1/zones/shop.zz", json=zone).ok, "a new zone", START_S)
    set_address("192.0.2.1")
    with ExitStack() as stack:
        provider = Provider(tmp_path / "provider", PROVIDER, 53, "shop.zz")
        provider.start()
        stack.callback(provider.stop)
        wait_until(lambda: provider_gives("192.0.2.1"), "the first transfer", START_S)
        set_address("192.0.2.2")

        root = Root(tmp_path / "root", RESOLVER, 53, ".")
        root.start()
        stack.callback(root.stop)
        wait_until(follows_after_a_check, "the change from before the lookup", START_S)

        assert "not checked (ns.provider.zz)" in set_address("192.0.2.3")
        wait_until(lambda: provider_gives("192.0.2.3"), "a later change", START_S)
