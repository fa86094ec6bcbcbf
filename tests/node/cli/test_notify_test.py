"""``qdns notify test`` with a receiver that is slow to fail."""

import asyncio
from unittest.mock import AsyncMock

import httpx
import pytest

from node.api.server import ApiServer
from node.cli import session
from node.cli.errors import ExitCode
from node.cli.first_results import TEST_TIMEOUT_S
from node.notify import chat, mail, program, webhook
from node.state.notification import NotificationError
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import serve as serve_api
from tests.support.cli.results import Qdns


def test_command_outlasts_the_timeout_of_other_requests(
    qdns: Qdns, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(session, "TIMEOUT_S", 0.05)

    async def wait_for_silent_server(*_: object) -> None:
        try:
            await asyncio.wait_for(asyncio.Event().wait(), 10 * session.TIMEOUT_S)
        except TimeoutError:
            raise NotificationError("the mail server did not respond in time") from None

    async def work(server: ApiServer, _: httpx.AsyncClient) -> str:
        result = await asyncio.to_thread(
            qdns, "notify", "test", "ops", "--api", f"http://{server.addresses[0]}"
        )
        assert result.code == ExitCode.UNREACHABLE
        return result.err

    send_test = AsyncMock(side_effect=wait_for_silent_server)
    error = serve_api(cluster, work, limit_s=60, notifier__test=send_test)
    assert "the mail server did not respond in time" in error
    assert send_test.call_count == 1


@pytest.mark.parametrize(
    "deadline_s", [chat.TIMEOUT_S, mail.DEADLINE_S, program.DEADLINE_S, webhook.DEADLINE_S]
)
def test_receiver_times_out_before_the_command(deadline_s: float) -> None:
    assert 2 * deadline_s < TEST_TIMEOUT_S
