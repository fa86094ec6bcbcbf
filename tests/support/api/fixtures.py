"""Fixtures for tests that use the API. The ``conftest.py`` of each such folder imports them."""

import pytest

from tests.support.api.fake_cluster import SEED, Api, FakeCluster


@pytest.fixture(name="cluster")
def _cluster() -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(SEED)
    return cluster


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    return Api(cluster)
