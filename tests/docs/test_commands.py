"""The documentation uses only existing commands and options, and valid configurations."""

from pathlib import Path

import pytest
import tomli

from node.config.schema import Root
from tests.support.command_lines import understood
from tests.support.documents import PAGES, blocks, qdns_lines, words_of


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.name))
def test_commands(page: Path) -> None:
    """Whoever types what stands there is understood."""
    found = {line: understood(words_of(line)) for line in qdns_lines(page)}
    assert {line: problem for line, problem in found.items() if problem} == {}


def test_the_check_sees_faults() -> None:
    """A command or an option that there is not would be told."""
    assert "statu" in understood(["statu"])
    assert "no option --fast" in understood(["record", "set", "a", "A", "1", "--fast"])
    assert understood(["record", "set", "a", "A", "1", "--ttl", "60"]) == ""


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.name))
def test_configurations(page: Path) -> None:
    """What is shown as a part of cluster.toml is TOML, and its tables are known."""
    known = set(Root.__struct_fields__)
    for text in blocks(page, "toml"):
        assert set(tomli.loads(text)) <= known, text
