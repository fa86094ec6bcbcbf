"""The addresses, CA and token that ``qdns login`` stores in the user's configuration directory.

Each ``qdns dev`` leaves a marker there, so that commands that are meant for it do not go to the stored cluster.
"""

import contextlib
import fcntl
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from node.cli.errors import os_reason, usage
from node.util.paths import exists

_LOGIN_FILE = "login.json"
_CA_FILE = "login-ca.pem"
_DEV_PREFIX = "running-dev-"


@dataclass(frozen=True, slots=True)
class Login:
    """Base URLs, the token that only they may get, and the path of their CA certificates (None: the system's)."""

    urls: tuple[str, ...]
    token: str = field(repr=False)
    ca: str | None


def login_path(environ: Mapping[str, str]) -> Path | None:
    """Return the path of the file, by the XDG Base Directory Specification; None without a home directory."""
    for folder in (Path(environ.get("XDG_CONFIG_HOME", "")), Path(environ.get("HOME", ""), ".config")):
        if folder.is_absolute():
            return folder / "quorumdns" / _LOGIN_FILE
    return None


def read_login(environ: Mapping[str, str]) -> Login | None:
    """Return the stored login, or None. Raises ``Failure``."""
    path = login_path(environ)
    if path is None:
        return None
    try:
        stored = json.loads(path.read_bytes())
    except FileNotFoundError, NotADirectoryError, PermissionError:  # sudo may keep the HOME of another user
        return None
    except OSError as error:
        raise usage(f"cannot read {path}: {os_reason(error)}") from None
    except ValueError:
        stored = None
    match stored:
        case {"urls": [str(), *_] as urls, "token": str(token), "has_ca": bool(has_ca)} if token.isprintable():
            return Login(tuple(map(str, urls)), token, str(path.with_name(_CA_FILE)) if has_ca else None)
    raise usage(f"{path} is damaged", "qdns login URL, or qdns logout")


def write_login(path: Path, urls: tuple[str, ...], token: str, ca: bytes | None) -> None:
    """Replace the stored login. Raises ``Failure``."""
    from node.cli.machine.atomic_files import PRIVATE, NewFile, remove_files, unwritable, write_new

    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        # First, so that the former token is never used with the new CA. It refuses the same links as ``write_new``.
        remove_files([path, path.with_name(_CA_FILE)], None)
    except OSError as error:
        raise unwritable(error, path) from None
    files = {} if ca is None else {path.with_name(_CA_FILE): NewFile(ca, PRIVATE)}
    stored = {"urls": urls, "token": token, "has_ca": ca is not None}
    files[path] = NewFile(f"{json.dumps(stored, indent=2)}\n".encode(), PRIVATE)
    write_new(files)


def delete_login(path: Path) -> bool:
    """Delete the stored login, and return whether there was one. Raises ``Failure``."""
    try:
        existed = exists(path)
        path.unlink(missing_ok=True)
        path.with_name(_CA_FILE).unlink(missing_ok=True)
    except OSError as error:
        raise usage(f"cannot delete {error.filename}: {os_reason(error)}") from None
    return existed


@contextlib.contextmanager
def mark_dev_running(environ: Mapping[str, str], url: str) -> Iterator[None]:
    """Hold a locked marker file with the URL of ``qdns dev``.

    Raises ``Failure`` if the file cannot be written while a login is stored.
    """
    from tempfile import NamedTemporaryFile

    path = login_path(environ)
    with contextlib.ExitStack() as stack:
        try:
            if path is not None:  # also without a login, as the user may log in later
                path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                marker = stack.enter_context(NamedTemporaryFile(prefix=_DEV_PREFIX, dir=path.parent))
                fcntl.flock(marker, fcntl.LOCK_EX)
                marker.write(url.encode())
                marker.flush()
        except OSError as error:
            if path is not None and read_login(environ) is not None:
                raise usage(
                    f"cannot write to {path.parent}: {os_reason(error)}",
                    "make it writable, so that commands for this node do not go to the cluster of qdns login",
                ) from None
        yield


def running_dev_urls(environ: Mapping[str, str]) -> list[str]:
    """Return the API URLs of this user's running ``qdns dev``, and delete the markers of killed ones."""
    path = login_path(environ)
    if path is None:
        return []
    urls = []
    for marker_path in sorted(path.parent.glob(f"{_DEV_PREFIX}*")):
        with contextlib.suppress(OSError), marker_path.open(encoding="ascii", errors="replace") as marker:
            url = marker.read()
            if not url:  # it is being created, and may not be locked yet
                continue
            try:
                fcntl.flock(marker, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                urls.append(url)
            else:
                marker_path.unlink()
    return urls
