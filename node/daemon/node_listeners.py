"""Tells the egress policy on which addresses and ports the nodes listen."""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from node.config.model import Config
from node.state.state import State
from node.util.addresses import is_host_name
from node.util.egress import EgressPolicy
from node.util.threads import look_up_host

RESOLVE_S = 30.0
_SCHEME_PORTS = {"http": 80, "https": 443}


def configured_listeners(config: Config) -> tuple[str, ...]:
    """Return ``host:port`` or the URL of everything that the nodes of a configuration listen on."""
    listeners: list[str] = []
    for node in config.nodes:
        listeners += (node.raft, node.bind, node.api, *node.http_listen, *node.dns, *node.dns_tls)
    return tuple(listeners)


class NodeListeners:
    """Follows the members, which may be missing from this node's configuration, and the addresses of their names."""

    def __init__(
        self,
        policy: EgressPolicy,
        configured: Iterable[str],
        hints: Mapping[str, Sequence[str]],
        state: Callable[[], State],
    ) -> None:
        """``hints`` are addresses of host names that count besides those from the resolver."""
        self._policy = policy
        self._configured = tuple(configured)
        self._hints = hints
        self._state = state
        self._resolved: dict[str, tuple[str, ...]] = {}
        self._members: object = None
        self._listeners: set[tuple[str, int]] = set()
        self._has_changed = asyncio.Event()
        self.state_changed()

    def state_changed(self) -> None:
        """Update the policy if the members changed."""
        state = self._state()
        if self._members == (state.members, state.learners):
            return
        self._members = state.members, state.learners
        texts = list(self._configured)
        for member in state.all_members:
            texts += (member.raft, member.api)
        self._listeners = set(_iter_hosts_and_ports(texts))
        self._update_policy()
        self._has_changed.set()

    async def run(self) -> None:
        """Resolve host names until cancelled. A name that does not resolve keeps its last addresses."""
        while True:
            self._has_changed.clear()
            for name in {host for host, _ in self._listeners if is_host_name(host)}:
                with contextlib.suppress(OSError, UnicodeError):
                    rows = await look_up_host(name, socket.SOCK_STREAM)
                    self._resolved[name] = tuple(address for _, address in rows)
                    self._update_policy()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RESOLVE_S):
                    await self._has_changed.wait()

    def _update_policy(self) -> None:
        listeners = []
        for host, port in self._listeners:
            addresses: tuple[str, ...] = (host,)
            if is_host_name(host):
                addresses = (*self._hints.get(host, ()), *self._resolved.get(host, ()))
            listeners += [(address, port) for address in addresses]
        self._policy.set_listeners(listeners)


def _iter_hosts_and_ports(texts: Iterable[str]) -> Iterator[tuple[str, int]]:
    """Read ``host:port`` and URLs; skip what is neither, as a member may have no API address."""
    for text in texts:
        with contextlib.suppress(ValueError):
            parts = urlsplit(text if "://" in text else f"//{text}")
            if parts.hostname:
                yield parts.hostname, parts.port or _SCHEME_PORTS.get(parts.scheme, 0)
