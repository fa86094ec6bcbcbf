"""Who is let in: loopback, tokens and their scopes, browsers' foreign pages, and guessing."""

import hashlib
from dataclasses import replace
from typing import Any

import pytest

from node.api.auth.authentication import is_local_host, is_loopback
from node.api.context import ATTEMPTS_MAX, CLIENTS_MAX, WINDOW_S, AttemptCounter
from node.api.http.http_types import Identity, Request
from node.api.http.routes import find_route
from node.cluster.peers import PeerTokens
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from raft.membership import Membership
from tests.support.api.authentication import SECRET, bearer, with_token
from tests.support.api.fake_cluster import Api, FakeCluster

PATH = "/v1/zones/example.org/rrsets/a.example.org/A"
BODY = {"rdatas": ["192.0.2.1"]}


def test_only_loopback_without_tokens(api: Api) -> None:
    """Without configured tokens a client from elsewhere is refused with a sentence."""
    api.client_address = "192.0.2.7"
    refused = api.get("/v1/status")
    assert refused.status_code == 403
    assert refused.json()["code"] == "forbidden"
    assert "only clients on this machine are served, not 192.0.2.7" in refused.json()["detail"]
    assert api.get("/healthz").status_code == 200


def test_token(cluster: FakeCluster) -> None:
    """A known token is let in and named in the log; none and a wrong one are told how to come in."""
    api = with_token(cluster, "admin")
    refused = api.get("/v1/status")
    assert refused.status_code == 401
    assert refused.headers["www-authenticate"] == 'Bearer realm="quorumdns"'
    assert api.get("/v1/status", headers=bearer("wrong")).status_code == 401
    assert api.get("/v1/status", headers={"Authorization": "Basic YTpi"}).status_code == 401
    assert api.put(PATH, json=BODY, headers=bearer()).status_code == 200
    assert cluster.entries[-1].actor == "ci"
    assert api.get("/v1/status", headers={"X-API-Key": SECRET}).status_code == 200


@pytest.mark.parametrize(
    ("scopes", "records", "services"),
    [
        (("read",), 403, 403),
        (("records:write",), 200, 403),
        (("services:write",), 403, 200),
        (("write",), 200, 200),
        (("admin",), 200, 200),
        (("cluster:admin",), 200, 200),
        (("records:write zone=example.net",), 404, 403),
        (("records:write zone=example.org type=A",), 200, 403),
        (("acme",), 403, 403),
        (("records:write owner=me",), 403, 403),
    ],
)
def test_scopes(cluster: FakeCluster, scopes: tuple[str, ...], records: int, services: int) -> None:
    """A scope lets do what it names and no more; one that is not understood grants nothing."""
    api = with_token(cluster, *scopes)
    endpoint = "/v1/services/www.example.org/endpoints/192.0.2.77"
    assert api.put(PATH, json=BODY, headers=bearer()).status_code == records
    assert api.put(endpoint, headers=bearer()).status_code == services
    readable = api.get("/v1/status", headers=bearer()).status_code
    assert readable == (403 if "owner=" in scopes[0] else 200)
    if records == 403:
        detail = api.put(PATH, json=BODY, headers=bearer()).json()["detail"]
        assert detail.startswith("the token ci lacks the scope records:write")


def test_token_of_a_node_ends_with_its_key(cluster: FakeCluster) -> None:
    tokens = PeerTokens()
    api = with_token(cluster, "admin", peer_tokens=tokens)

    def status_with(token: str) -> int:
        return api.get("/v1/status?scope=local", headers=bearer(token)).status_code

    old = tokens.issue("ns2", "old")
    assert status_with(old) == 200
    assert api.get("/v1/audit", headers=bearer(old)).status_code == 403
    cluster.replica = replace(cluster.replica, committed=Membership("c", (), removed_keys=(("ns2", "old"),)))
    assert status_with(tokens.issue("ns2", "new")) == 200
    for token in (
        old,
        old.replace("old", "new"),
        tokens.issue("gone", "new"),
        PeerTokens().issue("ns2", "new"),
    ):
        assert status_with(token) == 401


def test_node_token_reads_only_what_nodes_ask(cluster: FakeCluster) -> None:
    """It may travel without TLS, and cannot be revoked."""
    api = with_token(cluster, "admin", node_token="between-nodes")
    for path in (
        "status?scope=local",
        "replication-history",
        "stats/node?question=%7B%22now_s%22:1%7D",
        "probe-history?service=www.example.org",
        "uptime/node?first=www.example.org&last=www.example.org",
    ):
        assert api.get(f"/v1/{path}", headers=bearer("between-nodes")).status_code == 200
    for path in ("/v1/status", "/v1/zones/example.org/file", "/v1/audit", "/zones?scope=local"):
        assert api.get(path, headers=bearer("between-nodes")).status_code == 403
    assert api.put(PATH, json=BODY, headers=bearer("between-nodes")).status_code == 403


def test_loopback_is_trusted_while_there_is_no_token(cluster: FakeCluster) -> None:
    """Clients on this machine need a token, too, from the first one on, be it of the file or of the log."""
    api = with_token(cluster, "read")
    api.context = replace(api.context, trusted_loopback=True)
    assert api.put(PATH, json=BODY).status_code == 401
    api.context.file.tokens = ()
    assert api.put(PATH, json=BODY).status_code == 200
    cluster.do(TOKEN.put(ApiToken("admin", hashlib.sha256(SECRET.encode()).digest(), ("admin",))))
    assert api.put(PATH, json=BODY).status_code == 401
    assert api.put(PATH, json=BODY, headers=bearer()).status_code == 200


def test_the_unix_socket_needs_no_token(cluster: FakeCluster) -> None:
    """Whom the kernel let connect to the socket is an administrator, under the name that the kernel knows."""
    api = with_token(cluster, "read")
    api.client_address = "unix:alice"
    assert api.put(PATH, json=BODY).status_code == 200
    assert cluster.entries[-1].actor == "local:alice"
    assert api.put(PATH, json=BODY, headers=bearer()).status_code == 403
    assert api.put(PATH, json=BODY, headers=bearer("wrong")).status_code == 401


@pytest.mark.parametrize("host", ["evil.example:7380", "rebound.test", "127.0.0.1.evil.example"])
def test_dns_rebinding(api: Api, host: str) -> None:
    """A client without a token must call this node by address or as localhost."""
    assert api.get("/v1/status", headers={"Host": host}).status_code == 403


def test_writes_from_other_sites_are_refused(api: Api) -> None:
    """A browser's write from a page of another origin is refused; from our own page it is served."""
    for headers in (
        {"Origin": "https://evil.example"},
        {"Origin": "null"},
        {"Origin": "http://localhost:8080"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
    ):
        assert api.put(PATH, json=BODY, headers=headers).status_code == 403
    assert api.put(PATH, json=BODY, headers={"Origin": "http://localhost:7380"}).status_code == 200


def test_write_through_a_proxy_that_replaces_the_host(api: Api) -> None:
    """Over HTTPS, the browser says that the page is ours. Over HTTP it does not, and the refusal names the cure."""
    headers = {"Origin": "https://dns.example.com", "Sec-Fetch-Site": "same-origin"}
    assert api.put(PATH, json=BODY, headers=headers).status_code == 200
    refused = api.put(PATH, json=BODY, headers={"Origin": "http://dns.example.com"})
    assert refused.status_code == 403
    assert "Host header" in refused.json()["hint"]


def test_wrong_tokens_are_limited(cluster: FakeCluster) -> None:
    """After some wrong tokens an address is told to wait, and for how long; right ones are let in all the while."""
    api = with_token(cluster, "admin")

    async def guess(client: Any) -> tuple[list[int], Any]:
        codes = [
            (await client.get("/v1/status", headers=bearer(f"wrong{n}"))).status_code
            for n in range(ATTEMPTS_MAX)
        ]
        assert (await client.get("/v1/status", headers=bearer())).status_code == 200
        return codes, await client.get("/v1/status", headers=bearer("wrong"))

    codes, last = api.run(guess)
    assert codes == [401] * ATTEMPTS_MAX
    assert last.status_code == 429
    assert 0 < int(last.headers["retry-after"]) <= WINDOW_S


def test_ipv6_addresses_share_the_limit_of_their_network(cluster: FakeCluster) -> None:
    api = with_token(cluster, "admin")
    codes = []
    for number in range(ATTEMPTS_MAX + 1):
        api.client_address = f"2001:db8::{number}"
        codes.append(api.get("/v1/status", headers=bearer("wrong")).status_code)
    assert codes == [401] * ATTEMPTS_MAX + [429]


def test_failed_logins_expire() -> None:
    """Failures end with their window, and the table of addresses never grows beyond its limit."""
    logins = AttemptCounter()
    for _ in range(ATTEMPTS_MAX):
        logins.add("192.0.2.1", 100.0)
    assert logins.wait_s("192.0.2.1", 101.0) > 0
    assert logins.wait_s("192.0.2.1", 100.0 + WINDOW_S) == 0
    for number in range(CLIENTS_MAX):
        logins.add(f"10.{number}", 101.0)
    assert logins.wait_s("192.0.2.1", 102.0) == 0


@pytest.mark.parametrize(
    ("host", "local"),
    [
        ("127.0.0.1:7380", True),
        ("[::1]:7380", True),
        ("[::1]", True),
        ("LOCALHOST", True),
        ("localhost.:80", True),
        ("192.0.2.1", True),
        ("ns1.example.org", False),
        ("", False),
    ],
)
def test_local_hosts(host: str, local: bool) -> None:
    """Only addresses and localhost cannot be another site's DNS name."""
    assert is_local_host(host) == local


def test_loopback_addresses() -> None:
    """Loopback is 127/8, ::1 and its mapped form; nobody's address is not."""
    assert [
        is_loopback(each) for each in ("127.0.0.3", "::1", "::ffff:127.0.0.1", "", "192.0.2.1", "testclient")
    ] == [True, True, True, False, False, False]


def test_readers_see_no_secrets_of_checks(cluster: FakeCluster) -> None:
    """A token that only reads finds them in no answer, page, plan or event; what it read cannot be written back."""
    writer = with_token(cluster, "services:write")
    url = "/v1/services/web.example.org"
    headers = {"Authorization": "Basic hunter2"}
    check = {"url": "http://{}:80/?token=hunter2", "headers": headers}
    body = {"zone": "example.org", "healthcheck": check, "endpoints": ["192.0.2.1"]}
    writer.put(url, json=body | {"healthcheck": check | {"url": "http://{}:80/hunter2"}}, headers=bearer())
    assert writer.put(f"{url}?accept_loss=true", json=body, headers=bearer()).status_code == 200
    assert writer.get(url, headers=bearer()).json()["definition"]["healthcheck"]["headers"] == headers
    reader = with_token(cluster, "read", "heartbeat")
    for path in (
        url,
        "/v1/services",
        "/v1/events",
        "/v1/status",
        "/v1/explain?name=web.example.org",
        "/services/web.example.org",
    ):
        seen = reader.get(path, headers=bearer())
        assert seen.status_code == 200, path
        assert "hunter2" not in seen.text, path
    heard = reader.call("POST", f"{url}/endpoints/192.0.2.1/heartbeat", headers=bearer())
    assert heard.status_code == 409
    assert "hunter2" not in heard.text
    read = reader.get(url, headers=bearer()).json()["definition"]["healthcheck"]
    assert "stands for a secret" in writer.put(url, json=body | {"healthcheck": read}, headers=bearer()).text


def test_log_in_with_too_many_fields(api: Api) -> None:
    assert api.call("POST", "/login", content="a=b&" * 20).status_code == 400


def test_tokens_of_a_user_share_its_slots(api: Api) -> None:
    """Else any user could block all backups."""
    route, _ = find_route("GET", "/v1/zones")
    names = ("eve/a", "eve/b", "eve/c", "eve", "bob")
    requests = [Request("GET", "/v1/zones", route, identity=Identity(name, ("read",))) for name in names]
    is_taken = [api.context.downloads.take(request.holder) is None for request in requests]
    assert is_taken == [True, True, False, True, True]


def test_browsers_may_write(api: Api) -> None:
    """They are refused only where a GET changes something."""
    headers = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64)", "Accept-Encoding": "gzip, deflate"}
    assert api.put(PATH, json=BODY, headers=headers).status_code == 200


def test_router_that_calls_itself_mozilla_is_no_browser(cluster: FakeCluster) -> None:
    async def update(client: Any) -> Any:
        del client.headers["Accept-Encoding"]
        headers = bearer() | {"User-Agent": "Mozilla/4.0"}
        return await client.get("/nic/update?hostname=home.example.org&myip=192.0.2.7", headers=headers)

    assert with_token(cluster, "records:write").run(update).text == "good 192.0.2.7\n"
