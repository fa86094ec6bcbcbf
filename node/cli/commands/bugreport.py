"""The command ``qdns bugreport``."""

import io
import json
import re
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from node.api_types.pages import Page
from node.cli.commands.doctor import run_checks
from node.cli.errors import ExitCode, Failure, os_reason
from node.cli.machine.atomic_files import open_new
from node.cli.main import Command
from node.cli.options import client_options
from node.cli.output import write_stderr
from node.cli.session import Session
from node.cli.times import now_s, utc_now

EVENTS_MAX = 1_000
PART_BYTES_MAX = 16 * 1024 * 1024
_SECRETS = (
    re.compile(r"qdns_[A-Za-z0-9_%~.@+/-]{1,1000}_[0-9a-f]{16,}"),
    re.compile(r"qdns_[a-z0-9]{26,}"),
    re.compile(r"qdnsjoin_[0-9a-f_]+"),
    re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----", re.DOTALL),
    re.compile(r"(?<=://)[^/@\s\"']+:[^/@\s\"']+(?=@)"),
    re.compile(r"(?i)(?:(?<=bearer )|(?<=basic ))[A-Za-z0-9._~+/=-]{8,}"),
)
"""Patterns of secrets. They are a second defence, after the list of public keys."""
_PUBLIC = """
active actor address addresses apex_ns api applied_index at author automated behind_s blocked_by certificate
changed_at changes check checked clock_ms clock_offset_s cluster code command commit_index config_hashes
consistency days_left delay_ms detail differing dns done_at election_timeout_ms endpoints ends_at error evidence
fail_open failed failures fence force format fqdn from_at health heartbeat_ms hold hosts index is_other_program
is_repairing isolated kind lag_entries late late_percent latency_ms leader lease_s load lookups maintenance
member_role min_interval mode name newest next next_repair_s node nodes number ok outvoted override own part
plan planned port present probes problem problems published pushes quorum raft reads_format repair_error repaired_s role
round_trip_ms rrsets running serial server services severity sides since_at site skipped_index stale stale_s
started_at state state_digest subject target term text tls tries ttl ttl_now type types external_address
internal_address nat configured_raft has_shared_config renews_api_certificate unresolved_at until_at up verdict
version votes wanted warning what zone zones
"""
_PUBLIC_KEYS = frozenset(_PUBLIC.split())
"""Keys of the status that have no secrets. For the definition of an object, ``Key.public`` decides."""
_COUNTS = frozenset({"answers", "data", "differing", "refusals"})
"""Keys of JSON objects in which the keys are data instead of field names."""
_REMOVED = "(removed)"


@click.command(cls=Command, example="qdns bugreport --out report.tar.gz")
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Output file (quorumdns-bugreport-TIME.tar.gz).",
)
@client_options
def bugreport(session: Session, out: Path | None) -> None:
    """Collect diagnostics in a .tar.gz file.

    Contains version, configuration, status, events, metrics and the output of qdns doctor. Secrets are removed,
    but names, addresses and records are included: review the file before you send it.
    """
    path = out or Path(f"quorumdns-bugreport-{utc_now()[:19].replace(':', '')}.tar.gz")
    parts = [(name, _build_part(make, session)) for name, make in PARTS.items()]
    try:
        with open_new(path) as file:
            _pack(file, parts)
    except OSError as error:
        raise Failure(
            f"cannot write {path}: {os_reason(error)}", ExitCode.USAGE, hint="use another name: --out FILE"
        ) from None
    if not session.out.is_for_people:
        session.out.document({"file": str(path), "parts": [name for name, _ in parts]})
        return
    session.out.line(f"{path}   {', '.join(name for name, _ in parts)}")
    write_stderr("contains names, addresses and records: review it before you send it")


def _pack(file: Any, parts: list[tuple[str, bytes]]) -> None:
    with tarfile.open(fileobj=file, mode="w:gz") as archive:
        for name, content in parts:
            entry = tarfile.TarInfo(f"quorumdns-bugreport/{name}")
            entry.size = len(content)
            entry.mtime = int(now_s())
            entry.mode = 0o600
            archive.addfile(entry, io.BytesIO(content))


def _build_part(make: Callable[[Session], str], session: Session) -> bytes:
    """Return a part without secrets, or the error that prevented it."""
    try:
        text = make(session)
    except Failure as failure:
        text = failure.render()
    return redacted(text).encode("utf-8", "replace")[:PART_BYTES_MAX] + b"\n"


def redacted(text: str) -> str:
    """Remove what looks like a token, a private key or a password."""
    for pattern in _SECRETS:
        text = pattern.sub(_REMOVED, text)
    return text


def _json(value: object) -> str:
    return json.dumps(value, indent=1, ensure_ascii=False)


def without_secrets(value: Any) -> Any:
    """Return an API response with public keys only."""
    if isinstance(value, list):
        return [without_secrets(item) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        key: item if key in _COUNTS else without_secrets(item)
        for key, item in value.items()
        if key in _PUBLIC_KEYS | _COUNTS
    }


def _version(_session: Session) -> str:
    import importlib.metadata
    import platform

    from node.util.version import version

    libraries = sorted((library.name, library.version) for library in importlib.metadata.distributions())
    versions = {
        "version": version(),
        "python": platform.python_version(),
        "system": platform.platform(),
        "at": utc_now(),
    }
    return _json(versions | {"libraries": dict(libraries)})


def _configuration(session: Session) -> str:
    from node.config.errors import ConfigError, path_text
    from node.config.origin import dump_with_origin
    from node.config.reader import load

    try:
        config = load(session.settings.config, session.environ, None, needs_node=False)
    except ConfigError as error:
        # Without lines and messages: an invalid line can have a secret.
        return "\n".join(
            f"{fault.file}:{fault.line}: {fault.level} {fault.code} {path_text(fault.path)}"
            for fault in error.diagnostics
        )
    rows = dump_with_origin(config, session.environ)
    return "\n".join(f"{row.path} = {row.value}   ({row.source} {row.where})" for row in rows)


def _doctor(session: Session) -> str:
    lines = []
    for result in run_checks(session):
        line = f"{result.verdict:<8}  {result.subject}"
        if result.subject != "configuration":  # that text can quote the file
            line += f": {result.text}"
            if result.hint:
                line += f"  -> {result.hint}"
        lines.append(line)
    return "\n".join(lines)


def _events(session: Session) -> str:
    rows = session.client.read(Page, "/v1/events", limit=EVENTS_MAX).items
    return "\n".join(json.dumps(without_secrets(row), ensure_ascii=False) for row in rows)


def _services(session: Session) -> str:
    from node.health.service import Service
    from node.util.fields import hide_secrets

    rows = [
        without_secrets(row) | {"definition": hide_secrets(Service, row["definition"])}
        for row in session.client.items("/v1/services")
    ]
    return _json(rows)


def _metrics(session: Session) -> str:
    content = bytearray()
    session.client.download("/metrics", content.extend, content_type="text/plain")
    return content.decode("utf-8", "replace")


PARTS: dict[str, Callable[[Session], str]] = {
    "version.json": _version,
    "configuration.txt": _configuration,
    "status.json": lambda session: _json(without_secrets(session.client.get("/v1/status", scope="all"))),
    "services.json": _services,
    "push.json": lambda session: _json(without_secrets(list(session.client.items("/v1/push")))),
    "events.jsonl": _events,
    "metrics.txt": _metrics,
    "doctor.txt": _doctor,
}
