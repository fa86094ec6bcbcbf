"""Find the API, the token and the configuration.

This module reads only addresses from the configuration, without validation: importing ``node.config`` takes
longer than a whole ``qdns status``.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote, unquote

from node.cli.errors import ConfigFailure, ExitCode, Failure, usage
from node.cli.stored_login import running_dev_urls
from node.util.shell import quote_word

if TYPE_CHECKING:
    from node.config.model import Config

API_PORT = 7380
DEFAULT_URL = f"http://127.0.0.1:{API_PORT}"
SOCKET = Path("/run/quorumdns/api.sock")
"""The API socket of a node that the systemd unit started."""
UNIX_SCHEME = "http+unix://"
_UNIX = "unix:"
SEARCH = (Path("cluster.toml"), Path("/etc/quorumdns/cluster.toml"))


class OwnNode(NamedTuple):
    """The node of this machine, its API URL, and the directory of its configuration."""

    name: str
    url: str | None
    directory: Path


def segment(text: str) -> str:
    """Return a name as one segment of a URL path."""
    if text in (".", ".."):  # such as the root zone; they would be dropped (RFC 3986 section 5.2.4)
        return text.replace(".", "%2E")
    return quote(text, safe="")


def api_urls(flag: str | None, config: Path | None, environ: Mapping[str, str]) -> tuple[str, ...]:
    """Return the base URLs to try in order. Raises ``Failure``."""
    given = (environ.get("QDNS_API") or None) if flag is None else flag
    if given is not None:
        urls = tuple(_url(address) for address in given.replace(",", " ").split())
        if not urls:
            raise usage("--api is empty", f"qdns status --api {DEFAULT_URL}")
        return urls
    path = config_path(config, environ)
    candidates: list[str] = []
    if config is None and not environ.get("CONF"):  # a file that the user names may be that of another cluster
        candidates += _socket_urls(SOCKET)
    if path is not None:
        candidates += _config_urls(path, environ)
    return tuple(dict.fromkeys(candidates)) or (DEFAULT_URL,)


def urls_with_login(
    flag: str | None, config: Path | None, environ: Mapping[str, str], login_urls: tuple[str, ...]
) -> tuple[str, ...]:
    """Like ``api_urls``, for a user who has logged in at ``login_urls``. Raises ``Failure``.

    A configuration that the user names or has in the current directory has priority, unless it is that of the same
    cluster. Otherwise ``qdns init --node`` in a new directory would be followed by experiments on the real cluster. For
    the same reason, the user must name the cluster while ``qdns dev`` runs.
    """
    if flag is not None or environ.get("QDNS_API") or not login_urls:
        return api_urls(flag, config, environ)
    has_named_config = config is not None or bool(environ.get("CONF"))
    if has_named_config or has_config_here():
        urls = api_urls(None, config, environ)
        if not {*urls} & {*login_urls}:
            return urls
    dev_urls = [url for url in running_dev_urls(environ) if url not in login_urls]
    if dev_urls and not has_named_config:
        raise usage(
            f"qdns dev is running, and you are logged in to {login_urls[0]}; choose one of them",
            f"export QDNS_API={quote_word(dev_urls[0])}   or: export QDNS_API={quote_word(','.join(login_urls))}",
        )
    return login_urls


def urls_for_token(
    urls: tuple[str, ...], flag: str | None, config: Path | None, environ: Mapping[str, str]
) -> tuple[str, ...]:
    """Leave out URLs that come only from a file in the current directory.

    Someone else may have written that file, for example in a cloned repository. Even a loopback URL is unsafe,
    because another user may listen there. Raises ``Failure`` if the first URL comes only from such a file.
    """
    is_named = flag is not None or config is not None or environ.get("QDNS_API") or environ.get("CONF")
    if is_named or not has_config_here() or Path.cwd() == SEARCH[1].parent.resolve():
        return urls
    defaults = (DEFAULT_URL, unix_url(str(SOCKET)))
    if urls[0] not in defaults:  # a later URL may be that of another cluster
        raise usage(
            f"{SEARCH[0]} in this directory would send your token to {shown(urls[0])!r}",
            f"if you trust that file, add -c {SEARCH[0]} or set CONF; otherwise use --api URL",
        )
    return tuple(url for url in urls if url in defaults)


def shown(url: str) -> str:
    """Return a base URL for messages; that of a Unix socket is ``unix:PATH``."""
    return _UNIX + unquote(url.removeprefix(UNIX_SCHEME)) if url.startswith(UNIX_SCHEME) else url


def _socket_urls(path: Path) -> tuple[str, ...]:
    """Return the URL of a Unix socket if it exists and is writable."""
    return (unix_url(str(path)),) if os.access(path, os.W_OK) and path.is_socket() else ()


def unix_url(path: str) -> str:
    """Return the base URL of a Unix socket."""
    return f"{UNIX_SCHEME}{quote(path, safe='')}"


def ca_path(
    flag: Path | None, api: str | None, urls: tuple[str, ...], config: Path | None, environ: Mapping[str, str]
) -> str | None:
    """Return the file with the CA certificates for these URLs, None for the system's. Raises ``Failure``.

    It is --ca, QDNS_CA, or that of the configuration. The last one is only for the configuration's own nodes: --api or
    QDNS_API can name another cluster. For such URLs a ``cluster.toml`` in the current directory is not used either.
    """
    if given := given_ca(flag, environ):
        return given
    secure = [url for url in urls if url.startswith("https:")]
    path = config_path(config, environ)
    if not secure or path is None:
        return None
    if not (api or environ.get("QDNS_API")):
        return _ca_of_config(path)
    if config is None and not environ.get("CONF") and not path.is_absolute():
        return None
    try:
        return _ca_of_config(path) if {*secure} <= {*_config_urls(path, environ)} else None
    except Failure:  # with --api the configuration is optional
        return None


def given_ca(flag: Path | None, environ: Mapping[str, str]) -> str | None:
    """Return the path from --ca or QDNS_CA, or None. Raises ``Failure``."""
    if flag is not None:
        return _readable(flag)
    return _readable(Path(environ["QDNS_CA"])) if environ.get("QDNS_CA") else None


def _readable(path: Path) -> str:
    try:
        with path.open("rb"):
            return str(path)
    except OSError as error:
        raise usage(
            f"cannot read the CA certificates {path}: {error.strerror}", "use --ca FILE or QDNS_CA"
        ) from None


def _ca_of_config(path: Path) -> str | None:
    """Return the ``ca`` of [api] tls in a configuration file. Raises ``Failure``."""
    if path.suffix.lower() == ".json":
        return None
    tls = _table(_table(_parse(path), "api"), "tls")
    return str(path.parent / tls["ca"]) if isinstance(tls.get("ca"), str) else None


def _url(text: str) -> str:
    """Parse an API address: a URL, ``ns1:7380`` or ``unix:PATH``."""
    if text.startswith((_UNIX, UNIX_SCHEME)):
        return text if text.startswith(UNIX_SCHEME) else unix_url(text.removeprefix(_UNIX))
    url = text if "://" in text else f"http://{text}"
    if not url.startswith(("http://", "https://")) or not url.partition("://")[2]:
        raise usage(f'"{text}" is not an API URL', f"example: {DEFAULT_URL}")
    return url.rstrip("/")


def config_path(flag: Path | None, environ: Mapping[str, str]) -> Path | None:
    """Return the path of the configuration: --config, CONF, or the first existing default path."""
    if flag is not None:
        return flag
    if environ.get("CONF"):
        return Path(environ["CONF"])
    # This passes over a folder that the user may not enter, such as the package's /etc/quorumdns.
    return next((path for path in SEARCH if path.is_file()), None)


def has_config_here() -> bool:
    """Return whether the current directory has a ``cluster.toml``."""
    return config_path(None, {}) == SEARCH[0]


def node_names(path: Path) -> list[str]:
    """Return the names of the nodes in a configuration file. Raises ``Failure``."""
    return [str(node["name"]) for node in _tables(_parse(path), "nodes") if "name" in node]


def _config_urls(path: Path, environ: Mapping[str, str]) -> tuple[str, ...]:
    data = _parse(path)
    if path.suffix.lower() == ".json":
        scheme = data.get("nodes_protocol", "http")
        listed = data.get("nodes")
        return tuple(f"{scheme}://{address}" for address in listed) if isinstance(listed, list) else ()
    nodes = _tables(data, "nodes")
    own = _own_name(data, environ)
    # The local node comes first, because False sorts before True. The others keep the order of the file.
    nodes.sort(key=lambda node: own not in (node.get("name"), node.get("raft")))
    scheme = _scheme(data)
    urls = tuple(url for url in (_node_url(node, scheme) for node in nodes) if url)
    return (*_config_socket_urls(data, path, nodes), *(urls or _listen_urls(data, scheme)))


def own_node(flag: str | None, config: Path | None, environ: Mapping[str, str]) -> OwnNode | None:
    """Return the node that the configuration names as this machine's.

    Returns None if the user chose URLs with ``--api`` or ``QDNS_API``. Raises ``Failure``.
    """
    if flag is not None or environ.get("QDNS_API"):
        return None
    return configured_node(config, environ)


def configured_node(config: Path | None, environ: Mapping[str, str]) -> OwnNode | None:
    """Return the node that [cluster] node or LOCAL_NODE names as this machine's. Raises ``Failure``."""
    path = config_path(config, environ)
    if path is None:
        return None
    data = _parse(path)
    name = _own_name(data, environ)
    for node in _tables(data, "nodes"):
        if node.get("name") == name:
            return OwnNode(name, _node_url(node, _scheme(data)), path.absolute().parent)
    return None


def _own_name(data: Mapping[str, Any], environ: Mapping[str, str]) -> str:
    return environ.get("LOCAL_NODE") or str(_table(data, "cluster").get("node", ""))


def _scheme(data: Mapping[str, Any]) -> str:
    return "https" if _table(data, "api").get("tls") else "http"


def _config_socket_urls(data: Mapping[str, Any], path: Path, nodes: list[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the URLs of the existing Unix sockets of the nodes."""
    socket = _table(data, "api").get("socket")
    if not isinstance(socket, str):
        return ()
    names = [str(node.get("name")) for node in nodes] or [""]
    urls: list[str] = []
    for socket_path in dict.fromkeys(path.parent / socket.replace("{node}", name) for name in names):
        urls += _socket_urls(socket_path.absolute())
    return tuple(urls)


def _node_url(node: Mapping[str, Any], scheme: str) -> str | None:
    """Return the API URL of a node: its ``api``, or else the default port on its Raft host."""
    if isinstance(node.get("api"), str):
        url = str(node["api"]).rstrip("/")
        return url if "://" in url else f"{scheme}://{url}"
    raft = node.get("raft")
    if not isinstance(raft, str):
        return None
    host = raft.rpartition(":")[0].removesuffix(".")
    return f"{scheme}://{host}:{API_PORT}"


def _listen_urls(data: Mapping[str, Any], scheme: str) -> tuple[str, ...]:
    """Return the URL from [api] listen, for a file without [[nodes]]."""
    listen = _table(data, "api").get("listen")
    if not isinstance(listen, str):
        return ()
    host, _, port = listen.rpartition(":")
    host = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]", "{address}": "127.0.0.1"}.get(host, host)  # noqa: S104
    return (f"{scheme}://{host}:{port}",)


def _table(data: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = data.get(key)
    return value if isinstance(value, dict) else {}


def _tables(data: Mapping[str, Any], key: str) -> list[Mapping[str, Any]]:
    listed = data.get(key)
    return [table for table in listed if isinstance(table, dict)] if isinstance(listed, list) else []


def _parse(path: Path) -> Mapping[str, Any]:
    import json

    import tomli

    try:
        text = path.read_text("utf-8-sig")  # like the node, which accepts a byte order mark
        data = json.loads(text) if path.suffix.lower() == ".json" else tomli.loads(text)
    except (OSError, UnicodeDecodeError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise Failure(
            f"cannot read the configuration {path}: {reason}",
            ExitCode.CONFIG,
            hint="qdns config check, or use --api URL",
        ) from None
    return data if isinstance(data, dict) else {}


def token(flag: Path | None, environ: Mapping[str, str]) -> str | None:
    """Return the API token from --token-file, QDNS_TOKEN or QDNS_TOKEN_FILE. Raises ``Failure``."""
    if flag is None and environ.get("QDNS_TOKEN"):
        return checked_token(environ["QDNS_TOKEN"].strip(), "QDNS_TOKEN")
    if flag is None and not environ.get("QDNS_TOKEN_FILE"):
        return None
    path = flag or Path(environ["QDNS_TOKEN_FILE"])
    try:
        return checked_token(path.read_text("utf-8").strip(), str(path))
    except (OSError, UnicodeDecodeError) as error:
        reason = getattr(error, "strerror", None) or "not a text file"
        raise usage(f"cannot read the token file {path}: {reason}") from None


def checked_token(text: str, source: str) -> str:
    """Return the text if it has the form of a token. Raises ``Failure``."""
    if not text or not text.isascii() or not text.isprintable() or " " in text:
        raise usage(f"{source} does not contain a token (one word of printable ASCII)")
    return text


def load_config(
    path: Path | None, environ: Mapping[str, str], node: str | None, *, needs_node: bool = True
) -> "Config":
    """Load and check the configuration. Raises ``ConfigFailure``."""
    from node.config.errors import ConfigError
    from node.config.nodes import NO_OWN_ADDRESS
    from node.config.reader import load

    try:
        return load(path, environ, node, needs_node=needs_node)
    except ConfigError as error:
        codes = {diagnostic.code for diagnostic in error.errors}
        raise ConfigFailure(error.render(), may_pass=codes == {NO_OWN_ADDRESS}) from None
