from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.raft.single_core import Clock
from tests.raft.storage.stored_core import StoredCore, stored_core


@pytest.fixture(name="node")
def _node(tmp_path: Path, clock: Clock) -> Iterator[StoredCore]:
    with stored_core(tmp_path, clock) as node:
        yield node
