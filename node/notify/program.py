"""Runs a local program for each notification.

The command comes only from the local configuration file and runs without a shell.
"""

import asyncio
import contextlib
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import Mapping

from node.notify.settings import Script
from node.state.notification import Notification, NotificationError
from node.util.programs import Program, read_output, running_program
from node.util.text import one_line

DEADLINE_S = 10.0
_REPLY_CHARACTERS_MAX = 150


async def run_script(channel: Script, notification: Notification) -> str:
    """Run the program with the JSON on standard input; exit code 0 means accepted. Raises ``NotificationError``."""
    program = channel.argv[0]
    try:
        async with (
            asyncio.timeout(DEADLINE_S),
            running_program(channel.argv, _environment(notification), stdin=PIPE, stderr=STDOUT) as process,
        ):
            async with asyncio.TaskGroup() as tasks:  # both end before the pipes are closed
                tasks.create_task(_write(process, notification.data()))
                output = await read_output(process)
            code = await process.wait()
    except TimeoutError:
        raise NotificationError(f"{program} did not finish within {DEADLINE_S:g} s") from None
    except OSError as error:
        raise NotificationError(f"{program} cannot be run: {error.strerror or error}") from None
    if code:
        ended = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
        reply = one_line(output, _REPLY_CHARACTERS_MAX)
        raise NotificationError(f"{program} {ended}" + (f": {reply}" if reply else ""))
    return "exit 0"


def _environment(notification: Notification) -> Mapping[str, str]:
    body = notification.body()
    data = notification.event.data
    return {
        "QDNS_ID": notification.key,
        "QDNS_CLUSTER": notification.cluster,
        "QDNS_EVENT": notification.name,
        "QDNS_SEVERITY": body["severity"],
        "QDNS_PHASE": body["phase"],
        "QDNS_SUBJECT": _clean(body["subject"]),
        "QDNS_TEXT": _clean(body["text"]),
        "QDNS_SERVICE": _clean(data.get("service", "")),
        "QDNS_ENDPOINT": _clean(data.get("endpoint", "")),
        "QDNS_ENDPOINT_NAME": _clean(body["endpoint_name"]),
    }


def _clean(text: str) -> str:
    """Return a text that an environment variable can hold: without NUL or lone surrogates."""
    return text.replace("\x00", "").encode("utf-8", "replace").decode()


async def _write(process: Program, data: bytes) -> None:
    with contextlib.suppress(BrokenPipeError):  # the program may ignore its input
        await process.write(data)
    process.close_input()
