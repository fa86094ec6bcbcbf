"""Exec checks.

The replicated check has only a name. The command comes from the local configuration file, so changing a service
does not allow running commands on nodes.
"""

import signal
from asyncio.subprocess import DEVNULL
from collections.abc import Sequence

from node.probe.result import ProbeFailed, Progress
from node.util.programs import read_output, running_program
from node.util.text import one_line

_EVIDENCE_CHARACTERS_MAX = 200
_NOT_RUN = {
    3: "exit 3, which means unknown",
    126: "exit 126: a command cannot be executed",
    127: "exit 127: a command was not found",
}
"""Exit codes of monitoring plugins and shells that could not check."""


async def probe_exec(
    command: str, argv: Sequence[str] | None, host: str, address: str, progress: Progress
) -> str:
    """Run the program; exit code 0 means up, the first line of output is the evidence. Raises ``ProbeFailed``.

    The result does not count if the program was killed, could not run or returned "unknown" (3). The argument ``{}``
    becomes the address. The process group is killed at the deadline.
    """
    if not argv:
        raise ProbeFailed(f"this node has no exec check {command}", answered=False, tried=False)
    arguments = [address if argument == "{}" else argument for argument in argv]
    environment = {"QDNS_ADDRESS": address, "QDNS_NAME": host}
    progress.wait_for_node("not started")
    try:
        async with running_program(arguments, environment, stdin=DEVNULL, stderr=DEVNULL) as process:
            progress.missing = "no end"
            progress.is_own_work = False
            output = await read_output(process)
            code = await process.wait()
    except OSError as error:
        text = f"{arguments[0]} cannot be run: {error.strerror or error}"
        raise ProbeFailed(text, answered=False, tried=False) from None
    line = one_line(output.lstrip().partition("\n")[0], _EVIDENCE_CHARACTERS_MAX)
    if code:
        if code < 0:
            ended = f"killed by signal {-code}"
            tried = code == -signal.SIGALRM  # this is a program's own timeout
        else:
            ended = _NOT_RUN.get(code, f"exit {code}")
            tried = code not in _NOT_RUN
        raise ProbeFailed(f"{ended}: {line}" if line else ended, answered=False, tried=tried)
    return line or "exit 0"
