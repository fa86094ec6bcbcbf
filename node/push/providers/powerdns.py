"""Client for the PowerDNS API."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from node.push.delivery import PushReplacement
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.base import Provider, ProviderRow
from node.zone.name import Name, to_text
from node.zone.rrset import SOA, RRset, rdata_texts, type_to_text
from node.zone.serial import add
from node.zone.zone import serial_of, soa_with_serial


class PowerDns(Provider):
    """A server at a URL such as ``http://192.0.2.1:8081``."""

    service = "PowerDNS"
    shows_soa = True

    def headers(self, token: str) -> dict[str, str]:
        return {"X-API-Key": token}

    async def serial(self, zone: Name) -> int | None:
        with self.parsing():
            reply = await self.call("GET", _path(zone), zone=zone, query={"rrsets": "false"})
            return int(reply.data["serial"])

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        query = {} if key is None else {"rrset_name": to_text(key[0]), "rrset_type": type_to_text(key[1])}
        reply = await self.call("GET", _path(zone), zone=zone, query=query)
        return [
            ProviderRow(
                row["name"],
                row["type"],
                int(row["ttl"]),
                [record["content"] for record in row["records"] if not record.get("disabled")],
            )
            for row in reply.data["rrsets"]
        ]

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        """Make the replacements, and let the secondaries of a primary zone know at once."""
        with self.parsing():
            settings = (await self.call("GET", _path(zone), zone=zone, query={"rrsets": "false"})).data
            is_primary = settings["kind"] in ("Master", "Primary")
            serial_rule = str(settings.get("soa_edit_api", "")).upper()
            # With SOA-EDIT, which is usual for signed zones, secondaries see a higher serial than the stored one.
            served_serial = int(settings.get("edited_serial", settings["serial"]))
            is_edited = served_serial != settings["serial"]
        # The rule INCREASE adds 1 to the stored serial, which may leave the served one as it is.
        raises_serial = serial_rule == "DEFAULT" or (serial_rule == "INCREASE" and not is_edited)
        # A zone from "pdnsutil load-zone" lacks SOA-EDIT-API. If it kept its old serial, its secondaries would
        # not transfer the change.
        if is_primary and serial_rule == "EPOCH":
            await asyncio.sleep(1)  # two changes in one second would get the same serial
        elif is_primary and not raises_serial:
            replacements = (*replacements, await self._raise_serial(zone, served_serial))
        rows = [_change(replacement) for replacement in replacements]
        await self.call("PATCH", _path(zone), zone=zone, body={"rrsets": rows})
        if is_primary:
            with suppress(
                PushError
            ):  # the change is made, and PowerDNS itself notices the serial within a minute
                await self.call("PUT", f"{_path(zone)}/notify", zone=zone)

    async def _raise_serial(self, zone: Name, served_serial: int) -> PushReplacement:
        soa = (await self.read(zone, {(zone, SOA)})).get((zone, SOA))
        if not isinstance(soa, RRset):
            raise soa or self.no_zone(zone)
        serial = add(max(serial_of(soa), served_serial), 1)
        return PushReplacement(zone, SOA, soa, soa_with_serial(soa, serial))


def _path(zone: Name) -> str:
    return f"/api/v1/servers/localhost/zones/{to_text(zone).replace('/', '=2F')}"


def _change(replacement: PushReplacement) -> dict[str, Any]:
    row: dict[str, Any] = {"name": to_text(replacement.name), "type": type_to_text(replacement.type)}
    if replacement.after is None:
        return {**row, "changetype": "DELETE"}
    records = [{"content": text, "disabled": False} for text in rdata_texts(replacement.after)]
    return {**row, "changetype": "REPLACE", "ttl": replacement.after.ttl, "records": records}
