"""quorumdns: a Raft-replicated, authoritative DNS and health-monitoring node.

On an unsupported system, some import would fail with a traceback. So this module checks the system first, in syntax
that old versions of Python understand. ``hatch_build.py`` runs it, too, to stop an installation.
"""

import sys


def _refuse(reason: str) -> None:
    sys.stderr.write(f"error: {reason}\n")
    sys.exit(3)  # as for a wrong configuration: systemd does not try again


if sys.platform != "linux":
    _refuse("quorumdns runs only on Linux; use a virtual machine or the container image")
if sys.version_info < (3, 15) or sys.implementation.name != "cpython":
    _refuse("quorumdns needs CPython 3.15 or later; install it with such a Python, or use the container image")
