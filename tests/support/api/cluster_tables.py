"""A node with receivers, TSIG keys and push tokens that the cluster holds."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from node.cluster.cluster_tables import ClusterTables
from node.daemon.settings import DevSettings, dev_settings
from node.daemon.table_follower import TableFollower
from node.push.settings import PusherSettings
from node.zone.dnssec.keys import Keyring
from tests.support.api.fake_cluster import KEYRING, Api, FakeCluster


class Node:
    """The settings of a node that follows the State of a cluster."""

    def __init__(self, cluster: FakeCluster, keyring: Keyring = KEYRING, **push: Any) -> None:
        own = replace(dev_settings(DevSettings(None)).secrets.tables, push=PusherSettings(**push))
        self.dns, self.pusher, self.notifier = (
            SimpleNamespace(settings=getattr(own, name)) for name in ("dns", "push", "notify")
        )
        for each in (self.dns, self.pusher, self.notifier):
            each.reload = lambda settings, each=each: setattr(each, "settings", settings)
        self.keyring = keyring
        shared: Any = SimpleNamespace(keyring=keyring)
        parts: Any = (self.dns, self.pusher, self.notifier)
        self.tables = ClusterTables()
        follower = TableFollower(own, self.tables, shared, *parts)

        def follow(*_: object) -> None:
            shared.state = cluster.state
            follower.state_changed()

        cluster.subscribe(follow)
        follow()

    def api(self, cluster: FakeCluster, **fields: Any) -> Api:
        return Api(cluster, tables=self.tables, cluster__keyring=self.keyring, **fields)
