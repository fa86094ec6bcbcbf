"""Commands in the output of qdns are valid."""

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.util.version import version
from tests.node.cli.fake import DATA, Serve
from tests.support.cli.results import Qdns
from tests.support.command_lines import understood
from tests.support.documents import ROOT, words_of


def texts(path: Path) -> Iterator[str]:
    """Yield the strings of a module without docstrings. Inserted values become VALUE."""
    tree = ast.parse(path.read_text())
    inner = set()
    for node in ast.walk(tree):  # a node comes before its children
        if isinstance(node, ast.Expr):
            inner.add(id(node.value))
        if isinstance(node, ast.JoinedStr):
            inner.update(map(id, node.values))
            yield "".join(
                str(part.value) if isinstance(part, ast.Constant) else " VALUE" for part in node.values
            )
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in inner:
            yield node.value


def test_printed_commands_exist() -> None:
    problems = {}
    for path in sorted(ROOT.glob("node/**/*.py")):
        if "qdns" not in path.read_text():
            continue
        for text in texts(path):
            for line in re.findall(r"(?:^|: |   |\n)(qdns [a-z][^`\n]*)", text):
                command = re.split(r"   |[,;.)] |[.,;)]$| \(|: ", line)[0]
                problem = understood(words_of(command.replace("'", "")))
                if problem:
                    problems[f"{path.relative_to(ROOT)}: {command}"] = problem
    assert problems == {}


def test_commands_in_templates_and_deploy_files_exist() -> None:
    problems = {}
    for path in (*ROOT.glob("node/**/*.j2"), *ROOT.glob("deploy/*.service"), *ROOT.glob("deploy/*.y*ml")):
        text = re.sub(r"\{\{.*?\}\}|\{%.*?%\}", " VALUE ", path.read_text())
        for command in re.findall(r"""(?:<code>|["`]|bin/)(qdns [a-z][^<"'`\n]*)""", text):
            if problem := understood(command.split()[1:]):
                problems[f"{path.relative_to(ROOT)}: {command}"] = problem
    assert problems == {}


@pytest.mark.parametrize(
    ("words", "pattern"),
    [
        (("plan", "-f", "{data}/cluster.toml"), r"Apply with: (qdns .*)"),
        (("endpoint", "drain", "www.example.com/192.0.2.1*", "--for", "30m"), r"undo: (qdns .*)"),
        (("record", "get", "www.elsewhere.test"), r"hint: (qdns .*)"),
    ],
)
def test_printed_command_has_api_and_token_options(
    qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch, words: tuple[str, ...], pattern: str
) -> None:
    node = serve("degraded")
    node.answers["POST /v1/overrides"] = {"endpoints": [], "index": 7, "changed": True}
    monkeypatch.delenv("QDNS_API")
    token = Path("a token")
    token.write_text("secret")
    result = qdns(*(word.format(data=DATA) for word in words), "--api", node.url, "--token-file", str(token))
    printed = re.search(pattern, result.out + result.err)
    assert printed is not None, result
    node.requests.clear()
    qdns(*shlex.split(printed[1])[1:])
    assert node.requests
    assert node.requests[0].headers["authorization"] == "Bearer secret"


def test_command_aliases(qdns: Qdns, serve: Serve) -> None:
    node = serve("healthy")
    assert qdns("--version").out == f"quorumdns {version()}\n"
    for word in ("rm", "remove", "delete"):
        node.requests.clear()
        qdns("record", word, "www.example.com", "A")
        assert [request.method for request in node.requests] == ["DELETE"]


@pytest.mark.parametrize(("group", "path"), [("token", "/v1/tokens/ci"), ("class", "/v1/classes/ci")])
def test_delete_works_alike_in_all_groups(qdns: Qdns, serve: Serve, group: str, path: str) -> None:
    node = serve({f"DELETE {path}": {"index": 7}})
    assert qdns(group, "delete", "ci", "--yes").code == 0
    assert [(request.method, request.target) for request in node.writes] == [("DELETE", path)]
