"""Sleeps until resolvers have forgotten former answers, for ``--wait expired`` and ``qdns wait``."""

import time

from node.cli.client import CHECK_TIMEOUT_S
from node.cli.confirmation import confirm_changes
from node.cli.decoding import decode
from node.cli.session import Session
from node.cli.times import clock
from node.responses.caches import CacheWait, ServedRecord, ServerUse
from node.responses.confirmations import Confirmation
from node.util.text import format_wait, pluralize

_RECORDS_SHOWN_MAX = 3
_GROUPS = {"ANY": "any record of {}", "SOA": "negative responses of {}"}


def read_use(session: Session, server: str, after_index: int = 0) -> ServerUse:
    """Return where a server is in use, as of the leader's last change. Raises ``Failure``."""
    client = session.new_client(timeout_s=max(session.timeout_s, CHECK_TIMEOUT_S))  # the node reads all records
    return client.read(
        ServerUse, "/v1/cached", server=server or None, after=after_index or None, consistency="leader"
    )


def read_confirmed_use(
    session: Session, first: ServerUse, after_index: int = 0
) -> tuple[ServerUse, Confirmation]:
    """Wait until all servers have the changes that ``first`` knows, and read again. Raises ``Failure``.

    The time that was left at first counts from the confirmation, as a server may have been behind until then.
    """
    confirmation = confirm_changes(session, first.index, first.zones)
    use = read_use(session, first.server, after_index)
    if first.cached.left_s > use.cached.left_s:
        use.cached.left_s, use.cached.records = first.cached.left_s, first.cached.records
    return use, confirmation


def describe_record(record: ServedRecord) -> str:
    """Write ``mail.example.com (TTL 60)``."""
    return f"{_GROUPS.get(record.type, '{}').format(record.name)} (TTL {record.ttl})"


def describe_wait(cached: CacheWait, what: str) -> str:
    """Say how long resolvers may have something, and under which names."""
    records = list(dict.fromkeys(map(describe_record, cached.records)))
    names = ", ".join(records[:_RECORDS_SHOWN_MAX]) + (" and more" if len(records) > _RECORDS_SHOWN_MAX else "")
    return f"Resolvers may have {what} for {format_wait(cached.left_s)} more: {names}."


def describe_withdrawn(session: Session, use: ServerUse) -> str:
    """Say whether a server that is out of DNS is safe to switch off. This may ask all servers. Raises ``Failure``."""
    if not use.cached.left_s:
        confirm_changes(session, use.index, use.zones)
        if session.unconfirmed:
            names = ", ".join(sorted(session.unconfirmed))
            session.unconfirmed.clear()  # the search has succeeded
            return f"{use.server} is withdrawn, but this is not confirmed by {names}: qdns wait {use.server}"
        use = session.client.read(ServerUse, "/v1/cached", server=use.server)
    if use.published:
        return f"{use.server} is in DNS again."
    if use.cached.left_s:
        return f"{use.server} is cached until {clock(use.cached.until_at)}: {describe_record(use.cached.records[0])}."
    return f"{use.server} is out of DNS and caches: safe to switch off."


def describe_servers(confirmation: Confirmation) -> str:
    """Write ``3 nodes and 1 secondary``."""
    confirmed = confirmation.confirmed
    parts = [pluralize(len(confirmed.nodes), "node")]
    if confirmed.secondaries:
        count = len(confirmed.secondaries)
        parts.append("1 secondary" if count == 1 else f"{count} secondaries")
    if confirmed.push_targets:
        parts.append(pluralize(len(confirmed.push_targets), "push target"))
    return f"{', '.join(parts[:-1])} and {parts[-1]}" if len(parts) > 1 else parts[0]


def sleep(session: Session, cached: CacheWait, what: str) -> None:
    """Say how long resolvers may have something, and sleep that long. ``time.sleep`` uses the monotonic clock."""
    session.remark(describe_wait(cached, what))
    session.out.flush()
    time.sleep(cached.left_s)


def finish_write(session: Session) -> None:
    """Do what ``--wait`` has left to do after a command. Raises ``Failure``."""
    writes = session.writes
    waits = [decode(CacheWait, sent) for sent in writes.cache_waits]
    # A command may have found nothing to do because it is repeated after an interrupted wait.
    if not writes.has_written and writes.wait == "all":
        confirm_changes(session, 0)
    elif not writes.has_written:
        waits = [read_confirmed_use(session, read_use(session, writes.server))[0].cached]
    longest = max(waits, key=lambda cached: cached.left_s, default=None)
    if longest is None or session.unconfirmed:
        return
    if longest.left_s:
        sleep(session, longest, "former answers")
    session.remark("Caches have forgotten the former answers.")
