"""The Debian package: build, install, run, remove."""

import contextlib
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.util.version import version
from scripts.build_deb import LIBRARIES, PYTHON
from tests.live.deploy.machines import boot, boot_without_systemd, overlay
from tests.live.release import MIRROR, PYTHON_HOME, PYTHON_LINK, run
from tests.support.documents import QDNS, blocks
from tests.support.installations import CHECK_READER, check_demo, needs
from tests.support.netns import Lab
from tests.support.nodes import ask
from tests.support.wait import wait_until

ROOT = Path(__file__).parent.parent.parent.parent
BYTECODE_TAG = f"cpython-{PYTHON.replace('.', '')}"
INTERPRETER = f"{PYTHON_HOME}/bin/python{PYTHON}"
pytestmark = [
    pytest.mark.live,
    pytest.mark.release,
    pytest.mark.timeout(1800),  # with the fixtures, which build the package and install Debian
    pytest.mark.xdist_group("package"),
]


def inside(root: Path, *words: str, code: int = 0) -> str:
    """Run a program in the new root."""
    environ = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/", "DEBIAN_FRONTEND": "noninteractive"}
    done = subprocess.run(
        ["chroot", str(root), *words], check=False, capture_output=True, text=True, env=environ, timeout=600
    )
    assert done.returncode == code, (words, done.stdout, done.stderr)
    return done.stdout


def test_package_contents(package: Path, tmp_path: Path) -> None:
    listed = subprocess.run(["dpkg-deb", "-c", str(package)], check=True, capture_output=True, text=True).stdout
    paths = [line.split()[5] for line in listed.splitlines()]
    for each in (
        "./usr/bin/qdns",
        "./usr/lib/systemd/system/quorumdns.service",
        "./usr/share/man/man1/qdns.1.gz",
    ):
        assert each in paths
    assert any(path.endswith("/site-packages/dns/zone.py") for path in paths)
    outside = [path for path in paths if not path.startswith("./usr/")]
    assert outside == ["./"]
    assert all("root/root" in line for line in listed.splitlines())
    stage = tmp_path / "stage"
    subprocess.run(["dpkg-deb", "-R", str(package), str(stage)], check=True)
    installed = {folder.name.lower() for folder in stage.glob(f"{LIBRARIES}/*.dist-info")}
    pins = re.findall(r"^([\w-]+)==(\S+)", (ROOT / "requirements/runtime.txt").read_text(), re.MULTILINE)
    locked = {f"{name.replace('-', '_')}-{pinned}.dist-info" for name, pinned in pins}
    assert installed - locked == {f"quorumdns-{version()}.dist-info"}
    for library in ("uvloop", "immutables"):
        assert list(stage.glob(f"{LIBRARIES}/{library}/*.{BYTECODE_TAG}-*.so"))
    assert "python" not in run("dpkg-deb", "--field", package, "Depends")
    traces = subprocess.run(
        ["grep", "-rlF", str(ROOT), str(stage)], check=False, capture_output=True, text=True
    ).stdout.splitlines()
    assert traces == []


@needs("aarch64-linux-gnu-gcc")
def test_package_for_arm_has_only_code_for_arm(dist: Path, tmp_path: Path) -> None:
    (package,) = dist.glob("*_arm64.deb")
    assert run("dpkg-deb", "--field", package, "Architecture") == "arm64\n"
    run("dpkg-deb", "--extract", package, tmp_path)
    machines = {file.read_bytes()[18] for file in (tmp_path / LIBRARIES).rglob("*.so")}
    assert machines == {183}  # e_machine of elf(5)


def list_bytecode_tags(root: Path) -> list[str]:
    """Return the interpreters for which the installed package has bytecode, such as ``cpython-315``."""
    return [file.name.split(".")[1] for file in root.glob(f"{LIBRARIES}/node/daemon/__pycache__/run.*.pyc")]


@pytest.mark.parametrize(
    "system",
    [
        "debian",
        pytest.param("ubuntu", marks=pytest.mark.machines),
        pytest.param("debian_13", marks=pytest.mark.machines),
        pytest.param("ubuntu_26", marks=pytest.mark.machines),
    ],
)
def test_install_and_remove(package: Path, system: str, request: pytest.FixtureRequest, tmp_path: Path) -> None:
    """Removal keeps the data, and so does the clean-up of docs/guides/uninstall.md."""
    root = tmp_path / "root"
    run("cp", "-a", request.getfixturevalue(system), root)
    shutil.copy(package, root / "quorumdns.deb")
    assert "Next: qdns init" in inside(root, "dpkg", "-i", "/quorumdns.deb")
    assert "quorumdns" in inside(root, "getent", "passwd", "quorumdns")
    assert "quorumdns" in inside(root, "qdns", "version")
    assert inside(root, "stat", "-c", "%a %U", "/var/lib/quorumdns").strip() == "700 quorumdns"
    assert list_bytecode_tags(root) == [BYTECODE_TAG]
    inside(root, "/usr/lib/quorumdns/bin/python3", "-I", "-c", CHECK_READER)
    inside(root, "/usr/lib/quorumdns/bin/python3", "-I", "-c", "import immutables._map")
    mounts = f"mount -t proc proc {root}/proc && mount -t tmpfs tmpfs {root}/dev/shm"
    check_demo(["unshare", "--mount", "sh", "-c", f'{mounts} && exec chroot {root} qdns "$@"', "-"], tmp_path)
    (root / "var/lib/quorumdns/journal").write_text("data")
    inside(root, "dpkg", "--remove", "quorumdns")
    assert not (root / "usr/lib/quorumdns").exists()
    assert not (root / "usr/bin/qdns").is_symlink()
    inside(root, "dpkg", "--purge", "quorumdns")
    assert (root / "var/lib/quorumdns/journal").exists()
    assert inside(root, "find", "/etc", "/usr", "/var", "-name", "*quorumdns*") == "/var/lib/quorumdns\n"

    inside(root, "dpkg", "-i", "/quorumdns.deb")
    for script in blocks(ROOT / "docs/guides/uninstall.md", "sh"):
        inside(root, "env", "HOME=/root", "sh", "-ec", script.replace("apt ", "apt --yes "))
    assert inside(root, "find", "/etc", "/usr", "/var", "-name", "*quorumdns*") == ""
    inside(root, "getent", "passwd", "quorumdns", code=2)
    assert (root / "root/quorumdns-old/data/journal").read_text() == "data"


@pytest.fixture(name="root")
def _root(package: Path, debian: Path, tmp_path: Path) -> Iterator[Path]:
    """The root of a Debian that has the package's file."""
    with overlay(tmp_path / "machine", debian) as root:
        shutil.copy(package, root / "quorumdns.deb")
        yield root


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("rm $link", "it does not exist"),
        ("rm -r $home", "it does not exist"),
        ("ln -sf /usr/bin/python3 $link", f"it is not the standard build of CPython {PYTHON}"),
        ("chmod 700 $home", "Permission denied"),
        ("chmod 700 $home/lib/python3.*/lib-dynload", "its module ctypes does not work"),
        ("rm $home/lib/python3.*/lib-dynload/_ssl.*", "its module ssl does not work"),
        ("mv $home ~root/python; ln -s ~root/python $home", "Permission denied"),
        ("mv $home /home/python; ln -s /home/python $home", "the service cannot see /home"),
        ("ln -s $python /home/python; ln -sf ../../../home/python $link", "the service cannot see /home"),
        ("""rm $link; printf '#!/bin/sh\\nexec %s "$@"' $python >$link; chmod 755 $link""", "it is a script"),
    ],
)
def test_installation_without_a_usable_python_is_refused(root: Path, change: str, reason: str) -> None:
    inside(root, "sh", "-ec", f"link=/{PYTHON_LINK} home={PYTHON_HOME} python={INTERPRETER}; {change}")
    printed = inside(root, "sh", "-c", "dpkg -i /quorumdns.deb 2>&1", code=1)
    assert f"error: quorumdns needs CPython {PYTHON}" in printed
    assert reason in printed.partition(f"/{PYTHON_LINK}: ")[2].splitlines()[0]
    assert not (root / "usr/lib/quorumdns").exists()


def test_package_uses_the_python_in_usr_bin_and_says_when_it_is_gone(root: Path) -> None:
    link = f"/usr/bin/python{PYTHON}"
    inside(root, "sh", "-ec", f"mv /{PYTHON_LINK} {link}; ln -s /usr/bin/python3 /{PYTHON_LINK}")
    inside(root, "dpkg", "-i", "/quorumdns.deb")
    assert version() in inside(root, "qdns", "version")
    inside(root, "rm", link)
    assert f"error: quorumdns needs {link}, which" in inside(root, "sh", "-c", "qdns version 2>&1", code=3)
    inside(root, "dpkg", "--purge", "quorumdns")
    assert not (root / "usr/lib/quorumdns").exists()


@pytest.mark.parametrize(
    "has_systemd", [False, pytest.param(True, marks=[pytest.mark.machines, needs("systemd-nspawn")])]
)
def test_upgrade_from_the_python_of_the_system_and_back(
    root: Path, previous_package: Path, has_systemd: bool
) -> None:
    """The upgrade is first refused, because the machine lacks the new Python."""
    shutil.copy(previous_package, root / "previous.deb")
    (root / PYTHON_LINK).unlink()
    lab = Lab(1)
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        ssh = stack.enter_context((boot if has_systemd else boot_without_systemd)(lab, 1, root))
        stack.enter_context(lab.entered())
        install = "apt-get install -y --no-install-recommends --allow-downgrades"
        zones = []

        def find_node() -> str:
            main_pid = "systemctl show --property=MainPID --value quorumdns"
            return run(*ssh, main_pid if has_systemd else "cat /var/lib/quorumdns/ns1.pid").split()[0]

        def check_node(interpreter: str) -> None:
            wait_until(lambda: " is healthy" in run(*ssh, "qdns status || true"), "the node is healthy", 60)
            assert run(*ssh, f"readlink /proc/{find_node()}/exe") == f"{interpreter}\n"
            zones.append(f"zone{len(zones)}.test")
            run(*ssh, f"qdns zone create {zones[-1]} --ns ns.example.net")
            for zone in zones:
                wait_until(lambda zone=zone: ask(Lab.address(1), 53, zone, "NS"), f"{zone} is served")
            assert run(*ssh, "dpkg --verify quorumdns") == ""

        def switch_to(package: str) -> None:
            assert "unable to delete" not in run(*ssh, f"{install} {package} 2>&1")
            if not has_systemd:
                run(*ssh, "qdns upgrade check || [ $? = 13 ]; qdns cluster restart ns1")

        system_python = run(*ssh, "realpath /usr/bin/python3").strip()
        run(*ssh, f"{install} /previous.deb; qdns init --name ns1 --address {Lab.address(1)}")
        check_node(system_python)

        pid = find_node()
        assert f"needs CPython {PYTHON}" in run(*ssh, f"! {install} /quorumdns.deb 2>&1")
        assert run(*ssh, "dpkg --audit") == ""
        assert find_node() == pid
        check_node(system_python)

        run(*ssh, f"ln -s {INTERPRETER} /{PYTHON_LINK}")
        switch_to("/quorumdns.deb")
        check_node(INTERPRETER)
        assert run(*ssh, "ls /usr/lib/quorumdns/lib") == f"python{PYTHON}\n"

        switch_to("/previous.deb")
        check_node(system_python)
        assert f"python{PYTHON}" not in run(*ssh, "ls /usr/lib/quorumdns/lib")


def test_removal_stops_a_node_without_systemd(package: Path, debian: Path, tmp_path: Path) -> None:
    lab = Lab(1)
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        root = stack.enter_context(overlay(tmp_path / "machine", debian))
        shutil.copy(package, root / "quorumdns.deb")
        ssh = stack.enter_context(boot_without_systemd(lab, 1, root))
        run(*ssh, f"dpkg -i /quorumdns.deb; qdns init --name ns1 --address {Lab.address(1)}")
        list_sockets = lab.command(1, "ss", "--no-header", "--listening", "--numeric", "--tcp", "--udp")
        assert ":53 " in run(*list_sockets)
        # The service's user could do this, and root would wait forever for a writer.
        run(*ssh, "cd /var/lib/quorumdns/ns1/udp_workers; rm lock; mkfifo lock")
        assert "stopped ns1" in run(*ssh, "dpkg --remove quorumdns")
        wait_until(lambda: not run(*list_sockets), "the node and its workers have ended")


@pytest.mark.machines
@needs("systemd-nspawn")
def test_node_survives_an_upgrade_of_the_distribution(package: Path, debian: Path, tmp_path: Path) -> None:
    root = tmp_path / "root"
    lab = Lab(1)
    run("cp", "-a", debian, root)
    shutil.copy(package, root / "quorumdns.deb")
    # The booted machine cannot reach the mirror, so the packages are downloaded first.
    (root / "etc/apt/sources.list").write_text(f"deb {MIRROR} trixie main\n")
    shutil.copy("/etc/hosts", root / "etc/hosts")
    upgrade = "DEBIAN_FRONTEND=noninteractive apt-get full-upgrade -y --no-install-recommends --autoremove"
    inside(root, "sh", "-ec", f"apt-get update --error-on=any; {upgrade} --download-only")
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        ssh = stack.enter_context(boot(lab, 1, root))
        run(*ssh, f"dpkg -i /quorumdns.deb; qdns init --name ns1 --address {Lab.address(1)}")
        run(*ssh, "qdns zone create before.test --ns ns.example.net")
        run(*ssh, upgrade)
        assert list_bytecode_tags(root) == [BYTECODE_TAG]
        program = run(*ssh, "readlink /proc/$(systemctl show --property=MainPID --value quorumdns)/exe")
        assert program == f"{INTERPRETER}\n"
        wait_until(lambda: " is healthy" in run(*ssh, "qdns status || true"), "the node is healthy", 60)
        run(*ssh, "qdns zone create after.test --ns ns.example.net")
        with lab.entered():
            for zone in ("before.test", "after.test"):
                wait_until(lambda zone=zone: ask(Lab.address(1), 53, zone, "NS"), f"{zone} is served")


@pytest.mark.machines
@needs("systemd-nspawn")
def test_removal_after_a_failed_restart_and_reinstallation(package: Path, debian: Path, tmp_path: Path) -> None:
    lab = Lab(1)
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        root = stack.enter_context(overlay(tmp_path / "machine", debian))
        shutil.copy(package, root / "quorumdns.deb")
        ssh = stack.enter_context(boot(lab, 1, root))
        stack.enter_context(lab.entered())
        run(*ssh, f"dpkg -i /quorumdns.deb; qdns init --name ns1 --address {Lab.address(1)}")
        run(*ssh, "qdns zone create example.test --ns ns.example.net")
        wait_until(lambda: ask(Lab.address(1), 53, "example.test", "NS"), "the zone is served")
        config = root / "etc/quorumdns/cluster.toml"
        correct_text = config.read_text()
        list_sockets = lab.command(1, "ss", "--no-header", "--listening", "--numeric", "--udp")

        def fail_to_restart() -> None:
            config.write_text(f"{correct_text}\n[typo\n")
            run(*ssh, "if systemctl restart quorumdns; then exit 1; fi; systemctl stop quorumdns")
            assert ":53 " in run(*list_sockets)
            config.write_text(correct_text)

        fail_to_restart()
        assert "systemctl enable" not in run(*ssh, "dpkg -i /quorumdns.deb")
        assert ":53 " in run(*list_sockets), "an upgrade keeps the workers"
        run(*ssh, "systemctl start quorumdns")
        wait_until(lambda: " is healthy" in run(*ssh, "qdns status || true"), "the node is healthy", 60)
        journal = run(*ssh, "journalctl --sync; journalctl -u quorumdns")
        assert "left-over process" in journal
        assert "0 zones" not in journal

        fail_to_restart()
        run(*ssh, "dpkg --remove quorumdns")
        wait_until(lambda: not run(*list_sockets), "the workers have ended")

        printed = run(*ssh, "dpkg -i /quorumdns.deb")
        show_states = "systemctl is-enabled quorumdns quorumdns-backup.timer || true"
        assert run(*ssh, show_states).split() == ["disabled", "disabled"]
        for command in re.findall("^  (systemctl .+)", printed, re.MULTILINE):
            run(*ssh, command)
        assert run(*ssh, show_states).split() == ["enabled", "enabled"]
        wait_until(lambda: ask(Lab.address(1), 53, "example.test", "NS"), "the zone is served again")


@pytest.mark.machines
@needs("systemd-nspawn")
def test_cluster_under_systemd(package: Path, debian: Path, tmp_path: Path) -> None:
    """The commands that ``qdns init`` prints start a cluster, which survives a crash and an upgrade."""
    lab = Lab(3)
    machines = []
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
        assert run(*ssh, "systemctl stop quorumdns; systemctl show -p Result quorumdns") == "Result=success\n"
        assert ask(Lab.address(1), 53, "zone0.test", "NS") is None
