"""The dashboard's form for each notification service."""

from typing import Any

import pytest

from node.dashboard.receiver_forms import RECEIVER_FORMS
from node.notify import chat
from node.notify.settings import Chat, Mail, ReceiverStatus, Webhook
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.forms import send

PATH = "/settings/notifications"
TEAMS = "https://prod-1.westus.logic.azure.com:443/workflows/abc/triggers/manual/paths/invoke?api-version=1&sig=s3cret"
MAIL = {
    "service": "mail",
    "name": "ops",
    "server": "mx.test",
    "sender": "a@b.test",
    "to": "c@b.test",
    "tls": "starttls",
}


@pytest.mark.parametrize(
    ("service", "typed", "parsed"),
    [
        ("slack", {"url": "https://hooks.slack.com/services/T1/B2/s3cret"}, {"token_c": "s3cret"}),
        ("discord", {"url": "https://discord.com/api/webhooks/12/s3cret"}, {"webhook_token": "s3cret"}),
        (
            "telegram",
            {"token": "123:s3cret", "chat": "-100"},
            {"bot_token": "123:s3cret", "targets": [(-100, None)]},
        ),
        ("teams", {"url": TEAMS}, {"signature": "s3cret"}),
        ("ntfy", {"secret": "s3cret"}, {"host": "ntfy.sh", "secure": True, "topics": ["s3cret"]}),
        (
            "ntfy",
            {"secret": "dns", "server": "http://ntfy:81/", "token": "s3cret"},
            {"host": "ntfy", "port": 81, "token": "s3cret", "topics": ["dns"]},
        ),
        ("pushover", {"secret": "user1", "token": "s3cret"}, {"user_key": "user1", "token": "s3cret"}),
        ("pagerduty", {"secret": "s3cret", "region": "eu"}, {"integration_key": "s3cret", "region_name": "eu"}),
        ("chat", {"url": "gotifys://gotify.test/s3cret"}, {"token": "s3cret"}),
    ],
)
def test_apprise_reads_what_was_typed(
    cluster: FakeCluster, service: str, typed: dict[str, str], parsed: dict[str, Any]
) -> None:
    node = Node(cluster)
    api = node.api(cluster)
    assert send(api, PATH, action="add", service=service, name="ops", **typed).status_code == 303
    assert send(api, PATH, action="change", service=service, name="ops", severity="info").status_code == 303
    receiver = node.notifier.settings.receivers["ops"]
    assert receiver.subscription.severity == "info"
    assert isinstance(receiver.channel, Chat)
    plugin = chat._library().Apprise.instantiate(receiver.channel.url)
    assert {name: getattr(plugin, name) for name in parsed} == parsed
    status = ReceiverStatus("ops", "chat", receiver.address, None)
    editor = node.api(cluster, notifier__status=lambda: (status,)).get(f"{PATH}?edit=ops").text
    assert f'name="service" value="{service}"' in editor
    assert "s3cret" not in editor


@pytest.mark.parametrize("service", RECEIVER_FORMS)
def test_refused_form_shows_no_secret(cluster: FakeCluster, service: str) -> None:
    typed = {field.name: "s3cret ?" for field in RECEIVER_FORMS[service].fields if field.is_secret}
    refused = send(Node(cluster).api(cluster), PATH, action="add", service=service, name="ops", **typed)
    assert refused.status_code == 422
    assert 'value="ops"' in refused.text
    assert 'role="alert"' in refused.text
    assert "s3cret" not in refused.text


def test_mail_password_goes_to_no_other_server(cluster: FakeCluster) -> None:
    node = Node(cluster)
    api = node.api(cluster)
    login = {"user": "dns", "password": ""}
    send(api, PATH, action="add", **MAIL, user="dns", password="s3cret")
    assert send(api, PATH, action="change", **MAIL | login | {"to": "d@b.test"}).status_code == 303
    expected = Mail("mx.test", 587, "starttls", "a@b.test", ("d@b.test",), "dns", "s3cret")
    assert node.notifier.settings.receivers["ops"].channel == expected
    moved = send(api, PATH, action="change", **MAIL | login | {"server": "thief.test"})
    assert "enter the password again" in moved.text
    send(api, PATH, action="change", **MAIL, user="")
    expected = Mail("mx.test", 587, "starttls", "a@b.test", ("c@b.test",))
    assert node.notifier.settings.receivers["ops"].channel == expected


def test_signing_secret_stays_until_it_is_removed(cluster: FakeCluster) -> None:
    node = Node(cluster)
    api = node.api(cluster)
    hook = {"service": "webhook", "name": "ops"}
    send(api, PATH, action="add", **hook, url="https://a.test/", secret="s3cret")
    assert send(api, PATH, action="change", **hook, url="https://b.test/", secret="").status_code == 422
    assert send(api, PATH, action="change", **hook, url="", secret="", severity="info").status_code == 303
    assert node.notifier.settings.receivers["ops"].channel == Webhook("https://a.test/", b"s3cret")
    send(api, PATH, action="change", **hook, url="https://b.test/", unsigned="on")
    assert node.notifier.settings.receivers["ops"].channel == Webhook("https://b.test/")


def test_form_preselects_incidents(cluster: FakeCluster) -> None:
    assert '<option value="incidents" selected>' in Node(cluster).api(cluster).get(f"{PATH}?new=webhook").text


def test_patterns_do_not_change_the_alerts_that_the_form_shows(cluster: FakeCluster) -> None:
    node = Node(cluster)
    api = node.api(cluster)
    send(api, PATH, action="add", **MAIL)
    send(api, PATH, action="change", **MAIL, alerts="incidents", events="service.*")
    assert node.notifier.settings.receivers["ops"].subscription.alerts == "incidents"
