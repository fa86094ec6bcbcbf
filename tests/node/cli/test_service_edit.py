"""``qdns service edit``."""

import json
import shlex
import stat
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest

from node.api.http.json_encoding import encode
from node.api_types.builders.services import full_row
from node.api_types.probes import ProbeOutcome
from node.cli.commands.service_edit import TEXT_BYTES_MAX
from node.health.service import Service
from node.state.state import EndpointState, ServiceState, State
from node.util.validation import DocumentErrors, read
from tests.node.cli.fake import FakeNode, Serve, complete, problem, scene
from tests.node.config.helpers import accepted
from tests.support.cli.results import Qdns, Result
from tests.support.documents import ROOT, blocks

PATH = "/v1/services/www.example.com"
OK = {"index": 48300, "serial": 2026112208, "changed": True, "longer_ttl_s": 0}
WORDS = ("service", "edit", "www.example.com")


class Editor:
    """A fake editor that applies one step each time it is opened."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder = folder / "an editor's"
        self.folder.mkdir()
        self.drafts = folder / "drafts"
        self.drafts.mkdir()
        monkeypatch.setattr(tempfile, "tempdir", str(self.drafts))
        self._monkeypatch = monkeypatch

    def steps(self, *steps: str) -> None:
        program = self.folder / "edit.py"
        program.write_text(
            "import pathlib, sys\n"
            "folder, path = pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2])\n"
            f"steps = {steps!r}\n"
            "text = path.read_bytes().decode('utf-8', 'surrogateescape')\n"
            "opened = len(list(folder.glob('shown.*')))\n"
            "(folder / f'shown.{opened}').write_bytes(path.read_bytes())\n"
            "scope = {'text': text, 'path': path, 'folder': folder}\n"
            "exec(steps[opened], scope)\n"
            "path.write_bytes(scope['text'].encode('utf-8', 'surrogateescape'))\n"
        )
        self._monkeypatch.delenv("VISUAL", raising=False)
        self._monkeypatch.setenv("EDITOR", shlex.join([sys.executable, str(program), str(self.folder)]))

    def shown(self) -> list[str]:
        return [each.read_text("utf-8", "replace") for each in sorted(self.folder.glob("shown.*"))]

    def drafts_left(self) -> list[Path]:
        return sorted(self.drafts.iterdir())


@pytest.fixture(name="editor")
def _editor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Editor:
    return Editor(tmp_path, monkeypatch)


def serve_service(serve: Serve, **answers: Any) -> FakeNode:
    return serve(scene("degraded") | {f"PUT {PATH}": OK} | answers)


def on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)


def saved_draft(result: Result, editor: Editor) -> str:
    """Return the saved text. Its path must be in the error."""
    (path,) = editor.drafts_left()
    assert f"your text is saved in {path}" in result.err
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    return path.read_text("utf-8", "surrogateescape")


def test_edit(editor: Editor, qdns: Qdns, serve: Serve) -> None:
    """The request has the version that was read."""
    node = serve_service(serve)
    editor.steps("text = text.replace('\"fall\": 3', '\"fall\": 5')")
    result = qdns(*WORDS, "--reason", "flaps")
    assert result.code == 0
    assert result.out == "Service www.example.com changed\nundo: qdns undo 48300\n"
    (sent,) = node.writes
    assert sent.method == "PUT"
    assert sent.target == PATH
    assert sent.headers["if-match"] == '"48001"'
    assert sent.headers["qdns-reason"] == "flaps"
    assert sent.body == scene("degraded")[f"GET {PATH}"]["definition"] | {"fall": 5}
    assert editor.drafts_left() == []


def test_text_has_definition_only(editor: Editor, qdns: Qdns, serve: Serve) -> None:
    serve_service(serve)
    editor.steps("")
    qdns(*WORDS)
    (text,) = editor.shown()
    assert text.startswith("# Service www.example.com.")
    assert "verdict" not in text
    assert "index" not in json.loads(text[text.index("{") :])


@pytest.mark.parametrize(
    "step",
    [
        "",
        "text = '# mine\\n' + text.replace('  ', '\\t')",
        "text = ''",
        "text = '# only this\\n'",
    ],
    ids=["as it was", "other spaces", "empty", "comments"],
)
def test_unchanged_text_is_not_sent(step: str, editor: Editor, qdns: Qdns, serve: Serve) -> None:
    node = serve_service(serve)
    editor.steps(step)
    result = qdns(*WORDS)
    assert result.code == 0
    assert result.out == "Service www.example.com unchanged\n"
    assert node.writes == []
    assert editor.drafts_left() == []


def test_type_change_is_sent(editor: Editor, qdns: Qdns, serve: Serve) -> None:
    node = serve_service(serve)
    editor.steps("text = text.replace('\"fall\": 3', '\"fall\": 3.0')")
    qdns(*WORDS)
    assert len(node.writes) == 1


def test_conflict_saves_text(editor: Editor, qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    on_a_terminal(monkeypatch)
    node = serve_service(serve, **{f"PUT {PATH}": problem(412, "precondition", "it changed at index 48200")})
    editor.steps("text = text.replace('\"fall\": 3', '\"fall\": 5')")
    result = qdns(*WORDS)
    assert result.code == 7
    assert len(node.writes) == 1
    assert '"fall": 5' in saved_draft(result, editor)
    assert "hint: run the command again" in result.err


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ("text = text.replace('\"rise\": 2,', '\"rise\": 2')", 'near: "rise": 2 "fall": 3,'),
        ("text = '[]'", "a service must be a JSON object"),
        ("text = '{\"ttl\": NaN}'", "NaN is not a JSON number"),
        ("text = '[' * 100_000", "invalid JSON"),
        ("text = '{\"ttl\": ' + '1' * 5000 + '}'", "invalid JSON"),
        ("text += '\\udcff'", "not UTF-8"),
        (f"text += ' ' * {TEXT_BYTES_MAX}", "longer than"),
    ],
    ids=["comma", "array", "NaN", "deep", "long number", "octets", "long"],
)
def test_invalid_text_without_terminal(
    step: str, message: str, editor: Editor, qdns: Qdns, serve: Serve
) -> None:
    node = serve_service(serve)
    editor.steps(step)
    result = qdns(*WORDS)
    assert result.code == 2
    assert node.writes == []
    assert message in result.err
    assert "Traceback" not in result.err
    saved_draft(result, editor)


def test_refused_text_without_terminal(editor: Editor, qdns: Qdns, serve: Serve) -> None:
    serve_service(serve, **{f"PUT {PATH}": problem(422, "invalid", "/fall must be at least 1")})
    editor.steps("text = text.replace('\"fall\": 3', '\"fall\": 0')")
    result = qdns(*WORDS)
    assert result.code == 2
    assert "/fall must be at least 1" in result.err
    assert '"fall": 0' in saved_draft(result, editor)


def test_invalid_text_on_terminal(
    editor: Editor, qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The editor opens again with the errors on top."""
    on_a_terminal(monkeypatch)
    errors = [
        {"pointer": "/fall", "message": "too\nsmall \x1b[31m"},
        {"pointer": "/zne", "message": "is not a key here"},
    ]
    refusals = {f"PUT {PATH}": problem(422, "invalid", "two faults", errors=errors)}
    node = serve_service(serve, **refusals)
    editor.steps(
        "text = text.replace('\"rise\": 2,', '\"rise\": 2')",
        "text = text.replace('\"rise\": 2', '\"rise\": 2,')"
        ".replace('\"fall\": 3', '\"fall\": 0').replace('\"zone\"', '\"zne\"')",
        "",
    )
    result = qdns(*WORDS)
    first, second, third = editor.shown()
    assert first.startswith("# Service")
    assert second.startswith("# ERROR invalid JSON: ")
    assert third.split("\n")[:4] == [
        "# ERROR /fall too",
        "# small \\x1b[31m",
        "# ERROR /zne is not a key here",
        "#",
    ]
    assert "invalid JSON" not in third
    assert result.code == 2, "saved again as it was: that ends it"
    assert len(node.writes) == 1, "saved again as it was: that ends it"
    assert '"fall": 0' in saved_draft(result, editor)


def test_corrected_text_is_sent(
    editor: Editor, qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    on_a_terminal(monkeypatch)
    node = serve_service(serve)
    editor.steps("text += '}'", "text = text.rstrip()[:-1].replace('\"fall\": 3', '\"fall\": 4')")
    assert qdns(*WORDS).code == 0
    assert [each.body["fall"] for each in node.writes] == [4]
    assert editor.drafts_left() == []


def test_unknown_outcome_saves_text(editor: Editor, qdns: Qdns, serve: Serve) -> None:
    serve_service(serve, **{f"PUT {PATH}": {"drop": True}})
    editor.steps("text = text.replace('\"fall\": 3', '\"fall\": 5')")
    result = qdns(*WORDS)
    assert result.code == 9
    assert '"fall": 5' in saved_draft(result, editor)


def test_failed_editor(editor: Editor, qdns: Qdns, serve: Serve) -> None:
    node = serve_service(serve)
    editor.steps("raise SystemExit(3)", "path.write_text('mine'); raise SystemExit(3)")
    result = qdns(*WORDS)
    assert result.code == 2
    assert editor.drafts_left() == []
    result = qdns(*WORDS)
    assert "ended with exit code 3" in result.err
    assert saved_draft(result, editor) == "mine"
    assert node.writes == []


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("", "no editor is set"),
        ("   ", "no editor is set"),
        ("vi 'x", "cannot parse EDITOR"),
        ("/nowhere/editor -w", "the editor /nowhere/editor could not be started: no such file"),
    ],
)
def test_no_editor(
    value: str, message: str, editor: Editor, qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    serve_service(serve)
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setenv("EDITOR", value)
    result = qdns(*WORDS)
    assert result.code == 2
    assert editor.drafts_left() == []
    assert message in result.err


def test_visual_overrides_editor(
    editor: Editor, qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    serve_service(serve)
    editor.steps("")
    monkeypatch.setenv("VISUAL", "/nowhere/visual")
    assert "/nowhere/visual" in qdns(*WORDS).err


def test_editor_runs_without_shell(
    editor: Editor, qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    serve_service(serve)
    editor.steps("")
    found = tmp_path / "found"
    monkeypatch.setenv("EDITOR", f"/nowhere/editor; touch {found} $(touch {found})")
    assert qdns(*WORDS).code == 2
    assert not found.exists()


def test_unknown_service(editor: Editor, qdns: Qdns, serve: Serve) -> None:
    serve_service(serve)
    editor.steps("")
    assert qdns("service", "edit", "nothing.example.com").code == 6
    assert editor.shown() == []


def test_api_accepts_definition() -> None:
    example, _ = blocks(ROOT / "docs" / "reference" / "health.md", "toml")
    for service in accepted(example).services:
        endpoints = tuple((each.key, EndpointState()) for each in service.endpoints)
        state = ServiceState(service, endpoints, (), fail_open=False, index=1)
        row = json.loads(encode(full_row(State(), state)))
        assert read(Service, row["definition"] | {"fqdn": row["fqdn"]}, DocumentErrors()) == service


def serve_failing_check(serve: Serve, editor: Editor) -> FakeNode:
    probes = [complete(ProbeOutcome, address="192.0.2.10", result="down", latency_ms=1, evidence="HTTP 404")]
    test = {"service": "www.example.com", "nodes": [{"name": "ns1", "probes": probes}]}
    editor.steps("text = text.replace('{}:', '{}:1')")
    return serve_service(serve, **{f"POST {PATH}/test": test})


@pytest.mark.parametrize("words", [WORDS, ("service", "set", "www.example.com", "--expect-status", "200")])
def test_check_that_fails_everywhere_is_not_saved(qdns: Qdns, serve: Serve, editor: Editor, words) -> None:
    node = serve_failing_check(serve, editor)
    result = qdns(*words)
    assert result.code == 2
    assert "the new check fails on all endpoints of www.example.com (192.0.2.10: HTTP 404)" in result.err
    assert [sent.method for sent in node.writes] == ["POST"]


def test_confirmed_check_is_saved_without_a_second_test(qdns, serve, editor, monkeypatch) -> None:
    node = serve_failing_check(serve, editor)
    on_a_terminal(monkeypatch)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    assert qdns(*WORDS).code == 10
    assert [sent.method for sent in node.writes] == ["POST", "PUT"]


def test_only_a_changed_check_is_tested(qdns: Qdns, serve: Serve, editor: Editor) -> None:
    serve_failing_check(serve, editor)
    change = ("service", "set", "www.example.com")
    results = [
        qdns(*WORDS, "--accept-loss"),
        qdns(*change, "--expect-status", "200", "--accept-loss"),
        qdns(*change, "--ttl", "9"),
    ]
    assert [result.code for result in results] == [10, 10, 0]
    assert ["down: HTTP 404 (ns1)" in result.out for result in results] == [True, True, False]
