"""A receiver or push target that was changed uses its new settings, like one that was created with them."""

import asyncio
from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec import structs

from node.api.table_sealing import seal_push_target, seal_table
from node.cluster.cluster_tables import ClusterTables
from node.config.schema import NotifyTable
from node.daemon.settings import DevSettings, dev_settings
from node.daemon.table_follower import TableFollower
from node.notify.settings import NotifierSettings, receiver_of
from node.push.clients import credential
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import PUSH_TOKEN, RECEIVER, TSIG_KEY
from node.state.model.command_types import Target
from node.util.decoded_data import read_decoded
from node.util.fields import keys_of
from tests.node.notify.world import World
from tests.support.push.memory_target import MemoryServer, run_virtually
from tests.support.push.nodes import FIRST, PusherNodes
from tests.support.state.hosts import KEYRING

HOOK = {"name": "ops", "type": "webhook", "url": "https://hooks.example.net/old", "secret": "old"}
CHAT = {"name": "ops", "type": "chat", "url": "ntfy://chat.example.net/old"}
SCRIPT = {"name": "ops", "type": "script", "argv": ["/bin/page", "old"]}
LOGIN = {"server": "mail.example.net:587", "user": "old", "password": "old"}
MAIL = {"name": "ops", "type": "mail", "sender": "old@example.net", "to": ["old@example.net"], **LOGIN}
SERVER = {"name": "far", "type": "rfc2136", "zones": ["example.org"], "server": "192.0.2.53", "tsig": "push"}
PROVIDER = {"name": "far", "type": "desec", "zones": ["example.org"], "token": "old"}
KEY = {"name": "push", "secret": "b2xk"}
FILE_TABLES = dev_settings(DevSettings(None)).secrets.tables

CHANGES = [
    ("receiver", CHAT | {"url": "https://hooks.slack.com/services/T1/B2/c3"}, "type", "webhook"),
    ("receiver", CHAT, "url", "ntfy://chat.example.net/new"),
    ("receiver", HOOK, "events", ["endpoint.*"]),
    ("receiver", HOOK, "services", ["www.*"]),
    ("receiver", HOOK, "severity", "info"),
    ("receiver", HOOK, "alerts", "incidents"),
    ("receiver", HOOK, "url", "https://hooks.example.net/new"),
    ("receiver", HOOK, "secret", "new"),
    ("receiver", SCRIPT, "argv", ["/bin/page", "new"]),
    ("receiver", MAIL, "server", "new.example.net:587"),
    ("receiver", MAIL, "server", "mail.example.net:25"),
    ("receiver", MAIL, "tls", "implicit"),
    ("receiver", MAIL, "user", "new"),
    ("receiver", MAIL, "password", "new"),
    ("receiver", MAIL, "sender", "new@example.net"),
    ("receiver", MAIL, "to", ["new@example.net"]),
    ("push", PROVIDER, "type", "gandi"),
    ("push", PROVIDER, "url", "https://new.example.net"),
    ("push", PROVIDER, "token", "new"),
    ("push", SERVER, "server", "192.0.2.54"),
    ("push", SERVER, "zones", ["example.org", "example.net"]),
    ("push", SERVER, "records", "all"),
    ("push", SERVER, "tsig", "new"),
    ("push", SERVER, "min_interval", "1s"),
    ("push", SERVER, "ownership", "name"),
    ("push", SERVER, "fence", True),
    ("push", SERVER, "allow_private", True),
    ("push", SERVER | {"records": "all"}, "apex_ns", True),
    ("tsig", KEY, "secret", "bmV3"),
    ("tsig", KEY, "algorithm", "hmac-sha512"),
]
"""The kind of a table, the table, one of its keys, and another value for that key."""


async def find_used_settings(kind: str, *versions: dict[str, Any]) -> tuple[object, ...]:
    """Store these versions of a table in turn; return the settings with which a node then alerts and pushes."""
    world = World()
    log = world.log
    nodes = PusherNodes(log, MemoryServer())
    nodes.reachable = {FIRST}
    cluster = Mock(keyring=KEYRING)
    components = Mock(settings=FILE_TABLES.dns), nodes.pushers[FIRST], world.notifiers[FIRST]
    follower = TableFollower(FILE_TABLES, ClusterTables(), cluster, *components)

    def store(kind: str, table: dict[str, Any]) -> None:
        if kind == "push":
            target, token = seal_push_target(log.state, KEYRING, table)
            log.do(TARGET.put(target), *([PUSH_TOKEN.put(token)] if token else []))
        elif kind == "tsig":
            log.do(TSIG_KEY.put(seal_table(KEYRING, "tsig", table)))
        elif table["type"] == "script":  # only the file can have one
            script = receiver_of(read_decoded(NotifyTable, table), {})
            follower.reload(replace(FILE_TABLES, notify=NotifierSettings("prod", {"ops": script})))
        else:
            log.do(RECEIVER.put(seal_table(KEYRING, "receiver", table)))
        cluster.state = log.state
        follower.state_changed()

    async with world.running(FIRST), nodes.running(FIRST):
        if kind != "push":
            store("push", SERVER)
        if kind != "receiver":
            store("receiver", HOOK)
        for number, table in enumerate(versions, start=1):
            store(kind, table)
            await asyncio.sleep(1)
            log.vote(f"192.0.2.{number}", up=False)
            await asyncio.sleep(6)
        (schedule,) = nodes.pushers[FIRST]._schedules.values()

    target, settings = nodes.last_client_arguments[FIRST]
    target = structs.replace(target, zones=schedule.target.zones)  # a change of only the zones keeps the client
    return world.last_receiver, target, credential(target, settings)


@pytest.mark.parametrize(("kind", "old", "key", "value"), CHANGES)
def test_changed_setting_is_used(kind: str, old: dict[str, Any], key: str, value: object) -> None:
    new = old | {key: value}

    used_after_change = run_virtually(find_used_settings(kind, old, new))

    assert run_virtually(find_used_settings(kind, new)) == used_after_change
    assert run_virtually(find_used_settings(kind, old)) != used_after_change


@pytest.mark.parametrize(("kind", "model"), [("receiver", NotifyTable), ("push", Target)])
def test_every_setting_is_changed(kind: str, model: Any) -> None:
    changed_keys = {key for changed_kind, _, key, _ in CHANGES if changed_kind == kind}
    assert changed_keys == keys_of(model).keys() - {"name"}, "add a row to CHANGES"
