"""Requests to the PowerDNS API for the zone example.org."""

from typing import Any

import httpx

from tests.support.api.fake_cluster import Api

SERVER = "/api/v1/servers/localhost"
ZONE_PATH = f"{SERVER}/zones/example.org."


def patch(api: Api, *rrsets: dict[str, Any], **options: Any) -> httpx.Response:
    """Send changes of example.org."""
    return api.call("PATCH", ZONE_PATH, json={"rrsets": list(rrsets)}, **options)


def change(word: str, name: str, type_: str, *contents: str, **more: Any) -> dict[str, Any]:
    """Build one change."""
    records = [{"content": content, "disabled": False} for content in contents]
    return {"changetype": word, "name": name, "type": type_, "ttl": 60, "records": records} | more


def records(api: Api, name: str, type_: str) -> list[str]:
    """Return the contents of an RRset as the API shows it."""
    rrsets = api.get(f"{ZONE_PATH}?rrset_name={name}&rrset_type={type_}").json()["rrsets"]
    return [record["content"] for rrset in rrsets for record in rrset["records"]]
