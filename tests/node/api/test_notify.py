"""Who is told of events, over HTTP."""

import pytest

from node.notify.settings import NotifierSettings, ReceiverStatus, Subscription
from node.state.notification import NotificationError
from node.state.state import ReceiverProgress
from tests.support.api.fake_cluster import Api, FakeCluster

ROWS = (
    ReceiverStatus(
        "mail", "mail", "ops@example.net", ReceiverProgress(7, 9, failures=2, node="ns2", detail="HTTP 503")
    ),
    ReceiverStatus("new", "script", "/bin/page", None),
    ReceiverStatus(
        "ops", "webhook", "hooks.example.net", ReceiverProgress(7, 9, at_ms=1_700_000_000_000, delivered=3)
    ),
)


def test_receiver_without_a_delivery_is_not_called_ok(cluster: FakeCluster) -> None:
    rows = (ReceiverStatus("ops", "webhook", "hooks.example.net", ReceiverProgress(7, 9)),)
    reply = Api(cluster, notifier__status=lambda: rows).get("/v1/notify").json()
    assert [row["state"] for row in reply["items"]] == ["unused"]


@pytest.mark.parametrize("detail", ["an alert was dropped: HTTP 400", "an alert missed some recipients: bob"])
def test_lost_alert_is_shown(cluster: FakeCluster, detail: str) -> None:
    rows = (ReceiverStatus("ops", "mail", "bob", ReceiverProgress(7, 9, detail=detail, delivered=1)),)
    api = Api(cluster, notifier__status=lambda: rows)
    assert api.get("/v1/notify").json()["items"][0]["state"] == "alert_lost"
    assert detail in api.get("/settings/notifications").text
    (problem,) = (row for row in api.get("/v1/status").json()["problems"] if row["subject"] == "ops")
    assert problem["severity"] == "note"
    assert detail in problem["text"]


def test_list_receivers(cluster: FakeCluster) -> None:
    """Each with how it is, none with a URL."""
    reply = Api(cluster, notifier__status=lambda: ROWS).get("/v1/notify").json()
    assert [row["state"] for row in reply["items"]] == ["failing", "new", "ok"]
    assert {"failures": 2, "node": "ns2", "detail": "HTTP 503"}.items() <= reply["items"][0].items()
    assert reply["items"][2]["delivered"] == 3
    assert reply["items"][2]["last_at"] == "2023-11-14T22:13:20.000Z"


def test_notification(cluster: FakeCluster) -> None:
    """By the node that is asked; a receiver that refuses it is no bug of ours."""

    async def try_it(name: str, text: str) -> str | None:
        assert text == "Test notification from ns1"
        if name == "mail":
            raise NotificationError("the mail server said 550")
        return "HTTP 204" if name == "ops" else None

    api = Api(cluster, notifier__test=try_it)
    taken = api.call("POST", "/v1/notify/ops/test")
    assert taken.status_code == 200
    assert taken.json()["detail"] == "HTTP 204"
    assert taken.json()["node"] == "ns1"
    refused = api.call("POST", "/v1/notify/mail/test")
    assert refused.status_code == 502
    assert refused.json()["detail"] == "mail rejected the test notification: the mail server said 550"
    missing = api.call("POST", "/v1/notify/nobody/test")
    assert missing.status_code == 404
    assert missing.json()["hint"] == "qdns notify list"


def test_receiver_of_the_file_with_an_unreadable_secret_is_listed(cluster: FakeCluster) -> None:
    settings = NotifierSettings("test", unreadable={"ops": "the secret file:/hook is empty"})
    (row,) = Api(cluster, notifier__settings=settings).get("/v1/notify").json()["items"]
    assert {"name": "ops", "state": "unreadable", "source": "file"}.items() <= row.items()


def test_notification_names_the_unreadable_secret_of_a_receiver_in_the_file(cluster: FakeCluster) -> None:
    settings = NotifierSettings("test", unreadable={"ops": "the secret file:/hook is empty"})
    reply = Api(cluster, notifier__settings=settings).call("POST", "/v1/notify/ops/test")
    assert reply.status_code == 502
    assert reply.json()["detail"] == "ns1 cannot use the receiver ops: the secret file:/hook is empty"


def test_notification_names_the_unreadable_secret_of_a_receiver_in_the_cluster(cluster: FakeCluster) -> None:
    api = Api(cluster, tables__unreadable={("receiver", "ops"): "no secret", ("tsig", "key"): "no secret"})
    assert (
        api.call("POST", "/v1/notify/ops/test").json()["detail"] == "ns1 cannot use the receiver ops: no secret"
    )
    assert api.call("POST", "/v1/notify/key/test").json()["detail"] == "there is no receiver key"


def test_dashboard_lists_the_filters(cluster: FakeCluster) -> None:
    filtered = ReceiverStatus("ops", "webhook", "hooks.test", None, Subscription(("service.*",), ("www.*",)))
    page = Api(cluster, notifier__status=lambda: (filtered,)).get("/settings/notifications").text
    assert "Only services: www.*" in page
    assert "Only events: service.*" in page


def test_untried_receiver_is_not_called_working(cluster: FakeCluster) -> None:
    untried = ReceiverStatus("ops", "webhook", "hooks.example.net", ReceiverProgress(7, 9))
    page = Api(cluster, notifier__status=lambda: (untried,)).get("/settings/notifications").text
    assert "No alerts sent yet" in page
    assert "Working" in Api(cluster, notifier__status=lambda: ROWS).get("/settings/notifications").text
