"""What differs for a node that runs as the package's systemd service: its user, and the limits of its unit."""

import contextlib
import json
import re
import shlex
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.live.deploy.machines import boot, overlay
from tests.live.release import PYTHON_LINK, run
from tests.support.documents import ROOT, blocks
from tests.support.installations import needs
from tests.support.netns import Lab
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.release,
    pytest.mark.machines,
    needs("systemd-nspawn"),
    pytest.mark.timeout(1800),  # with the fixtures, which build the package and install Debian
    pytest.mark.xdist_group("package"),
]


Boot = Callable[[], contextlib.AbstractContextManager[list[str]]]
"""Boots a machine, yields the words that run a command on it, and shuts it down."""
INSTALL = f"dpkg -i /quorumdns.deb; qdns init --name ns1 --address {Lab.address(1)}"
CREATE_ZONE = "qdns zone create example.test --ns ns.example.net"


@pytest.fixture(name="power_on")
def _power_on(package: Path, debian: Path, tmp_path: Path) -> Iterator[Boot]:
    """A machine that has the package's file, and keeps its disk between boots."""
    lab = Lab(1)
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        root = stack.enter_context(overlay(tmp_path / "machine", debian))
        shutil.copy(package, root / "quorumdns.deb")
        yield partial(boot, lab, 1, root)


@pytest.fixture(name="ssh")
def _ssh(power_on: Boot) -> Iterator[list[str]]:
    """The words that run a command on a machine whose node serves example.test."""
    with power_on() as ssh:
        run(*ssh, f"{INSTALL}; {CREATE_ZONE}")
        yield ssh


def wait_for_output(ssh: list[str], command: str, text: str) -> None:
    wait_until(lambda: text in run(*ssh, f"{command} || true"), f"{command} prints {text}", 60)


def test_service_starts_after_root_has_run_the_node(ssh: list[str]) -> None:
    run(*ssh, "systemctl stop quorumdns")
    assert "systemctl start quorumdns" in run(*ssh, "! qdns cluster up --detach 2>&1")
    assert "systemctl restart quorumdns" in run(*ssh, "! qdns cluster restart ns1 2>&1")
    create_zone = "qdns zone create by-hand.test --ns ns.example.net"
    run(*ssh, f"qdns run & until {create_zone}; do kill -0 $!; done; kill $!; wait $!")
    assert run(*ssh, "find /var/lib/quorumdns ! -user quorumdns") == ""
    run(*ssh, "qdns cluster down; systemctl start quorumdns")
    wait_for_output(ssh, "qdns zone list", "by-hand.test")


def test_log_names_the_repair_for_data_of_root(ssh: list[str]) -> None:
    run(*ssh, "systemctl stop quorumdns; chown root: /var/lib/quorumdns/ns1/*")
    run(*ssh, "! systemctl start quorumdns")
    repairs = re.findall("`(chown .+?)`", run(*ssh, "journalctl --sync; journalctl -u quorumdns"))
    assert repairs
    run(*ssh, f"{repairs[0]}; systemctl start quorumdns")
    wait_for_output(ssh, "qdns zone list", "example.test")


SECRET = "/etc/quorumdns/secrets/hook"
RECEIVER = f'[[notify]]\nname = "team"\ntype = "webhook"\nurl = "file:{SECRET}"\n'
WEBHOOK = """
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/alerts", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()
HTTPServer(("127.0.0.1", 9099), Handler).serve_forever()
"""


def read_problems(ssh: list[str]) -> dict[str, str]:
    """Return the texts of the status's problems by code."""
    status = json.loads(run(*ssh, "qdns status --json || true"))
    return {problem["code"]: problem["text"] for problem in status["problems"]}


def test_alerts_arrive_after_the_advice_for_a_secret_of_root_and_a_reboot(power_on: Boot) -> None:
    with power_on() as ssh:
        run(*ssh, f"{INSTALL}; {CREATE_ZONE}")
        run(*ssh, f"echo http://127.0.0.1:9099/hook > {SECRET}; chmod 644 {SECRET}")
        run(*ssh, f"echo {shlex.quote(RECEIVER)} >> /etc/quorumdns/cluster.toml; systemctl reload quorumdns")
        wait_until(lambda: "secret_exposed" in read_problems(ssh), "the node warns of the mode", 60)
        advice = read_problems(ssh)["secret_exposed"].partition("run: ")[2]

        run(*ssh, f"chmod 600 {SECRET}")
        wait_until(lambda: "start_would_fail" in read_problems(ssh), "the node warns of chmod alone", 90)
        run(*ssh, advice)
        warnings = {"secret_exposed", "start_would_fail"}
        wait_until(lambda: warnings.isdisjoint(read_problems(ssh)), "the warnings end", 60)

    with power_on() as ssh:
        run(*ssh, f"systemd-run /{PYTHON_LINK} -c {shlex.quote(WEBHOOK)}")
        wait_for_output(ssh, "qdns zone list", "example.test")
        run(*ssh, f"qdns service create dead.example.test {Lab.extra(1)} --check 'tcp://{{}}:9' --yes || true")
        wait_for_output(ssh, "cat /alerts", "dead.example.test")


def test_ping_works_with_the_setting_of_the_guide(ssh: list[str]) -> None:
    """The setting belongs to the machine's network namespace, so that of the host does not change."""
    run(*ssh, f"qdns service create vpn.example.test {Lab.extra(1)} --check 'icmp://{{}}'")
    wait_for_output(ssh, "qdns service test vpn.example.test", "sysctl -p /etc/sysctl.d/")
    (script,) = blocks(ROOT / "docs/guides/health-checks.md", "sh")
    # This minimal Debian has no sysctl, so use the program that loads the file at boot.
    run(*ssh, script.replace("sysctl -p", "/lib/systemd/systemd-sysctl"))
    wait_for_output(ssh, "qdns service test vpn.example.test", "echo reply")


def test_script_serves_as_check_and_as_receiver(ssh: list[str]) -> None:
    tables = """
        [checks.exec.greet]
        argv = ["greet"]
        [[notify]]
        name = "pager"
        type = "script"
        argv = ["greet"]
    """
    script = "#!/bin/sh -e\nlogger hello; echo hello from $(id -un)"
    run(*ssh, f"echo '{script}' >/usr/local/bin/greet; chmod 755 /usr/local/bin/greet")
    run(*ssh, f"echo '{tables}' >>/etc/quorumdns/cluster.toml")
    run(*ssh, "cd /root; runuser -u quorumdns qdns config check; systemctl restart quorumdns")
    run(*ssh, f"qdns service create www.example.test {Lab.extra(1)} --check exec://greet")
    wait_for_output(ssh, "qdns service test www.example.test", "hello from quorumdns")
    assert "accepted" in run(*ssh, "qdns notify test pager")
