"""Creates push clients."""

from collections.abc import Collection, Sequence
from functools import partial
from importlib import import_module

from node.cluster.cluster_tables import token_key
from node.config.tsig import TsigSecret
from node.push.delivery import PushClient, PushReplacement, RecordKey, ServerRRsets
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.settings import PusherSettings
from node.state.model.command_types import Target
from node.util.preloading import preload
from node.util.threads import run_in_own_loop
from node.zone.name import Name

_PROVIDERS = {
    "powerdns": "PowerDns",
    "desec": "DeSec",
    "gandi": "Gandi",
    "hetzner": "Hetzner",
    "digitalocean": "DigitalOcean",
    "cloudflare": "Cloudflare",
    "dynu": "Dynu",
    "route53": "Route53",
}
"""Classes by module. They are imported when a target needs them: their libraries take megabytes."""


class ThreadedClient:
    """A client that handles records outside the node's event loop.

    Crafted records can be very slow to process: dnspython needs 0.7 s to write and read a CSYNC record with all
    types, and more than a second for a message with 240 names of 125 labels.
    """

    def __init__(self, client: PushClient, target: Target) -> None:
        self._client = client
        self._subject = "push", target.name
        self.can_fence = client.can_fence
        self.batch_max = client.batch_max
        self.open_ttl = client.open_ttl
        self.ttl_max = client.ttl_max
        self.pacer = client.pacer
        self.running = client.running

    def close(self) -> None:
        self._client.close()

    async def minimum_ttl(self, zone: Name) -> int:
        return await self._client.minimum_ttl(zone)

    async def serial(self, zone: Name) -> int | None:
        return await self._client.serial(zone)

    async def negative_ttl(self, zone: Name) -> int | None:
        return await self._client.negative_ttl(zone)

    async def prove_writes(self, keys: Collection[RecordKey]) -> dict[RecordKey, PushError]:
        return await run_in_own_loop(self._subject, partial(self._client.prove_writes, keys))

    async def read(self, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        return await run_in_own_loop(self._subject, partial(self._client.read, zone, keys))

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        await run_in_own_loop(self._subject, partial(self._client.replace, zone, replacements))


def preload_client(target: Target) -> None:
    """Import the client of a target on every node, because any of them may have to push one day."""
    client = "node.push.rfc2136" if target.kind == "rfc2136" else f"node.push.providers.{target.kind}"
    # dnspython imports each type at its first use. A failover can bring these without any change by a person.
    preload(client, "dns.rdtypes.IN.A", "dns.rdtypes.IN.AAAA", "dns.rdtypes.ANY.CNAME")


def create_threaded_client(target: Target, settings: PusherSettings) -> PushClient:
    """Return the client that a node uses for the target. Raises ``PushError``."""
    return ThreadedClient(create_client(target, settings), target)


def create_client(target: Target, settings: PusherSettings) -> PushClient:
    """Return a client for the target. Raises ``PushError``, for example if this node lacks the secret."""
    secret = credential(target, settings)
    if target.kind == "rfc2136":
        if target.tsig and secret is None:
            raise _missing("no-key", f'TSIG key "{target.tsig}"; run qdns tsig create, or add it as [[tsig]]')
        from node.push.rfc2136 import Rfc2136  # noqa: PLC0415 - few nodes need its memory

        return Rfc2136(target.server, target.tsig, secret if isinstance(secret, TsigSecret) else None)
    if target.kind not in _PROVIDERS:
        raise PushError("permanent", "kind", f'this version does not know push targets of type "{target.kind}"')
    if target.kind == "powerdns" and not target.url:
        raise PushError("permanent", "url", "a powerdns target needs the url of the server's API")
    if not isinstance(secret, str) or not secret:
        raise _missing(
            "no-token", f'token "{target.token}" for this type and URL; run qdns push create, or add it'
        )
    module = import_module(f"node.push.providers.{target.kind}")
    client: PushClient = getattr(module, _PROVIDERS[target.kind])(target.url, secret)
    return client


def credential(target: Target, settings: PusherSettings) -> TsigSecret | str | None:
    """Return the TSIG key or token of a target, or None. A token is given only for its own type and URL."""
    if target.kind == "rfc2136":
        return settings.tsig.get(target.tsig.lower().rstrip("."))
    return settings.tokens.get(token_key(target)) if target.token == target.name else None


def _missing(code: str, what: str) -> PushError:
    return PushError("permanent", code, f"this node has no {what} to its cluster.toml")
