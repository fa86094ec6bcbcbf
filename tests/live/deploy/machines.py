"""Machines with their own files and processes, in the networks of a lab."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.live.release import run
from tests.support.netns import Lab
from tests.support.wait import wait_until

_SHELL = ("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "sh", "-ec")


@contextlib.contextmanager
def overlay(folder: Path, *layers: Path) -> Iterator[Path]:
    """Yield a root with the files of all layers. Changes stay in memory, so it is cheaper than a copy."""
    folder.mkdir()
    # The changes cannot be stored on another overlay, which is what a container's /tmp is.
    run("mount", "-t", "tmpfs", "tmpfs", folder)
    try:
        for name in ("changes", "work", "root"):
            (folder / name).mkdir()
        options = f"lowerdir={':'.join(map(str, layers))},upperdir={folder}/changes,workdir={folder}/work"
        run("mount", "-t", "overlay", "-o", options, "overlay", folder / "root")
        yield folder / "root"
    finally:
        run("umount", "--lazy", folder)


@contextlib.contextmanager
def boot_without_systemd(lab: Lab, number: int, root: Path) -> Iterator[list[str]]:
    """Like ``boot``, but it also works in a container. At the end, all processes are killed, as by a power cut."""
    # The first process only waits, which also collects the processes that have ended.
    script = """
        cd "$1"; mount -t proc proc proc; mount --rbind /dev dev; mount -t tmpfs tmpfs dev/shm
        pivot_root . mnt; umount --lazy /mnt
        echo started; sleep infinity & wait
    """
    unshare = ["unshare", "--mount", "--uts", "--pid", "--kill-child", "sh", "-ec", script, "-", str(root)]
    with subprocess.Popen(lab.command(number, *unshare), stdout=subprocess.PIPE, text=True) as parent:
        try:
            assert parent.stdout.readline() == "started\n"
            yield ["nsenter", "--all", "--target", run("pgrep", "-P", parent.pid).strip(), *_SHELL]
        finally:
            parent.kill()


@contextlib.contextmanager
def boot(lab: Lab, number: int, root: Path) -> Iterator[list[str]]:
    """Boot a machine; yield the words that run a shell command on it, as ``ssh HOST`` does."""
    name = lab.namespace(number)
    options = ["--boot", "--register=no", "--keep-unit", "--console=passive", "--resolv-conf=off"]
    words = [
        "env",
        "SYSTEMD_NSPAWN_API_VFS_WRITABLE=network",  # the machine may change the sysctls of its own network
        "systemd-nspawn",
        *options,
        "-M",
        name,
        "-D",
        str(root),
        f"--network-namespace-path=/run/netns/{name}",
    ]
    with (
        _control_groups(name) as join,
        subprocess.Popen(["sh", "-ec", f'{join} exec "$@"', "-", *words]) as nspawn,
    ):
        try:
            wait_until(lambda: _systemd_of(nspawn.pid), "systemd listens", 60)
            yield ["nsenter", "--all", "--target", _systemd_of(nspawn.pid), *_SHELL]
        finally:
            nspawn.terminate()


def _systemd_of(parent: int) -> str:
    """Return the process ID of a machine's systemd, empty while it starts."""
    children = subprocess.run(
        ["pgrep", "-xP", str(parent), "systemd"], check=False, capture_output=True, text=True
    )
    pid = children.stdout.strip()
    return pid if pid and Path(f"/proc/{pid}/root/run/systemd/private").exists() else ""


@contextlib.contextmanager
def _control_groups(name: str) -> Iterator[str]:
    """Create groups below ours, or the machines would stop each other's services; yield commands that join them."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    mounts = {"": "unified", "name=systemd": "systemd"} if "name=systemd" in own else {"": ""}
    groups = [Path(f"/sys/fs/cgroup/{mount}/{own[key]}/{name}") for key, mount in mounts.items()]
    for group in groups:
        group.mkdir()
    try:
        yield "".join(f"echo $$ > {group}/cgroup.procs;" for group in groups)
    finally:
        run("find", *groups, "-depth", "-type", "d", "-delete")
