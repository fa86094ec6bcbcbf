"""What the tests of packages and images share."""

import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import ask
from tests.support.wait import wait_until

CLEAN_ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
CHECK_READER = """
from node.dns.worker.native import rejection_reason
from node.dns.worker.udp_workers import is_supported
assert not (is_supported() and rejection_reason()), rejection_reason()
"""
"""A program that fails if its installation lacks a usable compiled reader, on a machine that should have one."""


def needs(program: str) -> pytest.MarkDecorator:
    """Skip a test if a program is missing."""
    return pytest.mark.skipif(shutil.which(program) is None, reason=f"{program} is not installed")


def check_demo(qdns: list[str], folder: Path) -> None:
    """Run the README's demo with this command, in a network of its own. It must answer, and stop without error."""
    if reason := namespace_problem():
        pytest.skip(reason)
    lab = Lab(0)
    log = folder / "demo.log"
    lab.start()
    try:
        with lab.entered(), log.open("wb") as output:
            words = [*qdns, "dev", "--with-demo"]
            node = subprocess.Popen(words, cwd=folder, env=CLEAN_ENVIRONMENT, stdout=output, stderr=output)

            def is_answering() -> bool:
                assert node.poll() is None, log.read_text()
                return bool(ask("127.0.0.1", 9000, "www.demo.test"))

            try:
                wait_until(is_answering, "the demo answers", 120)
            finally:
                node.send_signal(signal.SIGTERM)
                exit_code = node.wait(60)
    finally:
        lab.stop()
    assert exit_code == 0, log.read_text()
