"""The machines of the guides, in namespaces without a route out.

ns1 to ns6 have the addresses 192.0.2.1 to 192.0.2.6, and ``laptop`` has 192.0.2.100. Each sees the programs of this
machine, but what it writes to /etc, /var and /run is its own. ``web`` has all addresses of 203.0.113.0/24 and
198.51.100.0/24, and answers HTTP on port 80 of each.
"""

import os
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.support.documents import QDNS, ROOT

_HOST_NUMBERS = {"laptop": 100} | {f"ns{number}": number for number in range(1, 7)}
_PRIVATE_FILES = """
mkdir $HOME/../layers; mount -t tmpfs none $HOME/../layers
for top in etc var; do
    layer=$HOME/../layers/$top; mkdir $layer $layer.work
    mount -t overlay -o lowerdir=/$top,upperdir=$layer,workdir=$layer.work none /$top
done
mount -t tmpfs none /run
rm -rf /etc/quorumdns /var/lib/quorumdns /var/backups/quorumdns /etc/resolv.conf
mkdir -p /var/backups/quorumdns
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
echo "127.0.0.1 localhost" >/etc/hosts
ip link set lo up
"""
_WEB_SERVER = """
import http.server, os, socketserver

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(503 if os.path.exists(self.connection.getsockname()[0] + ".down") else 200)
        self.end_headers()
        self.wfile.write(b"ok\\n")

socketserver.TCPServer.request_queue_size = 128
server = socketserver.ThreadingTCPServer(("", 80), Handler)
if os.fork() == 0:
    server.serve_forever()
"""
_NETWORK = f"""
ip link add lan type bridge; ip link set lan up
ip address add 203.0.113.1/24 dev lo; ip address add 198.51.100.1/24 dev lo
{sys.executable} -S -c {shlex.quote(_WEB_SERVER)} >/dev/null 2>&1
"""


class GuideMachine:
    """A root shell that keeps its variables between commands. All processes of the machine end with it."""

    def __init__(self, name: str, folder: Path, stack: ExitStack) -> None:
        self._folder = folder / name
        home = self._folder / "home"
        home.mkdir(parents=True)
        environment = {
            "PATH": f"{QDNS.parent}:{os.environ['PATH']}:/usr/sbin",
            "HOME": str(home),
            "LANG": "C.UTF-8",
            "NO_COLOR": "1",
            "PYTHONFAULTHANDLER": "1",
            "SHARED": str(folder),
            "SOURCE": str(ROOT),
        }
        unshare = ["unshare", "--net", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child", "bash"]
        self._shell = subprocess.Popen(
            unshare, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=home, env=environment
        )
        stack.enter_context(self._shell)
        stack.callback(self._shell.kill)
        self.pid = self._shell.pid
        self.prepare(f"hostname {name}\n{_PRIVATE_FILES}")
        stack.callback(self._save_logs)

    def _save_logs(self) -> None:
        """The machine's /var ends with it, but after a failure the logs must show whether a node has crashed."""
        for log in Path(f"/proc/{self.pid}/root/var/lib/quorumdns").glob("*.log"):
            shutil.copy(log, self._folder)

    def prepare(self, script: str) -> str:
        """Run a script in which every command must succeed; return its output."""
        exit_code, output = self.run(f"bash -ec {shlex.quote(script)}", [])
        assert exit_code == 0, output
        return output

    def run(self, command: str, typed_lines: list[str]) -> tuple[int, str]:
        """Return the exit code, and stdout together with stderr. ``typed_lines`` answer its questions."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        output = self._folder / "output"
        output.unlink(missing_ok=True)  # a process in the background may still write to it
        if typed_lines:
            words = [sys.executable, str(Path(__file__).with_name("typist.py")), command, *typed_lines]
            command = shlex.join(words)
        self._shell.stdin.write(f"eval {shlex.quote(command)} </dev/null >{output} 2>&1; echo $?\n")
        self._shell.stdin.flush()
        exit_code = int(self._shell.stdout.readline())
        return exit_code, output.read_text().replace(str(self._folder / "home"), "/root")


class GuideNetwork:
    """Starts each machine when it is first used. ``stack`` stops them."""

    def __init__(self, folder: Path, stack: ExitStack, prefix: str = "192.0.2") -> None:
        """``prefix`` has the first three numbers of the machines' addresses."""
        self._folder = folder
        self._stack = stack
        self._prefix = prefix
        self._router = f"{prefix}.254"
        self._machines = {"web": GuideMachine("web", folder, stack)}
        self["web"].prepare(f"{_NETWORK}ip address add {self._router}/24 dev lan")

    def __getitem__(self, name: str) -> GuideMachine:
        if name not in self._machines:
            machine = self._machines[name] = GuideMachine(name, self._folder, self._stack)
            cable = f"ip link add {name} up master lan type veth peer name eth0 netns {machine.pid}"
            subprocess.run(["nsenter", "--net", f"--target={self['web'].pid}", *cable.split()], check=True)
            machine.prepare(
                f"ip address add {self._prefix}.{_HOST_NUMBERS[name]}/24 dev eth0; ip link set eth0 up\n"
                f"ip route add 203.0.113.0/24 via {self._router}; ip route add 198.51.100.0/24 via {self._router}"
            )
        return self._machines[name]
