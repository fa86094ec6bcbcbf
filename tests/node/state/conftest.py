"""Fixtures for the tests of the state machine."""

from collections.abc import Callable

import pytest

from tests.support.state.machine import Cluster, seeded


@pytest.fixture(name="cluster")
def _cluster() -> Cluster:
    return seeded()


@pytest.fixture(name="new_cluster")
def _new_cluster() -> Callable[[], Cluster]:
    return Cluster
