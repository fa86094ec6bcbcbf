"""The compiled DNS reader is optional."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from node.dns.worker.native import load_library
from node.dns.worker.udp_workers import is_supported
from scripts import build_native, fuzz_guided, make_native_constants
from scripts.build_native import SANITIZED, build, compiler

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(name="library")
def _library(tmp_path: Path) -> Path:
    """Return the path for the library; skip without a compiler."""
    if not is_supported() or not compiler():
        pytest.skip("there is no C compiler, or no use for it")
    return tmp_path / "libnative.so"


def test_header_has_the_constants_of_python() -> None:
    text = make_native_constants.HEADER.read_text()
    assert text == make_native_constants.render(), "run: python -m scripts.make_native_constants"


def test_build_without_warnings(library: Path, capfd: pytest.CaptureFixture[str]) -> None:
    assert build(library, ("-D_FORTIFY_SOURCE=3", "-Wconversion", "-Wshadow", "-Werror"))
    assert capfd.readouterr() == ("", "")
    before = library.stat().st_mtime_ns
    assert build(library, only_if_changed=True)
    assert library.stat().st_mtime_ns == before
    assert load_library(library) is not None


@pytest.mark.parametrize("broken", ["/bin/false", "/nonexistent/cc"])
def test_failing_compiler_is_ignored(library: Path, broken: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CC", broken)
    assert not build(library)
    assert not library.exists()


def test_missing_compiler_is_ignored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(build_native, "compiler", list)
    assert not build(tmp_path / "libnative.so")
    assert list(tmp_path.iterdir()) == []


def test_random_packets_with_sanitizers(library: Path) -> None:
    if not build(library, SANITIZED):
        pytest.skip("the compiler has no sanitizers")
    done = subprocess.run(
        [sys.executable, "scripts/fuzz.py", "--reader", str(library), "--count", "4000", "--seed", "11"],
        cwd=ROOT,
        check=False,
        capture_output=True,
        text=True,
        env=os.environ,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "4000 packets" in done.stdout
    assert "0 broken" in done.stdout


@pytest.mark.release
def test_seeds_of_the_guided_fuzzer_are_answered(library: Path, tmp_path: Path) -> None:
    """The target still fits the reader and its tables. Here it runs without libFuzzer, which needs clang."""
    sources = (*fuzz_guided.TARGET, *fuzz_guided.OTHER_SOURCES)
    subprocess.run([*build_native.compiler(), "-shared", "-fPIC", *sources, "-o", library], check=True)
    seeds = list(fuzz_guided.make_seeds(fuzz_guided.write_tables(tmp_path / "tables")))
    program = """
import ctypes, sys
target = ctypes.CDLL(sys.argv[1])
target.LLVMFuzzerInitialize(None, None)
for seed in map(bytes.fromhex, sys.stdin):
    target.LLVMFuzzerTestOneInput(seed, ctypes.c_size_t(len(seed)))
for counter in ("fuzz_responses", "fuzz_samples_wraps", "fuzz_dnstap_wraps"):
    print(ctypes.c_int.in_dll(target, counter).value)
"""
    output = subprocess.check_output(
        [sys.executable, "-c", program, library],
        input="\n".join(seed.hex() for seed in seeds),
        text=True,
        env={**os.environ, "QDNS_FUZZ_TABLES": str(tmp_path / "tables")},
    )
    responses, samples_wraps, dnstap_wraps = map(int, output.split())
    assert responses > len(seeds) / 2
    # A wrong copy at the end of a ring is found only by inputs whose records go around it.
    assert samples_wraps > len(seeds) / 10
    assert dnstap_wraps > len(seeds) / 10


@pytest.mark.skipif(
    not build_native.is_supported() or not shutil.which("clang"),
    reason="libFuzzer needs clang and libclang-rt-dev",
)
def test_guided_fuzzer_finds_no_defect(tmp_path: Path) -> None:
    """A count, unlike a time, gives a busy machine as many inputs as an idle one."""
    # Traced comparisons and the depth of the stack depend on addresses, which differ from run to run.
    compiler_options = ("-fno-sanitize-coverage=trace-cmp,stack-depth",)
    fuzzer_options = ("-seed=1", "-runs=1500000", "-reload=0", "-timeout=60")
    assert fuzz_guided.run_fuzzer(tmp_path, compiler_options, fuzzer_options)
