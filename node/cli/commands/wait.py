"""The command ``qdns wait``."""

import click

from node.cli.errors import ExitCode, usage
from node.cli.main import Command
from node.cli.options import client_options
from node.cli.session import Session


@click.command(
    cls=Command, example="qdns wait 192.0.2.7 && ssh web1 poweroff\nqdns wait lb.example.net --dry-run"
)
@click.argument("server", metavar="ADDRESS|HOSTNAME")
@click.option("--dry-run", is_flag=True, help="Only show the remaining wait; exit code 12 if there is one.")
@client_options
def wait(session: Session, server: str, dry_run: bool) -> ExitCode:
    """Wait until a server is safe to switch off.

    Exits with 0 when the address or host name is no longer in any answer or resolver cache, and no service needs it.
    A service needs its fallback, its endpoints that are not drained, and a drained one if the others have
    failed or its drain ends in under a minute. Exits with 6 if the server is unknown, with 7 if it is still
    published or needed, and with 13 if a node, secondary or push target has not confirmed.

    A host name counts as published while a record or service points to it, or another name has one of its
    addresses. Its own records do not count.

    The command cannot see open connections, caches in applications, resolvers that serve expired answers, glue
    at the parent zone, or the other records and the secondaries of a push target. It checks a provider's
    secondary only if that is in also_notify or a catalog.
    """
    # Imported here, because --help does not need msgspec.
    from node.cli import cache_wait
    from node.health.service import parse_server

    try:
        server = str(parse_server(server.strip("[]")))
    except ValueError as error:
        raise usage(str(error), "qdns wait 192.0.2.7") from None
    out = session.out
    use = cache_wait.wait_until_unused(session, [server], ExitCode.CONFLICT, is_dry_run=dry_run)
    if use.own_addresses:
        session.warnings.append(
            f"{server} keeps its own record, so clients that use this name still go to {use.own_addresses[0]}"
        )
    if use.obstacle == "cached":
        out.result(use, cache_wait.describe_wait(use.cached, "it"))
        return ExitCode.DIFFERENT
    end = cache_wait.describe_return(use)
    if use.unchecked:
        out.result(use, f"Caches have forgotten it under the names that were checked. {use.unchecked}{end}")
    else:
        out.result(use, f"Caches have forgotten it: it is safe to switch off.{end}")
    return ExitCode.DONE
