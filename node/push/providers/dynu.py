"""Client for Dynu."""

from collections.abc import Iterable, Sequence
from typing import Any
from urllib.parse import quote

from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.base import ProviderRow, RecordProvider, host_text, node_text, zone_text
from node.zone.name import Name, from_text
from node.zone.rrset import type_to_text

_FIELDS = {"A": "ipv4Address", "AAAA": "ipv6Address"}
_RETRIED_CODES = frozenset({"unreachable", "silent", "server-failure"})


class Dynu(RecordProvider):
    """Dynu sometimes drops connections, so reads are repeated once."""

    service = "Dynu"
    url = "https://api.dynu.com/v2"
    ttl_min = 30

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self._paths: dict[Name, str] = {}

    def headers(self, token: str) -> dict[str, str]:
        return {"API-Key": token}

    def status_of(self, status: int, data: Any) -> int:
        status_code = data.get("statusCode") if isinstance(data, dict) else None
        return status_code if isinstance(status_code, int) else status

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        if key is None:
            data = await self._ask(zone, await self._path(zone))
        else:
            query = {"recordType": type_to_text(key[1])}
            data = await self._ask(zone, f"/dns/record/{quote(host_text(key[0]), safe='')}", query)
        return [
            ProviderRow(
                f"{row['hostname']}.",
                row["recordType"],
                int(row["ttl"]),
                [row[_FIELDS[row["recordType"]]]],
                str(int(row["id"])),
            )
            for row in data["dnsRecords"] or ()
            if row["recordType"] in _FIELDS and row["state"]
        ]

    async def add(self, zone: Name, key: Key, ttl: int, address: str, siblings: Sequence[ProviderRow]) -> None:  # noqa: ARG002
        body = _body(node_text(key[0], zone, apex=""), type_to_text(key[1]), ttl, address)
        await self.call("POST", await self._path(zone), zone=zone, body=body)

    async def change_ttl(self, zone: Name, row: ProviderRow, ttl: int) -> None:
        body = _body(node_text(from_text(row.name), zone, apex=""), row.type, ttl, row.texts[0])
        await self.call("POST", f"{await self._path(zone)}/{row.id}", zone=zone, body=body)

    async def remove(self, zone: Name, row: ProviderRow) -> None:
        await self.call("DELETE", f"{await self._path(zone)}/{row.id}")

    async def _path(self, zone: Name) -> str:
        if zone not in self._paths:
            data = await self._ask(zone, f"/dns/getroot/{zone_text(zone)}")
            if from_text(data["domainName"]) != zone:
                raise self.no_zone(zone)
            self._paths[zone] = f"/dns/{int(data['id'])}/record"
        return self._paths[zone]

    async def _ask(self, zone: Name, path: str, query: dict[str, str] | None = None) -> Any:
        """Send a GET request; repeat it once after a connection error, a timeout or a server error."""
        try:
            reply = await self.call("GET", path, zone=zone, query=query)
        except PushError as error:
            if error.code not in _RETRIED_CODES:
                raise
            reply = await self.call("GET", path, zone=zone, query=query)
        return reply.data


def _body(node: str, type_: str, ttl: int, address: str) -> dict[str, Any]:
    return {
        "nodeName": node,
        "recordType": type_,
        "ttl": ttl,
        "state": True,
        "group": "",
        _FIELDS[type_]: address,
    }
