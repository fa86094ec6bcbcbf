"""docs/reference/configuration.md matches the schema, and its example is valid."""

import subprocess
import sys
from pathlib import Path

import trustme

from node.config.reader import load
from tests.support.documents import ROOT, blocks


def test_the_page_is_up_to_date() -> None:
    """After a change of a key, run: python scripts/make_reference.py."""
    words = [sys.executable, "scripts/make_reference.py", "--check"]
    environ = {"PYTHONPATH": str(ROOT), "PATH": "/usr/bin:/bin"}
    done = subprocess.run(words, check=False, capture_output=True, text=True, cwd=ROOT, env=environ)
    assert done.returncode == 0
    assert done.stderr == ""


def test_the_example_loads(tmp_path: Path) -> None:
    """It causes no warning."""
    (example,) = blocks(ROOT / "docs" / "reference" / "configuration.md", "toml")
    for name in ("raft-secret", "tsig-push-knot", "api-token"):
        (tmp_path / name).write_text("4DgtOFuxTrbrSIuWSYKyoQ0ckSIV1AlEcw5m4u1rm9k=")
        (tmp_path / name).chmod(0o600)
    certificate = trustme.CA().issue_cert("198.51.100.1")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "api.pem")
    (tmp_path / "api.key").touch(0o600)
    certificate.private_key_pem.write_to_path(tmp_path / "api.key")
    path = tmp_path / "cluster.toml"
    path.write_text(example.replace("/etc/quorumdns", str(tmp_path)))
    config = load(path, {}, "ns1")
    assert len(config.nodes) == 3
    assert config.warnings == ()
