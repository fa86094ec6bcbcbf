"""Other commits of this repository, for benchmarks that run them."""

import subprocess
import sys
from pathlib import Path

from scripts.bench.support.failover_systems import ROOT


def export_commit(commit: str, tree: Path) -> None:
    """Write the files of a commit into a new folder."""
    archive = subprocess.run(
        ["git", "archive", "--end-of-options", commit], cwd=ROOT, capture_output=True, check=False
    )
    if archive.returncode:
        raise SystemExit(f"cannot read the commit {commit}: {archive.stderr.decode().strip()}")
    tree.mkdir()
    subprocess.run(["tar", "-x"], cwd=tree, input=archive.stdout, check=True)


def build_tree(tree: Path) -> None:
    """Build the compiled reader and the bytecode.

    A node that has to compile its own modules takes longer to start and keeps more memory.
    """
    subprocess.run([sys.executable, "scripts/build_native.py"], cwd=tree, check=True, stdout=sys.stderr)
    subprocess.run([sys.executable, "-m", "compileall", "-q", "node", "raft"], cwd=tree, check=True)
