"""The words in which ``qdns`` and the dashboard show an outage."""

from node.api_types.outages import OutageRow
from node.util.text import and_more, format_duration

NOT_STORED = "not stored"
_OUTCOMES = {
    "removed": "the service was deleted",
    "unused": "no endpoint was in use any more",
    "no_ipv4": "no IPv4 endpoint was in use any more",
}


def describe_missing_end(row: OutageRow) -> str:
    """Return what stands for the end of an outage that has none."""
    return "ongoing" if row.outcome == "ongoing" else "unknown"


def describe_duration(row: OutageRow) -> str:
    """Return a text such as ``4m 10s``."""
    return "unknown" if row.duration_s is None else format_duration(row.duration_s)


def describe_endpoints(row: OutageRow) -> str:
    """Return a text such as ``web1 192.0.2.1 (HTTP 503), 192.0.2.2 (timeout)``."""
    texts = [
        " ".join(filter(None, (endpoint.name, endpoint.address, endpoint.reason and f"({endpoint.reason})")))
        for endpoint in row.endpoints
    ]

    return ", ".join(texts) + and_more(row.more_endpoints) or ("-" if row.answers else _describe_missing(row))


def describe_answers(row: OutageRow) -> str:
    """Return what visitors got, and how the outage ended unless an endpoint recovered."""
    text = "; then ".join(answer.text for answer in row.answers) or _describe_missing(row)
    if row.only_ipv4:
        text += "; IPv6 worked"
    return f"{text}; ended because {_OUTCOMES[row.outcome]}" if row.outcome in _OUTCOMES else text


def _describe_missing(row: OutageRow) -> str:
    return "see the target of the ALIAS" if row.is_alias else NOT_STORED
