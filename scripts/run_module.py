"""Like ``python -m``, but without a traceback at Ctrl-C: ``python -m scripts.run_module MODULE ARGUMENT...``.

pytest and qdns handle Ctrl-C themselves, but not while Python still imports them.
"""

import runpy
import signal
import sys

if __name__ == "__main__":
    module = sys.argv.pop(1)
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
