"""List all settings with their source: default, file, environment or flag."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal, get_args, get_origin
from urllib.parse import urlsplit

from node.config import rrdnsd
from node.config.errors import path_text
from node.config.model import Config, NodeSource
from node.config.parse import Source, parse_toml
from node.config.schema import Root, zone_model
from node.config.toml import Index, toml_value
from node.config.toml import Path as KeyPath
from node.health.check import hide_path
from node.health.service import Service, ServiceDefaults
from node.util.fields import HIDDEN, Field, keys_of
from node.util.validation import Model, Parse, Require

_LOG_VARIABLES: dict[KeyPath, str] = {("log", "level"): "QDNS_LOG_LEVEL", ("log", "format"): "QDNS_LOG_FORMAT"}
OriginKind = Literal["default", "file", "environment", "flag"]


@dataclass(frozen=True, slots=True)
class Origin:
    """A value in the form of the file, and its source."""

    path: str
    value: str
    source: OriginKind
    where: str = ""
    """``file:line``, or the name of the variable or flag."""


def dump_with_origin(config: Config, environ: Mapping[str, str]) -> tuple[Origin, ...]:
    """Return all settings in the order of the schema, this node first. Secrets are shown as references."""
    name, text = next(iter(config.sources.items()))
    source = Source(name, text, config.base, is_json=config.is_rrdnsd)
    data = rrdnsd.read(source).data if source.is_json else parse_toml(source)
    index = Index(text, is_json=source.is_json)
    node = Origin("node", toml_value(config.node.name), *_NODE_ORIGINS[config.node_source])
    return (node, *_Dump(config, environ, name, index).table(Root, data, ()))


_NODE_ORIGINS: dict[NodeSource, tuple[OriginKind, str]] = {
    "flag": ("flag", "--node"),
    "environment": ("environment", "LOCAL_NODE"),
    "file": ("file", "local_node"),
    "only": ("default", "the only node"),
    "address": ("default", "by its address"),
    "data": ("default", "by its data directory"),
    "unknown": ("default", "this machine is not a node"),
}


class _Dump:
    """Walks over the schema and the data of the file."""

    def __init__(self, config: Config, environ: Mapping[str, str], file: str, index: Index) -> None:
        self.config = config
        self.environ = environ
        self.file = file
        self.index = index

    def table(self, model: type[Model], given: Mapping[str, Any], path: KeyPath) -> Iterator[Origin]:
        for field in keys_of(model).values():
            if model is Service and field.name in keys_of(ServiceDefaults) and field.name not in given:
                continue  # the value is listed under [health] or [dns]
            yield from self._key(field, given.get(field.name), (*path, field.name))

    def _key(self, field: Field, value: Any, path: KeyPath) -> Iterator[Origin]:
        inner = field.nested
        variable = _LOG_VARIABLES.get(path, "")

        if variable and self.environ.get(variable):
            yield Origin(path_text(path), toml_value(self.environ[variable]), "environment", variable)
        elif inner is not None and isinstance(value, dict):
            yield from self.table(inner, value, path)
        elif inner is not None and isinstance(value, list) and value:
            for number, item in enumerate(value):
                if path == ("zones",):
                    yield from self.table(zone_model(item), item, (*path, number))
                elif isinstance(item, dict):
                    yield from self.table(inner, item, (*path, number))
                else:
                    yield self._from_file(field, item, (*path, number))
        elif value is not None:
            yield self._from_file(field, value, path)
        elif (  # a missing table has the defaults of its keys, unlike a missing map of tables
            inner is not None and field.default == {} and get_origin(get_args(field.annotation)[0]) is not dict
        ):
            yield from self.table(inner, {}, path)
        elif not field.is_required:
            yield from self._default(field, path)

    def _from_file(self, field: Field, value: Any, path: KeyPath) -> Origin:
        span = self.index.value_span(rrdnsd.json_path(path) if self.config.is_rrdnsd else path)
        where = f"{self.file}:{self.index.position(span.start)[0]}" if span else self.file
        return Origin(path_text(path), toml_value(_public(field, value)), "file", where)

    def _default(self, field: Field, path: KeyPath) -> Iterator[Origin]:
        value = _derived_default(self.config, path) if field.default is None else field.default
        if value is not None:
            yield Origin(
                path_text(path), toml_value(list(value) if isinstance(value, tuple) else value), "default"
            )


def _public(field: Field, value: Any) -> Any:
    """Return a value without secrets.

    Texts with a validated format are shown, because they can only contain a reference to a secret.
    """
    if isinstance(value, list):
        return [_public(field, item) for item in value]
    if isinstance(value, dict):
        return dict.fromkeys(value, HIDDEN)
    if not isinstance(value, str):
        return value
    if (
        field.name == "url" and field.key.hide is None and "://" in value
    ):  # the path of a webhook URL is often a secret
        parts = urlsplit(value)
        return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}/..."
    if field.key.public:
        return value
    if field.key.hide is not None:
        return field.key.hide(value)
    if field.name in ("healthcheck", "parts"):
        return hide_path(value)
    return HIDDEN if _is_free_text(field.annotation) else value


def _is_free_text(kind: Any) -> bool:
    """Return whether a key accepts any text, which could then be a secret."""
    if get_origin(kind) is Annotated and any(isinstance(mark, Parse | Require) for mark in get_args(kind)):
        return False
    return kind is str or any(map(_is_free_text, get_args(kind)))


def _derived_default(config: Config, path: KeyPath) -> Any:
    """Return a default that follows from other settings, or None."""
    match path:
        case ("raft", "data_dir"):
            return str(config.data_dir)
        case ("dns", "listen"):
            return list(config.node.dns)
        case ("api", "listen"):
            return config.node.api_listen
        case ("nodes", int(number), "api" | "bind" as key):
            return getattr(config.nodes[number], key)
    return None
