"""Client for Dynu."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Any

from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.base import ProviderRow, node_text, zone_text
from node.push.providers.single_records import RecordProvider
from node.zone.name import Name, from_text, to_text
from node.zone.rrset import type_to_text

_FIELDS = {"A": "ipv4Address", "AAAA": "ipv6Address", "CNAME": "host"}
_SWITCHES = {"A": "ipv4", "AAAA": "ipv6"}
"""The fields that turn on the addresses which a domain has apart from its records."""
_DOMAIN_ID = "domain"
"""The ID of a row for such an address."""
_DOMAIN_FIELDS = (
    "name",
    "group",
    "ttl",
    "ipv4",
    "ipv6",
    "ipv4Address",
    "ipv6Address",
    "ipv4WildcardAlias",
    "ipv6WildcardAlias",
    "allowZoneTransfer",
    "dnssec",
)
"""A change of a domain sends all its settings, since a missing one may be reset."""
_POSSIBLE_MINIMUM_TTLS = (90, 120)
"""Dynu does not document its minimum TTL, and other clients disagree. So we try these if a lower one is refused."""
_RETRIED_CODES = frozenset({"unreachable", "silent", "server-failure"})


class Dynu(RecordProvider):
    """Dynu publishes no rates. It sometimes drops connections, so reads are repeated once."""

    service = "Dynu"
    url = "https://api.dynu.com/v2"
    ttl_min = 30
    few_names = 1  # the list of records has no pages

    def headers(self, token: str) -> dict[str, str]:
        return {"API-Key": token}

    def status_of(self, status: int, data: Any) -> int:
        """Return the status in the body, where even a response with the status 200 can have an error."""
        return _find_status(data) or status

    def is_refusal(self, status: int, data: Any) -> bool:
        """Dynu uses 501 to 505 for bad arguments and full accounts. Those of a gateway lack its body."""
        return super().is_refusal(status, data) or 501 <= _find_status(data) <= 505

    async def look_up_path(self, zone: Name) -> str:
        data = await self._ask(zone, f"/dns/getroot/{zone_text(zone)}")
        if from_text(data["domainName"]) != zone:
            raise self.no_zone(zone)
        return f"/dns/{int(data['id'])}"

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        """List the whole domain, because a request for one name shows only one type."""
        path = await self.zone_path(zone)
        listed = (await self._ask(zone, f"{path}/record"))["dnsRecords"] or ()
        records = [record for record in listed if record["recordType"] in _FIELDS and record["state"]]
        # A record without an address has that of the domain.
        has_all_values = all(record.get(_FIELDS[record["recordType"]]) for record in records)
        domain = {} if has_all_values and name not in (None, zone) else await self._ask(zone, path)

        rows = [
            ProviderRow(to_text(zone), type_, int(domain["ttl"]), [domain[_FIELDS[type_]]], _DOMAIN_ID)
            for type_, switch in _SWITCHES.items()
            if domain.get(switch) and domain.get(_FIELDS[type_])
        ]
        for record in records:
            type_ = record["recordType"]
            if text := record.get(_FIELDS[type_]) or domain.get(_FIELDS[type_]):
                record_id = str(int(record["id"]))
                rows.append(
                    ProviderRow(
                        f"{record['hostname']}.", type_, int(record["ttl"]), [text], record_id, source=record
                    )
                )
        return rows

    async def add(self, zone: Name, key: Key, ttl: int, text: str, neighbours: Sequence[ProviderRow]) -> None:  # noqa: ARG002
        type_ = type_to_text(key[1])
        if await self._restore_own_address(zone, key[0], type_, ttl, text):
            return
        path = await self.zone_path(zone)
        body = _body(node_text(key[0], zone, apex=""), type_, text, group="")
        await self._write(partial(self._post_record, f"{path}/record", body), ttl)

    async def update(self, zone: Name, row: ProviderRow, ttl: int, text: str) -> None:
        if row.id == _DOMAIN_ID:
            await self._write(partial(self._change_domain, zone, {_FIELDS[row.type]: text}), ttl)
            return
        name = from_text(row.name)
        if text not in row.texts and await self._restore_own_address(zone, name, row.type, ttl, text):
            await self.remove(zone, row, ())
            return
        body = _body(node_text(name, zone, apex=""), row.type, text, row.source.get("group") or "")
        await self._write(
            partial(self._post_record, f"{await self.zone_path(zone)}/record/{row.id}", body), ttl
        )

    async def remove(self, zone: Name, row: ProviderRow, neighbours: Sequence[ProviderRow]) -> None:  # noqa: ARG002
        if row.id == _DOMAIN_ID:
            await self._change_domain(zone, {_SWITCHES[row.type]: False}, row.ttl)
        else:
            await self.call("DELETE", f"{await self.zone_path(zone)}/record/{row.id}")

    async def _restore_own_address(self, zone: Name, name: Name, type_: str, ttl: int, text: str) -> bool:
        """Turn on the domain's own address if it is the wanted one, and return whether it is.

        A record would use up the quota, and leave the wildcard alias off.
        """
        if name != zone or type_ not in _SWITCHES:
            return False
        domain = await self._ask(zone, await self.zone_path(zone))
        if domain.get(_FIELDS[type_]) != text:
            return False
        await self._write(partial(self._change_domain, zone, {_SWITCHES[type_]: True}), ttl)
        return True

    async def _write(self, send: Callable[[int], Awaitable[int]], ttl: int) -> None:
        """Call ``send`` with a TTL that Dynu accepts, and learn the minimum from the TTL that it has stored."""
        ttls = [ttl, *(minimum for minimum in _POSSIBLE_MINIMUM_TTLS if minimum > ttl)]
        for tried in ttls:
            try:
                stored = await send(tried)
            except PushError as error:
                if error.code != "rejected" or tried == ttls[-1]:
                    raise
            else:
                if ttl < stored <= ttls[-1]:
                    self.ttl_min = stored
                return

    async def _post_record(self, path: str, body: dict[str, Any], ttl: int) -> int:
        """Add or change a record, and return its TTL. The reading that follows shows if it was gone."""
        reply = await self.call("POST", path, body={**body, "ttl": ttl})
        return int(reply.data.get("ttl", ttl))

    async def _change_domain(self, zone: Name, changes: dict[str, Any], ttl: int) -> int:
        """Change some settings of a domain, and return its TTL."""
        path = await self.zone_path(zone)
        domain = await self._ask(zone, path)
        settings = {field: domain[field] for field in _DOMAIN_FIELDS if field in domain}
        await self.call("POST", path, zone=zone, body={**settings, **changes, "ttl": ttl})
        return int((await self._ask(zone, path))["ttl"])

    async def _ask(self, zone: Name, path: str) -> Any:
        """Send a GET request; repeat it once after a connection error, a timeout or a server error."""
        try:
            reply = await self.call("GET", path, zone=zone)
        except PushError as error:
            if error.code not in _RETRIED_CODES:
                raise
            reply = await self.call("GET", path, zone=zone)
        return reply.data


def _find_status(data: Any) -> int:
    """Return the status in a body, or 0. An error has it at the top, or under ``exception``."""
    if not isinstance(data, dict):
        return 0
    exception = data.get("exception")
    status = (exception if isinstance(exception, dict) else data).get("statusCode")
    return status if isinstance(status, int) else 0


def _body(node: str, type_: str, text: str, group: str) -> dict[str, Any]:
    return {
        "nodeName": node,
        "recordType": type_,
        "state": True,
        "group": group,
        _FIELDS[type_]: text.removesuffix("."),
    }
