"""gVisor is a sandbox for hosted containers. It has a kernel of its own, which differs from Linux in details."""

import platform

import pytest

_IS_GVISOR = platform.version().endswith("Sun Jan 10 15:06:54 PST 2016")
"""gVisor always gives this date for the build of its kernel."""


def skip_under_gvisor(difference: str) -> pytest.MarkDecorator:
    """Skip a test there. ``difference`` completes the sentence "gVisor ..."."""
    return pytest.mark.skipif(_IS_GVISOR, reason=f"gVisor {difference}")
