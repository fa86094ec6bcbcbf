"""Fixture for tests that read the answer table."""

import pytest

from node.dns.worker import native


@pytest.fixture
def reader() -> None:
    """Skip the test without the compiled reader."""
    if native.load_library() is None:
        pytest.skip("the compiled reader was not built: there is no C compiler")
