"""Build the files of a release: the source archive, the wheel, the Debian package and their checksums.

    make dist

For each other machine whose cross compiler is installed, there is a further wheel and package.
Each file is built from the one before, so a file that the archive or the wheel lacks cannot go unnoticed.
The package needs dpkg-deb. With SOURCE_DATE_EPOCH, two builds are equal.
"""

import argparse
import hashlib
import platform
import shutil
import sys
import sysconfig
import tempfile
from pathlib import Path

from scripts.build_deb import ROOT, build_package, run
from scripts.build_native import MACHINES, cross_compiler, is_supported

MANYLINUX = "manylinux_2_17"
"""The wheel runs with this version of glibc and later ones. The build fails if the compiled reader needs more."""


def main() -> None:
    """Build all files and print their paths. If one fails, the output folder stays as it was."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--output", type=Path, default=Path("dist"), help="folder of the files (dist)")
    options = parser.parse_args()
    if shutil.which("dpkg-deb") is None:
        sys.exit("dpkg-deb is missing: build the release on Debian")
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        archive = build_archive(work / "archive")
        wheels = [build_wheel(archive, work / "wheel", platform.machine()), *build_other_wheels(archive, work)]
        packages = [build_package(wheel, work / wheel.stem) for wheel in wheels]
        files = [archive, *wheels, *packages]
        checksums = work / "SHA256SUMS"
        checksums.write_text("".join(map(format_checksum, files)))
        options.output.mkdir(parents=True, exist_ok=True)
        for file in (*files, checksums):
            print(shutil.copy(file, options.output))


def build_archive(folder: Path) -> Path:
    """Build the source archive in a new folder."""
    run(sys.executable, "-m", "hatchling", "build", "--target=sdist", f"--directory={folder}", cwd=ROOT)
    (archive,) = folder.iterdir()
    return archive


def build_other_wheels(archive: Path, folder: Path) -> list[Path]:
    """Build the wheels for other machines below a folder, and say which are left out."""
    wheels = []
    for machine in sorted(MACHINES.keys() - {platform.machine()}):
        if is_supported() and shutil.which(cross_compiler(machine)):
            wheels.append(build_wheel(archive, folder / machine, machine))
        else:
            print(
                f"no wheel or package for {machine} is built: that needs {cross_compiler(machine)}",
                file=sys.stderr,
            )
    return wheels


def build_wheel(archive: Path, folder: Path, machine: str) -> Path:
    """Build the wheel in a new folder. On the machines that the compiled reader is for, it must be included."""
    pip = (sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "--no-cache-dir")
    run(
        *pip,
        f"--wheel-dir={folder}",
        str(archive),
        environ={"QDNS_REQUIRE_READER": "1", "QDNS_MACHINE": machine},
    )
    (wheel,) = folder.iterdir()
    if not is_supported():
        return wheel
    auditwheel = (
        sys.executable,
        "-m",
        "auditwheel",
        "repair",
        "--plat=auto",
    )  # it takes no tag of another machine
    path_of_patchelf = {"PATH": f"{sysconfig.get_path('scripts')}:/usr/bin:/bin"}
    run(*auditwheel, f"--wheel-dir={folder / 'audited'}", str(wheel), environ=path_of_patchelf)
    (audited,) = (folder / "audited").iterdir()
    if f"{MANYLINUX}_{machine}" not in audited.name:
        sys.exit(f"{audited.name} needs a newer glibc than {MANYLINUX}: use older functions in the C files")
    return audited


def format_checksum(file: Path) -> str:
    """Return the line of a file for ``sha256sum --check``."""
    return f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n"


if __name__ == "__main__":
    main()
