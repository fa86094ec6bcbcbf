"""The Debian package: our wheel and the locked libraries in an environment below /usr/lib/quorumdns.

``make dist`` builds it. The package has no interpreter: its scripts look for the machine's Python of the version
``PYTHON``, and link the environment to it. The build runs none of the package's compiled modules, so it needs no
machine of the package's kind. It must run with that version of Python itself, whose headers it uses.
"""

import gzip
import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import zipfile
from collections.abc import Callable
from pathlib import Path

from scripts.build_native import compiler, cross_compiler

ROOT = Path(__file__).resolve().parent.parent
HOME = "usr/lib/quorumdns"
PYTHON = "3.15"
LIBRARIES = f"{HOME}/lib/python{PYTHON}/site-packages"
GLIBC = "2.34"
"""The libraries may need this version of the C library, but no later one."""
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
"""The name of a machine in wheels -> its name in Debian."""
_INSTALLER_FILES = re.compile(r"\.lock|[^/]+\.dist-info/(RECORD|WHEEL|INSTALLER|REQUESTED|uv_\w+\.json)")
"""Files that describe one installation, or have the paths of the build."""
SHELLS = {
    "bash": "usr/share/bash-completion/completions/qdns",
    "zsh": "usr/share/zsh/vendor-completions/_qdns",
    "fish": "usr/share/fish/vendor_completions.d/qdns.fish",
}
COPIES = {
    "deploy/quorumdns.service": "usr/lib/systemd/system/quorumdns.service",
    "deploy/quorumdns-backup.service": "usr/lib/systemd/system/quorumdns-backup.service",
    "deploy/quorumdns-backup.timer": "usr/lib/systemd/system/quorumdns-backup.timer",
    "deploy/debian/copyright": "usr/share/doc/quorumdns/copyright",
    "deploy/alerts.yml": "usr/share/doc/quorumdns/examples/alerts.yml",
    "deploy/grafana/quorumdns.json": "usr/share/doc/quorumdns/examples/grafana.json",
    "deploy/credentials.conf": "usr/share/doc/quorumdns/examples/credentials.conf",
    "deploy/quorumdns.socket": "usr/share/doc/quorumdns/examples/quorumdns.socket",
}


def build_package(wheel: Path, work: Path) -> Path:
    """Build the package in the new folder ``work``, for the machine that the wheel is for."""
    machine = next((name for name in ARCHITECTURES if wheel.stem.endswith(name)), None)
    if machine is None:
        sys.exit("the Debian package is only for x86-64 and aarch64; on this machine, run: pip install .")
    stage = work / "stage"
    install_locked_libraries(stage / LIBRARIES, machine, work)
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(stage / LIBRARIES)
    create_environment(stage)
    copy(stage)
    host_libraries = stage / LIBRARIES
    if machine != platform.machine():
        host_libraries = work / "host/libraries"
        install_locked_libraries(host_libraries, platform.machine(), work / "host")
    documents(stage, host_libraries)
    control(stage, machine)
    version = debian_version(project()["version"])
    package = work / f"quorumdns_{version}_{ARCHITECTURES[machine]}.deb"
    settle(stage)
    run("dpkg-deb", "--root-owner-group", "-Zzstd", "-z12", "--build", str(stage), str(package))
    return package


def install_locked_libraries(libraries: Path, machine: str, work: Path) -> None:
    """Install the locked libraries for a machine into a new folder. Temporary files go to ``work``."""
    compile_immutables(work / "immutables", machine, libraries)
    lock = write_lock(work / "wheels.txt", lambda name: name != "immutables")
    run(
        *(sys.executable, "-m", "uv", "pip", "install", f"--python={sys.executable}", "--no-build-isolation"),
        *("--no-deps", "--require-hashes", "-r", str(lock), f"--target={libraries}"),
        # Unlike pip, uv evaluates the lock's markers for the machine that it is told.
        f"--python-platform={machine}-manylinux_{GLIBC.replace('.', '_')}",
        # A library would be compiled for the machine of the build. PySyncObj has no wheel, but also no C.
        "--only-binary=:all:",
        "--no-binary=pysyncobj",
        # The build changes modes and times, which links would share with uv's cache.
        "--link-mode=copy",
    )
    shutil.rmtree(libraries / "bin")
    for file in list(libraries.rglob("*")):
        if _INSTALLER_FILES.fullmatch(str(file.relative_to(libraries))):
            file.unlink()


def write_lock(lock: Path, is_wanted: Callable[[str], bool]) -> Path:
    """Write the entries of the lock file whose libraries are wanted into a new file, and return that file."""
    entries = re.split(r"\n(?=\w)", (ROOT / "requirements/runtime.txt").read_text())
    lock.parent.mkdir(parents=True, exist_ok=True)
    lock.write_text("".join(f"{entry}\n" for entry in entries if is_wanted(entry.partition("==")[0])))
    return lock


def find_headers() -> Path:
    """Return the folder with the headers of ``PYTHON``, or exit."""
    folder = Path(sysconfig.get_path("include"))
    if sysconfig.get_config_var("SOABI") != abi_tag(platform.machine()) or not (folder / "Python.h").exists():
        sys.exit(
            f"the package needs the standard build of CPython {PYTHON} and its headers; build it with those"
        )
    return folder


def abi_tag(machine: str) -> str:
    """Return the tag in the names of modules that are compiled for ``PYTHON`` on a machine (PEP 3149)."""
    return f"cpython-{PYTHON.replace('.', '')}-{machine}-linux-gnu"


def compile_immutables(work: Path, machine: str, libraries: Path) -> None:
    """Install immutables, which has no wheel for ``PYTHON``. Its own build would take the flags of this machine."""
    headers = find_headers()
    lock = write_lock(work.with_suffix(".txt"), lambda name: name == "immutables")
    download = (
        sys.executable,
        "-m",
        "pip",
        "download",
        "--no-deps",
        "--no-binary=:all:",
        "--no-build-isolation",
    )
    run(*download, "--require-hashes", "-r", str(lock), f"--dest={work}")
    (archive,) = work.iterdir()
    run("tar", "--extract", "--strip-components=1", f"--file={archive}", cwd=work)

    shutil.copytree(work / "immutables", libraries / "immutables", ignore=shutil.ignore_patterns("*.[ch]"))
    metadata = libraries / archive.name.replace(".tar.gz", ".dist-info")
    metadata.mkdir()
    shutil.copy(work / "PKG-INFO", metadata / "METADATA")
    for licence in ("LICENSE", "LICENSE-APACHE", "NOTICE"):
        shutil.copy(work / licence, metadata)

    module = libraries / f"immutables/_map.{abi_tag(machine)}.so"
    command = compiler() if machine == platform.machine() else [cross_compiler(machine)]
    options = (
        "-shared",
        "-fPIC",
        "-s",
        "-O2",
        "-DNDEBUG",
        "-std=c99",
        "-fsigned-char",
        "-fwrapv",
        f"-I{headers}",
    )
    run(*command, *options, "immutables/_map.c", "-o", str(module), cwd=work)


def create_environment(stage: Path) -> None:
    """Write a virtual environment (PEP 405), and the command that runs in it."""
    home = stage / HOME
    (home / "bin").mkdir(parents=True)
    # Without the key "home", Python finds its standard library by following the links, wherever they lead.
    (home / "pyvenv.cfg").write_text("include-system-site-packages = false\n")
    # postinst points this link to the Python that it finds.
    (home / "bin/python3").symlink_to(f"/usr/local/bin/python{PYTHON}")
    write_script(home / "bin/qdns", fill_template("qdns.in"))
    write_script(stage / "usr/bin/qdns", fill_template("launcher.in"))


def write_script(path: Path, text: str) -> None:
    """Write an executable file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


def maintainer_scripts(machine: str) -> dict[str, str]:
    """Return the scripts that dpkg runs, by name."""
    find_python = fill_template("find-python.in", PYTHON=PYTHON, SOABI=abi_tag(machine))
    names = ("preinst", "postinst", "prerm", "postrm")
    return {name: fill_template(name, FIND_PYTHON=find_python, LIBRARIES=LIBRARIES) for name in names}


def fill_template(name: str, **values: str) -> str:
    """Return a file of deploy/debian with a value for each ``@NAME@``."""
    return re.sub(r"@(\w+)@", lambda match: values[match[1]], (ROOT / "deploy/debian" / name).read_text())


def copy(stage: Path) -> None:
    """Put the files of deploy/ where Debian has them."""
    for source, target in COPIES.items():
        (stage / target).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / source, stage / target)
    pages = stage / "usr/share/doc/quorumdns"
    shutil.copytree(ROOT / "docs", pages, ignore=shutil.ignore_patterns("*.css"), dirs_exist_ok=True)


def documents(stage: Path, host_libraries: Path) -> None:
    """Write the generated files: shell completions, the manual page and the changelog."""
    python = ("env", f"PYTHONPATH={host_libraries}:{stage / LIBRARIES}", sys.executable, "-S", "-P")
    for shell, target in SHELLS.items():
        (stage / target).parent.mkdir(parents=True, exist_ok=True)
        (stage / target).write_text(run(*python, "-m", "node", "completion", shell))
    pages = {"usr/share/man/man1/qdns.1.gz": run(*python, str(ROOT / "scripts/make_man.py"))}
    pages["usr/share/doc/quorumdns/changelog.gz"] = (ROOT / "CHANGELOG.md").read_text()
    for target, text in pages.items():
        (stage / target).parent.mkdir(parents=True, exist_ok=True)
        (stage / target).write_bytes(gzip.compress(text.encode(), mtime=0))


def control(stage: Path, machine: str) -> None:
    """Write the control files for dpkg."""
    folder = stage / "DEBIAN"
    folder.mkdir()
    size_bytes = sum(
        file.stat().st_size for file in stage.rglob("*") if file.is_file() and not file.is_symlink()
    )
    text = fill_template(
        "control.in",
        VERSION=debian_version(project()["version"]),
        ARCHITECTURE=ARCHITECTURES[machine],
        SIZE=str(size_bytes // 1024),
        PYTHON=PYTHON,
        GLIBC=GLIBC,
    )
    (folder / "control").write_text(text)
    for name, script in maintainer_scripts(machine).items():
        write_script(folder / name, script)
    files = sorted(file for file in stage.rglob("*") if file.is_file() and not file.is_symlink())
    lines = [
        f"{hashlib.md5(file.read_bytes(), usedforsecurity=False).hexdigest()}  {file.relative_to(stage)}"
        for file in files
        if folder not in file.parents
    ]
    (folder / "md5sums").write_text("\n".join(lines) + "\n")


def settle(stage: Path) -> None:
    """Give every file the modes of a package, and the time of the release where one is given."""
    epoch = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
    for path in [stage, *stage.rglob("*")]:
        if not path.is_symlink():
            path.chmod(0o755 if path.is_dir() or path.stat().st_mode & 0o100 else 0o644)
        if epoch:
            os.utime(path, (epoch, epoch), follow_symlinks=False)


def project() -> dict[str, str]:
    """Return the project's metadata from pyproject.toml."""
    return dict(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"])


def debian_version(version: str) -> str:
    """Return ``1.0.0~rc1`` for ``1.0.0rc1``. Without the tilde, dpkg would take 1.0.0 for the older version."""
    return re.sub(r"(?<=\d)(?=(a|b|rc)\d)", "~", version)


def run(*words: str, cwd: Path | None = None, environ: dict[str, str] | None = None) -> str:
    """Run a program with these additional variables; exit with its output if it fails."""
    variables = os.environ | {"PYTHONDONTWRITEBYTECODE": "1"} | (environ or {})
    variables.pop("PYTHONPATH", None)  # pip would take the libraries there as installed
    done = subprocess.run(words, check=False, capture_output=True, text=True, cwd=cwd, env=variables)
    if done.returncode != 0:
        sys.exit(f"{' '.join(words)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout
