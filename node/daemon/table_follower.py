"""Adds the tables of the cluster to the settings from the file, and gives the result to DNS, pushes and notifications.

The secondaries of ``also_notify`` come from the cluster alone.
"""

from dataclasses import dataclass, replace
from operator import attrgetter, is_not
from typing import Any

import structlog

from node.cluster.cluster import Cluster
from node.cluster.cluster_tables import ClusterTables, TableKey, TsigKey, decrypt_tables
from node.cluster.oidc_client import secret_problem
from node.config.secret import SecretError
from node.dns.server.component import DnsComponent
from node.dns.server.settings import DnsComponentSettings, with_secondaries, with_tsig_keys
from node.notify.notifier import Notifier
from node.notify.settings import NotifierSettings, Receiver, receiver_of
from node.push.clients import preload_client
from node.push.pusher import Pusher
from node.push.settings import PusherSettings
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import SEALED_KINDS
from node.state.apply.settings import OIDC, OIDC_SECRET, SETTINGS, cluster_settings
from node.state.kinds import Kind
from node.state.state import State
from node.zone.name import format_name

logger = structlog.get_logger()
_FOLLOWED_KINDS: tuple[Kind[Any], ...] = (*SEALED_KINDS.values(), TARGET, SETTINGS, OIDC, OIDC_SECRET)
_followed_tables = attrgetter(*(kind.table for kind in _FOLLOWED_KINDS))


@dataclass(frozen=True, slots=True)
class FileTables:
    """The settings from the file of this node, to which the tables of the cluster are added."""

    dns: DnsComponentSettings
    push: PusherSettings
    notify: NotifierSettings


class TableFollower:
    """Keeps the settings of the components, and ``ClusterTables``, up to date with the State and the file."""

    def __init__(
        self,
        own: FileTables,
        tables: ClusterTables,
        cluster: Cluster,
        dns: DnsComponent,
        pusher: Pusher,
        notifier: Notifier,
    ) -> None:
        self._own = own
        """Settings from the file of this node."""
        self._tables = tables
        self._cluster = cluster
        self._dns = dns
        self._pusher = pusher
        self._notifier = notifier
        self._seen = State()
        """The State whose tables are in use."""
        tables.in_file, tables.tsig_secrets, tables.tsig_keys = (
            _list_tables(own),
            own.push.tsig,
            _list_keys(dns.settings),
        )

    def reload(self, own: FileTables) -> None:
        """Use other settings from the file."""
        self._own = own
        self._tables.in_file = _list_tables(own)
        self._apply()

    def state_changed(self) -> None:
        """Use the tables of the newest State."""
        state = self._cluster.state
        # The State is immutable, so a table that did not change is the same object.
        if any(map(is_not, _followed_tables(state), _followed_tables(self._seen), strict=True)):
            self._apply()

    def _apply(self) -> None:
        own = self._own
        self._seen = self._cluster.state
        decrypted = decrypt_tables(self._seen, self._cluster.keyring, self._tables.in_file)
        unreadable = decrypted.unreadable
        receivers: dict[str, Receiver] = {}
        for table in decrypted.receivers:
            try:
                receivers[table.name] = receiver_of(table, {})
            except SecretError as error:
                unreadable["receiver", table.name] = str(error)
        for (kind, name), detail in unreadable.items():
            # Log it once, not after every change. A replica is not meant to read it.
            if (kind, name) not in self._tables.unreadable and own.dns.node.role == "voter":
                logger.warning("cluster_table.unreadable", kind=kind, name=name, detail=detail)

        tsig_secrets = {**decrypted.tsig_secrets, **own.push.tsig}
        secondaries = cluster_settings(self._seen).secondaries
        for address, key_name in secondaries:
            if key_name and key_name not in tsig_secrets:
                unreadable["setting", "also_notify"] = (
                    f"it lacks the TSIG key {key_name}, so NOTIFY to {address} is unsigned"
                )
        if problem := secret_problem(self._seen, self._cluster.keyring):
            unreadable["setting", "oidc"] = problem
        self._tables.unreadable = unreadable
        self._tables.tsig_secrets = tsig_secrets

        dns_settings = with_tsig_keys(own.dns, decrypted.tsig_secrets, decrypted.tsig_tables)
        self._dns.reload(with_secondaries(dns_settings, secondaries))
        self._tables.tsig_keys = _list_keys(self._dns.settings)  # the server may have refused some rights
        for row in self._seen.targets.values():
            preload_client(row.spec)
        self._pusher.reload(
            replace(own.push, tsig=tsig_secrets, tokens={**decrypted.tokens, **own.push.tokens})
        )
        self._notifier.reload(replace(own.notify, receivers={**receivers, **own.notify.receivers}))


def _list_tables(own: FileTables) -> frozenset[TableKey]:
    tables: list[TableKey] = [("receiver", name) for name in own.notify.receivers]
    tables += [("tsig", name) for name in own.push.tsig]
    tables += [("push", target) for target, _, _ in own.push.tokens]
    return frozenset(tables)


def _list_keys(settings: DnsComponentSettings) -> tuple[TsigKey, ...]:
    respond = settings.respond
    access = respond.access
    keys = (
        TsigKey(
            format_name(name),
            format_name(key.algorithm),
            tuple(map(str, access.updates.get(name, ()))),
            name in access.transfer_keys,
        )
        for name, key in respond.keys.items()
    )
    return tuple(sorted(keys, key=lambda key: key.name))
