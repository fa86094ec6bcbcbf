"""The tree of commands, common options and shell completion."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from node.cli.main import COMMANDS, cli
from tests.node.cli.fake import DATA, Serve
from tests.support.cli.results import Qdns

ROOT = Path(__file__).parents[3]


def iter_commands(command: click.Command, words: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    yield words
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            inner = command.get_command(context, name)
            assert inner is not None
            yield from iter_commands(inner, (*words, name))


@pytest.mark.parametrize("words", [*iter_commands(cli)], ids=" ".join)
def test_help_has_example(words: tuple[str, ...], qdns: Qdns) -> None:
    result = qdns(*words, "--help")
    assert result.code == 0
    assert result.err == ""
    example = result.out.partition("Example:\n")[2]
    assert "qdns " in example
    assert len(result.out.partition("\n\n")[2].strip()) > 20


def test_short_help_equals_help_of_command() -> None:
    """The list of commands has its own texts, so that it loads no modules."""
    context = click.Context(cli)
    for name, (_, help_) in COMMANDS.items():
        command = cli.get_command(context, name)
        assert command is not None
        assert not help_ or command.get_short_help_str(200).startswith(help_.rstrip("."))


@pytest.mark.parametrize(
    ("words", "forbidden"),
    [
        (["--help"], {"requests", "msgspec", "node.config", "dns", "subprocess"}),
        (["record", "set", "--help"], {"requests", "msgspec", "node.config", "dns"}),
        (["cluster", "up", "--help"], {"requests", "node.config", "dns"}),
        (["status", "--api", "http://127.0.0.1:1"], {"node.config", "node.util.fields", "dns"}),
        (["record", "list", "--api", "http://127.0.0.1:1"], {"node.config", "node.util.fields", "dns"}),
        (
            ["explain", "www.example.org", "--api", "http://127.0.0.1:1"],
            {"node.config", "node.util.fields", "dns"},
        ),
    ],
)
def test_imports_of_commands(words: list[str], forbidden: set[str]) -> None:
    """Client commands start fast."""
    never = {"structlog", "starlette", "uvicorn", "pysyncobj", "raft", "pydantic", "jinja2"}
    never |= {"charset_normalizer", "node.state.state"}
    script = (
        "import contextlib, io, json, sys; from node.cli.main import main\n"
        "with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):\n"
        f"    main({words!r})\n"
        "print(json.dumps(sorted(sys.modules)))"
    )
    done = subprocess.run([sys.executable, "-c", script], check=True, capture_output=True, text=True)
    assert set(json.loads(done.stdout)) & (never | forbidden) == set()


def test_common_options_before_and_after_command(qdns: Qdns, serve: Serve) -> None:
    node = serve("healthy")
    assert qdns("--api", node.url, "-o", "name", "status").out == "ns1\nns2\nns3\n"
    assert qdns("-o", "json", "status", "-o", "name").out == "ns1\nns2\nns3\n"


def test_defaults_from_environment(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    serve("healthy")
    monkeypatch.setenv("QDNS_OUTPUT", "name")
    assert qdns("status").out == "ns1\nns2\nns3\n"
    monkeypatch.setenv("QDNS_OUTPUT", "xml")
    assert qdns("status").code == 2
    assert 'QDNS_OUTPUT is "xml"' in qdns("status").err
    monkeypatch.delenv("QDNS_OUTPUT")
    monkeypatch.setenv("QDNS_TIMEOUT", "soon")
    assert qdns("status").code == 2
    assert "QDNS_TIMEOUT: " in qdns("status").err


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_scripts(shell: str, qdns: Qdns) -> None:
    result = qdns("completion", shell)
    assert result.code == 0
    assert f"_QDNS_COMPLETE={shell}_complete" in result.out


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("qdns st", {"stats", "status"}),
        ("qdns end", {"endpoint"}),
        ("qdns record ", {"list", "show", "set", "add", "delete", "replace", "ttl"}),
        ("qdns service show ", {"api.example.com", "www.example.com", "db.example.net"}),
        ("qdns record list example.n", {"example.net"}),
        ("qdns push show ", {"knot-eu", "desec"}),
        ("qdns status --nag", {"--nagios"}),
    ],
)
def test_completion(
    line: str, expected: set[str], qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Completion of commands, options and names."""
    serve("degraded")
    words = line.split(" ")
    monkeypatch.setenv("_QDNS_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", line)
    monkeypatch.setenv("COMP_CWORD", str(len(words) - 1))
    result = qdns()
    assert result.code == 0
    assert {each.partition(",")[2] for each in result.out.split()} == expected


def test_completion_without_node(qdns: Qdns, free_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QDNS_API", free_url)
    monkeypatch.setenv("_QDNS_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", "qdns service show ")
    monkeypatch.setenv("COMP_CWORD", "3")
    result = qdns()
    assert result.code == 0
    assert result.out.strip() == ""
    assert result.err == ""


def test_version(qdns: Qdns) -> None:
    """Both forms say which version this is."""
    assert qdns("version").out.startswith("quorumdns ")
    assert set(json.loads(qdns("version", "--json").out)) == {"version", "python"}


def test_closed_pipe(serve: Serve) -> None:
    node = serve("degraded")
    script = f"import sys; from node.cli.main import main; sys.exit(main(['records', '--api', {node.url!r}]))"
    with subprocess.Popen(
        [sys.executable, "-u", "-c", script], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(30) == 0


@pytest.mark.parametrize("words", [("plan",), ("apply", "--yes")])
def test_plan_lists_local_settings(words: tuple[str, ...], qdns: Qdns, serve: Serve, tmp_path: Path) -> None:
    serve("degraded")
    tables = '[[tsig]]\nname = "k"\nsecret = "env:K"\n[[notify]]\nname = "a"\ntype = "webhook"\nurl = "https://a.test/"\n'
    file = tmp_path / "cluster.toml"
    file.write_text((DATA / "cluster.toml").read_text() + tables)
    assert "not applied: [[tsig]], [[notify]]. These are local settings" in qdns(*words, "-f", str(file)).err
