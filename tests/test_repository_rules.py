"""Rules for the repository: imports, texts, help and documentation."""

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from node.cli.main import COMMANDS, cli
from node.cli.session import Session
from tests.support.repository import list_files

ROOT = Path(__file__).parent.parent
SOURCES = sorted([*ROOT.glob("node/**/*.py"), *ROOT.glob("raft/**/*.py")])
SINGLE_IMPORTERS = {
    "pysyncobj": ("raft/",),
    "dnslib": ("node/dns/message.py", "node/dns_client.py"),
    "http.client": ("node/util/http_client.py",),
    "urllib.request": (),
    "dns": (
        "node/zone/rdata_text.py",
        "node/zone/files/zone_file.py",
        "node/zone/dnssec/signatures.py",
        "node/cluster/replay_guard.py",
        "node/dns/message.py",
        "node/dns/server/transfer_client.py",
        "node/push/",
        "node/dns_client.py",
        "node/cli/",
        "node/migrate/",
    ),
    "pickle": (),
}


def imports(path: Path, library: str) -> bool:
    pattern = rf"^ *(?:import {library}\b|from {library}(\.\w+)* import )"
    return re.search(pattern, path.read_text(), re.MULTILINE) is not None


@pytest.mark.parametrize("library", sorted(SINGLE_IMPORTERS))
def test_library_is_imported_only_by_listed_files(library: str) -> None:
    allowed = SINGLE_IMPORTERS[library]
    found = [str(path.relative_to(ROOT)) for path in SOURCES if imports(path, library)]
    assert [path for path in found if not path.startswith(allowed or ("nowhere",))] == []


def test_no_error_is_taken_for_a_missing_file() -> None:
    """Use ``node.util.paths`` or ``raft.storage.paths``. These files treat a missing and an unusable file alike."""
    users = [str(path.relative_to(ROOT)) for path in SOURCES if ".exists()" in path.read_text()]
    assert users == ["node/util/memory_limit.py", "node/util/native_library.py"]


def test_rules_of_formats_have_names() -> None:
    """Give the rule a name in ``node/util/format_rules.py``, and ask that."""
    comparison = re.compile(r"\bformat_? [<>]=? \d")
    assert [str(path.relative_to(ROOT)) for path in SOURCES if comparison.search(path.read_text())] == []


def test_no_machine_paths_in_texts() -> None:
    pattern = re.compile(r"(?<![\w.}])/(?:work|farm|home/\w+|root)/")
    names = [name for name in list_files() if name.endswith((".py", ".md", ".toml", ".yaml"))]
    found = [name for name in names if pattern.search((ROOT / name).read_text())]
    assert [name for name in found if name != "tests/test_repository_rules.py"] == []


def test_import_of_raft_restores_the_socket_module() -> None:
    """PySyncObj replaces functions of the socket module."""
    import socket

    import raft

    assert raft.__doc__
    assert socket.inet_ntop(socket.AF_INET6, bytes(15) + b"\x01") == "::1"
    assert socket.inet_pton(socket.AF_INET, "127.0.0.1") == b"\x7f\x00\x00\x01"


def commands(group: click.Group, context: click.Context) -> Iterator[click.Command]:
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield command
        if isinstance(command, click.Group):
            yield from commands(command, click.Context(command, parent=context, info_name=name))


def test_short_help_has_at_most_45_characters() -> None:
    context = click.Context(cli, info_name="qdns", obj=Session())
    lines = [(command.help or "").split("\n")[0] for command in commands(cli, context)]
    assert [line for line in lines if len(line) > 45 or not line.endswith(".")] == []
    assert {text for _, text in COMMANDS.values() if text} <= set(lines)


def test_documented_paths_exist() -> None:
    pages = [ROOT / "CONTRIBUTING.md", *(ROOT / "docs").rglob("*.md")]
    paths = [
        path for page in pages for path in re.findall(r"`((?:node|raft|tests)/[\w/.]*)`", page.read_text())
    ]
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_documented_layers_match_the_import_rules() -> None:
    tools = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]
    (contract,) = [rule for rule in tools["importlinter"]["contracts"] if rule.get("containers") == ["node"]]
    rows = re.findall(r"^\| \d+ \| (.+?) \|", (ROOT / "docs" / "architecture.md").read_text(), re.MULTILINE)
    assert contract["layers"] == [" | ".join(re.findall(r"\w+", row)) for row in rows]
