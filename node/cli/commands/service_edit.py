"""The command ``qdns service edit``.

The text is the JSON of ``/v1`` with comment lines that begin with ``#``. No line of JSON begins with that
character, because strings have no line breaks (RFC 8259 section 7).
"""

import json
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import click

from node.api_types.probes import ServiceTestRow
from node.api_types.services import ServiceRow
from node.cli.api_address import segment
from node.cli.errors import (
    DryRunResult,
    ExitCode,
    Failure,
    PreconditionFailure,
    RefusedDryRun,
    os_reason,
    usage,
)
from node.cli.failback_question import confirm_early_return
from node.cli.first_results import confirm_new_check, show_first_results
from node.cli.main import Command
from node.cli.options import allow_empty_option, complete_services
from node.cli.output import Json, report
from node.cli.session import Session
from node.cli.terminal import printable
from node.cli.writes import write_options
from node.util.paths import exists

TEXT_BYTES_MAX = 1024 * 1024
NEAR_CHARACTERS_MAX = 60


class BadText(ValueError):
    """The text is not a valid definition."""


def find_editor(environ: Mapping[str, str], *, is_terminal: bool) -> list[str]:
    """Return the editor command: VISUAL, EDITOR, or vi on a terminal. Raises ``Failure``."""
    for name in ("VISUAL", "EDITOR"):
        try:
            words = shlex.split(environ.get(name, ""))
        except ValueError as error:
            raise usage(f"cannot parse {name}: {str(error).lower()}", "EDITOR=vi") from None
        if words:
            return words
    if not is_terminal:
        raise usage("no editor is set", "set VISUAL or EDITOR")
    return ["vi"]


def write_text(value: Json, comments: Iterable[str]) -> str:
    """Return a definition with comments above it."""
    return commented(json.dumps(value, indent=2, ensure_ascii=False) + "\n", comments)


def commented(text: str, comments: Iterable[str]) -> str:
    """Replace the comments of a text."""
    lines = []
    for comment in comments:
        lines += comment.splitlines() or [""]
    body = [line for line in text.split("\n") if not line.lstrip().startswith("#")]
    return "\n".join([*(f"# {printable(line)}".rstrip() for line in lines), *body])


def read_text(text: str) -> Json | None:
    """Parse a definition, None for an empty text. Raises ``BadText``."""
    lines = ["" if line.lstrip().startswith("#") else line for line in text.split("\n")]
    if not any(line.strip() for line in lines):
        return None
    try:
        text.encode()  # fails for invalid bytes, which were read as surrogates
        value = json.loads("\n".join(lines), parse_constant=_no_constant)
    except UnicodeEncodeError:
        raise BadText("the text is not UTF-8") from None
    except json.JSONDecodeError as error:
        raise BadText(f"invalid JSON: {error.msg} near: {_near(lines, error.lineno)}") from None
    except (ValueError, RecursionError) as error:
        raise BadText(f"invalid JSON: {error}") from None
    if not isinstance(value, dict):
        raise BadText('a service must be a JSON object: { "healthcheck": ... }')
    return value


def _near(lines: list[str], number: int) -> str:
    """Return this line and the one before; a line number would change with the comments."""
    words = [line.strip() for line in lines[:number] if line.strip()][-2:]
    return printable(" ".join(word[:NEAR_CHARACTERS_MAX] for word in words))


def is_same(first: Json, second: Json) -> bool:
    """Compare two definitions without the order of keys."""
    return json.dumps(first, sort_keys=True) == json.dumps(second, sort_keys=True)


class EditedFile:
    """The temporary file for the editor, with mode 0600: headers of a check can have a password."""

    def __init__(self, text: str) -> None:
        """Write the file. Raises ``Failure``."""
        self._first = text
        try:
            with tempfile.NamedTemporaryFile(prefix="qdns-edit-", suffix=".json", delete=False) as file:
                self.path = Path(file.name)
        except OSError as error:
            raise _unusable(error) from None
        self.write(text)

    def write(self, text: str) -> None:
        """Replace the text. Raises ``Failure``."""
        try:
            self.path.write_bytes(text.encode("utf-8", "surrogateescape"))
        except OSError as error:
            raise _unusable(error) from None

    def edit(self, editor: list[str]) -> str:
        """Run the editor and return the text. Raises ``Failure``."""
        try:
            code = _run([*editor, str(self.path)])
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or str(error)
            raise usage(f"the editor {editor[0]} could not be started: {reason.lower()}", "EDITOR=vi") from None
        if code:
            raise usage(f"the editor {editor[0]} ended with exit code {code}")
        return self._read()

    def is_untouched(self) -> bool:
        """Check whether the file is unchanged or deleted."""
        try:
            return self._read() == self._first
        except Failure:
            return not exists(self.path)

    def remove(self) -> None:
        """Remove the file."""
        self.path.unlink(missing_ok=True)

    def _read(self) -> str:
        try:
            with self.path.open("rb") as file:
                content = file.read(TEXT_BYTES_MAX + 1)
        except OSError as error:
            raise _unusable(error) from None
        if len(content) > TEXT_BYTES_MAX:
            raise usage(f"the text is longer than {TEXT_BYTES_MAX:,} bytes")
        return content.decode("utf-8", "surrogateescape")


def _run(words: list[str]) -> int:
    """Run the editor, which handles Ctrl-C itself. Raises ``OSError``, ``ValueError``."""
    # A handler and not SIG_IGN: a child would inherit that.
    before = signal.signal(signal.SIGINT, lambda *_: None)
    try:
        return subprocess.run(words, check=False).returncode  # noqa: S603
    finally:
        signal.signal(signal.SIGINT, before)


def _unusable(error: OSError) -> Failure:
    return Failure(f"cannot save the text to {error.filename or 'a file'}: {os_reason(error)}", ExitCode.USAGE)


def _no_constant(text: str) -> NoReturn:
    raise ValueError(f"{text} is not a JSON number")


@click.command("edit", cls=Command, example="EDITOR=nano qdns service edit www.example.org")
@click.argument("fqdn", shell_complete=complete_services)
@allow_empty_option
@write_options
def edit(session: Session, fqdn: str) -> None:
    """Edit a service in your editor.

    Opens VISUAL or EDITOR. The service is saved when you close the editor, unless it changed in the meantime.
    Invalid text is opened again with the errors. A new check is tested first, as by qdns service set.
    """
    is_terminal = sys.stdin.isatty()
    editor = find_editor(session.environ, is_terminal=is_terminal)
    path = f"/v1/services/{segment(fqdn)}"
    row = session.client.read(ServiceRow, path)
    edited = _ServiceEdit(session, path, row)
    draft = EditedFile(write_text(edited.before, edited.comments()))
    try:
        reply = _edit(draft, editor, edited, is_terminal=is_terminal)
    except DryRunResult, RefusedDryRun:
        draft.remove()
        raise
    except Failure as failure:
        raise _with_saved_path(failure, draft) from None
    draft.remove()
    if reply is None:
        reply = {"index": row.index, "serial": None, "changed": False}
    report(session.out, "changed", f"service {row.fqdn}", reply)
    if edited.has_new_check:
        show_first_results(session, row.fqdn, edited.test, must_pass=True)


@dataclass
class _ServiceEdit:
    """The service to edit."""

    session: Session
    path: str
    row: ServiceRow
    has_new_check: bool = False
    test: ServiceTestRow | None = None

    @property
    def before(self) -> Json:
        return dict(self.row.definition)

    def comments(self, errors: tuple[str, ...] = ()) -> list[str]:
        """Return the lines above the text."""
        about = [
            f"Service {self.row.fqdn}. Lines that start with # are ignored.",
            "Save without changes to cancel.",
        ]
        if not errors:
            return about
        return [*(f"ERROR {error}" for error in errors), "", *about]

    def write(self, value: Json) -> Json:
        has_new_check = value.get("healthcheck") != self.before["healthcheck"]
        self.test = confirm_new_check(self.session, self.row, value) if has_new_check else None
        if value.get("endpoints") != self.before["endpoints"]:
            confirm_early_return(self.session, "PUT", self.path, value)
        reply = self.session.client.write("PUT", self.path, value, unchanged_since=self.row.index)
        self.has_new_check = has_new_check
        return reply


def _edit(draft: EditedFile, editor: list[str], edited: _ServiceEdit, *, is_terminal: bool) -> Json | None:
    """Edit and save the service; return the reply, None without changes. Raises ``Failure``."""
    shown = ""
    failure = None
    while True:
        text = draft.edit(editor)
        if failure is not None and text == shown:  # closing the editor without a correction gives up
            raise failure
        try:
            value = read_text(text)
            if value is None or is_same(value, edited.before):
                return None
            return edited.write(value)
        except BadText as error:
            failure = usage(f"{error}")
        except Failure as refused:
            if refused.code is not ExitCode.USAGE:
                raise
            failure = refused
        if not is_terminal:
            raise failure
        shown = commented(text, edited.comments(failure.facts or (failure.message,)))
        draft.write(shown)


def _with_saved_path(failure: Failure, draft: EditedFile) -> Failure:
    """Add the path of the edited text to a failure, and a hint after a conflict."""
    if draft.is_untouched():
        draft.remove()
        return failure
    hint = failure.hint
    if isinstance(failure, PreconditionFailure):
        hint = "run the command again to edit the current service"
    return Failure(
        failure.message, failure.code, facts=(*failure.facts, f"your text is saved in {draft.path}"), hint=hint
    )
