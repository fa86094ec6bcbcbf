"""The order of loads and stores in shared memory.

Neither x86-64 nor an emulator shows a missing order. ThreadSanitizer does, as it checks the rules of C11. It does not
model fences, so for those there is only a look at the machine code.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts import build_native
from tests.support.repository import ROOT

pytestmark = pytest.mark.usefixtures("reader")

_DATA_RACE = 66
"""The sanitizer's exit code."""


def run_with_sanitizer(folder: Path) -> "subprocess.CompletedProcess[str]":
    library = folder / "libnative.so"
    thread = Path(__file__).with_name("reader_thread.c")
    runtime = subprocess.check_output(
        [*build_native.compiler(), "-print-file-name=libtsan.so"], text=True
    ).strip()
    if not Path(runtime).exists():
        pytest.skip("the compiler has no ThreadSanitizer")
    assert build_native.build(library, ("-O0", "-g", "-fsanitize=thread", "-D_DEFAULT_SOURCE", str(thread)))
    # The sanitizer needs fixed addresses on newer kernels.
    command = ["setarch", "-R", "env", f"LD_PRELOAD={runtime}", sys.executable]
    return subprocess.run(
        [*command, "-m", "tests.node.dns.worker.shared_traffic", library],
        cwd=ROOT,
        env=os.environ | {"TSAN_OPTIONS": "halt_on_error=1 atexit_sleep_ms=0 history_size=7"},
        check=False,
        capture_output=True,
        text=True,
    )


def test_no_data_race(tmp_path: Path) -> None:
    done = run_with_sanitizer(tmp_path)
    assert done.returncode == 0, done.stderr


@pytest.mark.release
@pytest.mark.parametrize(
    ("file", "order"),
    [
        pytest.param("words.c", "RELEASE", id="writer-publishes"),
        pytest.param("words.c", "ACQUIRE", id="python-loads"),
        pytest.param("native.c", "ACQUIRE", id="reader-loads"),
        pytest.param("native.c", "RELEASE", id="reader-leaves-epoch"),
        pytest.param("capture.c", "RELEASE", id="reader-fills-ring"),
    ],
)
def test_weaker_order_is_a_data_race(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, order: str
) -> None:
    for source in build_native.SOURCES:
        shutil.copy(source, tmp_path)
    weakened = tmp_path / file
    weakened.write_text(weakened.read_text().replace(f"__ATOMIC_{order}", "__ATOMIC_RELAXED"))
    monkeypatch.setattr(build_native, "FOLDER", tmp_path)
    done = run_with_sanitizer(tmp_path)
    assert done.returncode == _DATA_RACE, done.stderr
    assert "ThreadSanitizer: data race" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.skipif(
    not shutil.which(build_native.cross_compiler("aarch64")), reason="needs gcc-aarch64-linux-gnu"
)
def test_code_for_aarch64_has_barriers_and_fits_large_pages(tmp_path: Path) -> None:
    library = tmp_path / "libnative.so"
    assert build_native.build(library, ("-Wconversion", "-Werror"), machine="aarch64")
    listing = subprocess.check_output(["aarch64-linux-gnu-objdump", "-dp", library], text=True)
    code = dict(re.findall(r"<native_(\w+)>:\n(.*?)\n\n", listing, re.DOTALL))
    assert "\tldar\t" in code["load"]
    assert "\tstlr\t" in code["store"]
    for function in ("fence", "refresh", "serve", "answer_stream"):
        assert "\tdmb\tish\n" in code[function], function
    assert set(re.findall(r"LOAD .* align (\S+)", listing)) == {"2**16"}
