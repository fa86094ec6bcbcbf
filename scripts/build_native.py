"""Build the compiled reader of answers, where there is a C compiler: ``python scripts/build_native.py``.

The library goes beside its source. It is optional: without a compiler, or on a machine that it is not for,
nothing is built and nothing fails. ``hatch_build.py`` calls this for every wheel, ``make native`` and the
tests for the checkout.
"""

import argparse
import os
import platform
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from zlib import crc32

ROOT = Path(__file__).resolve().parent.parent
FOLDER = ROOT / "node" / "dns" / "worker"
SOURCES = sorted(FOLDER.glob("*.[ch]"))
LIBRARY = FOLDER / "libnative.so"
_WORDS = (
    "-std=c11",
    "-O2",
    "-fPIC",
    "-shared",
    "-Wall",
    "-Wextra",
    "-U_FORTIFY_SOURCE",
    "-fstack-protector-strong",
    "-Wl,-z,relro,-z,now,-z,noexecstack",
)
MACHINES = {
    "x86_64": ("-fcf-protection",),
    "aarch64": ("-mbranch-protection=standard", "-Wl,-z,max-page-size=65536"),
}
"""The machines that the library is for, with their own flags."""
_HARDENED = ("-D_FORTIFY_SOURCE=3",)
"""Flags that are left out with the sanitizers, which check more."""
SANITIZED = (
    "-O1",
    "-g",
    "-fno-omit-frame-pointer",
    "-fsanitize=address,undefined",
    "-fno-sanitize-recover=all",
)
_PATIENCE_S = 120


def compiler() -> list[str]:
    """Return the command of the C compiler, or an empty list if there is none; ``CC`` overrides it."""
    named = shlex.split(os.environ.get("CC", ""))
    if named:
        return named
    path = next(filter(None, map(shutil.which, ("cc", "gcc", "clang"))), None)
    return [path] if path else []


def checksum() -> str:
    """Return the checksum of the sources that is built into the library; native_library.py computes the same."""
    return "".join(f"{crc32(source.read_bytes()):08x}" for source in SOURCES)


def cross_compiler(machine: str) -> str:
    """Return the name of Debian's compiler for another machine."""
    return f"{machine}-linux-gnu-gcc"


def is_supported() -> bool:
    """Return whether the library supports this machine."""
    return sys.platform == "linux" and platform.machine() in MACHINES and sys.maxsize > 2**32


def build(
    library: Path = LIBRARY,
    more: tuple[str, ...] = _HARDENED,
    *,
    only_if_changed: bool = False,
    machine: str = platform.machine(),
) -> bool:
    """Build the library and return whether it exists. An identical one is left untouched."""
    command = compiler() if machine == platform.machine() else [cross_compiler(machine)]
    if not is_supported() or not command:
        return False
    if only_if_changed and library.exists() and checksum().encode() in library.read_bytes():
        return True
    try:
        with tempfile.TemporaryDirectory(dir=library.parent, prefix=".native-") as folder:
            fresh = Path(folder) / library.name
            told = f'-DSOURCE="{checksum()}"'
            files = [source.name for source in SOURCES if source.suffix == ".c"]
            words = [*command, *_WORDS, *MACHINES[machine], *more, told, "-o", str(fresh), *files]
            subprocess.run(words, cwd=FOLDER, check=True, capture_output=True, text=True, timeout=_PATIENCE_S)
            if library.exists() and library.read_bytes() == fresh.read_bytes():
                library.touch()
            else:
                fresh.replace(library)
    except subprocess.CalledProcessError as error:
        print(error.stderr, file=sys.stderr)
        return False
    except (OSError, subprocess.TimeoutExpired) as error:
        print(error, file=sys.stderr)
        return False
    return True


def main() -> int:
    options = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    options.add_argument(
        "--sanitize", metavar="FILE", type=Path, help="build one that checks itself into this file"
    )
    chosen = options.parse_args()
    is_there = build(chosen.sanitize.resolve(), SANITIZED) if chosen.sanitize else build()
    print("built" if is_there else "not built: the main process answers all queries, slowly")
    return 0


if __name__ == "__main__":
    sys.exit(main())
