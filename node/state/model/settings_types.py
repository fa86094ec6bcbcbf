"""Settings that the cluster stores once for all nodes."""

from collections.abc import Iterator
from typing import Annotated, Any, ClassVar, Self
from urllib.parse import urlsplit

from node.state.model.token_scopes import SCOPES_MAX, normalize_scope, read_scope
from node.util.addresses import is_loopback, is_server, parse_server, parse_url
from node.util.fields import BadSpecKey, Key, Spec, Typed
from node.util.text import split_lines
from node.util.validation import Listed, Parse, Text
from node.zone.field_types import NO_NAME, parse_key_name
from node.zone.name import Name, format_name, from_text, is_canonical

SECRET_COMMAND = "qdns oidc set --client-secret-file FILE"  # noqa: S105
_KEY = "key:"


def read_secondary(text: str) -> tuple[str, str]:
    """Return ``ip:port`` and the name of the TSIG key, or an empty text, of ``ADDRESS [key:NAME]``.

    Raises ``ValueError``.
    """
    address, _, rest = text.partition(" ")
    rest = rest.strip()
    if rest and not rest.startswith(_KEY):
        raise ValueError(f'{rest!r} is not "key:NAME"; write "203.0.113.53" or "203.0.113.53:53 key:NAME"')
    return parse_server(address), parse_key_name(rest.removeprefix(_KEY)) if rest else ""


def _secondary(text: str) -> str:
    address, key = read_secondary(text)
    if not is_server(address):
        raise ValueError(f"{address} is not the address of one server")
    return f"{address} {_KEY}{key}" if key else address


def _https_url(text: str) -> str:
    url = parse_url(text)
    if url.startswith("http:") and not is_loopback(urlsplit(url).hostname or ""):
        raise ValueError("the URL must begin with https://")
    return url


def _scope(text: str) -> str:
    scope = normalize_scope(text)
    read_scope(scope)
    return scope


ScopeText = Annotated[str, Parse(_scope)]


class ClusterSettings(Spec, frozen=True):
    """Settings of all nodes."""

    also_notify: Annotated[
        tuple[Annotated[str, Parse(_secondary)], ...],
        Listed,
        Typed("ADDRESS", lambda text: split_lines(text.replace(",", "\n")), "\n".join, is_lines=True),
        Key("secondaries to notify of changes: `ADDRESS` or `ADDRESS key:NAME`", max_length=256, public=True),
    ] = ()
    nameservers_from: Annotated[
        Name,
        Text(lambda text: from_text(text) if text else NO_NAME, lambda name: format_name(name) if name else ""),
        Typed("ZONE"),
        Key(
            "existing zone from which new zones copy their name servers, instead of your first zone",
            public=True,
        ),
    ] = NO_NAME

    @property
    def secondaries(self) -> list[tuple[str, str]]:
        """The entries of ``also_notify``, as ``read_secondary`` returns them."""
        return [read_secondary(entry) for entry in self.also_notify]

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check that each secondary is valid and listed once, and the name of the zone."""
        if self.nameservers_from and not is_canonical(self.nameservers_from):
            yield "nameservers_from", "is not a domain name"
        if not all(entry.isascii() for entry in self.also_notify):  # versions of idna convert names differently
            yield "also_notify", "must be in ASCII"
            return
        try:
            addresses = [address for address, _ in self.secondaries]
        except ValueError as error:
            yield "also_notify", str(error)
            return
        for address in sorted(set(addresses)):
            if addresses.count(address) > 1:
                yield "also_notify", f"lists {address} twice"


class FirstZone(Spec, frozen=True):
    """The first zone that an administrator created with the nodes as its name servers."""

    zone: Name
    has_had_tenant: bool = False
    """Whether a limited client or a primary could ever change the zone's name servers.

    The past matters, because the records that they wrote remain after they have lost their rights.
    """


class OidcRole(Spec, frozen=True):
    """Scopes for the users who have a claim."""

    value: Annotated[
        str,
        Key("value of the claim, with the wildcards `*` and `?`", min_length=1, max_length=255, public=True),
    ]
    scopes: Annotated[
        tuple[ScopeText, ...],
        Listed,
        Key("permissions; see [scopes](access.md)", min_length=1, max_length=SCOPES_MAX, public=True),
    ]
    claim: Annotated[
        str,
        Key("name of the claim, for example `groups` or `email`", min_length=1, max_length=255, public=True),
    ] = "groups"


def _typed_roles(text: str) -> list[dict[str, Any]]:
    """Read lines such as ``groups=dns-admins: admin``; semicolons separate several scopes."""
    roles = []
    for line in split_lines(text):
        condition, colon, scopes = line.rpartition(": ")  # scopes have colons, but never before a space
        if not colon:
            condition, colon, scopes = line.partition(":")
        claim, sign, value = condition.partition("=")
        if not (colon and sign):
            raise ValueError(f"{line[:80]!r} is not a role; write 'groups=dns-admins: admin'")
        roles.append(
            {"claim": claim.strip(), "value": value.strip(), "scopes": split_lines(scopes.replace(";", "\n"))}
        )
    return roles


def _write_roles(roles: list[dict[str, Any]]) -> str:
    return "\n".join(f"{role['claim']}={role['value']}: {'; '.join(role['scopes'])}" for role in roles)


class Oidc(Spec, frozen=True):
    """Single sign-on at an OpenID Connect provider. The client secret is a separate, encrypted object."""

    issuer: Annotated[
        str, Parse(_https_url), Typed("URL"), Key("URL of the provider", max_length=1_000, public=True)
    ]
    client_id: Annotated[
        str, Key("ID of the client that you registered there", min_length=1, max_length=255, public=True)
    ]
    roles: Annotated[
        tuple[OidcRole, ...],
        Typed("'CLAIM=VALUE: SCOPE'", _typed_roles, _write_roles, is_lines=True),
        Key(
            "rules that give scopes to users; a user who gets no scope cannot log in",
            min_length=1,
            max_length=50,
            option="--role",
            public=True,
        ),
    ]
    user_claim: Annotated[
        str, Key("claim with the name of the user", min_length=1, max_length=255, public=True)
    ] = "preferred_username"
    request_scope: Annotated[
        str,
        Key(
            "scopes to request from the provider; some providers report a user's groups only with an additional scope",
            max_length=1_000,
            public=True,
        ),
    ] = "openid profile email"
    client_secret: ClassVar[
        Annotated[
            str,
            Key(
                f"secret of the client. It cannot be written in the file; set it with `{SECRET_COMMAND}`",
                option=None,
            ),
        ]
    ] = ""

    @classmethod
    def from_keys(cls, values: dict[str, Any]) -> Self:
        """Refuse the secret. The API takes it out before it reads the other keys."""
        if "client_secret" in values:
            hint = f"remove this key, and run: {SECRET_COMMAND}"
            raise BadSpecKey("the cluster stores the secret for all nodes", "client_secret", hint)
        return cls(**values)

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check that the provider is asked for an ID token (OpenID Connect Core section 3.1.2.1)."""
        if "openid" not in self.request_scope.split():
            yield "request_scope", "must include openid"
