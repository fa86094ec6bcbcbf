"""Waits until endpoints that were just added or undrained are up and in DNS, for ``--wait``."""

import time
from collections.abc import Iterable

from node.api_types.services import EndpointRow, ServiceKeys, ServiceRow
from node.cli import times
from node.cli.api_address import segment
from node.cli.confirmation import confirm_changes
from node.cli.decoding import decode
from node.cli.errors import ExitCode, Failure
from node.cli.session import Session
from node.health.check import read_check
from node.health.endpoint_texts import shown_state, words_of
from node.health.service import AUTO_TIMEOUT_S
from node.util.shell import quote_word

SPARE_S = 10.0
"""Extra seconds to wait for lookups, votes and an election, on top of the probes for the first verdict."""
_PAUSE_S = 0.2


def wait_for_endpoints(session: Session, places: Iterable[tuple[str, str]], index: int) -> None:
    """Wait until the endpoints are up, and all servers have the answers that follow from that.

    ``places`` has services and addresses, and ``index`` is the log index of the write. A standby is ready when it is
    up, although it is not in DNS. Raises ``Failure`` with exit code 13 if an endpoint is not ready in time, or cannot
    get ready without an operator.
    """
    session.unconfirmed.clear()  # servers that were late for the write itself get another chance
    started_s = time.monotonic()
    zones = set()
    remarks = []
    for fqdn, address in places:
        while True:
            reply = session.client.request(
                "GET", f"/v1/services/{segment(fqdn)}", params={"min_index": str(index)}
            )
            service = decode(ServiceRow, reply.value)
            index = max(index, reply.index)
            endpoint = next((row for row in service.endpoints if row.address == address), None)
            if endpoint is None:
                raise _not_ready(service, address, "the service no longer has it")
            if _is_ready(service, endpoint):
                break
            if endpoint.override is not None or time.monotonic() - started_s > _patience_s(service):
                raise _not_ready(service, address, _describe(endpoint))
            time.sleep(_PAUSE_S)
        zones.add(service.zone)
        state = "in DNS" if endpoint.published else "a standby, so it is not in DNS now"
        label = service.names.get(address, address)
        remarks.append(f"{label} is {'up and ' if endpoint.verdict == 'up' else ''}{state}")
    confirm_changes(session, index, zones)
    if not session.unconfirmed:
        for remark in dict.fromkeys(remarks):
            session.remark(remark)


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
    lease_s = read_check(service.check_text).lease_s if service.check_text.startswith("push:") else 0
    timeout_s = AUTO_TIMEOUT_S if keys.timeout == "auto" else times.duration_s(keys.timeout)
    probe_s = times.duration_s(keys.interval) + timeout_s
    return SPARE_S + lease_s + (keys.rise + 1) * probe_s


def _describe(endpoint: EndpointRow) -> str:
    state = shown_state(endpoint.verdict, endpoint.reason, endpoint.override_kind)
    evidence = next((vote.evidence for vote in endpoint.votes if not vote.up and vote.evidence), "")
    return words_of(state).why + (f" ({evidence})" if evidence and endpoint.override is None else "")


def _not_ready(service: ServiceRow, address: str, reason: str) -> Failure:
    label = service.names.get(address, address)
    message = f"the change is saved, but {label} is not up and in DNS: {reason}"
    return Failure(message, ExitCode.UNCONFIRMED, hint=f"qdns service show {quote_word(service.fqdn)}")
