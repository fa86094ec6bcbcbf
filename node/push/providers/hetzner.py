"""Client for Hetzner."""

from collections.abc import Collection, Iterable, Mapping
from functools import partial
from typing import Any
from urllib.parse import quote

from node.push.delivery import PushReplacement, RecordKey, RunningChange, ServerRRsets
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.pacing import Rate
from node.push.providers.base import Provider, ProviderRow, list_types, node_text, zone_text
from node.push.providers.http_client import Reply, error_message
from node.state.terms import UNWRITABLE
from node.zone.name import Name
from node.zone.rdata_text import rdata_texts
from node.zone.rrset import type_to_text

_BUSY_CODES = ("locked", "conflict")


class Hetzner(Provider):
    """Hetzner DNS; the token belongs to the zone's project."""

    service = "Hetzner"
    url = "https://api.hetzner.cloud/v1"
    batch_max = 1
    rates = (Rate(3_600, 3_600),)
    ttl_min = 60
    types = list_types("A AAAA CAA CNAME DS HINFO HTTPS MX NS PTR RP SRV SVCB TLSA TXT")

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self._protected: set[Key] = set()
        """The RRsets that were protected at their last reading."""

    async def read(self, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        rrsets = await super().read(zone, keys)
        self._protected -= set(keys)
        for key, rows in self.last_rows.items():
            if any(row.source.get("protection", {}).get("change") for row in rows):
                self._protected.add(key)
        return rrsets

    async def prove_writes(self, keys: Collection[RecordKey]) -> dict[RecordKey, PushError]:
        """Send nothing, since each reading shows which RRsets are protected."""
        error = PushError(
            "permanent", UNWRITABLE, "it is protected at Hetzner; lift the protection", scope="records"
        )
        return {key: error for key in keys if (key.name, key.type) in self._protected}

    def status_of(self, status: int, data: Any) -> int:
        """A zone is locked while another action runs. That has the same status as a protected RRset."""
        error = data.get("error") if isinstance(data, dict) else None
        return 429 if isinstance(error, dict) and error.get("code") in _BUSY_CODES else status

    def find_wait_s(self, headers: Mapping[str, str]) -> float:  # noqa: ARG002
        """A project regains one request each second. Its headers say only when it has regained all."""
        return 1.0

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        path = f"/zones/{zone_text(zone)}"
        wanted = {} if name is None else {"name": node_text(name, zone)}
        pages = self.pages(f"{path}/rrsets", zone=zone, query={**wanted, "per_page": 100}, next_page=_next_page)
        rrsets = [rrset async for page in pages for rrset in page.data["rrsets"]]
        zone_ttl = None
        if any(rrset["ttl"] is None for rrset in rrsets):
            zone_ttl = (await self.call("GET", path, zone=zone)).data["zone"]["ttl"]
        return [_row(rrset, zone_ttl) for rrset in rrsets]

    async def put(self, zone: Name, change: PushReplacement) -> None:
        key = RecordKey(zone, *change.key)
        path = _path(zone, change.key)
        if change.after is None:
            await self._act(key, "DELETE", path)
            return
        old_records = [record for row in self.last_rows.get(change.key, ()) for record in row.source["records"]]
        kept = {record["value"]: record for record in old_records}  # with their comments
        records = {"records": [kept.get(text, {"value": text}) for text in rdata_texts(change.after)]}
        if change.before is None:
            name = {"name": node_text(change.name, zone), "type": type_to_text(change.type)}
            body = {**name, "ttl": change.after.ttl, **records}
            await self._act(key, "POST", f"/zones/{zone_text(zone)}/rrsets", body, needs_zone=True)
            return
        if change.before.rdatas != change.after.rdatas:
            await self._act(key, "POST", f"{path}/actions/set_records", records)
        if change.before.ttl != change.after.ttl:
            await self._act(key, "POST", f"{path}/actions/change_ttl", {"ttl": change.after.ttl})

    async def _act(
        self, key: RecordKey, method: str, path: str, body: Any = None, *, needs_zone: bool = False
    ) -> None:
        """Start an action, and do not wait for its end. Without ``needs_zone``, a 404 is a success."""
        reply = await self.call(method, path, zone=key.zone if needs_zone else None, body=body)
        if not _has_ended(reply):
            self.running.append(RunningChange(key, partial(self._poll, reply.data["action"]["id"])))

    async def _poll(self, action_id: int) -> bool:
        """Return whether an action has ended. Raises ``PushError`` if it has failed."""
        try:
            reply = await self.call("GET", f"/actions/{action_id}")
        except PushError:
            return False  # this says nothing about the change, and must not delay the next one
        with self.parsing():
            return _has_ended(reply)


def _has_ended(reply: Reply) -> bool:
    """Return whether the action in a response has ended. Raises ``PushError`` if it has failed."""
    if reply.is_missing:
        return True
    action = reply.data["action"]
    if action["status"] == "error":
        text = f"the change failed at Hetzner: {error_message(action)[:120]}"
        raise PushError("retryable", "action", text, scope="records")
    return bool(action["status"] == "success")


def _path(zone: Name, key: Key) -> str:
    return f"/zones/{zone_text(zone)}/rrsets/{quote(node_text(key[0], zone), safe='@')}/{type_to_text(key[1])}"


def _next_page(page: Reply, _number: int) -> Mapping[str, Any] | None:
    number = page.data["meta"]["pagination"]["next_page"]
    return None if number is None else {"page": number}


def _row(rrset: Any, zone_ttl: Any) -> ProviderRow:
    ttl = int(zone_ttl if rrset["ttl"] is None else rrset["ttl"])
    texts = [record["value"] for record in rrset["records"]]
    return ProviderRow(rrset["name"], rrset["type"], ttl, texts, source=rrset)
