"""A customer attacks a node that is set up as docs/guides/customers.md says, without an [egress] table."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import dns.query
import dns.rcode
import dns.tsig
import dns.update
import pytest
import requests

from tests.docs.transcripts import read_commands
from tests.support.documents import ROOT
from tests.support.nodes import ask
from tests.support.process import Process
from tests.support.shell import user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.safety, pytest.mark.xdist_group("customers")]

PAGE = ROOT / "docs" / "guides" / "customers.md"
ADMIN = "a1" * 20
INTERNAL = {"db": "10.0.0.5", "pod": "100.64.0.5", "local": "127.0.0.1"}
PUBLIC = "198.51.100.5"
# The node is its own resolver, so corp.test stands for the names that only the operator's resolvers know.
CONFIG = f"""
[dns]
listen = ["127.0.0.1:{{port}}"]
udp_workers = 0

[checks]
resolvers = ["127.0.0.1:{{port}}"]

[encryption]
secret = "file:encryption"

[[api.tokens]]
name   = "admin"
token  = "file:admin"
scopes = ["admin"]

[[zones]]
name        = "corp.test"
nameservers = ["ns1.example.org"]
records     = '''
www A {PUBLIC}
{chr(10).join(f"{name} A {address}" for name, address in INTERNAL.items())}
'''
"""
SECRETS = {"admin": ADMIN, "encryption": "3f9c1d7e5a2b8046c1e97d30b5f2a8641c0d9e7b3a5f28460e1d7c9b5a3f2086"}


class Hosting:
    """A node on which the operator has run the commands of the page."""

    def __init__(self, node: Process) -> None:
        self.node = node
        steps = PAGE.read_text().partition("\n## 1. ")[2].partition("\n## Check the result")[0]
        recipe = self.run("\n".join(command.text for command in read_commands(steps)))
        self.token = (node.folder / "shop-token").read_text().strip()
        self.key = dns.tsig.Key("shop", re.findall(r"[A-Za-z0-9+/]{43}=", recipe)[0])
        self.checks_token = (node.folder / "shop-checks-token").read_text().strip()

    def run(self, script: str) -> str:
        """Run a script as the operator."""
        return user_shell(self.node.folder)(
            f"export QDNS_API=127.0.0.1:{self.node.api} QDNS_TOKEN_FILE=admin\n{script}"
        )

    def call(self, token: str, method: str, path: str, body: Any = None) -> requests.Response:
        url = f"http://127.0.0.1:{self.node.api}/v1/{path}"
        headers = {"Authorization": f"Bearer {token}"}
        return requests.request(method, url, json=body, headers=headers, timeout=60)

    def write(self, name: str, type_: str, *rdatas: str) -> requests.Response:
        """Write records as the customer."""
        path = f"zones/shop.example/rrsets/{name}/{type_}"
        response = self.call(self.token, "PUT", path, {"ttl": 60, "rdatas": rdatas})
        assert response.ok, response.text
        return response

    def addresses(self, name: str) -> set[str]:
        return {*(ask("127.0.0.1", self.node.port, name) or ())}


@pytest.fixture(name="hosting", scope="module")
def _hosting(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosting]:
    with Process(tmp_path_factory.mktemp("customers"), CONFIG, SECRETS) as node:
        wait_until(lambda: ask("127.0.0.1", node.port, "www.corp.test"), "the zones exist")
        yield Hosting(node)


def test_alias_reveals_no_internal_name(hosting: Hosting) -> None:
    hosting.write("public.shop.example", "ALIAS", "www.corp.test.")
    wait_until(lambda: hosting.addresses("public.shop.example") == {PUBLIC}, "a public target works")

    hosting.write("hop.shop.example", "CNAME", "db.corp.test.")
    hosting.write("far.shop.example", "ALIAS", "hop.shop.example.")
    assert not hosting.addresses("far.shop.example")

    warnings = set()
    for name in ("db", "missing"):
        response = hosting.write(f"{name}.shop.example", "ALIAS", f"{name}.corp.test.")
        warnings.add(response.headers["Qdns-Warning"].replace(name, ""))
        assert not hosting.addresses(f"{name}.shop.example")
    assert len(warnings) == 1, "an internal name looks like one that does not exist"
    for path in (
        "zones/shop.example/rrsets",
        "events",
        "explain?name=db.shop.example",
        "zones/corp.test/rrsets",
    ):
        assert INTERNAL["db"] not in hosting.call(hosting.token, "GET", path).text


def test_checks_reach_only_public_addresses(hosting: Hosting) -> None:
    def create(token: str, endpoint: object) -> int:
        body = {"healthcheck": "tcp://{}:5432", "endpoints": [endpoint]}
        return hosting.call(token, "PUT", "services/scan.shop.example?dry_run=true", body).status_code

    assert create(hosting.token, PUBLIC) == 403
    assert create(hosting.checks_token, PUBLIC) == 200
    for address in (*INTERNAL.values(), "fd00::5", "64:ff9b::10.0.0.5", "169.254.169.254"):
        assert create(hosting.checks_token, address) == 403, address
        assert create(hosting.checks_token, {"address": PUBLIC, "probe_address": address}) == 403, address


def test_records_do_not_steer_the_checks_of_the_operator(hosting: Hosting) -> None:
    def endpoint_of(name: str) -> str:
        return json.dumps(hosting.call(ADMIN, "GET", f"services/{name}").json()["endpoints"])

    port = hosting.node.api
    hosting.write("origin.shop.example", "A", "127.0.0.1")
    for name, host in (("app.shop.example", "origin.shop.example"), ("app.corp.test", "local.corp.test")):
        body = {"healthcheck": f"tcp://{{}}:{port}", "endpoints": [host], "interval": "200ms", "timeout": "30s"}
        assert hosting.call(ADMIN, "PUT", f"services/{name}", body).ok
    wait_until(lambda: '"verdict": "up"' in endpoint_of("app.corp.test"), "the operator's own name is checked")
    wait_until(lambda: "limited clients can write" in endpoint_of("app.shop.example"), "the check is refused")
    assert '"verdict": "up"' not in endpoint_of("app.shop.example")
    trial = hosting.call(hosting.checks_token, "POST", "services/app.shop.example/test")
    assert "limited clients can write" in trial.text


def test_private_name_server_gets_no_notify(hosting: Hosting) -> None:
    hosting.write("ns.shop.example", "A", INTERNAL["db"])
    hosting.write("shop.example", "NS", "ns1.example.org.", "ns.shop.example.")
    assert "10.0.0.5 is a private address" in hosting.node.wait_for("notify.left_out")["detail"]


def test_key_changes_only_its_zone_and_reveals_no_internal_name(hosting: Hosting) -> None:
    def update(zone: str, name: str, type_: str, rdata: str) -> str:
        message = dns.update.UpdateMessage(zone, keyring=hosting.key)
        message.add(name, 60, type_, rdata)
        return dns.rcode.to_text(dns.query.tcp(message, "127.0.0.1", 60, hosting.node.port).rcode())

    assert update("corp.test", "www", "A", "203.0.113.6") == "REFUSED"
    assert update("shop.example", "outward", "CNAME", "www.corp.test.") == "NOERROR"
    hosting.write("open.shop.example", "ALIAS", "outward.shop.example.")
    wait_until(lambda: hosting.addresses("open.shop.example") == {PUBLIC}, "a public target works")
    assert update("shop.example", "inward", "CNAME", "db.corp.test.") == "NOERROR"
    assert "Qdns-Warning" in hosting.write("leak.shop.example", "ALIAS", "inward.shop.example.").headers
    assert not hosting.addresses("leak.shop.example")


def test_streams_leave_places_for_others(hosting: Hosting) -> None:
    with ExitStack() as streams:

        def open_stream(token: str) -> int:
            url = f"http://127.0.0.1:{hosting.node.api}/v1/events"
            headers = {"Authorization": f"Bearer {token}", "Accept": "text/event-stream"}
            return streams.enter_context(
                requests.get(url, headers=headers, stream=True, timeout=60)
            ).status_code

        assert [open_stream(hosting.token) for _ in range(51)] == [200] * 50 + [429]
        assert 200 == open_stream(ADMIN) == open_stream(hosting.checks_token)
