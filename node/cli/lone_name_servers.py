"""Advice for zones whose only name server is one node of a cluster that has grown."""

from collections.abc import Collection
from functools import cache

from node.api_types.status import ClusterStatus
from node.api_types.zones import ListedZone
from node.cli.api_address import segment
from node.cli.client import Client
from node.util.addresses import host_of
from node.util.shell import quote_word
from node.util.text import pluralize


def describe_lone_name_servers(client: Client, status: ClusterStatus) -> list[str]:
    """Return lines about the zones that resolvers lose with one node; none if there are none. Raises ``Failure``."""
    zones = list(client.read_items(ListedZone, "/v1/zones"))
    zone_names = {row.zone for row in zones}
    node_hosts = {host_of(row.raft) for row in status.nodes if row.raft}

    @cache  # thousands of zones may share a name server
    def is_node(server: str) -> bool:
        return not node_hosts.isdisjoint((server, *_read_addresses(client, zone_names, server)))

    lone = [
        row
        for row in zones
        if row.kind == "primary" and len(row.nameservers) == 1 and is_node(row.nameservers[0].removesuffix("."))
    ]
    if not lone:
        return []
    zone = lone[0].zone
    server = lone[0].nameservers[0].removesuffix(".")
    return [
        (
            f"In {pluralize(len(lone), 'zone')}, one node is the only name server, "
            "so resolvers get no answer while it is down."
        ),
        "Give the other nodes address records, and list them in each such zone and at its registrar:",
        f"  qdns zone set {quote_word(zone)} --ns {quote_word(server)} --ns NAME",
    ]


def _read_addresses(client: Client, zone_names: Collection[str], server: str) -> list[str]:
    """Return the addresses of a name server in the zones of the cluster."""
    zone = server
    while zone and zone not in zone_names:
        zone = zone.partition(".")[2]
    if not zone:
        return []
    addresses = []
    for type_ in ("A", "AAAA"):
        if rrset := client.find(f"/v1/zones/{segment(zone)}/rrsets/{segment(server)}./{type_}"):
            addresses += rrset["rdatas"]
    return addresses
