"""``qdns notify`` and ``qdns doctor`` show what the filters of receivers drop."""

import asyncio
import json
from unittest.mock import AsyncMock, Mock

import httpx
import pytest

from node.api.server import ApiServer
from node.notify.notifier import Notifier
from node.notify.settings import NotifierSettings, Receiver, Subscription, Webhook
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import serve as serve_api
from tests.support.cli.results import Qdns

CUSTOMER = Subscription(services=("*.example.org",))


def run(qdns: Qdns, cluster: FakeCluster, line: str, *subscriptions: Subscription) -> str:
    """Return the output of a command on a node with the receivers hook0, hook1 and so on."""
    receivers = {
        f"hook{number}": Receiver(f"hook{number}", Webhook("https://hooks.test/"), subscription)
        for number, subscription in enumerate(subscriptions)
    }
    notifier = Notifier(
        "ns1", lambda: cluster.state, Mock(), Mock(), Mock(), NotifierSettings("test", receivers)
    )

    async def work(server: ApiServer, _: httpx.AsyncClient) -> str:
        result = await asyncio.to_thread(qdns, *line.split(), "--api", f"http://{server.addresses[0]}")
        return result.out

    send_test = AsyncMock(return_value="HTTP 204")
    return str(serve_api(cluster, work, limit_s=60, notifier__status=notifier.status, notifier__test=send_test))


@pytest.mark.parametrize("verb", ["show", "show --json", "test", "test --json"])
def test_filters_are_shown(qdns: Qdns, cluster: FakeCluster, verb: str) -> None:
    subscription = Subscription(("service.*",), ("*.example.org",), "critical")
    output = run(qdns, cluster, f"notify {verb} hook0", subscription)
    assert "service.*" in output
    assert "*.example.org" in output
    assert "critical" in output


@pytest.mark.parametrize(
    ("subscriptions", "verdicts"),
    [
        ([], []),
        ([CUSTOMER], ["warning"]),
        ([Subscription(services=("*",))], ["ok"]),
        ([Subscription(events=("endpoint.*",))], ["warning"]),
        ([CUSTOMER, Subscription(events=("quorum.*",), severity="critical")], ["ok"]),
    ],
)
def test_doctor_warns_if_nobody_hears_of_a_lost_quorum(
    qdns: Qdns, cluster: FakeCluster, subscriptions: list[Subscription], verdicts: list[str]
) -> None:
    rows = json.loads(run(qdns, cluster, "doctor --json", *subscriptions))
    assert [row["verdict"] for row in rows if row["subject"] == "receivers"] == verdicts
