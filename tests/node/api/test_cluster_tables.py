"""Receivers and TSIG keys that the cluster holds: over the API, in the log and on each node."""

import base64
import hashlib
from typing import Any

import dns.message
import dns.tsig
import httpx
import msgspec
import pytest

from node.config.tsig import TsigSecret
from node.monitoring.context import Token
from node.notify.settings import ReceiverStatus, Webhook
from node.state import snapshot
from node.state.apply.notification_progress import RECEIVERS_MAX
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import RECEIVER, TSIG_KEY
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.command import encode
from node.state.model.command_types import SealedTable, Target
from node.state.model.secondary_types import SecondaryZone
from node.state.state import Accepted, Refused
from node.zone.dnssec.keys import NO_KEYRING, Keyring
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.api.forms import fields as form_fields
from tests.support.api.forms import hidden, send
from tests.support.api.tokens import bearer, digest_of
from tests.support.push.scripted_server import ScriptedServer, reply

SECRET = base64.b64encode(b"a TSIG secret that nobody knows!").decode()
KEY = {"secret": SECRET, "grant": ["**.dyn.example.org A"], "transfer": True}


def test_tsig_key(cluster: FakeCluster) -> None:
    """Every node uses it at once. The secret is nowhere else."""
    first = Node(cluster)
    second = Node(cluster)
    api = first.api(cluster)
    headers = {"Idempotency-Key": "one"}
    assert api.put("/v1/tsig/Dyn.", json=KEY, headers=headers).status_code == 200
    name = from_text("dyn")
    for node in (first, second):
        respond = node.dns.settings.respond
        assert respond.keys[name].secret == b"a TSIG secret that nobody knows!"
        assert respond.access.transfer_problem(name, "192.0.2.1") is None
        assert respond.access.update_problem(name, from_text("a.dyn.example.org"), A) is None
        assert node.pusher.settings.tsig == {"dyn": TsigSecret("hmac-sha256", SECRET)}
    listed = api.get("/v1/tsig")
    (row,) = listed.json()["items"]
    assert row["name"] == "dyn"
    assert row["grant"] == ["**.dyn.example.org A"]
    assert row["source"] == "cluster"
    seen = [
        listed.content,
        api.get("/v1/events").content,
        *map(encode, cluster.entries),
        *snapshot.dump(cluster.state),
    ]
    assert not any(secret in each for each in seen for secret in (SECRET.encode(), b"nobody knows"))
    cluster.do(TARGET.put(Target("far", "rfc2136", server="192.0.2.53:53", tsig="Dyn.")))
    assert api.call("DELETE", "/v1/tsig/dyn").status_code == 409
    cluster.do(TARGET.delete("far"))
    assert api.call("DELETE", "/v1/tsig/dyn").status_code == 200
    assert second.dns.settings.respond.keys == {}
    assert second.pusher.settings.tsig == {}


def test_powerdns_metadata_names_the_key_of_a_secondary_zone(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    server = "/api/v1/servers/localhost"
    path = f"{server}/zones/new.example./metadata/AXFR-MASTER-TSIG"
    body = {"metadata": ["key"]}
    api.call(
        "POST", f"{server}/zones", json={"name": "new.example.", "kind": "Slave", "masters": ["192.0.2.1"]}
    )
    assert "no TSIG key" in api.call("PUT", path, json=body).text
    assert api.call("POST", f"{server}/tsigkeys", json={"name": "key", "algorithm": "hmac-sha256"}).is_success
    assert "kind Slave" in api.call("PUT", path.replace("new.example", "example.org"), json=body).text
    assert api.call("PUT", path, json=body).is_success
    assert [row.spec.tsig for row in cluster.state.secondary_zones.values()] == ["key"]


def test_powerdns_tsigkeys(cluster: FakeCluster) -> None:
    """A generated secret is shown once and works. A new secret keeps the key's permissions."""
    node = Node(cluster)
    path = "/api/v1/servers/localhost/tsigkeys"
    api = node.api(cluster)
    secret = api.call("POST", path, json={"name": "new", "algorithm": "hmac-sha256"}).json()["key"]
    assert base64.b64decode(secret) == node.dns.settings.respond.keys[from_text("new")].secret
    assert api.get(f"{path}/new.").json()["key"] == ""
    assert not any(secret.encode() in encode(entry) for entry in cluster.entries)
    api.put("/v1/tsig/dyn", json=KEY)
    assert api.put(f"{path}/dyn.", json={"key": secret}).status_code == 200
    assert base64.b64decode(secret) == node.dns.settings.respond.keys[from_text("dyn")].secret
    rows = api.get("/v1/tsig").json()["items"]
    assert [(row["grant"], row["transfer"]) for row in rows] == [(KEY["grant"], True), ([], False)]
    zone = {"name": "far.test.", "kind": "Slave", "masters": ["192.0.2.1"], "slave_tsig_key_ids": ["new."]}
    assert zone.items() <= api.call("POST", "/api/v1/servers/localhost/zones", json=zone).json().items()
    assert "uses this key" in api.call("DELETE", f"{path}/new.").text


def test_log_has_no_digest_of_secrets(cluster: FakeCluster) -> None:
    """It could be guessed. This also applies to a batch."""
    api = Node(cluster).api(cluster)
    for secret in (SECRET, SECRET[:8]):
        operation = {"method": "PUT", "path": "/v1/tsig/dyn", "body": {"secret": secret}}
        headers = {"Idempotency-Key": secret[:8] + str(len(secret))}
        sent = api.call("POST", "/v1/batch", json={"operations": [operation]}, headers=headers)
        assert sent.status_code == 200
    first, second = (each.request_id for each in cluster.entries[-2:])
    assert first is not None
    assert second is not None
    assert first.digest == second.digest


def test_only_administrators_change_tsig_keys(cluster: FakeCluster) -> None:
    tokens = (Token("ci", hashlib.sha256(b"qdns_ci").hexdigest(), ("write",)),)
    api = Node(cluster).api(cluster, tokens=tokens)
    assert api.put("/v1/tsig/dyn", json=KEY, headers={"Authorization": "Bearer qdns_ci"}).status_code == 403


@pytest.mark.parametrize(
    ("changes", "pointer"),
    [
        ({"secret": "no base64!"}, "/secret"),
        ({"grant": ["a..b A"]}, "/grant/0"),
        ({"algorithm": "md5"}, "/algorithm"),
    ],
)
def test_invalid_tsig_key(cluster: FakeCluster, changes: dict[str, Any], pointer: str) -> None:
    refused = Node(cluster).api(cluster).put("/v1/tsig/dyn", json=KEY | changes)
    assert refused.status_code == 422
    assert refused.json()["errors"][0]["pointer"] == pointer
    assert "no base64!" not in refused.text


def test_receiver(cluster: FakeCluster) -> None:
    """Nobody can read its secrets back, and the API cannot make the nodes run a program."""
    node = Node(cluster)
    api = node.api(
        cluster, notifier__status=lambda: [ReceiverStatus("ops", "webhook", "hooks.example.net", None)]
    )
    hook = {
        "type": "webhook",
        "url": "https://hooks.example.net/hidden",
        "secret": "hidden",
        "severity": "critical",
    }
    assert api.put("/v1/notify/ops", json=hook).status_code == 200
    (receiver,) = node.notifier.settings.receivers.values()
    assert receiver.channel == Webhook("https://hooks.example.net/hidden", b"hidden")
    assert receiver.subscription.severity == "critical"
    listed = api.get("/v1/notify")
    events = api.get("/v1/events")
    assert listed.json()["items"][0]["source"] == "cluster"
    assert (
        events.json()["items"][-1]["text"]
        == "webhook hooks.example.net (lowest severity: critical; services: all; events: *)"
    )
    seen = [listed.content, events.content, *map(encode, cluster.entries), *snapshot.dump(cluster.state)]
    assert not any(b"hidden" in each for each in seen)
    for changes, pointer in (
        ({"type": "script", "argv": ["/bin/sh"]}, "/type"),
        ({"type": "mail"}, ""),
        ({"url": "ftp://x"}, "/url"),
        ({"events": ["no.such"]}, "/events/0"),
    ):
        refused = api.put("/v1/notify/other", json=hook | changes)
        assert refused.status_code == 422
        assert refused.json()["errors"][0]["pointer"] == pointer
        assert "hidden" not in refused.text
    assert api.call("DELETE", "/v1/notify/ops").status_code == 200
    assert node.notifier.settings.receivers == {}


def test_number_of_receivers_is_limited(cluster: FakeCluster) -> None:
    """Else they would push the progress of each other out of the State without end."""
    for number in range(RECEIVERS_MAX):
        cluster.do(RECEIVER.put(SealedTable("receiver", f"r{number}", b"x")))
    cluster.do(RECEIVER.put(SealedTable("receiver", "r0", b"y")))
    assert cluster.state.sealed_receivers["r0"].spec.sealed == b"y"
    assert isinstance(cluster.do(RECEIVER.put(SealedTable("receiver", "more", b"x"))), Refused)
    assert isinstance(cluster.do(TSIG_KEY.put(SealedTable("tsig", "more", b"x"))), Accepted)


def test_push_target(cluster: FakeCluster) -> None:
    """Its token goes to its own URL only: who changes the URL has to know the token."""
    node = Node(cluster)
    api = node.api(cluster)
    target = {"type": "powerdns", "url": "https://ns.test", "token": "hidden", "zones": ["example.org"]}
    assert api.put("/v1/push/far", json=target, headers={"If-None-Match": "*"}).status_code == 200
    assert api.put("/v1/push/far", json=target, headers={"If-None-Match": "*"}).status_code == 412
    tokens = {("far", "powerdns", "https://ns.test"): "hidden"}
    assert node.pusher.settings.tokens == tokens
    without_token = {**target, "token": None, "records": "all"}
    assert api.put("/v1/push/far", json=without_token).status_code == 200
    assert node.pusher.settings.tokens == tokens
    refused = api.put("/v1/push/far", json={**without_token, "url": "https://evil.test"})
    assert refused.status_code == 422
    assert refused.json()["errors"][0]["pointer"] == "/token"
    moved = msgspec.structs.replace(cluster.state.targets["far"].spec, url="https://evil.test")
    cluster.do(TARGET.put(moved))  # as qdns apply does
    assert node.pusher.settings.tokens == {}
    assert ("push", "far") in node.tables.unreadable
    assert not any(b"hidden" in each for each in (*map(encode, cluster.entries), *snapshot.dump(cluster.state)))
    assert Node(cluster, tokens=tokens).api(cluster).put("/v1/push/far", json=target).status_code == 409
    assert api.call("DELETE", "/v1/push/far").status_code == 200
    assert (
        len(cluster.state.push_tokens) + len(cluster.state.sealed_receivers) + len(cluster.state.tsig_keys) == 0
    )


def test_push_target_needs_a_token_only_if_its_type_has_one(cluster: FakeCluster) -> None:
    cluster.do(SEED)
    api = Node(cluster).api(cluster)
    knot = {"type": "rfc2136", "server": "127.0.0.1:5301", "zones": ["example.org"]}
    assert api.put("/v1/push/knot", json=knot).status_code == 200
    powerdns = {"type": "powerdns", "url": "https://ns.test", "zones": ["example.org"]}
    assert api.put("/v1/push/far", json=powerdns).status_code == 422


def test_pages(cluster: FakeCluster) -> None:
    """They do the same as the command line. A page shows the secret of a new TSIG key once, and no other secret."""
    cluster.do(SEED)
    node = Node(cluster)
    api = node.api(cluster)
    created = send(
        api,
        "/settings/tsig",
        action="add",
        name="xfr",
        transfer="on",
        grant="**.example.org A\n*.test TXT",
    )
    (key,) = node.pusher.settings.tsig.values()
    assert created.status_code == 200
    assert key.secret in created.text
    listed = api.get("/settings/tsig").text
    assert "**.example.org A" in listed
    assert key.secret not in listed
    hook = {"action": "add", "service": "webhook", "name": "ops", "url": "https://hooks.test/hidden"}
    assert send(api, "/settings/notifications", **hook).status_code == 303
    again = send(api, "/settings/notifications", **hook)
    assert again.status_code == 412
    assert "hooks.test/hidden" not in again.text
    mail = {
        "action": "add",
        "service": "mail",
        "name": "night",
        "server": "mx.test",
        "sender": "a@b.test",
        "to": "nobody",
    }
    refused = send(api, "/settings/notifications", **mail)
    assert refused.status_code == 422
    assert "is not a mail address" in refused.text
    assert '"nobody"' in refused.text
    target = {
        "action": "add",
        "type": "desec",
        "name": "far",
        "token": "hidden",
        "zones": "example.org example.net",
    }
    send(api, "/settings/push", **target)
    assert len(cluster.state.targets["far"].spec.zones) == 2
    for path, name in (
        ("/settings/push", "far"),
        ("/settings/notifications", "ops"),
        ("/settings/tsig", "xfr"),
    ):
        send(api, path, action="delete", name=name)
    assert (
        len(cluster.state.push_tokens) + len(cluster.state.sealed_receivers) + len(cluster.state.tsig_keys) == 0
    )


@pytest.mark.parametrize(
    ("path", "added", "changed"),
    [
        (
            "/settings/notifications",
            {"service": "webhook", "url": "https://hooks.test/s3cret"},
            {"service": "webhook", "severity": "info"},
        ),
        (
            "/settings/push",
            {"type": "desec", "zones": "a.test", "token": "s3cret"},
            {"type": "gandi", "zones": "a.test", "token": "s3cret2"},
        ),
    ],
)
def test_undo_restores_secrets(
    cluster: FakeCluster, path: str, added: dict[str, str], changed: dict[str, str]
) -> None:
    """No page shows them."""
    node = Node(cluster)
    api = node.api(cluster)
    history = []
    for action, given in (("add", added), ("change", changed), ("delete", {})):
        before = (node.notifier.settings, node.pusher.settings)
        assert send(api, path, action=action, name="ops", **given).status_code == 303
        assert "s3cret" not in api.get(f"{path}?edit=ops").text
        assert before != (node.notifier.settings, node.pusher.settings)
        history.append((cluster.state.index, before))
    for index, before in reversed(history):
        assert send(api, f"/undo/{index}").status_code == 303
        assert before == (node.notifier.settings, node.pusher.settings)
    assert not any(b"s3cret" in each for each in (api.get("/v1/audit").content, *snapshot.dump(cluster.state)))


def test_former_tsig_keys_are_gone(cluster: FakeCluster) -> None:
    node = Node(cluster)
    api = node.api(cluster)
    undo = f"/undo/{api.put('/v1/tsig/dyn', json=KEY).json()['index']}"
    assert api.call("POST", undo, data=hidden(api.get(undo))).status_code == 303
    assert node.pusher.settings.tsig == {}
    api.put("/v1/tsig/dyn", json=KEY)
    sealed = cluster.state.tsig_keys["dyn"].spec.sealed
    saved = send(api, "/settings/tsig", action="change", name="dyn")
    assert not api.get("/v1/tsig/dyn").json()["transfer"]
    assert "/undo/" not in api.get(saved.headers["location"]).text
    assert node.pusher.settings.tsig == {"dyn": TsigSecret("hmac-sha256", SECRET)}
    send(api, "/settings/tsig", action="delete", name="dyn")
    assert not any(sealed in each for each in snapshot.dump(cluster.state))


def test_the_file_has_priority(cluster: FakeCluster) -> None:
    own = TsigSecret("hmac-sha256", "")
    node = Node(cluster, tsig={"dyn": own})
    refused = node.api(cluster).put("/v1/tsig/dyn", json=KEY)
    assert refused.status_code == 409
    assert "in the configuration file" in refused.json()["detail"]
    assert Node(cluster).api(cluster).put("/v1/tsig/dyn", json=KEY).status_code == 200
    assert node.pusher.settings.tsig["dyn"] == own


def test_node_without_the_secret(cluster: FakeCluster) -> None:
    """It continues without the key and says so."""
    assert Node(cluster).api(cluster).put("/v1/tsig/dyn", json=KEY).status_code == 200
    for keyring, reason in ((Keyring(b"1" * 32), "differs from that"), (NO_KEYRING, "is missing")):
        node = Node(cluster, keyring)
        api = node.api(cluster)
        assert node.pusher.settings.tsig == {}
        assert reason in api.get("/v1/tsig").json()["items"][0]["problem"]
        problems = [each["text"] for each in api.get("/v1/status").json()["problems"]]
        assert any(text.startswith("ns1 cannot use the TSIG key dyn: [encryption] secret") for text in problems)
    assert api.put("/v1/tsig/other", json=KEY).status_code == 409


def test_undo_keeps_a_target_with_its_later_token(cluster: FakeCluster) -> None:
    """A token works only with its own URL."""
    node = Node(cluster)
    api = node.api(cluster)
    for host, token in ("a1", "b2", "b3"):
        target = {"type": "powerdns", "url": f"https://{host}.test", "token": token, "zones": ["example.org"]}
        api.put("/v1/push/far", json=target)
    undone = api.call("POST", f"/v1/audit/{cluster.state.index - 1}/undo", json={})
    assert undone.status_code == 409
    assert list(node.pusher.settings.tokens.values()) == ["3"]


@pytest.mark.parametrize(("secret", "text"), [(SECRET, "accepts the key"), ("c2VjcmV0", "a different secret")])
def test_tsig_key_is_tested_with_its_servers(cluster: FakeCluster, secret: str, text: str) -> None:
    api = Node(cluster).api(cluster)
    assert api.call("POST", "/v1/tsig/dyn/test").status_code == 404
    api.put("/v1/tsig/dyn", json=KEY)
    assert "no push target or secondary zone" in send(api, "/settings/tsig", action="test", name="dyn").text
    form = form_fields(api.get("/settings/tsig"), action="test", name="dyn")

    def signed(wire: bytes, _transport: str) -> bytes:
        response = dns.message.make_response(dns.message.from_wire(wire, dns.tsig.Key("dyn", SECRET)))
        response.use_tsig(dns.tsig.Key("dyn", secret))
        return response.to_wire()

    async def ask(client: httpx.AsyncClient) -> None:
        async with (
            ScriptedServer(signed).running() as target,
            ScriptedServer(lambda wire, _: reply(wire)).running() as primary,
        ):
            cluster.do(TARGET.put(Target("far", "rfc2136", target, tsig="Dyn.")))
            cluster.do(TARGET.put(Target("other", "rfc2136", "127.0.0.1:1", tsig="other")))
            cluster.do(SECONDARY_ZONE.put(SecondaryZone(from_text("new.test"), (primary,), "dyn")))
            rows = (await client.post("/v1/tsig/Dyn./test")).json()["servers"]
            assert {each["server"]: each["ok"] for each in rows} == {target: secret == SECRET, primary: False}
            page = (await client.post("/settings/tsig", data=form)).text
            assert text in page
            assert "without a signature" in page

    api.run(ask)


def test_undo_of_a_batch_names_the_key_that_stays(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    api.put("/v1/tsig/old", json=KEY)
    operations = [{"method": "PUT", "path": f"/v1/tsig/{name}", "body": KEY} for name in ("old", "new")]
    index = api.call("POST", "/v1/batch", json={"operations": operations}).json()["index"]
    changes = api.get(f"/v1/audit/{index}/undo").json()["changes"]
    assert {each["name"]: each["change"] for each in changes} == {"new": "removed", "old": "left"}


def test_patch_confirms_no_guess_of_a_secret(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    mail = {"type": "mail", "server": "mail.test:587", "sender": "a@mail.test", "to": ["b@mail.test"]}
    api.put("/v1/notify/ops", json=mail | {"user": "ops", "password": "right"}).raise_for_status()
    right, wrong = (
        api.call("PATCH", "/v1/notify/ops?dry_run=true", json={"password": guess}).json()
        for guess in ("right", "wrong")
    )
    assert right["changed"] == wrong["changed"]
    assert "password again" in api.call("PATCH", "/v1/notify/ops", json={"server": "thief.test:587"}).text
    assert not api.call("PATCH", "/v1/notify/ops", json={"user": "ops"}).json()["changed"]


def test_patch_keeps_the_signing_secret_from_another_url(cluster: FakeCluster) -> None:
    """Whoever gets signed webhooks can send them on to the real receiver."""
    api = Node(cluster).api(cluster)
    path = "/v1/notify/ops"
    api.put(path, json={"type": "webhook", "url": "https://hook.test", "secret": SECRET}).raise_for_status()
    assert "secret again" in api.call("PATCH", path, json={"url": "https://thief.test"}).text
    assert api.call("PATCH", path, json={"url": "https://new.test", "secret": SECRET}).json()["changed"]


@pytest.mark.parametrize("kind", ["tsig", "tokens"])
def test_patch_on_a_node_that_is_behind_keeps_the_new_secret(cluster: FakeCluster, kind: str) -> None:
    """The client has read the version with the new secret from another node."""
    api = Node(cluster).api(cluster, tokens=(Token("root", digest_of("qdns_admin_1"), ("admin",)),))
    if kind == "tsig":
        first = KEY
        second = KEY | {"secret": "bmV3"}
        change = {"transfer": False}
    else:
        first, second = ({"sha256": digit * 64, "scopes": ["admin"]} for digit in "12")
        change = {"scopes": ["read"]}
    path = f"/v1/{kind}/ci"
    headers = bearer("qdns_admin_1")
    api.put(path, json=first, headers=headers).raise_for_status()
    behind = cluster.state
    api.put(path, json=second, headers=headers).raise_for_status()
    current = cluster.state
    rotation = cluster.entries[-1].command
    cluster.state, cluster.before = behind, lambda: cluster.do(rotation)
    patched = api.call("PATCH", path, json=change, headers=headers | {"If-Match": f'"{current.index}"'})
    assert patched.status_code == 412, patched.text


HOOK = {"type": "webhook", "url": "https://hook.test"}
MAIL = {"type": "mail", "server": "mail.test:587", "sender": "dns@example.org", "to": ["ops@example.org"]}


@pytest.mark.parametrize(
    ("table", "changes"),
    [
        (HOOK, {"url": "https://new.test"}),
        (MAIL, {"server": "new.test:587"}),
    ],
    ids=["URL", "server"],
)
def test_patch_of_a_receiver_without_a_secret(
    cluster: FakeCluster, table: dict[str, Any], changes: dict[str, Any]
) -> None:
    api = Node(cluster).api(cluster)
    api.put("/v1/notify/ops", json=table).raise_for_status()
    assert api.call("PATCH", "/v1/notify/ops", json=changes).json()["changed"]


def test_patch_with_null_restores_the_default(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    api.put("/v1/tsig/ci", json=KEY | {"transfer": True}).raise_for_status()
    assert "transfer" in cluster.state.tsig_keys["ci"].spec.about
    api.call("PATCH", "/v1/tsig/ci", json={"transfer": None}).raise_for_status()
    assert "transfer" not in cluster.state.tsig_keys["ci"].spec.about


def test_removed_signing_secret_is_not_asked_for_again(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    api.put("/v1/notify/ops", json=HOOK | {"secret": SECRET}).raise_for_status()
    api.call("PATCH", "/v1/notify/ops", json={"secret": None}).raise_for_status()
    assert api.call("PATCH", "/v1/notify/ops", json={"url": "https://new.test"}).status_code == 200
