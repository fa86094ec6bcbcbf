"""Reads what the review has found about a write."""

import json

import httpx

ACCEPT = "?accept_loss=true"


def harms_of(response: httpx.Response) -> list[str]:
    """Return the codes of the harms in a refusal or a preview."""
    assert response.is_success or response.json()["code"] == "harm", response.text
    return [finding["code"] for finding in response.json().get("findings", []) if finding["is_harm"]]


def warnings_of(response: httpx.Response) -> list[str]:
    return list(json.loads(response.raise_for_status().headers.get("Qdns-Warning", "[]")))
