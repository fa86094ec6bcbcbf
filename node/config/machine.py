"""The configuration of one machine, as ``qdns init`` and ``qdns join`` write it.

A machine that joins gets the configuration of the voter that admits it, and the files that it refers to. Only the keys
that ``for_machine`` sets differ.
"""

import copy
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.config.fields import ADDRESS_PLACEHOLDER
from node.config.model import Config
from node.config.schema import LOCAL_TABLES
from node.config.secret import NODE_PLACEHOLDER, Secret
from node.config.toml import toml_document
from node.util.addresses import host_of, is_loopback, join, port_of
from node.util.paths import is_file
from node.util.replica_secret import replica_secret

_HEAD = """\
# The configuration of this machine. Check it with: qdns config check
# The cluster keeps its own list of members: [[nodes]] only says where this node finds it at its first start.
# Machines that join through this one get a copy of this file.
"""


@dataclass(frozen=True, slots=True)
class LocalMachine:
    """The settings that are specific to the node on one machine."""

    name: str
    raft: str
    """``HOST:PORT`` at which the other nodes reach it."""
    api_port: int
    bind: str | None
    """The IP address to listen on, if that is not the host of ``raft``."""
    site: str
    data_root: Path
    """The directory that holds the data directory."""
    has_runtime_directory: bool
    """Whether systemd gives it a directory for the Unix socket of the API."""

    @property
    def host(self) -> str:
        """The IP address or host name at which others reach it."""
        return host_of(self.raft).removesuffix(".")

    @property
    def api(self) -> str:
        """The URL of its API."""
        return f"https://{join(self.host, self.api_port)}"


def for_machine(
    tables: Mapping[str, Any],
    machine: LocalMachine,
    dns_port: int,
    role: str,
    others: Sequence[Mapping[str, str]],
    more_dns: Sequence[str] = (),
) -> str:
    """Return the text of cluster.toml for a machine.

    ``others`` are the ``[[nodes]]`` through which it finds its cluster. It also answers DNS queries at ``more_dns``.
    """
    data = copy.deepcopy(dict(tables))
    own = {"name": machine.name, "raft": machine.raft, "api": machine.api}
    if machine.site:
        own["site"] = machine.site
    if role != "voter":
        own["role"] = role
    api = data.setdefault("api", {})
    api.pop("listen", None)
    api.pop("socket", None)
    api.pop("public_tls", None)  # nothing on this machine would renew a copy
    if role == "replica":
        api.pop("acme", None)  # it cannot write a challenge
    if not machine.has_runtime_directory:
        api["socket"] = str(machine.data_root / f"{NODE_PLACEHOLDER}.sock")
    dns_address = f"{ADDRESS_PLACEHOLDER}:{dns_port}"
    if machine.bind is not None:
        own["bind"] = join(machine.bind, port_of(machine.raft))
        api["listen"] = join(machine.bind, machine.api_port)
        dns_address = join(machine.bind, dns_port)
    dyndns = api.get("dyndns_listen")
    if dyndns and host_of(dyndns) not in ("0.0.0.0", "::") and not is_loopback(host_of(dyndns)):  # noqa: S104
        # It may be the address of the machine that the tables come from.
        api["dyndns_listen"] = join(machine.bind or ADDRESS_PLACEHOLDER, port_of(dyndns))
    data["cluster"]["node"] = machine.name
    data["nodes"] = [own, *others]
    data.setdefault("raft", {})["data_dir"] = str(machine.data_root / NODE_PLACEHOLDER)
    data.setdefault("dns", {})["listen"] = [dns_address, *more_dns]
    return _HEAD + toml_document(data)


def created_mark(config: Config) -> Path | None:
    """Return the path of the file that the first node writes at its first start.

    Once the file exists, an empty data directory means that data was lost. The file is beside the certificate,
    where a node can write. The result is None unless ``qdns init`` has set up this machine.
    """
    tls = config.cluster.tls
    if config.cluster.node is None or tls is None or tls.ca_key is None:
        return None
    return tls.cert.with_name("cluster-created")


def shared_files(config: Config, role: str) -> list[Path]:
    """Return the existing files below the configuration's directory that a new node with this role needs.

    Files with ``{node}`` in their paths belong to one node. A replica gets only what it needs to answer: not the key of
    the CA, and nothing of TSIG keys, receivers or checks. See also ``content_for_replica``.
    The certificates and keys of Raft and the API stay on this machine, whatever their paths are.
    """
    tables = config.tables_of(NODE_PLACEHOLDER)
    for_answers = (tables.cluster, tables.dns, tables.encryption, tables.zones, tables.api)
    paths = set(_iter_paths(tables if role == "voter" else for_answers))
    if role != "voter" and tables.cluster.tls is not None:
        paths -= {tables.cluster.tls.ca_key}
    for own in (tables.cluster.tls, tables.api.tls, tables.api.public_tls):
        if own is not None:
            paths -= set(_iter_paths((own.cert, own.key)))
    below = (
        path
        for path in paths
        if path.is_relative_to(config.base) and ".." not in path.relative_to(config.base).parts
    )
    return sorted(path for path in below if is_file(path))


def content_for_replica(config: Config, path: Path) -> bytes:
    """Return what a replica gets as one of the ``shared_files``. Raises ``OSError`` and ``SecretError``."""
    for secret in (config.cluster.secret, *config.encryption.secret):
        if secret is not None and secret.reference.startswith("file:") and secret.file().samefile(path):
            return replica_secret(secret.read()) + b"\n"
    return path.read_bytes()


def files_in_data_dir(config: Config) -> list[Path]:
    """Return the files of the configuration, such as keys and certificates, that are in the data directory."""
    paths = (config.path, *_iter_paths(config.tables_of(config.node.name)))
    return [path for path in paths if path is not None and path.is_relative_to(config.data_dir)]


def list_files(config: Config) -> list[Path]:
    """Return the configuration file, its zone files, and the files that it names for this node."""
    named = _iter_paths((config.tables_of(config.node.name), config.encryption, config.push_tokens))
    return sorted({*map(Path, config.sources), *named} - {config.data_dir})


def _iter_paths(value: object) -> Iterator[Path]:
    if isinstance(value, Path):
        yield value
    elif isinstance(value, Secret) and value.reference.startswith("file:"):
        yield value.file()
    elif isinstance(value, LOCAL_TABLES):
        for key in value.__struct_fields__:
            yield from _iter_paths(getattr(value, key))
    elif isinstance(value, list | tuple | dict):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _iter_paths(inner)
