"""``qdns tsig``."""

from pathlib import Path

import pytest

from node.cli.commands.tsig import _read_clause
from node.cli.errors import Failure


def test_key_file_of_bind_gives_algorithm_and_secret() -> None:
    text = 'key "Hidden" {\n\talgorithm hmac-sha512;\n\tsecret "ab//cdef";\n};'
    assert ("hmac-sha512", "ab//cdef") == _read_clause(text, Path("key"), "hidden.")
    with pytest.raises(Failure, match="is called Hidden, not other"):
        _read_clause(text, Path("key"), "other")
