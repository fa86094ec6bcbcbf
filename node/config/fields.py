"""Types of the values in cluster.toml."""

import ipaddress
import re
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from msgspec import Meta, Struct, field

from node.config.secret import NODE_PLACEHOLDER, Secret, parse_secret
from node.util.addresses import (
    Network,
    join,
    parse_api_url,
    parse_endpoint,
    parse_node_address,
    parse_url,
)
from node.util.validation import Model, Parse, Require
from node.zone.contact import extract_address
from node.zone.field_types import parse_key_name
from node.zone.grant import Grant, grant_from_text
from node.zone.name import Name, from_text

ADDRESS_PLACEHOLDER = "{address}"


class Table(Model, Struct, forbid_unknown_fields=True):
    """A table of cluster.toml."""


def default_text(default: object) -> Any:
    """Return a default in the form of the file; it is parsed like a given value."""
    # msgspec refuses a list as a default, because all instances would share it.
    return field(default=tuple(default) if isinstance(default, list) else default)


def _file_path(text: str) -> Path:
    if not text or "\x00" in text:
        raise ValueError(f"{text!r} is not a valid file name")
    return Path(text)


def _key_file(text: str) -> Secret:
    """Parse a reference to a key, which must be a file because TLS reads its keys from files."""
    secret = parse_secret(text)
    if secret.reference.startswith("env:"):
        raise ValueError('TLS reads its key from a file; write "file:tls/{node}.key" or "credential:NAME"')
    return secret


def _webhook_url(text: str) -> str | Secret:
    """Parse a URL, or the reference to a URL that contains a secret."""
    if not text.startswith(("http://", "https://")):
        return parse_secret(text)
    try:
        return parse_url(text)
    except ValueError as error:
        raise ValueError(f'{error}; keep a URL with a secret in a file: "file:/path"') from None


def _contact(text: str) -> Name:
    """Parse ``user@example.com``, or the domain name that an SOA has for it (RFC 1035 section 8)."""
    user, at, domain = extract_address(text).partition("@")
    if not at:
        return from_text(text)
    escaped = re.sub(r"([.\\])", r"\\\1", user)
    return from_text(f"{escaped}.{domain}")


def _bind_address(text: str) -> str:
    return join(*parse_endpoint(text))


def _listen_address(text: str) -> str:
    """Parse an address to listen on; ``{address}`` stays, it is the node's own."""
    if text.startswith(f"{ADDRESS_PLACEHOLDER}:"):
        _, port = parse_endpoint("127.0.0.1" + text.removeprefix(ADDRESS_PLACEHOLDER))
        return f"{ADDRESS_PLACEHOLDER}:{port}"
    return join(*parse_endpoint(text))


def _host_port(text: str) -> None:
    """Check ``stats.example.net:8125`` or an address with a port."""
    parse_api_url(f"http://{text}")


def _prefix(text: str) -> None:
    if text and not re.fullmatch(r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*", text):
        raise ValueError(f'{text!r} is not a valid prefix; write "rrdnsd" or "dns.prod"')


def _certificate_name(text: str) -> None:
    label = r"(?!-)[a-z0-9-]{1,63}(?<!-)"
    if not re.fullmatch(
        rf"(\*\.)?({label}\.)+(?![0-9]){label}\.?", text.replace(NODE_PLACEHOLDER, "node").lower()
    ):
        raise ValueError(f'{text!r} is not a host name in ASCII; write "{NODE_PLACEHOLDER}.dns.example.com"')


def _https_url(text: str) -> None:
    if not parse_url(text).startswith("https://"):
        raise ValueError('the URL must begin with "https://"')


CertificateName = Annotated[str, Require(_certificate_name)]
HttpsUrl = Annotated[str, Require(_https_url)]
NodeAddress = Annotated[str, Parse(parse_node_address)]
BindAddress = Annotated[str, Parse(_bind_address)]
ListenAddress = Annotated[str, Parse(_listen_address)]
HostPort = Annotated[str, Require(_host_port)]
StatsdPrefix = Annotated[str, Require(_prefix)]
ApiAddress = Annotated[str, Parse(parse_api_url)]
Ttl = Annotated[int, Meta(ge=1, le=604_800)]

if TYPE_CHECKING:  # the type after parsing
    type Contact = Name
    type FilePath = Path
    type SecretText = Secret
    type KeyFile = Secret
    type WebhookUrl = str | Secret
else:
    Contact = Annotated[str, Parse(_contact)]
    FilePath = Annotated[str, Parse(_file_path)]
    SecretText = Annotated[str, Parse(parse_secret)]
    KeyFile = Annotated[str, Parse(_key_file)]
    WebhookUrl = Annotated[str, Parse(_webhook_url)]

_KEY = "key:"


@dataclass(frozen=True, slots=True)
class Allowed:
    """Entry of an access list: a TSIG key or a network."""

    text: str
    """Text in the file."""
    key: str = ""
    """Name of a TSIG key, in lower case, without the final dot."""
    network: Network | None = None


def _allowed(text: str) -> Allowed:
    """Parse ``key:NAME``, an address or a network."""
    if text.startswith(_KEY):
        return Allowed(text, key=parse_key_name(text.removeprefix(_KEY)))
    return Allowed(text, network=_network(text))


def _network(text: str) -> Network:
    try:
        return ipaddress.ip_network(text)
    except ValueError:
        pass
    try:
        whole = ipaddress.ip_network(text, strict=False)
    except ValueError:
        raise ValueError(
            f'{text!r} is neither "key:NAME" nor an address nor a network like "10.0.0.0/8"'
        ) from None
    raise ValueError(f'{text!r} has bits set beyond its prefix; write "{whole}"')


def _client_network(text: str) -> Network:
    network = _network(text)
    if network.prefixlen == 0:
        raise ValueError(
            f'{text} includes all clients: open resolvers are abused for attacks; list your own networks: "10.0.0.0/8"'
        )
    return network


def _grant(text: str) -> Grant:
    try:
        return grant_from_text(text)
    except ValueError as error:
        raise ValueError(f'{error}; write a name and types: "_acme-challenge.*.example.com TXT"') from None


def _off(value: bool) -> None:
    if value:
        raise ValueError("must be false or a table, not true")


if TYPE_CHECKING:  # the type after parsing
    type AllowedEntry = Allowed
    type NetworkEntry = Network
    type ClientNetwork = Network
    type GrantEntry = Grant
    type Off = None
else:
    AllowedEntry = Annotated[str, Parse(_allowed)]
    NetworkEntry = Annotated[str, Parse(_network)]
    ClientNetwork = Annotated[str, Parse(_client_network)]
    GrantEntry = Annotated[str, Parse(_grant)]
    Off = Annotated[bool, Parse(_off)]
    """``false`` in place of a table."""
