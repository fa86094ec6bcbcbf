"""Client for the PowerDNS API."""

import asyncio
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from node.push.delivery import SINGLE_TYPES, PushReplacement
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.base import Provider, ProviderRow, grouped, host_text
from node.zone.name import Name, to_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import SOA, BadRdata, lowercase_names, type_to_text
from node.zone.serial import add
from node.zone.zone import serial_of, soa_with_serial

_SERVER = "/api/v1/servers/localhost"
_SEARCH_RESULTS_MAX = 10_000
"""A search also finds the records that point to the name."""
_FIELDS_BEFORE_BYTES = {
    **dict.fromkeys(("CDNSKEY", "CDS", "CERT", "DNSKEY", "DS", "KEY", "SMIMEA", "TLSA", "ZONEMD"), 3),
    "DHCID": 0,
    "SSHFP": 2,
}
"""The types that end with bytes in hexadecimal or Base64, and the number of their other fields."""
_PLAIN_PARAMETER = re.compile(r'(?<= )(mandatory|alpn|port|ipv[46]hint)="([^" \\]+)"')
_LOC_DEFAULTS = ("1.00m", "10000.00m", "10.00m")


class PowerDns(Provider):
    """A server at a URL such as ``http://192.0.2.1:8081``."""

    service = "PowerDNS"
    shows_soa = True

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self._has_listed = False
        """Whether the last reading listed the whole zone."""
        self._settings: dict[Name, Any] = {}
        """The settings and the serial that came with that reading. They serve only the first replacement after it."""

    def headers(self, token: str) -> dict[str, str]:
        return {"X-API-Key": token}

    async def serial(self, zone: Name) -> int | None:
        with self.parsing():
            return int((await self._read_settings(zone))["serial"])

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        data = await self._read_zone(zone, name)
        self._has_listed = name is None
        self._settings = {zone: {**data, "rrsets": None}}
        return _rows(data)

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        """Make the replacements, and let the secondaries of a primary zone know at once."""
        with self.parsing():
            settings = self._settings.pop(zone, None) or await self._read_settings(zone)
            is_primary = settings["kind"] in ("Master", "Primary")
            serial_rule = str(settings.get("soa_edit_api", "")).upper()
            # With SOA-EDIT, which is usual for signed zones, secondaries see a higher serial than the stored one.
            served_serial = int(settings.get("edited_serial", settings["serial"]))
            is_edited = served_serial != settings["serial"]
            rows = [
                _change(change, await self._find_disabled(zone, change), self._list_comments(change.key))
                for change in replacements
            ]
        # The rule INCREASE adds 1 to the stored serial, which may leave the served one as it is.
        raises_serial = serial_rule == "DEFAULT" or (serial_rule == "INCREASE" and not is_edited)
        # A zone from "pdnsutil load-zone" lacks SOA-EDIT-API. If it kept its old serial, its secondaries would
        # not transfer the change.
        if is_primary and not raises_serial and serial_rule != "EPOCH":
            rows.append(_change(await self._raise_serial(zone, served_serial), {}, []))
        await self.call("PATCH", _path(zone), zone=zone, body={"rrsets": rows})
        if is_primary and serial_rule == "EPOCH" and await self._has_serial(zone, settings["serial"]):
            await asyncio.sleep(1)  # a second change within one second has got the same serial
            await self.call("PATCH", _path(zone), zone=zone, body={"rrsets": rows})
        if is_primary:
            with suppress(
                PushError
            ):  # the change is made, and PowerDNS itself notices the serial within a minute
                await self.call("PUT", f"{_path(zone)}/notify", zone=zone)

    async def _has_serial(self, zone: Name, serial: int) -> bool:
        with self.parsing():
            return bool((await self._read_settings(zone))["serial"] == serial)

    async def _read_zone(self, zone: Name, name: Name | None) -> Any:
        query = {} if name is None else {"rrset_name": to_text(name)}
        return (await self.call("GET", _path(zone), zone=zone, query=query)).data

    async def _read_settings(self, zone: Name) -> Any:
        return (await self.call("GET", _path(zone), zone=zone, query={"rrsets": "false"})).data

    async def _find_disabled(self, zone: Name, change: PushReplacement) -> dict[str, int]:
        """Return the disabled records, with their TTLs, that a replacement must send again or else would delete."""
        rrsets = [row.source for row in self.last_rows.get(change.key, ())]
        records = [{**record, "ttl": rrset["ttl"]} for rrset in rrsets for record in rrset["records"]]
        if not self._has_listed:
            records += await self._search(zone, change.key)

        wanted = () if change.after is None else change.after.rdatas
        if wanted and change.type in SINGLE_TYPES:
            return {}
        disabled = {}
        for record in records:
            # An RRset has each value only once, so one that we publish is enabled.
            with suppress(BadRdata):
                rdata = lowercase_names(change.type, self.parse_rdata(zone, change.type, record["content"]))
                if record.get("disabled") and rdata not in wanted:
                    disabled[record["content"]] = int(record["ttl"])
        return disabled

    def _list_comments(self, key: Key) -> list[Any]:
        return [comment for row in self.last_rows.get(key, ()) for comment in row.source.get("comments", ())]

    async def _search(self, zone: Name, key: Key) -> list[Any]:
        """Return the records of an RRset. Before version 5, the listing of one name lacks the disabled ones."""
        query = {"q": host_text(key[0]), "object_type": "record", "max": _SEARCH_RESULTS_MAX}
        try:
            reply = await self.call("GET", f"{_SERVER}/search-data", query=query)
        except PushError as error:
            if error.scope == "target":
                raise
            return []  # a proxy may allow only the zone, and the failover matters more
        identity = to_text(zone), to_text(key[0]), type_to_text(key[1])
        results = () if reply.is_missing else reply.data
        return [row for row in results if (row["zone"].lower(), row["name"].lower(), row["type"]) == identity]

    async def _raise_serial(self, zone: Name, served_serial: int) -> PushReplacement:
        # This is no ``read``, which would forget the disabled records that the next replacements must keep.
        key = zone, SOA
        with self.parsing():
            rows = grouped(zone, [key], _rows(await self._read_zone(zone, zone))).get(key)
        soa = self.rrset(zone, key, rows) if rows else self.no_zone(zone)
        if isinstance(soa, PushError):
            raise soa
        serial = add(max(serial_of(soa), served_serial), 1)
        return PushReplacement(zone, SOA, soa, soa_with_serial(soa, serial))


def _path(zone: Name) -> str:
    return f"{_SERVER}/zones/{to_text(zone).replace('/', '=2F')}"


def _rows(data: Any) -> list[ProviderRow]:
    rows = []
    for rrset in data["rrsets"]:
        texts = [record["content"] for record in rrset["records"] if not record.get("disabled")]
        rows.append(ProviderRow(rrset["name"], rrset["type"], int(rrset["ttl"]), texts, source=rrset))
    return rows


def _format_rdata(type_: int, rdata: bytes) -> str:
    """Write a record as PowerDNS does, because its API refuses any other spelling."""
    text = rdata_to_text(type_, rdata)
    mnemonic = type_to_text(type_)
    if mnemonic in ("HTTPS", "SVCB"):
        return _PLAIN_PARAMETER.sub(r"\1=\2", text)
    fields = text.split(" ")
    if fields[0] == r"\#":  # the generic form has other fields
        return text
    if mnemonic == "CERT":  # with numbers for the type and the algorithm
        fields[0] = str(int.from_bytes(rdata[:2]))
        fields[2] = str(rdata[4])
    if mnemonic == "LOC" and len(fields) == 9:  # the size and the precisions are left out
        fields += _LOC_DEFAULTS
    count = _FIELDS_BEFORE_BYTES.get(mnemonic, len(fields))
    return " ".join([*fields[:count], "".join(fields[count:])]).rstrip()


def _change(replacement: PushReplacement, disabled: dict[str, int], comments: list[Any]) -> dict[str, Any]:
    row: dict[str, Any] = {"name": to_text(replacement.name), "type": type_to_text(replacement.type)}
    records = [{"content": text, "disabled": True} for text in disabled]
    if replacement.after is not None:
        texts = [_format_rdata(replacement.type, rdata) for rdata in replacement.after.rdatas]
        records += [{"content": text, "disabled": False} for text in texts]
        return {**row, "changetype": "REPLACE", "ttl": replacement.after.ttl, "records": records}
    if disabled:
        return {**row, "changetype": "REPLACE", "ttl": max(disabled.values()), "records": records}
    if comments:  # PowerDNS deletes them with the last record, unless they are sent again
        return {**row, "changetype": "REPLACE", "ttl": 0, "records": [], "comments": comments}
    return {**row, "changetype": "DELETE"}
