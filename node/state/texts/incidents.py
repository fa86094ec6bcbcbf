"""The words for a group of faults, from the values of ``node.state.incident_values``.

For example: ``app.example.com and 82 names are down; site us: 12 servers are down (timeout)``.
"""

from collections.abc import Mapping

from node.health.endpoint_texts import display_names, endpoint_labels
from node.util.text import and_more, pluralize

_ITEMS_MAX = 3
_NAME_CHARACTERS_MAX = 100
_LIST_CHARACTERS_MAX = 70
"""A longer list is counted, so that a phone still shows what has happened to its items."""
_OUTAGES = {"ipv4": "down for IPv4", "partial": "partly down", "fallback": "down, and a fallback answers"}


def describe_incident(values: Mapping[str, str]) -> str:
    """Return one line about the present faults: the outages first, or else the servers."""
    servers = _describe_servers(values)
    if _is_about_one_served_name(values):
        return f"{_write_names(values, 'served')}: {servers}; visitors are {_say_served(values)}"
    return _join(_describe_outages(values), servers, _describe_served(values))


def describe_past_incident(values: Mapping[str, str]) -> str:
    """Return one line about faults that have ended. Without ``recovered``, a drain may have ended them."""
    outages = _describe_outages(values, is_past=True)
    servers = _describe_servers(values, is_past=True)
    if _is_about_one_served_name(values):
        return f"Resolved: {_write_names(values, 'served')}: {servers}"
    if outages or "served" not in values:
        return f"Resolved: {_join(outages, servers)}"
    return (
        f"Resolved: {servers}; {_write_names(values, 'served')} {_to_be(values, 'served', is_past=True)} served"
    )


def _is_about_one_served_name(values: Mapping[str, str]) -> bool:
    """Without a site, that name says best where the servers belong."""
    return _count(values, "served") == 1 and values.keys().isdisjoint(("down", "sites"))


def _join(*parts: str) -> str:
    return "; ".join(filter(None, parts))


def explain_outages(values: Mapping[str, str]) -> list[str]:
    """Return a line that says why the failures could not be covered; none if the values do not say it."""
    if values.get("outage") == "partial":
        return ["Cause: too few endpoints are up, or a maintenance runs, so failed ones stay published"]
    return ["Cause: every endpoint is down"] if values.get("cause") == "all_endpoints" else []


def list_incident_details(values: Mapping[str, str]) -> list[str]:
    """Return a line for each list that the description has only counted or shortened."""
    lists = (
        ("Down", "down", values.get("down", "").split()),
        ("Servers", "servers", _label_servers(values)),
        ("Served", "served", values.get("served", "").split()),
    )
    return [
        f"{heading}: {', '.join(items)}{and_more(_count(values, key) - len(items))}"
        for heading, key, items in lists
        if items and items[-1] not in _write_all(items, _count(values, key))
    ]


def _describe_outages(values: Mapping[str, str], *, is_past: bool = False) -> str:
    if "down" not in values:
        return ""
    if "recovered" in values:
        return f"{_write_names(values, 'down')} {_to_be(values, 'down')} served again"
    outage = values.get("outage", "")
    state = "down" if is_past and outage == "fallback" else _OUTAGES.get(outage, "down")
    return f"{_write_names(values, 'down')} {_to_be(values, 'down', is_past=is_past)} {state}"


def _describe_servers(values: Mapping[str, str], *, is_past: bool = False) -> str:
    if "servers_count" not in values:
        return ""
    count = _count(values, "servers")
    labels = _label_servers(values)
    servers = _write_all(labels, count) or pluralize(count, "server")
    text = f"{servers} {_to_be(values, 'servers', is_past=is_past)} {values.get('hold', 'down')}"
    if "recovered" in values:
        text = f"{servers} {_to_be(values, 'servers')} up again"
    elif "evidence" in values:
        text += f" ({values['evidence']})"
    if "sites" not in values:
        return text
    noun = "site" if _count(values, "sites") == 1 else "sites"
    sites = _write_all(values["sites"].split(","), _count(values, "sites"))
    return f"{noun} {sites}: {text}" if sites else f"{values['sites_count']} sites: {text}"


def _describe_served(values: Mapping[str, str]) -> str:
    if "served" not in values:
        return ""
    names = _write_names(values, "served")
    sites = _write_all(values.get("sites_in_use", "").split(","), _count(values, "sites_in_use"))
    if not sites:
        return f"{names} {_to_be(values, 'served')} {_say_served(values)}"
    place = f"site {sites}" if _count(values, "sites_in_use") == 1 else f"sites {sites}"
    if _count(values, "served") == 1:
        return f"{names} now uses {place}, and is served"
    return f"{names} now use {place}" + (", and are served" if "down" in values else "; visitors are served")


def _say_served(values: Mapping[str, str]) -> str:
    return "served" if "ended_outages" in values else "still served"


def _label_servers(values: Mapping[str, str]) -> list[str]:
    keys = values.get("servers", "").split()
    return endpoint_labels(keys, display_names((key, values.get(f"name.{key}", "")) for key in keys))


def _write_names(values: Mapping[str, str], key: str) -> str:
    names = values[key].split()
    count = _count(values, key)
    return _write_all(names, count) or f"{_shorten(names[0])} and {pluralize(count - 1, 'name')}"


def _write_all(items: list[str], count: int) -> str:
    """Return ``a, b and c``; an empty text if these are not all of the items, or the list is long."""
    if len(items) < count:
        return ""
    if count <= 1:
        return _shorten("".join(items))
    text = f"{', '.join(items[:-1])} and {items[-1]}"
    return text if count <= _ITEMS_MAX and len(text) <= _LIST_CHARACTERS_MAX else ""


def _shorten(name: str) -> str:
    """A name can have 253 characters, and would fill the title of a message."""
    return name if len(name) <= _NAME_CHARACTERS_MAX else f"{name[:_NAME_CHARACTERS_MAX]}..."


def _count(values: Mapping[str, str], key: str) -> int:
    return int(values.get(f"{key}_count", 0))


def _to_be(values: Mapping[str, str], key: str, *, is_past: bool = False) -> str:
    if _count(values, key) == 1:
        return "was" if is_past else "is"
    return "were" if is_past else "are"
