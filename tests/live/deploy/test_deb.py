"""The Debian package: build, install, run, remove."""

import contextlib
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from node.util.version import version
from tests.docs.commands import QDNS
from tests.live.deploy.conftest import CHECK_READER, check_demo, needs
from tests.live.deploy.machines import boot
from tests.live.release import run
from tests.support.netns import Lab
from tests.support.nodes import ask
from tests.support.wait import wait_until

ROOT = Path(__file__).parent.parent.parent.parent
pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(1800),  # with the fixtures, which build the package and install Debian
    pytest.mark.xdist_group("package"),
]


def inside(root: Path, *words: str, code: int = 0) -> str:
    """Run a program in the new root."""
    environ = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/", "DEBIAN_FRONTEND": "noninteractive"}
    done = subprocess.run(
        ["chroot", str(root), *words], check=False, capture_output=True, text=True, env=environ, timeout=600
    )
    assert code == done.returncode, (words, done.stdout, done.stderr)
    return done.stdout


def test_package_contents(package: Path, tmp_path: Path) -> None:
    listed = subprocess.run(["dpkg-deb", "-c", str(package)], check=True, capture_output=True, text=True).stdout
    paths = [line.split()[5] for line in listed.splitlines()]
    for each in ("./usr/bin/qdns", "./lib/systemd/system/quorumdns.service", "./usr/share/man/man1/qdns.1.gz"):
        assert each in paths
    assert any(path.endswith("/site-packages/octodns/manager.py") for path in paths)
    outside = [path for path in paths if not path.startswith(("./etc/", "./usr/", "./lib/"))]
    assert ["./"] == outside
    assert all("root/root" in line for line in listed.splitlines())
    stage = tmp_path / "stage"
    subprocess.run(["dpkg-deb", "-R", str(package), str(stage)], check=True)
    installed = {
        folder.name.lower() for folder in stage.glob("usr/lib/quorumdns/lib/*/site-packages/*.dist-info")
    }
    pins = re.findall(r"^([\w-]+)==(\S+)", (ROOT / "requirements/runtime.txt").read_text(), re.MULTILINE)
    locked = {f"{name.replace('-', '_')}-{pinned}.dist-info" for name, pinned in pins}
    assert {f"quorumdns-{version()}.dist-info"} == installed - locked
    traces = subprocess.run(
        ["grep", "-rlF", str(ROOT), str(stage)], check=False, capture_output=True, text=True
    ).stdout.splitlines()
    assert [] == traces


def test_install_and_remove(package: Path, debian: Path, tmp_path: Path) -> None:
    """Removal keeps the data."""
    root = tmp_path / "root"
    run("cp", "-a", debian, root)
    shutil.copy(package, root / "quorumdns.deb")
    assert "Next: qdns init" in inside(root, "dpkg", "-i", "/quorumdns.deb")
    assert "quorumdns" in inside(root, "getent", "passwd", "quorumdns")
    assert "quorumdns" in inside(root, "qdns", "version")
    assert "700 quorumdns" == inside(root, "stat", "-c", "%a %U", "/var/lib/quorumdns").strip()
    assert list(root.glob("usr/lib/quorumdns/lib/*/site-packages/node/daemon/__pycache__/run.*.pyc"))
    inside(root, "/usr/lib/quorumdns/bin/python3", "-I", "-c", CHECK_READER)
    mounts = f"mount -t proc proc {root}/proc && mount -t tmpfs tmpfs {root}/dev/shm"
    check_demo(["unshare", "--mount", "sh", "-c", f'{mounts} && exec chroot {root} qdns "$@"', "-"], tmp_path)
    (root / "var/lib/quorumdns/journal").write_text("data")
    inside(root, "dpkg", "--purge", "quorumdns")
    assert (root / "var/lib/quorumdns/journal").exists()
    assert not (root / "usr/lib/quorumdns").exists()
    assert not (root / "usr/bin/qdns").is_symlink()


@pytest.mark.machines
@needs("systemd-nspawn")
def test_cluster_under_systemd(package: Path, debian: Path, tmp_path: Path) -> None:
    """The commands that ``qdns init`` prints start a cluster, which survives a crash and an upgrade."""
    lab, machines = Lab(3), []
    nodes = [f"--node=ns{number}={Lab.address(number)}" for number in (1, 2, 3)]
    printed = run(QDNS, "init", "--cluster=prod", *nodes, "--out", tmp_path / "files").splitlines()
    (start,) = (line for line in printed if "systemctl" in line)
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        for number, copy in enumerate((line for line in printed if "| ssh" in line), 1):
            root = tmp_path / f"machine{number}"
            run("cp", "-a", debian, root)
            shutil.copy(package, root / "quorumdns.deb")
            ssh = stack.enter_context(boot(lab, number, root))
            run(*ssh, "dpkg -i /quorumdns.deb")
            run("sh", "-c", copy.replace(f"ssh root@{Lab.address(number)}", shlex.join(ssh)))
            run(*ssh, start)
            machines.append(ssh)
        stack.enter_context(lab.entered())
        ssh = machines[0]
        crash = "systemctl kill --kill-whom=main --signal=KILL quorumdns"
        for number, event in enumerate(("systemctl reload quorumdns", crash, "dpkg -i /quorumdns.deb")):
            run(*ssh, event)
            wait_until(lambda: " is healthy" in run(*ssh, "qdns status || true"), f"healthy after {event}", 60)
            zone = f"zone{number}.test"
            run(*machines[1], f"qdns zone create {zone} --ns ns.example.net")
            wait_until(lambda zone=zone: ask(Lab.address(1), 53, zone, "NS"), f"answers after {event}")
        assert ".qdns" in run(*ssh, "systemctl start quorumdns-backup; ls /var/backups/quorumdns")
        assert "Result=success\n" == run(*ssh, "systemctl stop quorumdns; systemctl show -p Result quorumdns")
        assert ask(Lab.address(1), 53, "zone0.test", "NS") is None
