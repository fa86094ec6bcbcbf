"""After an upgrade, a worker with other code is replaced."""

from pathlib import Path

import pytest

from node.dns.worker import ipc


@pytest.mark.parametrize("changed", ["libnative.so", "memory.py", "native_library.py", "shared_words.py"])
@pytest.mark.usefixtures("reader")
def test_version_covers_the_code_for_shared_memory(changed: str, monkeypatch: pytest.MonkeyPatch) -> None:
    before = ipc.version.__wrapped__()
    read_bytes = Path.read_bytes
    monkeypatch.setattr(Path, "read_bytes", lambda path: b"" if path.name == changed else read_bytes(path))
    assert ipc.version.__wrapped__() != before
