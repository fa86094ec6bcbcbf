"""The recipe of docs/guides/anycast.md in a lab: ExaBGP beside each node, and BIRD on the router."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import tomli

from node.dns.worker.process import read_state, send_signal
from tests.support.documents import ROOT, titled
from tests.support.netns import PREFIX, Lab, namespace_problem
from tests.support.nodes import ENDPOINT, Nodes

PAGE = ROOT / "docs" / "guides" / "anycast.md"
ADDRESS = "192.0.2.53"
ROUTER_CONFIG = """
router id 10.99.100.1;
log stderr all;
protocol device { }
protocol kernel { ipv4 { export all; }; merge paths; }
"""


def missing() -> str | None:
    """Return why the recipe cannot run here, or None."""
    programs = [program for program in ("exabgp", "bird", "dig", "curl") if not shutil.which(program)]
    return f"not installed: {', '.join(programs)}" if programs else namespace_problem()


class Anycast:
    """Nodes that announce one address to the router of their lab."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        self.lab = lab
        self.folder = folder
        self.nodes = Nodes(lab, folder / "cluster", [ENDPOINT], {})
        self._speakers: list[subprocess.Popen[bytes]] = []
        (listen,) = [line for line in titled(PAGE, "cluster.toml").splitlines() if line.startswith("listen")]
        assert f"{ADDRESS}:53" in tomli.loads(listen)["listen"]
        self.configure('listen = ["{address}:53"]', listen)

    def configure(self, old: str, new: str) -> None:
        """Replace a text in the configuration of the nodes."""
        path = self.nodes.folder / "cluster.toml"
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))

    def block(self, number: int, title: str) -> str:
        """Return a block of the page, with the addresses and the folder of one machine."""
        text = titled(PAGE, title).replace("/etc/exabgp", str(self.folder / f"exabgp{number}"))
        text = text.replace("198.51.100.254", f"{PREFIX}.{number}.1").replace(
            "198.51.100.1", Lab.address(number)
        )
        return text.replace("https://", "http://").replace("bgp ns1", f"bgp ns{number}")

    def run(self, number: int, title: str) -> bool:
        """Run a block of the page on one machine; return whether it succeeded."""
        command = self.lab.command(number, "sh", "-c", self.block(number, title))
        return subprocess.run(command, check=False, capture_output=True).returncode == 0

    def start(self) -> None:
        sessions = "".join(self.block(number, "bird.conf") for number in self.nodes.numbers)
        (self.folder / "bird.conf").write_text(ROUTER_CONFIG + sessions)
        self._start_speaker("bird", ["bird", "-f", "-c", "bird.conf", "-s", "bird.socket"])
        for number in self.nodes.numbers:
            add_address = self.block(number, "anycast.conf").partition("ExecStartPre=+")[2]
            subprocess.run(self.lab.command(number, *add_address.split()), check=True)
            folder = self.folder / f"exabgp{number}"
            folder.mkdir()
            for name in ("check-dns", "healthcheck.conf", "exabgp.conf"):
                (folder / name).write_text(self.block(number, name))
            # As root, because other users cannot read the folder of a test.
            settings = ("exabgp_daemon_user=root", "exabgp_daemon_drop=false", "exabgp_api_cli=false")
            command = self.lab.command(number, "env", *settings, "exabgp", str(folder / "exabgp.conf"))
            self._start_speaker(f"exabgp{number}", command)
        self.nodes.start()

    def _start_speaker(self, name: str, command: list[str]) -> None:
        with (self.folder / f"{name}.log").open("wb") as log:
            self._speakers.append(subprocess.Popen(command, stdout=log, stderr=log, cwd=self.folder))

    def stop(self) -> None:
        for speaker in self._speakers:
            # ExaBGP would wait forever for a health check that has missed its SIGTERM.
            children = subprocess.run(
                ["pgrep", "-P", str(speaker.pid)], check=False, capture_output=True
            ).stdout
            speaker.kill()
            for child in children.split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(child), signal.SIGKILL)
        self.nodes.kill()
        for number in self.nodes.numbers:
            self.signal_workers(number, signal.SIGKILL)
        for speaker in self._speakers:
            speaker.wait(30)

    def routes(self) -> set[int]:
        """Return the nodes to which the router's kernel forwards the address."""
        command = ["ip", "-n", self.lab.router, "route", "show", ADDRESS]
        words = subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()
        return {number for number in self.nodes.numbers if Lab.address(number) in words}

    def data_dir(self, number: int) -> Path:
        return self.nodes.folder / "data" / f"ns{number}"

    def signal_workers(self, number: int, which: signal.Signals) -> None:
        """Send a signal to the UDP workers of a node."""
        for pid, born in read_state(self.data_dir(number) / "udp_workers").items():
            send_signal(pid, born, which)


@contextlib.contextmanager
def anycast_cluster(folder: Path) -> Iterator[Anycast]:
    """Start three nodes with their BGP speakers. This thread is in the router's network meanwhile."""
    lab = Lab(3)
    anycast = Anycast(lab, folder)
    try:
        lab.start()
        with lab.entered():
            try:
                anycast.start()
                yield anycast
            finally:
                anycast.stop()
    finally:
        lab.stop()
