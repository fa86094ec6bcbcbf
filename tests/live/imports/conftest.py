"""One node for the imports of a module."""

from collections.abc import Iterator

import pytest

from tests.support.process import Process

DNS = '[dns]\nlisten = ["127.0.0.1:{port}"]\nrate_limit = false\n'


@pytest.fixture(name="node", scope="module")
def _node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Process]:
    with Process(tmp_path_factory.mktemp("node"), DNS) as node:
        yield node
