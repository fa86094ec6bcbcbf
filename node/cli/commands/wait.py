"""The command ``qdns wait``."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from node.cli.errors import ExitCode, Failure, usage
from node.cli.main import Command
from node.cli.options import client_options
from node.cli.session import Session

if TYPE_CHECKING:
    from node.responses.caches import ServerUse


@click.command(
    cls=Command, example="qdns wait 192.0.2.7 && ssh web1 poweroff\nqdns wait lb.example.net --dry-run"
)
@click.argument("server", metavar="ADDRESS|HOSTNAME")
@click.option("--dry-run", is_flag=True, help="Only show the time; exit code 12 if there is any left.")
@client_options
def wait(session: Session, server: str, dry_run: bool) -> ExitCode:
    """Wait until a server is safe to switch off.

    Exits with 0 when no answer and no resolver's cache has the address or host name, with 7 if it is still published,
    and with 13 if a node, secondary or push target has not confirmed. A host name counts where records and services
    lead to it; its own addresses do not.

    DNS cannot know about open connections, caches of programs, resolvers that serve expired answers, and glue at the
    parent zone.
    """
    # Imported here, because --help does not need msgspec.
    from node.cli import cache_wait
    from node.health.service import endpoint_key

    try:
        server = endpoint_key(server.strip("[]"))
    except ValueError as error:
        raise usage(str(error), "qdns wait 192.0.2.7") from None
    out, slept_index = session.out, 0
    use = cache_wait.read_use(session, server)
    while True:
        # Confirm also while it is published: an ALIAS may have yet to follow the change.
        use, confirmation = cache_wait.read_confirmed_use(session, use, slept_index)
        _require_withdrawn(use)
        _require_confirmed(session, server)
        if not slept_index:
            session.remark(f"{server} is out of DNS on {cache_wait.describe_servers(confirmation)}.")
        if dry_run or not use.cached.left_s:
            break
        cache_wait.sleep(session, use.cached, "it")
        # A health check may have published it again in the meantime.
        slept_index = min(use.index, confirmation.index)
        use = cache_wait.read_use(session, server, slept_index)
        _require_withdrawn(use)
        if not use.cached.left_s:
            break
    if use.own_addresses:
        session.warnings.append(f"{server} itself still has addresses: qdns wait {use.own_addresses[0]}")
    if use.cached.left_s:
        out.result(use, cache_wait.describe_wait(use.cached, "it"))
        return ExitCode.DIFFERENT
    is_known = bool(slept_index) or use.is_remembered
    reason = "Caches have forgotten it" if is_known else "No cache can have it, and no former record is known"
    out.result(use, f"{reason}: it is safe to switch off.")
    return ExitCode.DONE


def _require_withdrawn(use: ServerUse) -> None:
    if not use.published:
        return
    facts = [f"{record.name} {record.type} (TTL {record.ttl})" for record in use.published]
    if use.published_count > len(facts):
        facts.append(f"and {use.published_count - len(facts)} more")
    raise Failure(
        f"{use.server} is still published", ExitCode.CONFLICT, facts=facts, hint=f"qdns find {use.server}"
    )


def _require_confirmed(session: Session, server: str) -> None:
    if session.unconfirmed:
        facts = [f"{name}: {reason}" for name, reason in sorted(session.unconfirmed.items())]
        message = f"these servers may still answer with {server}"
        raise Failure(message, ExitCode.UNCONFIRMED, facts=facts, hint="qdns status")
