"""A container storage with the image, and a shell for the commands of the guides."""

import re
import shutil
from pathlib import Path

from tests.live.release import PYTHON_LINK, run
from tests.support.deploy_files import DEPLOY
from tests.support.documents import titled
from tests.support.environment import allow_downloads
from tests.support.repository import ROOT

CONTAINERS_GUIDE = ROOT / "docs/guides/containers.md"
(BASE_IMAGE,) = re.findall(r"^ARG BASE=(.+)$", (DEPLOY / "Containerfile").read_text(), re.MULTILINE)
_CERTIFICATES = Path("/etc/ssl/certs/ca-certificates.crt")
_CONTAINERS_CONF = """
[containers]
default_ulimits = []
[network]
network_backend = "netavark"
network_config_dir = "{storage}/networks"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
tmp_dir = "{storage}/tmp"
"""
_STORAGE_CONF = """
[storage]
driver = "{driver}"
graphroot = "{storage}/root"
runroot = "{storage}/runroot"
[storage.options.overlay]
skip_mount_home = "true"
"""


def run_script(prefix: list[str], folder: Path, script: str) -> str:
    """Run shell commands in a folder, require that all succeed, and return their output."""
    return run(*prefix, "env", f"--chdir={folder}", "bash", "-euo", "pipefail", "-c", script)


def in_storage(storage: Path) -> list[str]:
    """Return the start of a command in which Buildah and Podman use only this folder."""
    return [
        "env",
        f"CONTAINERS_CONF={storage}/containers.conf",
        f"CONTAINERS_STORAGE_CONF={storage}/storage.conf",
    ]


def build_image(storage: Path, debian: Path) -> None:
    """Make a base image with the name of the official one, and run the guide's build command on it."""
    # vfs works on any file system, but copies the image for each container.
    driver = "overlay" if run("stat", "-fc%T", storage).strip() in ("ext2/ext3", "xfs") else "vfs"
    (storage / "containers.conf").write_text(_CONTAINERS_CONF.format(storage=storage))
    (storage / "storage.conf").write_text(_STORAGE_CONF.format(storage=storage, driver=driver))
    buildah = [*in_storage(storage), "buildah"]
    base = run(*buildah, "from", "scratch").strip()
    root = Path(run(*buildah, "mount", base).strip())
    run("cp", "-a", f"{debian}/.", root)
    (root / "usr/local/bin/python3").symlink_to(f"/{PYTHON_LINK}")
    (root / "etc/ssl/certs").mkdir(parents=True, exist_ok=True)
    shutil.copy(_CERTIFICATES, root / "etc/ssl/certs")
    (root / "etc/pip.conf").write_text(f"[global]\ncert = {_CERTIFICATES}\n")
    run(*buildah, "config", "--env=PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", base)
    run(*buildah, "commit", "--rm", base, BASE_IMAGE)
    # A chroot needs no control groups, and a single build has no use for cached layers.
    prefix = [*in_storage(storage), "BUILDAH_ISOLATION=chroot", "BUILDAH_LAYERS=false"]
    with allow_downloads():
        run_script(prefix, ROOT, titled(CONTAINERS_GUIDE, "build"))
