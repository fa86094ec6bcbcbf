"""Waits until an endpoint that was just added is up and in DNS, for ``qdns endpoint create --wait``."""

import time

from node.cli import times
from node.cli.api_address import segment
from node.cli.confirmation import confirm_changes
from node.cli.decoding import decode
from node.cli.errors import ExitCode, Failure
from node.cli.session import Session
from node.health.endpoint_texts import shown_state, words_of
from node.responses.services import EndpointRow, ServiceKeys, ServiceRow

SPARE_S = 10.0
"""Extra seconds to wait for lookups, votes and an election, on top of the probes for the first verdict."""
_PAUSE_S = 0.2


def wait_for_endpoint(session: Session, fqdn: str, address: str, index: int) -> None:
    """Wait until the endpoint is up, and all servers have the answers that follow from that.

    A standby is ready when it is up, although it is not in DNS. ``index`` is the log index at which it was added.
    Raises ``Failure`` with exit code 13 if it is not ready in time, or cannot get ready without an operator.
    """
    started_s = time.monotonic()
    while True:
        reply = session.client.request("GET", f"/v1/services/{segment(fqdn)}", params={"min_index": str(index)})
        service, index = decode(ServiceRow, reply.value), max(index, reply.index)
        endpoint = next((row for row in service.endpoints if row.address == address), None)
        if endpoint is None:
            raise _not_ready(service, address, "it was deleted meanwhile")
        if _is_ready(service, endpoint):
            break
        if endpoint.override is not None or time.monotonic() - started_s > _patience_s(service):
            raise _not_ready(service, address, _describe(endpoint))
        time.sleep(_PAUSE_S)
    session.unconfirmed.clear()  # servers that were late for the write itself get another chance
    confirm_changes(session, index, [service.zone])
    if not session.unconfirmed:
        state = "in DNS" if endpoint.published else "a standby, so it is not in DNS now"
        session.remark(f"{address} is {'up and ' if endpoint.verdict == 'up' else ''}{state}")


def _is_ready(service: ServiceRow, endpoint: EndpointRow) -> bool:
    """Return whether the endpoint is ready.

    Being published is not enough, because endpoints are also published in fail-open, and before their first
    verdict if no other endpoint is up.
    """
    is_forced_up = endpoint.override is not None and endpoint.override.kind == "up"
    is_up = endpoint.verdict == "up" or is_forced_up or (not service.checked and endpoint.verdict != "down")
    return is_up and (endpoint.published or endpoint.reason == "standby")


def _patience_s(service: ServiceRow) -> float:
    keys = decode(ServiceKeys, service.definition)
    return SPARE_S + (keys.rise + 1) * (times.duration_s(keys.interval) + times.duration_s(keys.timeout))


def _describe(endpoint: EndpointRow) -> str:
    state = shown_state(
        endpoint.verdict, endpoint.reason, endpoint.override.kind if endpoint.override else None
    )
    evidence = next((vote.evidence for vote in endpoint.votes if not vote.up and vote.evidence), "")
    return words_of(state).why + (f" ({evidence})" if evidence and endpoint.override is None else "")


def _not_ready(service: ServiceRow, address: str, reason: str) -> Failure:
    message = f"{address} was added, but is not up and in DNS: {reason}"
    return Failure(message, ExitCode.UNCONFIRMED, hint=f"qdns service show {service.fqdn}")
