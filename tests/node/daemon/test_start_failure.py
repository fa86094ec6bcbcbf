"""The advice after a failed start."""

import errno
import os
import resource
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from node.daemon.start_failure import explain_start_failure

USER_WITHOUT_NAME = 1_234_567


@pytest.fixture(autouse=True)
def _ordinary_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: USER_WITHOUT_NAME)
    monkeypatch.setattr(os, "getegid", lambda: 7)


def explain(error: OSError, owner: int) -> str:
    with patch.object(Path, "stat", return_value=Mock(st_uid=owner)):
        return explain_start_failure(error, Path("/my data"))


def test_repair_names_a_user_without_a_name_by_number() -> None:
    error = OSError(errno.EACCES, "Permission denied", "/my data/journal")
    assert f"`chown -R {USER_WITHOUT_NAME}:7 '/my data'`" in explain(error, owner=0)


@pytest.mark.parametrize(
    ("number", "path", "owner"),
    [
        pytest.param(errno.EACCES, "/my data/journal", 100, id="data of another user"),
        pytest.param(errno.EACCES, "/etc/key", 0, id="file elsewhere"),
        pytest.param(errno.EACCES, None, 0, id="no file"),
        pytest.param(errno.EIO, "/my data/journal", 0, id="broken disk"),
    ],
)
def test_other_errors_keep_their_text(number: int, path: str | None, owner: int) -> None:
    error = OSError(number, os.strerror(number), path)
    assert explain(error, owner) == str(error)


@pytest.mark.parametrize(
    ("limit_bytes", "text"),
    [
        (6 * 2**30, "the address space of this process is limited to 6.0 GiB"),
        (resource.RLIM_INFINITY, "[Errno 12]"),
    ],
)
def test_lack_of_memory_names_a_limit_on_address_space(limit_bytes: int, text: str) -> None:
    with patch.object(resource, "getrlimit", return_value=(limit_bytes, limit_bytes)):
        assert explain(OSError(errno.ENOMEM, "Cannot allocate memory"), owner=0).startswith(text)
