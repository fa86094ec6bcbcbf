"""Find expired and invalid certificates."""

import datetime as dt
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from node.config.errors import Diagnostic
from node.config.secret import SecretError, advise_privacy
from node.util.paths import exists
from node.util.text import pluralize

if TYPE_CHECKING:
    from node.config.model import Config, Node
    from raft.settings import TlsFiles

_RENEWS_ITSELF = "the running node renews it; qdns status shows why if it cannot"


def certificate_problems(config: "Config", environ: Mapping[str, str]) -> Iterator[Diagnostic]:
    """Yield errors and warnings about the certificates of the nodes and their APIs."""
    yield from _check_apis(config)
    for node in config.nodes:
        tls = config.tables_of(node.name).cluster.tls
        if tls is None:
            return
        is_own = node.name == config.node.name and config.node_source != "unknown"
        try:
            key = tls.key.file(environ)
        except SecretError as error:
            if is_own:
                yield _fault(config, str(error), "warning", "secret-missing")
            continue
        # A machine usually has only the files of its own node.
        if not (is_own or exists(tls.cert)):
            continue
        from raft.settings import TlsFiles

        files = TlsFiles(tls.ca, tls.cert, key, tls.revoked, is_renewed=tls.ca_key is not None)
        yield from _check_node(config, node, files)
        if is_own and node.role == "voter" and tls.ca_key is not None:
            yield from _check_ca_key(config, tls.ca, tls.ca_key)


def _check_ca_key(config: "Config", ca: Path, ca_key: Path) -> Iterator[Diagnostic]:
    from node.certificates.authority import CertificateError, load_authority
    from raft.network.tls import is_world_readable

    try:
        load_authority(ca, ca_key)
    except CertificateError as error:
        message = f"this node cannot renew certificates: {error}"
        yield _fault(config, message, "warning", "certificate-missing", "copy the key from another voter")
    if is_world_readable(ca_key):
        message = f"all users of this machine can read the key {ca_key}"
        yield _fault(config, message, "warning", "open-key", advise_privacy(ca_key, config.data_dir))


def _check_node(config: "Config", node: "Node", files: "TlsFiles") -> Iterator[Diagnostic]:
    from raft.errors import RaftError
    from raft.identity import NodeIdentity
    from raft.network.tls import WARN_DAYS, check_files, is_world_readable

    missing = [path for path in (files.authority, files.certificate, files.key) if not exists(path)]
    if missing:
        yield _missing(config, node.name, missing[0])
        return
    if is_world_readable(files.key):
        message = f"all users of this machine can read the key {files.key}"
        yield _fault(config, message, "warning", "open-key", advise_privacy(files.key, config.data_dir))
    try:
        expires_at = check_files(files, NodeIdentity(config.cluster.name, node.name, node.role))
    except RaftError as error:
        yield _fault(config, str(error), "error", "bad-certificate")
        return
    days = (expires_at - dt.datetime.now(dt.UTC)).days
    if days < WARN_DAYS:
        message = (
            f"the certificate of {node.name} expires in {pluralize(days, 'day')}, on {expires_at:%Y-%m-%d}"
        )
        if days < 0:
            message = f"the certificate of {node.name} expired on {expires_at:%Y-%m-%d}"
        suggestion = _RENEWS_ITSELF if files.is_renewed else f"qdns cert renew {node.name}"
        yield _fault(config, message, "warning", "certificate-ends", suggestion)


def _check_apis(config: "Config") -> Iterator[Diagnostic]:
    """Yield API certificates that expire soon or have expired; clients refuse them, nodes start with them."""
    from node.certificates.files import BadCertificate, read_certificates
    from raft.network.tls import WARN_DAYS

    for node in config.nodes:
        tls = config.tables_of(node.name).api.tls
        if tls is None:
            continue
        try:
            expires_at = read_certificates(tls.cert)[0].not_valid_after_utc
        except BadCertificate:
            continue  # the node reports it at the start; files of other nodes can be missing here
        days = (expires_at - dt.datetime.now(dt.UTC)).days
        if days < WARN_DAYS:
            message = (
                f"the API certificate of {node.name} "
                f"expires in {pluralize(days, 'day')}, on {expires_at:%Y-%m-%d}"
            )
            if days < 0:
                message = f"the API certificate of {node.name} expired on {expires_at:%Y-%m-%d}"
            suggestion = f"if qdns init created it: qdns cert renew {node.name}"
            if config.cluster.tls is not None and config.cluster.tls.ca_key is not None:
                suggestion = _RENEWS_ITSELF
            yield Diagnostic(
                message,
                "certificate-ends",
                str(config.path or ""),
                path=("api", "tls"),
                suggestion=suggestion,
                level="warning",
            )


def _missing(config: "Config", node: str, path: Path) -> Diagnostic:
    message = f"{path} is missing; {node} cannot start without it"
    suggestion = f"copy it from the directory where qdns init ran, or create it: qdns cert issue {node}"
    return _fault(config, message, "warning", "certificate-missing", suggestion)


def _fault(
    config: "Config", message: str, level: Literal["error", "warning"], code: str, suggestion: str = ""
) -> Diagnostic:
    return Diagnostic(
        message, code, str(config.path or ""), path=("cluster", "tls"), suggestion=suggestion, level=level
    )
