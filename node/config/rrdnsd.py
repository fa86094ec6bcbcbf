"""Parse rrdnsd's JSON into the data of a ``cluster.toml``.

The behaviour stays that of rrdnsd: each node probes once a second, a single probe decides, and fail-open
applies only if it is enabled. Keys that begin with an underscore are comments, at any depth.
"""

import dataclasses
import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal, NoReturn

from msgspec import Meta, field

from node.config.errors import ConfigError, Diagnostic, Findings, locate, path_text
from node.config.fields import NodeAddress, Table, default_text
from node.config.parse import Source, read_table
from node.config.toml import Index
from node.config.toml import Path as KeyPath
from node.util.addresses import host_of, join, port_of
from node.util.shell import quote_word
from node.util.validation import DocumentErrors
from node.zone.name import BadName, from_text

RAFT_PORT_OFFSET = 1000
CREDENTIALS = "rrdnsd:update_credentials"
_LOG_LEVELS = {
    "trace": "debug",
    "debug": "debug",
    "info": "info",
    "warn": "warning",
    "error": "error",
    "off": "error",
}
_ALGORITHMS = ("hmac-sha1", "hmac-sha224", "hmac-sha256", "hmac-sha384", "hmac-sha512")
_INTERVAL_MS_MIN = 100
_INTERVAL = Annotated[int, Meta(ge=_INTERVAL_MS_MIN, le=86_400_000)]


class ServiceObject(Table, kw_only=True):
    """An item of ``services``."""

    fqdn: str
    healthcheck: str
    ipaddrs: list[str]
    ttl: int
    zone: str
    probe_interval_ms: _INTERVAL | None = None


class ApiObject(Table):
    """The object ``api``."""

    enabled: bool = True


class RootObject(Table, kw_only=True):
    """The whole file."""

    conf_version: Literal[1]
    local_node: str = ""
    nodes: Annotated[list[NodeAddress], Meta(min_length=1)]
    nodes_protocol: Literal["http", "https"] = "http"
    probe_interval_ms: _INTERVAL = 1000
    services: list[ServiceObject]
    update_method: Literal["nsupdate", "knsupdate", "dynu"] = "nsupdate"
    """The first two mean RFC 2136, which quorumdns speaks itself."""
    update_credentials: str = ""
    update_resolvers: list[str] = field(default_factory=list)
    enable_fail_open: bool = False
    loglevel: Literal["trace", "debug", "info", "warn", "error", "off"] = "info"
    api: ApiObject = default_text({})


@dataclass(frozen=True, slots=True)
class ParsedFile:
    """Data in the form of ``cluster.toml``; only rrdnsd's JSON has the other fields."""

    data: dict[str, Any]
    credentials: bytes | None = dataclasses.field(default=None, repr=False)
    """The TSIG secret or the token in the file; ``data`` refers to it."""
    local_node: str = ""
    warnings: tuple[Diagnostic, ...] = ()
    comments: Mapping[str, str] = dataclasses.field(default_factory=dict)
    """Top-level comment keys."""


def read(source: Source) -> ParsedFile:
    """Parse rrdnsd's JSON. Raises ``ConfigError``."""
    given = _parsed(source)
    data = _without_comments(given)
    findings = Findings()
    root = read_table(RootObject, data, findings, DocumentErrors())
    if root is None or findings.has_errors:
        _refuse(source, findings)
    if root.update_method == "dynu":
        tsig = []
        secret = root.update_credentials
        if not secret:
            findings.error(("update_credentials",), "for dynu this must be the API key", code="bad-secret")
    else:
        tsig = _tsig(root, findings)
        secret = root.update_credentials.rpartition(":")[2]
    if any(port_of(address) + RAFT_PORT_OFFSET > 65_535 for address in root.nodes):
        findings.error(("nodes",), f"Raft uses this port plus {RAFT_PORT_OFFSET}, which must be at most 65535")
    if findings.has_errors:
        _refuse(source, findings)
    credentials = secret.encode() if root.update_credentials else None
    comments = {key: text for key, text in given.items() if key.startswith("_") and isinstance(text, str)}
    return ParsedFile(_data(root, tsig), credentials, root.local_node, tuple(_warnings(root, source)), comments)


def with_json_path(item: Diagnostic, name: str) -> Diagnostic:
    """Return a diagnostic with its path in the JSON."""
    path = json_path(item.path)
    message = item.message
    prefix = f"{path_text(item.path)}: "
    if message.startswith(prefix):
        message = f"{path_text(path)}: {message.removeprefix(prefix)}"
    suggestion = item.suggestion
    if item.code in ("secret-required", "tokens-required"):
        suggestion = (
            f"the JSON format has no key for this setting;"
            f" convert the file: qdns config import {quote_word(Path(name))} > cluster.toml"
        )
    return dataclasses.replace(item, path=path, message=message, suggestion=suggestion)


def json_path(path: KeyPath) -> KeyPath:
    """Return the path in the JSON for a path of ``ParsedFile.data``."""
    match path:
        case ("nodes", int(number), *_):
            return ("nodes", number)
        case ("services", int(number), "endpoints", int(position), *_):
            return ("services", number, "ipaddrs", position)
        case ("services", int(number), "endpoints", *_):
            return ("services", number, "ipaddrs")
        case ("services", int(number), "interval" | "timeout", *_):
            return ("services", number, "probe_interval_ms")
        case ("services", int(number), str(key), *_):
            return ("services", number, key)
        case ("tsig", *_) | ("push", _, "token"):
            return ("update_credentials",)
        case ("push", int(number), *_):
            return ("update_resolvers", number)
        case ("health", *_):
            return ("probe_interval_ms",)
        case ("log", *_):
            return ("loglevel",)
    return ()


def _parsed(source: Source) -> dict[str, Any]:
    def refuse_constant(word: str) -> NoReturn:
        raise ValueError(f"{word} is not JSON")

    line = 1
    column = 1
    try:
        given = json.loads(source.text, parse_constant=refuse_constant)
        message = "an rrdnsd configuration is a JSON object in braces"
    except json.JSONDecodeError as error:
        given = None
        line = error.lineno
        column = error.colno
        message = f"invalid JSON: {error.msg.lower()}"
    except (ValueError, RecursionError) as error:
        reason = "too many nested levels" if isinstance(error, RecursionError) else str(error)
        given = None
        message = f"invalid JSON: {reason}"
    if isinstance(given, dict):
        return given
    raise ConfigError(
        [Diagnostic(message, code="syntax", file=source.name, line=line, column=column)],
        {source.name: source.text},
    )


def _without_comments(value: Any) -> Any:
    """Remove keys that begin with an underscore, at any depth."""
    if isinstance(value, dict):
        return {key: _without_comments(inner) for key, inner in value.items() if not key.startswith("_")}
    return [_without_comments(inner) for inner in value] if isinstance(value, list) else value


def _refuse(source: Source, findings: Findings) -> NoReturn:
    index = Index(source.text, is_json=True)
    raise ConfigError(locate(findings.items, index, source.name), {source.name: source.text})


def _tsig(root: RootObject, findings: Findings) -> list[dict[str, Any]]:
    """Parse ``[algorithm:]name:secret``, as nsupdate and knsupdate do."""
    if not root.update_credentials:
        return []
    words = root.update_credentials.split(":")
    if len(words) == 2:
        words.insert(0, "hmac-sha256")
    if len(words) == 3 and words[0] in _ALGORITHMS:
        algorithm, name, _ = words
        with suppress(BadName):
            from_text(name)
            return [{"name": name, "algorithm": algorithm, "secret": CREDENTIALS}]
    findings.error(
        ("update_credentials",),
        f'for {root.update_method} this is a TSIG key; write "hmac-sha256:name-of-the-key:secret-in-base64"',
        code="bad-secret",
    )
    return []


def _data(root: RootObject, tsig: list[dict[str, Any]]) -> dict[str, Any]:
    zones = list(dict.fromkeys(service.zone for service in root.services))
    if root.update_method == "dynu":
        push = [{"type": "dynu", "zones": zones, "token": CREDENTIALS}]
    else:
        push = [_push(server, zones, tsig) for server in root.update_resolvers]
    data: dict[str, Any] = {
        "cluster": {"name": "rrdnsd"},
        "nodes": [_node(number, address, root) for number, address in enumerate(root.nodes, start=1)],
        "dns": {"listen": []},
        "health": {
            **_times(root.probe_interval_ms, len(root.nodes)),
            "rise": 1,
            "fall": 1,
            "fail_open": "50%" if root.enable_fail_open else "0%",
        },
        "services": [_service(service, len(root.nodes)) for service in root.services],
        "log": {"level": _LOG_LEVELS[root.loglevel]},
        "push": push if zones else [],
        "tsig": tsig,
    }
    return {section: value for section, value in data.items() if value}


def _node(number: int, address: str, root: RootObject) -> dict[str, Any]:
    raft = join(host_of(address), port_of(address) + RAFT_PORT_OFFSET)
    return {"name": f"n{number}", "raft": raft, "api": f"{root.nodes_protocol}://{address}"}


def _times(probe_interval_ms: int, node_count: int) -> dict[str, str]:
    """Return interval and timeout. Our nodes take turns, so each of three probes once a second with 333 ms."""
    interval_ms = max(probe_interval_ms // node_count, _INTERVAL_MS_MIN)
    return {"interval": f"{interval_ms}ms", "timeout": f"{probe_interval_ms // 2}ms"}


def _service(service: ServiceObject, node_count: int) -> dict[str, Any]:
    table: dict[str, Any] = {
        "fqdn": service.fqdn,
        "zone": service.zone,
        "ttl": service.ttl,
        "healthcheck": service.healthcheck,
        "endpoints": service.ipaddrs,
    }
    if service.healthcheck.lower().startswith(("http://", "https://")):
        # A redirect that passes before the move must not take the endpoint out of DNS after it.
        # Status 429 fails as before.
        table["healthcheck"] = {
            "url": service.healthcheck,
            "follow_redirects": False,
            "expect_status": ["200-399"],
        }
    if service.probe_interval_ms is not None:
        table |= _times(service.probe_interval_ms, node_count)
    return table


def _push(server: str, zones: list[str], tsig: list[dict[str, Any]]) -> dict[str, Any]:
    push: dict[str, Any] = {"type": "rfc2136", "server": server, "zones": zones}
    if tsig:
        push["tsig"] = tsig[0]["name"]
    return push


def _warnings(root: RootObject, source: Source) -> list[Diagnostic]:
    command = f"qdns config import {quote_word(Path(source.name))} > cluster.toml"
    texts = [
        ("this is an rrdnsd configuration; cluster.toml has more settings", "foreign", f"convert it: {command}")
    ]
    if not root.api.enabled:
        texts.append(("api.enabled is false, but the API stays on: nodes and qdns use it", "api", ""))
    if root.update_method == "dynu" and root.update_resolvers:
        texts.append(("update_resolvers has no effect: the updates go to Dynu", "unused", ""))
    shortest_ms = _INTERVAL_MS_MIN * len(root.nodes)
    if any((service.probe_interval_ms or root.probe_interval_ms) < shortest_ms for service in root.services):
        text = f"probe_interval_ms is too short: each of {len(root.nodes)} nodes probes only every {shortest_ms} ms"
        texts.append((text, "load", ""))
    return [
        Diagnostic(text, code, source.name, suggestion=suggestion, level="warning")
        for text, code, suggestion in texts
    ]
