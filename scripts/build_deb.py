"""The Debian package: our wheel and the locked libraries in an environment below /usr/lib/quorumdns.

``make dist`` builds it. The environment runs with /usr/bin/python3, which may be any of ``PYTHONS``. They share one
folder of libraries: the file name of a compiled module says which Python it is for (PEP 3149), and the rest is equal.
The build runs none of these modules, so it needs no machine of the package's kind. Of the interpreters, it needs only
``COMPILED_PYTHON``, for its headers.
"""

import gzip
import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from collections.abc import Callable
from pathlib import Path

from scripts.build_native import compiler, cross_compiler

ROOT = Path(__file__).resolve().parent.parent
HOME = "usr/lib/quorumdns"
LIBRARIES = f"{HOME}/lib/python3/site-packages"
PYTHONS = ("3.11", "3.12", "3.13", "3.14")
"""The versions of Debian 12, Ubuntu 24.04, Debian 13 and Ubuntu 26.04."""
COMPILED_PYTHON = "3.14"
"""The version of Python for which this script compiles a library itself.

Each compiled library must have a wheel for each version of Python. Only immutables has none for this version,
so it is compiled here.
"""
GLIBC = "2.34"
"""The libraries may need this version of the C library, but no later one."""
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
"""The name of a machine in wheels -> its name in Debian."""
_INSTALLER_FILES = re.compile(r"\.lock|bin/.*|[^/]+\.dist-info/(RECORD|WHEEL|INSTALLER|REQUESTED|uv_\w+\.json)")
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
    headers = find_headers()
    pythons = PYTHONS if headers else PYTHONS[:-1]
    for python in pythons:
        install_libraries(
            work / python,
            f"--python-version={python}",
            f"--python-platform={machine}-manylinux_{GLIBC.replace('.', '_')}",
            # A library would be compiled for the Python of the build. PySyncObj has no wheel, but also no C.
            "--only-binary=:all:",
            "--no-binary=pysyncobj",
            without="immutables" if python == COMPILED_PYTHON else "",
        )
        merge_libraries(work / python, stage / LIBRARIES)
    if headers:
        compile_immutables(work / "immutables", headers, machine, stage / LIBRARIES)
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(stage / LIBRARIES)
    create_environment(stage / HOME, pythons)
    copy(stage)
    install_libraries(work / "host")
    documents(stage, work / "host")
    control(stage, ARCHITECTURES[machine], pythons)
    version = debian_version(project()["version"])
    package = work / f"quorumdns_{version}_{ARCHITECTURES[machine]}.deb"
    settle(stage)
    run("dpkg-deb", "--root-owner-group", "-Zzstd", "-z12", "--build", str(stage), str(package))
    return package


def install_libraries(folder: Path, *options: str, without: str = "") -> None:
    """Install the locked libraries. Unlike pip, uv evaluates the lock's markers for the Python that it is told."""
    uv = (sys.executable, "-m", "uv", "pip", "install", f"--python={sys.executable}", "--no-build-isolation")
    lock = write_lock(folder, lambda name: name != without)
    run(*uv, "--no-deps", "--require-hashes", "-r", str(lock), f"--target={folder}", *options)


def write_lock(folder: Path, is_wanted: Callable[[str], bool]) -> Path:
    """Write beside a folder the entries of the lock file whose libraries are wanted, and return that file."""
    entries = re.split(r"\n(?=\w)", (ROOT / "requirements/runtime.txt").read_text())
    lock = folder.with_name(f"{folder.name}.txt")
    lock.parent.mkdir(parents=True, exist_ok=True)
    lock.write_text("".join(f"{entry}\n" for entry in entries if is_wanted(entry.partition("==")[0])))
    return lock


def find_headers() -> Path | None:
    """Return the folder with the headers of ``COMPILED_PYTHON``. Without them, say what the package will lack."""
    if python := shutil.which(f"python{COMPILED_PYTHON}"):
        folder = Path(run(python, "-c", "import sysconfig; print(sysconfig.get_path('include'))").strip())
        if (folder / "Python.h").exists():
            return folder
    print(
        f"the package is not for Ubuntu 26.04: that needs python{COMPILED_PYTHON} and its headers",
        file=sys.stderr,
    )
    return None


def compile_immutables(work: Path, headers: Path, machine: str, libraries: Path) -> None:
    """Add the compiled module of immutables for ``COMPILED_PYTHON``. Its other files come with the other wheels."""
    lock = write_lock(work, lambda name: name == "immutables")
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

    module = libraries / f"immutables/_map.cpython-{COMPILED_PYTHON.replace('.', '')}-{machine}-linux-gnu.so"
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


def merge_libraries(source: Path, target: Path) -> None:
    """Add the libraries for one Python to those for the others; exit if two different files have one name."""
    for file in source.rglob("*"):
        name = file.relative_to(source)
        if file.is_dir() or _INSTALLER_FILES.fullmatch(str(name)):
            continue
        merged = target / name
        if not merged.exists():
            merged.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, merged)
        elif merged.read_bytes() != file.read_bytes():
            sys.exit(f"{name} differs between versions of Python; lock another version of its library")


def create_environment(home: Path, pythons: tuple[str, ...] = PYTHONS) -> None:
    """Write a virtual environment (PEP 405). That of ``venv`` would be tied to one version of Python."""
    (home / "pyvenv.cfg").write_text("home = /usr/bin\ninclude-system-site-packages = false\n")
    for python in pythons:
        (home / f"lib/python{python}").symlink_to("python3")
    (home / "bin").mkdir()
    (home / "bin/python3").symlink_to("/usr/bin/python3")
    (home / "bin/qdns").write_text(
        fill_template("qdns.in", OLDEST_PYTHON=pythons[0], NEWEST_PYTHON=pythons[-1])
    )
    (home / "bin/qdns").chmod(0o755)


def fill_template(name: str, **values: str) -> str:
    """Return a file of deploy/debian with a value for each ``@NAME@``."""
    return re.sub(r"@(\w+)@", lambda match: values[match[1]], (ROOT / "deploy/debian" / name).read_text())


def copy(stage: Path) -> None:
    """Put the files of deploy/ where Debian has them."""
    for source, target in COPIES.items():
        (stage / target).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / source, stage / target)
    (stage / "usr/bin").mkdir(parents=True)
    (stage / "usr/bin/qdns").symlink_to(f"/{HOME}/bin/qdns")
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


def control(stage: Path, architecture: str, pythons: tuple[str, ...]) -> None:
    """Write the control files for dpkg."""
    folder = stage / "DEBIAN"
    folder.mkdir()
    major, minor = pythons[-1].split(".")
    size_bytes = sum(
        file.stat().st_size for file in stage.rglob("*") if file.is_file() and not file.is_symlink()
    )
    text = fill_template(
        "control.in",
        VERSION=debian_version(project()["version"]),
        ARCHITECTURE=architecture,
        SIZE=str(size_bytes // 1024),
        PYTHON=f"python3 (>= {pythons[0]}), python3 (<< {major}.{int(minor) + 1}~)",
        GLIBC=GLIBC,
    )
    (folder / "control").write_text(text)
    shutil.copy(ROOT / "deploy/debian/triggers", folder)
    for script in ("postinst", "prerm", "postrm"):
        shutil.copy(ROOT / "deploy/debian" / script, folder / script)
        (folder / script).chmod(0o755)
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
