"""Fixtures for the tests of the state machine."""

from collections.abc import Callable

import pytest

from tests.support.state.machine import MemoryCluster, seeded


@pytest.fixture(name="cluster")
def _cluster() -> MemoryCluster:
    return seeded()


@pytest.fixture(name="new_cluster")
def _new_cluster() -> Callable[[], MemoryCluster]:
    return MemoryCluster
