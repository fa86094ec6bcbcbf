"""Log in at oidc-provider, a certified OpenID Connect provider, in Chromium."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from node.api.server import ApiServer
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.model.settings_types import Oidc, OidcRole
from tests.support.api.fake_cluster import KEYRING, SEED, FakeCluster
from tests.support.browser import CHROMIUM, page_of, run_in_thread
from tests.support.config_tables import turn_on_oidc
from tests.support.ports import free_ports

FOLDER = Path(__file__).parent.parent.parent.parent / ".ci" / "oidc"
NODE = shutil.which("node")
pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(CHROMIUM is None, reason="chromium-headless-shell is missing"),
    pytest.mark.skipif(
        NODE is None or not (FOLDER / "node_modules").exists(), reason="oidc-provider is missing"
    ),
]
SECRET = "a secret of the client, long enough"
PROVIDER = """
import { createServer } from "node:http"
import { Provider } from "oidc-provider"
const { ISSUER, SECRET } = process.env
const provider = new Provider(ISSUER, {
  clients: [{ client_id: "quorumdns", client_secret: SECRET, redirect_uris: ["http://localhost/login/oidc/callback"] }],
  claims: { openid: ["sub"], profile: ["preferred_username", "groups"] },
  cookies: { keys: ["key"] },
  findAccount: (_, id) => ({
    accountId: id, claims: () => ({ sub: id, preferred_username: id, groups: id === "alice" ? ["staff", "dns"] : [] }),
  }),
})
provider.Client.prototype.redirectUriAllowed = uri => new URL(uri).pathname === "/login/oidc/callback"
createServer(provider.callback()).listen(new URL(ISSUER).port, "localhost", () => console.log("ready"))
"""


def test_log_in() -> None:
    """The session has the scopes of the user's groups; who is in none of them cannot log in."""
    cluster = FakeCluster()
    errors = []
    cluster.do(SEED)
    cluster.do(TOKEN.put(ApiToken("admin", bytes(32), ("admin",))))
    issuer = f"http://localhost:{free_ports(1)[0]}"
    roles = (OidcRole("dns*", ("records:write zone=example.org",)),)
    turn_on_oidc(cluster, KEYRING, Oidc(issuer, "quorumdns", roles, request_scope="openid profile"), SECRET)
    assert NODE is not None
    provider = subprocess.Popen(
        [NODE, "--input-type=module", "-e", PROVIDER],
        cwd=FOLDER,
        env={**os.environ, "ISSUER": issuer, "SECRET": SECRET},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )

    def log_in(server: ApiServer) -> None:
        with page_of(server, errors) as page:
            for user, text in (("bob", "bob has no role here"), ("alice", "Record editor")):
                page.context.clear_cookies()
                page.goto("/account")
                page.get_by_text("Log in with single sign-on").click()
                page.locator("[name=login]").fill(user)
                page.locator("[name=password]").fill("any")
                page.locator("[type=submit]").click()
                page.locator("[type=submit]").click()  # consent
                page.get_by_text(text).first.wait_for()
            page.goto("/login/oidc?confirm")  # the provider still knows alice, but must ask again
            page.locator("[name=login]").fill("alice")
            page.locator("[name=password]").fill("any")
            page.locator("[type=submit]").click()
            page.get_by_text("Confirmed for 5 minutes").wait_for()

    try:
        assert provider.stdout is not None
        assert provider.stdout.readline() == b"ready\n"
        run_in_thread(cluster, log_in)
    finally:
        provider.kill()
        provider.wait()
    assert list(cluster.state.users) == ["alice"]
    assert cluster.entries[-1].actor == "alice"
