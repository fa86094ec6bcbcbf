"""``qdns tsig``."""

from pathlib import Path

import pytest

from node.cli.commands.tsig import _read_clause
from node.cli.errors import Failure
from tests.support.cli.results import Qdns


def test_key_file_of_bind_gives_algorithm_and_secret() -> None:
    text = 'key "Hidden" {\n\talgorithm hmac-sha512;\n\tsecret "ab//cdef";\n};'
    assert _read_clause(text, Path("key"), "hidden.") == ("hmac-sha512", "ab//cdef")
    with pytest.raises(Failure, match="is called Hidden, not other"):
        _read_clause(text, Path("key"), "other")


def test_algorithm_that_contradicts_the_key_file(qdns: Qdns) -> None:
    Path("key").write_text('key "hidden" { algorithm hmac-sha512; secret "ab//cdef"; };')
    result = qdns("tsig", "create", "hidden", "--secret-file", "key", "--algorithm", "hmac-sha256")
    assert result.code == 2
    assert "has the algorithm hmac-sha512, not hmac-sha256" in result.err
