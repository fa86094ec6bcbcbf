"""Run a shell command in a terminal, and answer its questions: ``typist.py COMMAND ANSWER...``."""

import contextlib
import os
import pty
import sys


def main(command: str, *answers: str) -> int:
    """Print what the terminal shows, and return the exit code of the command."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.execve("/bin/bash", ["bash", "-c", command], os.environ | {"TERM": "dumb", "COLUMNS": "200"})
    screen = b""
    answers_left = list(answers)
    with contextlib.suppress(OSError):  # Linux reports the end of a terminal as an error
        while text := os.read(terminal, 65_536):
            screen += text
            # A prompt for a password discards what was typed before it.
            if screen.endswith((b": ", b"? ", b"] ")):
                os.write(terminal, f"{answers_left.pop(0)}\n".encode() if answers_left else b"\x04")
    sys.stdout.buffer.write(screen)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
