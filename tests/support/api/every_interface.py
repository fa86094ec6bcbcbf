"""Random writes through every interface, aimed at name servers and at the border between a zone and its subzone."""

import html
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

import dns.update
import httpx

from node.api.http.http_types import SHOWN_HARMS
from node.dns.access import Access
from node.dns.update import BadUpdate, read_update
from node.health.check import Check
from node.health.service import Endpoint, Service, parse_endpoint
from node.state.changes import plan
from node.state.model.command import PutZone, ZoneSettings
from node.state.model.zone_settings import zone_settings
from node.zone.files.zone_file import parse
from node.zone.grant import grant_from_text
from node.zone.name import format_name, from_text
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.forms import fields, hidden
from tests.support.api.internet import ONE, OTHER, TWO
from tests.support.api.powerdns import SERVER, change

FIRST = "first.com"
CHILD = "lab.first.com"
SECOND = "second.com"
ZONES = (FIRST, CHILD, SECOND)
NODES = (ONE, TWO)
FOREIGN_DS = f"4711 13 2 {'ab' * 32}"
SECRET = "qdns_admin"
_HOSTS = tuple(f"{label}.{zone}" for zone in ZONES for label in ("ns1", "box"))
_SERVERS = (f"ns1.{FIRST}", f"ns2.{FIRST}", f"ns1.{CHILD}", f"ns1.{SECOND}", "ns.provider.com")
_KEY = from_text("key")
_ACCESS = Access({_KEY: (grant_from_text("**.com"),)})


def _names_in(zone: str) -> tuple[str, ...]:
    return (zone, CHILD, f"*.{zone}", f"mail.{zone}", *_HOSTS, *_SERVERS)


class Edit(NamedTuple):
    """Replaces the records of a name and type; without values, it deletes them."""

    zone: str
    name: str
    type: str
    values: tuple[str, ...] = ()

    @property
    def path(self) -> str:
        return f"/v1/zones/{self.zone}/rrsets/{self.name}/{self.type}"

    @property
    def lines(self) -> str:
        return "".join(f"{self.name}. 60 {self.type} {value}\n" for value in self.values)


@dataclass
class Intent:
    """What the author of a write has asked for."""

    interface: str
    named: set[tuple[str, str, str]] = field(default_factory=set)
    """The zone, name and type of each RRset that the request names."""
    replaced_zones: set[str] = field(default_factory=set)
    """The zones that get the records of a file."""
    accepts_loss: bool = False
    is_deletion: bool = False
    """Whether it deletes one zone, or records that it names."""
    is_limited: bool = False
    """Whether its author may change only the zone that it is sent to."""
    undone_index: int | None = None
    text: str = ""


class EveryInterface:
    """Draws writes and sends them. Many are refused, for example because their zone is deleted at that moment."""

    def __init__(self, random: Random, cluster: FakeCluster, client: httpx.AsyncClient) -> None:
        self._random = random
        self._cluster = cluster
        self._client = client
        self._intent = Intent("")
        self.interfaces: dict[str, Callable[[], Awaitable[None]]] = {
            "record": self._change_record,
            "batch": self._send_batch,
            "apply": self._apply,
            "import": self._import,
            "replacement": self._replace_in_all_zones,
            "ACME": self._present_challenge,
            "undo": self._undo,
            "service": self._change_service,
            "zone": self._put_zone,
            "zone deletion": self._delete_zone,
            "signing": self._sign,
            "dashboard": self._use_dashboard,
            "PowerDNS": self._use_powerdns,
            "etcd": self._use_etcd,
            "DynDNS": self._use_dyndns,
            "external-dns": self._use_external_dns,
            "RFC 2136": self._update,
        }

    async def write(self, interface: str) -> Intent:
        """Send one write, which makes at most one log entry."""
        self._intent = Intent(interface, accepts_loss=self._chance(0.15))
        await self.interfaces[interface]()
        return self._intent

    # --- drawing ----------------------------------------------------------------------------------

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _zone(self) -> str:
        return self._random.choice(sorted(map(format_name, self._cluster.state.zones)) or ZONES)

    def _servers(self) -> list[str]:
        return self._random.sample(_SERVERS, self._random.choice((1, 1, 2)))

    def _host(self, zone: str) -> str:
        names = [name for name in (*_SERVERS, *_SERVERS, *_HOSTS) if name.endswith(zone)]
        return self._random.choice(names)

    def _draw_edit(self, zone: str) -> Edit:
        if zone == FIRST and self._chance(0.3):
            name = CHILD
            type_ = self._random.choice(("NS", "NS", "DS", "CNAME"))
        elif self._chance(0.1):
            name, type_ = self._random.choice(((zone, "NS"), (f"*.{zone}", "A")))
        else:
            name = self._host(zone)
            type_ = self._random.choices(("A", "AAAA", "ALIAS", "CNAME", "NS"), (14, 3, 2, 1, 0.3))[0]
        values = {
            "A": [self._random.choice((*NODES, ONE, OTHER))],
            "AAAA": ["2a00::1"],
            "NS": [f"{server}." for server in self._servers()],
            "DS": [FOREIGN_DS],
        }.get(type_, [f"{self._random.choice(_HOSTS)}."])
        return Edit(zone, name, type_, tuple(values))

    def _edit(self, zone: str = "") -> Edit:
        """Draw a change of one RRset, which the request then names."""
        edit = self._draw_edit(zone or self._zone())
        edit = edit._replace(values=()) if self._chance(0.45) else edit
        self._intent.named.add(edit[:3])
        self._intent.text += f" {edit}"
        return edit

    def _file(self, zone: str) -> tuple[list[str], str]:
        """Draw the name servers and the records of a file. Most files keep the zone's name servers."""
        stored = self._cluster.state.zones.get(from_text(zone))
        servers = self._servers()
        if stored is not None and self._chance(0.7):
            servers = list(map(format_name, zone_settings(stored).nameservers))
        edits = {edit.name: edit for edit in (self._draw_edit(zone) for _ in range(3)) if edit.name != zone}
        records = f"mail.{zone}. 60 A {OTHER}\n" + "".join(edit.lines for edit in edits.values())
        self._intent.replaced_zones.add(zone)
        self._intent.text += f" {zone} {servers} {records!r}"
        return servers, records

    async def _send(self, method: str, path: str, query: dict[str, str] | None = None, **options: Any) -> None:
        """Send a request. It has ``accept_loss`` by the intent, also where that must have no effect."""
        consent = {"accept_loss": "true"} if self._intent.accepts_loss and path.startswith("/v1/") else {}
        self._intent.accepts_loss = bool(consent)
        response = await self._client.request(method, path, params=consent | (query or {}), **options)
        body = options.get("json", "")
        self._intent.text += (
            f" {method} {response.url} {body} -> {response.status_code} {response.text[:200]!r}"
        )
        assert response.status_code < 500 or path.startswith("/external-dns"), self._intent.text

    # --- /v1 --------------------------------------------------------------------------------------

    async def _change_record(self) -> None:
        edit = self._edit()
        if not edit.values:
            self._intent.is_deletion = True
            await self._send("DELETE", edit.path)
        elif self._chance(0.2):
            self._intent.is_deletion = True
            await self._send("PATCH", edit.path, json={"remove": edit.values})
        else:
            await self._send("PUT", edit.path, json={"rdatas": edit.values, "disabled": self._chance(0.2)})

    async def _send_batch(self) -> None:
        operations = [
            {"method": "PUT", "path": edit.path, "body": {"rdatas": edit.values}}
            if edit.values
            else {"method": "DELETE", "path": edit.path}
            for edit in (self._edit(), self._edit())
        ]
        await self._send("POST", "/v1/batch", json={"operations": operations})

    async def _apply(self) -> None:
        is_pruning = self._chance(0.4)
        zones = []
        for zone in [zone for zone in ZONES if self._chance(0.7)] if is_pruning else [self._zone()]:
            servers, records = self._file(zone)
            settings = ZoneSettings(tuple(map(from_text, servers)), from_text(f"host.{zone}"))
            zones.append(PutZone(from_text(zone), settings, parse(records, from_text(zone), 60).rrsets))
        services = ()
        if zones and self._chance(0.2):
            name = from_text(self._host(format_name(zones[-1].zone)))
            endpoints = (Endpoint(parse_endpoint(ONE)),)
            services = (Service(fqdn=name, zone=zones[-1].zone, check=Check("none", 0), endpoints=endpoints),)
        desired = plan.DesiredState(tuple(zones), services)
        await self._send("POST", "/v1/apply", content=plan.encode(desired, prune=is_pruning))

    async def _import(self) -> None:
        zone = self._random.choice(ZONES)
        servers, records = self._file(zone)
        text = Edit(zone, zone, "NS", tuple(f"{server}." for server in servers)).lines + records
        await self._send("PUT", f"/v1/zones/{zone}/file", content=text)

    async def _replace_in_all_zones(self) -> None:
        type_, values = self._random.choice((("A", (*NODES, OTHER)), ("NS", [f"{name}." for name in _SERVERS])))
        old, new = self._random.sample(values, 2)
        self._intent.named |= {(zone, name, type_) for zone in ZONES for name in _names_in(zone)}
        await self._send("POST", "/v1/records/apply", json={"type": type_, "data": old, "new_data": new})

    async def _present_challenge(self) -> None:
        fqdn = f"_acme-challenge.{self._host(self._zone())}."
        await self._send("POST", "/v1/acme/present", json={"fqdn": fqdn, "value": "v" * 43})

    async def _undo(self) -> None:
        changes = (await self._client.get("/v1/audit", params={"limit": 4})).json()["items"]
        self._intent.undone_index = self._random.choice(changes)["index"]
        await self._send("POST", f"/v1/audit/{self._intent.undone_index}/undo", json={})

    async def _change_service(self) -> None:
        services = sorted(map(format_name, self._cluster.state.services))
        if services and self._chance(0.6):
            query = {"keep_records": "true"} if self._chance(0.3) else {}
            await self._send("DELETE", f"/v1/services/{self._random.choice(services)}", query)
            return
        name = self._host(self._zone())
        self._intent.named |= {
            (zone, name, type_) for zone in ZONES for type_ in ("A", "AAAA", "ALIAS", "CNAME")
        }
        body = {"healthcheck": "none", "endpoints": [self._random.choice((ONE, OTHER))]}
        await self._send("PUT", f"/v1/services/{name}", {"replace_records": "true"}, json=body)

    async def _put_zone(self) -> None:
        missing = [zone for zone in ZONES if from_text(zone) not in self._cluster.state.zones]
        zone = self._random.choice(missing or ZONES)
        self._intent.named.add((zone, zone, "NS"))
        await self._send("PUT", f"/v1/zones/{zone}", json={"nameservers": self._servers()})

    async def _delete_zone(self) -> None:
        self._intent.is_deletion = True
        await self._send("DELETE", f"/v1/zones/{self._random.choice((*ZONES, CHILD, CHILD))}")

    async def _sign(self) -> None:
        await self._send("PUT", f"/v1/zones/{self._random.choice((FIRST, CHILD))}/dnssec", json={})

    # --- the dashboard ----------------------------------------------------------------------------

    async def _use_dashboard(self) -> None:
        zone = self._zone()
        path = f"/zones/{zone}"
        page = await self._client.get(path)
        if page.status_code == 404:  # the last zone was deleted
            return
        keys = [html.unescape(key) for key in re.findall(r'name="selected" value="([^"]+)"', page.text)]
        self._intent.is_deletion = True
        if not keys or self._chance(0.15):
            await self._submit(f"{path}/settings", fields(page, action="delete"))
            return
        key = self._random.choice([key for key in keys if key.startswith("ns")] or keys)
        name, type_, _ = key.split("/", 2)
        self._intent.named.add((zone, name.rstrip("."), type_))
        if self._chance(0.3):
            self._intent.is_deletion = False
            edited = {"name": "renamed", "type": "TXT", "text": "text"}
            await self._submit(path, fields(page, form_id="record", action="save", record=key, **edited))
        elif self._chance(0.5):
            await self._submit(path, fields(page, form_id="record", action="delete", record=key))
        else:
            await self._submit(path, fields(page, action="delete-selected", selected=key))

    async def _submit(self, path: str, form: dict[str, str]) -> None:
        """Send a form, and press the button of each further page. Only who accepts a loss does so below a harm."""
        self._intent.text += f" {path} {form}"
        self._intent.accepts_loss = self._chance(0.4)
        page = await self._client.post(path, data=form)
        assert page.status_code < 500, self._intent.text
        form = hidden(page)
        has_button = "Apply anyway" in page.text or form.get("step") == "commit"
        if has_button and (self._intent.accepts_loss or SHOWN_HARMS not in form):
            await self._client.post(path, data=form)

    # --- the protocols of other systems -----------------------------------------------------------

    async def _use_powerdns(self) -> None:
        zone = self._random.choice(ZONES)
        if from_text(zone) not in self._cluster.state.zones:
            servers = [f"{server}." for server in self._servers()]
            await self._send("POST", f"{SERVER}/zones", json={"name": f"{zone}.", "nameservers": servers})
        elif self._chance(0.15):
            await self._send("DELETE", f"{SERVER}/zones/{zone}.")
        else:
            edits = {edit[:3]: edit for edit in (self._edit(zone), self._edit(zone))}.values()
            rrsets = [change("REPLACE", f"{edit.name}.", edit.type, *edit.values) for edit in edits]
            # As in PowerDNS, a name has an ALIAS or addresses, so the one replaces the other.
            self._intent.named |= {
                (zone, edit.name, type_) for edit in edits for type_ in ("A", "AAAA", "ALIAS")
            }
            await self._send("PATCH", f"{SERVER}/zones/{zone}.", json={"rrsets": rrsets})

    def _address_edit(self) -> Edit:
        """Draw a change of an A record for a protocol that finds the zone by the name."""
        name = self._host(self._zone())
        self._intent.named |= {(zone, name, "A") for zone in ZONES}
        return Edit("", name, "A", (self._random.choice((*NODES, OTHER)),) if self._chance(0.5) else ())

    async def _use_etcd(self) -> None:
        edit = self._address_edit()
        key = f"/v2/keys/helix/{'/'.join(reversed(edit.name.split('.')))}"
        if edit.values:
            await self._send("PUT", f"{key}/A", data={"value": edit.values[0]})
        elif self._chance(0.5):
            await self._send("DELETE", f"{key}/A")
        else:
            types = ("AAAA", "ALIAS", "CNAME", "NS")
            self._intent.named |= {(zone, edit.name, type_) for zone in ZONES for type_ in types}
            self._intent.named |= {(zone, f"_acme-challenge.{edit.name}", "TXT") for zone in ZONES}
            await self._send("DELETE", key, {"recursive": "true"})

    async def _use_dyndns(self) -> None:
        edit = self._address_edit()
        self._intent.named |= {(zone, edit.name, "AAAA") for zone in ZONES}
        query = {"hostname": edit.name, "myip": edit.values[0] if edit.values else "2a00::1"}
        await self._send("GET", "/nic/update", query, auth=("any", SECRET))

    async def _use_external_dns(self) -> None:
        edit = self._address_edit()
        listed = (await self._client.get("/external-dns/records")).json()
        present = [row for row in listed if (row["dnsName"], row["recordType"]) == (edit.name, "A")]
        created = [{"dnsName": edit.name, "recordType": "A", "targets": edit.values}] if edit.values else []
        await self._send("POST", "/external-dns/records", json={"delete": present, "create": created})

    async def _update(self) -> None:
        self._intent.accepts_loss = False
        zone = self._cluster.state.zones.get(from_text(self._zone()))
        if zone is None:
            return
        message = dns.update.UpdateMessage(f"{format_name(zone.name)}.")
        for edit in (self._edit(format_name(zone.name)) for _ in range(2)):
            if edit.type == "ALIAS":
                continue
            message.delete(f"{edit.name}.", edit.type)
            for value in edit.values:
                message.add(f"{edit.name}.", 60, edit.type, value)
        try:
            update = read_update(message.to_wire(), zone, _ACCESS, _KEY)
        except BadUpdate:
            return
        self._intent.is_limited = True
        self._cluster.do(update.command, "tsig:key", has_small_budget=True)
