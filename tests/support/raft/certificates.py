"""Certificate files of Raft nodes."""

from pathlib import Path
from typing import Any

from node.certificates.issuing import issue
from raft.identity import NodeIdentity
from raft.network.certificates import KeyPair
from raft.settings import TlsFiles


def write_files(folder: Path, name: str, authority: KeyPair, pair: KeyPair) -> TlsFiles:
    files = TlsFiles(folder / f"{name}.ca", folder / f"{name}.pem", folder / f"{name}.key")
    for path, data in (
        (files.authority, authority.certificate),
        (files.certificate, pair.certificate),
        (files.key, pair.key),
    ):
        path.write_bytes(data)
    files.key.chmod(0o600)
    return files


def files_of(folder: Path, name: str, authority: KeyPair, **more: Any) -> TlsFiles:
    identity = NodeIdentity(more.pop("cluster", "c1"), name, more.pop("role", "voter"))
    return write_files(folder, name, authority, issue(authority, identity, **more))
