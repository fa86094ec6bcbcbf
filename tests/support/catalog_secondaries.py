"""Name servers that run with the output of ``qdns catalog config``."""

import contextlib
import io
import os
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from node.cli.main import main
from tests.support.nodes import API_PORT, Nodes, ask
from tests.support.servers import TSIG_NAME, TSIG_SECRET, Daemon

CATALOG = "catalog.invalid"
PROGRAMS = {
    "bind": "/usr/sbin/named",
    "knot": "/usr/sbin/knotd",
    "powerdns": "/usr/sbin/pdns_server",
    "nsd": os.environ.get("QDNS_NSD", "/usr/sbin/nsd"),
}
ARE_INSTALLED = all(Path(each).exists() for each in (*PROGRAMS.values(), "/usr/bin/sqlite3"))
ALLOW_KEY = f'allow_transfer = ["key:{TSIG_NAME}"]\n'


def qdns(nodes: Nodes, line: str, code: int = 0) -> str:
    """Run a command in this process, at the leader; return its output."""
    api = f"http://{nodes.lab.address(nodes.leader())}:{API_PORT}"
    with contextlib.redirect_stdout(io.StringIO()) as out:
        assert main([*line.split(), "--api", api, "--token-file", str(nodes.folder / "api-token")]) == code, (
            out.getvalue()
        )
    return out.getvalue()


def nsd_has_catalogs() -> bool:
    version = subprocess.run(
        [PROGRAMS["nsd"], "-v"], capture_output=True, text=True, check=False
    ).stderr.split()[2]
    return [int(each) for each in version.split(".")[:2]] >= [4, 9]


def serial_at(address: str, zone: str, port: int = 53) -> int | None:
    found = ask(address, port, zone, "SOA")
    return int(min(found).split()[2]) if found else None


class CatalogSecondary(Daemon):
    """The printed configuration, with additions that only keep its processes and files apart from others."""

    def __init__(self, nodes: Nodes, kind: str, address: str, port: int = 53, options: str = "") -> None:
        self.nodes = nodes
        self.kind = kind
        self.options = options
        super().__init__(nodes.folder.parent / f"{address}-{port}", address, port, CATALOG)

    def write(self) -> None:
        folder = self.folder
        (folder / "key").write_text(f'key {TSIG_NAME} {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};')
        options = f"--key {folder}/key --listen {self.address}:{self.port} --directory {folder} {self.options}"
        if self.kind == "nsd" and not nsd_has_catalogs():
            options += " --static"
        text = qdns(self.nodes, f"catalog config {CATALOG} --software {self.kind} {options}")
        if self.kind == "bind":
            text = text.replace("options {", "controls { };\noptions { pid-file none; session-keyfile none;")
        elif self.kind == "knot":
            text += f"server:\n    rundir: {folder}\n    udp-workers: 1\n    tcp-workers: 1\n"
        elif self.kind == "nsd":
            text += f'server:\n username: ""\n pidfile: ""\n xfrdir: "{folder}"\nremote-control:\n control-enable: no\n'
        else:
            subprocess.run(["sh", "-s", str(folder / "pdns.conf")], input=text.encode(), check=True)
        (folder / "conf").write_text(text)

    def command(self) -> list[str]:
        options = {
            "bind": "-g -n 1 -c conf",
            "knot": "-c conf",
            "nsd": "-d -V 2 -c conf",
            "powerdns": "--config-dir=. --socket-dir=. --disable-syslog --security-poll-suffix=",
        }
        return [PROGRAMS[self.kind], *options[self.kind].split()]

    def serial(self, zone: str) -> int | None:
        return serial_at(self.address, zone, self.port)


@contextlib.contextmanager
def running(servers: Sequence[Daemon]) -> Iterator[None]:
    """Run name servers; show their logs after an error."""
    with contextlib.ExitStack() as stack:
        for each in servers:
            each.start()
            stack.callback(each.stop)
        try:
            yield
        except BaseException:
            for each in servers:
                print(f"--- {each.command()[0]}", *each.log().splitlines()[-12:], sep="\n")
            raise
