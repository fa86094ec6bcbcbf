"""Fixtures for the tests of the API."""

import pytest

from node.api.waiting import all_servers
from tests.support.api.fixtures import _api, _cluster

__all__ = ["_api", "_cluster"]


@pytest.fixture(autouse=True)
def _one_round_of_confirmations(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a request that waits for all servers ask them only once.

    Nothing pushes to the target of ``SEED``, so the request would otherwise wait until its timeout.
    """
    monkeypatch.setattr(all_servers, "WAIT_S", 0.0)
    monkeypatch.setattr(all_servers, "_ROUND_S", 30.0)
