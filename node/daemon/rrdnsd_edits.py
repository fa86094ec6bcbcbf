"""Reports edits of rrdnsd's file that are not in effect.

With rrdnsd, an operator edits the file and restarts. Here the cluster has its own copy, which the API may change, too.
So a difference counts only where the file has changed: the data directory has a digest of each service and push target
as the file had it when it was last in effect.
"""

import asyncio
import hashlib
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec
import structlog

from node.config.model import Config
from node.health.service import Service
from node.state.event_values import format_some
from node.state.model.command_types import Target
from node.state.state import State
from node.util.faults import Fault, faults
from node.util.files import replace_file
from node.util.shell import quote_word
from node.util.timers import next_period
from node.zone.name import format_name

logger = structlog.get_logger()

FILE_NAME = "rrdnsd-applied.json"
PERIOD_S = 1.0
_CODE = "file_not_applied"

Digests = dict[str, str]
"""The digests of services and push targets, by a text such as ``service www.example.org`` or ``push knot``."""


async def watch_edits(config: Callable[[], Config | None], state: Callable[[], State], data_dir: Path) -> None:
    """Keep the fault ``file_not_applied`` up to date until cancelled. A reload replaces the ``config``."""
    path = data_dir / FILE_NAME
    applied = await asyncio.to_thread(_read_applied, path)
    settled: Config | None = None
    reported = ""
    while True:
        file = config()
        cluster = state()
        if file is not None and file is not settled and cluster.seeded:
            applied, text = await asyncio.to_thread(compare, file, cluster, applied, path)
            if not text:
                settled = file
                faults.end(_CODE)
            elif text != reported:
                faults.begin(Fault(_CODE, "warning", text))
                logger.warning("config.not_applied", detail=text)
            reported = text
        await next_period(PERIOD_S)


def compare(config: Config, state: State, before: Digests | None, path: Path) -> tuple[Digests, str]:
    """Save and return what has been applied, with a text about the edits that are not in effect, if there are any."""
    in_file = _make_digests(config.services, config.targets)
    services = (stored.service for stored in state.services.values())
    in_cluster = _make_digests(services, (row.spec for row in state.targets.values()))
    # Without a record, the file is new here. The cluster may have been changed through the API for years.
    applied = in_file if before is None else before
    waiting = [
        name
        for name in sorted({*applied, *in_file})
        if in_file.get(name) not in (applied.get(name), in_cluster.get(name))
    ]

    after = {name: digest for name, digest in in_file.items() if name not in waiting}
    after |= {name: applied[name] for name in waiting if name in applied}
    if after != before:
        try:
            replace_file(path, msgspec.json.encode(after))
        except OSError as error:  # a full disk has its own problem in the status
            logger.warning("config.not_remembered", path=str(path), error=error.strerror)
    if not waiting:
        return after, ""

    # --prune would also delete what was created through the API.
    commands = [_format_deletion(name) for name in waiting if name not in in_file]
    if len(commands) < len(waiting):
        commands.insert(0, f"qdns apply -f {quote_word(Path(str(config.path)))}")
    text = f"the changes of {format_some(waiting)} in its file are not in effect; run: {format_some(commands)}"
    return after, text


def _format_deletion(label: str) -> str:
    """Return the command that deletes an object such as ``service www.example.org``."""
    kind, _, name = label.partition(" ")
    return f"qdns {kind} delete {quote_word(name)}"


def _make_digests(services: Iterable[Service], targets: Iterable[Target]) -> Digests:
    definitions: dict[str, object] = {f"service {format_name(service.fqdn)}": service for service in services}
    definitions |= {f"push {target.name}": target for target in targets}
    return {
        name: hashlib.sha256(msgspec.msgpack.encode(spec)).hexdigest() for name, spec in definitions.items()
    }


def _read_applied(path: Path) -> Digests | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=Digests)
    except OSError, msgspec.DecodeError:
        return None
