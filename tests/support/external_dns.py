"""Stands in for Kubernetes' external-dns, with its webhook provider, the TXT registry and the policies of ``--policy``.

The source is github.com/kubernetes-sigs/external-dns: ``provider/webhook/webhook.go`` and ``controller/controller.go``
for the statuses, ``plan/`` for the changes, and ``registry/`` for the ownership records.
"""

from collections.abc import Callable
from typing import Any

Endpoint = dict[str, Any]
Key = tuple[str, str]
_MANAGED_TYPES = ("A", "AAAA", "CNAME")
_RETRIED_STATUSES = range(500, 511)


class ExternalDnsExit(Exception):
    """external-dns has ended, as it does after each unexpected status that it does not retry."""


class ExternalDnsRetry(Exception):
    """external-dns has given up this run, and tries again in a minute."""


def endpoint(name: str, type_: str, *targets: str) -> Endpoint:
    return {"dnsName": name, "recordType": type_, "targets": [*targets]}


def _key(row: Endpoint) -> Key:
    return row["dnsName"], row["recordType"]


class ExternalDns:
    def __init__(
        self,
        send: Callable[[str, str, object], Any],
        owner: str = "default",
        txt_prefix: str = "%{record_type}-",
        policy: str = "sync",
    ) -> None:
        """``send`` takes the method, the path below the webhook's URL and the body, and returns the response."""
        self._send = send
        self._heritage = f'"heritage=external-dns,external-dns/owner={owner}"'
        self._txt_prefix = txt_prefix
        self._deletes = {"sync": True, "upsert-only": False}[policy]

    def synchronize(self, *sources: Endpoint) -> bool:
        """Run once for the endpoints that Kubernetes has; return whether there was something to change."""
        listed = {_key(row): row for row in self._call("GET", "/records", None, 200).json()}
        adjusted = self._call("POST", "/adjustendpoints", sources, 200).json()
        changes = self._plan(listed, adjusted)
        if not any(changes.values()):
            return False
        for action, rows in changes.items():
            marks = map(self._ownership_record, rows)
            changes[action] = rows + [mark for mark in marks if action != "create" or _key(mark) not in listed]
        self._call("POST", "/records", changes, 204)
        return True

    def _plan(self, listed: dict[Key, Endpoint], adjusted: list[Endpoint]) -> dict[str, list[Endpoint]]:
        present = {key: row for key, row in listed.items() if key[1] in _MANAGED_TYPES}
        owned = {key for key, row in present.items() if self._is_owned(row, listed)}
        foreign_names = {name for name, _ in present.keys() - owned}

        # Of several endpoints for one RRset, that with the lowest targets wins. Addresses win over a CNAME.
        candidates = sorted(adjusted, key=lambda row: sorted(row["targets"]), reverse=True)
        desired = {_key(row): row for row in candidates if row["recordType"] in _MANAGED_TYPES}
        for name in {name for name, type_ in desired if type_ != "CNAME"}:
            desired.pop((name, "CNAME"), None)

        changed = [key for key in sorted(owned & desired.keys()) if _differs(present[key], desired[key])]
        return {
            "create": [
                row for key, row in desired.items() if key not in present and key[0] not in foreign_names
            ],
            "updateOld": [present[key] for key in changed],
            "updateNew": [desired[key] for key in changed],
            "delete": [present[key] for key in sorted(owned - desired.keys()) if self._deletes],
        }

    def _is_owned(self, row: Endpoint, listed: dict[Key, Endpoint]) -> bool:
        return listed.get(_key(self._ownership_record(row)), {}).get("targets") == [self._heritage]

    def _ownership_record(self, row: Endpoint) -> Endpoint:
        prefix = self._txt_prefix.replace("%{record_type}", row["recordType"].lower())
        labels = {"ownedRecord": row["dnsName"]}
        return endpoint(prefix + row["dnsName"], "TXT", self._heritage) | {"labels": labels}

    def _call(self, method: str, path: str, body: object, expected_status: int) -> Any:
        response = self._send(method, path, body)
        if response.status_code == expected_status:
            return response
        error = ExternalDnsRetry if response.status_code in _RETRIED_STATUSES else ExternalDnsExit
        raise error(f"{response.status_code} {response.text}")


def _differs(present: Endpoint, desired: Endpoint) -> bool:
    has_other_ttl = desired.get("recordTTL", 0) not in (0, present["recordTTL"])
    return has_other_ttl or sorted(present["targets"]) != sorted(desired["targets"])
