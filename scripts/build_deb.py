"""The Debian package: our wheel and the locked libraries in an environment below /usr/lib/quorumdns.

``make dist`` builds it.
"""

import gzip
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
HOME = "usr/lib/quorumdns"
SHELLS = {
    "bash": "usr/share/bash-completion/completions/qdns",
    "zsh": "usr/share/zsh/vendor-completions/_qdns",
    "fish": "usr/share/fish/vendor_completions.d/qdns.fish",
}
COPIES = {
    "deploy/quorumdns.service": "lib/systemd/system/quorumdns.service",
    "deploy/quorumdns-backup.service": "lib/systemd/system/quorumdns-backup.service",
    "deploy/quorumdns-backup.timer": "lib/systemd/system/quorumdns-backup.timer",
    "deploy/debian/copyright": "usr/share/doc/quorumdns/copyright",
    "deploy/alerts.yml": "usr/share/doc/quorumdns/examples/alerts.yml",
    "deploy/credentials.conf": "usr/share/doc/quorumdns/examples/credentials.conf",
    "deploy/quorumdns.socket": "usr/share/doc/quorumdns/examples/quorumdns.socket",
}


def build_package(wheel: Path, work: Path, python: str) -> Path:
    """Build the package in the new folder ``work``, for the interpreter at the path ``python``."""
    stage = work / "stage"
    install(stage / HOME, wheel, collect_libraries(work, python), python)
    copy(stage)
    documents(stage)
    control(stage, python)
    version = debian_version(project()["version"])
    package = work / f"quorumdns_{version}_{architecture()}.deb"
    settle(stage)
    run("dpkg-deb", "--root-owner-group", "-Zzstd", "-z12", "--build", str(stage), str(package))
    return package


def collect_libraries(work: Path, python: str) -> list[Path]:
    """Return the wheels of the locked libraries. Those that come as source are built with the locked tools."""
    tools, wheels = work / "tools", work / "wheels"
    pip = create_environment(tools, python)
    run(*pip, "install", "--no-compile", "--require-hashes", "-r", str(ROOT / "requirements/build.txt"))
    options = ("--no-build-isolation", "--no-cache-dir", "--require-hashes", f"--wheel-dir={wheels}")
    run(*pip, "wheel", *options, "-r", str(ROOT / "requirements/runtime.txt"))
    return sorted(wheels.iterdir())


def create_environment(folder: Path, python: str) -> tuple[str, ...]:
    """Create an empty virtual environment, and return the command of a pip that works on it."""
    run(python, "-m", "venv", "--without-pip", "--symlinks", str(folder))
    return (sys.executable, "-m", "pip", "--quiet", "--python", str(folder / "bin/python3"))


def install(home: Path, wheel: Path, libraries: list[Path], python: str) -> None:
    """Create the package's environment, with the paths that it will have when installed."""
    pip = create_environment(home, python)
    run(*pip, "install", "--no-compile", "--no-index", f"{wheel}[octodns]", *map(str, libraries))
    for path in (home / "bin").iterdir():
        if path.name not in ("qdns", "python", "python3") and not path.name.startswith("python3."):
            path.unlink()
    program = home / "bin" / "qdns"
    program.write_text(re.sub(r"^#!.*", f"#!/{HOME}/bin/python3", program.read_text(), count=1))
    settings = home / "pyvenv.cfg"
    kept = [line for line in settings.read_text().splitlines() if not line.startswith("command")]
    settings.write_text("\n".join(kept) + "\n")
    for recorded in home.glob("lib/*/site-packages/*.dist-info/direct_url.json"):
        recorded.unlink()  # says in which folder it was built
    # The lines of the files above have hashes that depend on that folder.
    for record in home.glob("lib/*/site-packages/*.dist-info/RECORD"):
        lines = record.read_text().splitlines(keepends=True)
        record.write_text("".join(line for line in lines if not re.match(r"\.\./|.*/direct_url\.json,", line)))


def copy(stage: Path) -> None:
    """Put the files of deploy/ where Debian has them."""
    for source, target in COPIES.items():
        (stage / target).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / source, stage / target)
    (stage / "usr/bin").mkdir(parents=True)
    (stage / "usr/bin/qdns").symlink_to(f"/{HOME}/bin/qdns")
    for page in (ROOT / "docs").glob("*.md"):
        shutil.copy(page, stage / "usr/share/doc/quorumdns")


def documents(stage: Path) -> None:
    """Write the generated files: shell completions, the manual page and the changelog."""
    python = (str(stage / HOME / "bin/python3"), "-I", "-B")
    for shell, target in SHELLS.items():
        (stage / target).parent.mkdir(parents=True, exist_ok=True)
        (stage / target).write_text(run(*python, "-m", "node", "completion", shell))
    pages = {"usr/share/man/man1/qdns.1.gz": run(*python, str(ROOT / "scripts/make_man.py"))}
    pages["usr/share/doc/quorumdns/changelog.gz"] = (ROOT / "CHANGELOG.md").read_text()
    for target, text in pages.items():
        (stage / target).parent.mkdir(parents=True, exist_ok=True)
        (stage / target).write_bytes(gzip.compress(text.encode(), mtime=0))


def control(stage: Path, python: str) -> None:
    """Write the control files for dpkg."""
    folder = stage / "DEBIAN"
    folder.mkdir()
    major, minor = own_version(python)
    size_bytes = sum(
        file.stat().st_size for file in stage.rglob("*") if file.is_file() and not file.is_symlink()
    )
    values = {
        "VERSION": debian_version(project()["version"]),
        "ARCHITECTURE": architecture(),
        "SIZE": str(size_bytes // 1024),
        "PYTHON": f"python3 (>= {major}.{minor}), python3 (<< {major}.{minor + 1})",
    }
    text = (ROOT / "deploy/debian/control.in").read_text()
    (folder / "control").write_text(re.sub(r"@(\w+)@", lambda match: values[match[1]], text))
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


def architecture() -> str:
    """Return Debian's name for the architecture of this machine."""
    return run("dpkg", "--print-architecture").strip()


def debian_version(version: str) -> str:
    """Return ``1.0.0~rc1`` for ``1.0.0rc1``. Without the tilde, dpkg would take 1.0.0 for the older version."""
    return re.sub(r"(?<=\d)(?=(a|b|rc)\d)", "~", version)


def own_version(python: str) -> tuple[int, int]:
    """Return the major and minor version of this interpreter."""
    major, minor = run(python, "-c", "import sys; print(*sys.version_info[:2])").split()
    return int(major), int(minor)


def run(*words: str, cwd: Path | None = None, environ: dict[str, str] | None = None) -> str:
    """Run a program with these additional variables; exit with its output if it fails."""
    variables = os.environ | {"PYTHONDONTWRITEBYTECODE": "1"} | (environ or {})
    variables.pop("PYTHONPATH", None)  # pip would take the libraries there as installed
    done = subprocess.run(words, check=False, capture_output=True, text=True, cwd=cwd, env=variables)
    if done.returncode != 0:
        sys.exit(f"{' '.join(words)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout
