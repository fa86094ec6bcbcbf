"""The commands ``qdns run``, ``restore``, ``dev``, ``version`` and ``completion``."""

import contextlib
import gc
import os
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.shell_completion import get_completion_class

from node.cli.api_address import SEARCH, load_config
from node.cli.errors import ConfigFailure, ExitCode, Failure, os_reason, usage
from node.cli.main import Command
from node.cli.options import client_options, daemon_options, output_options
from node.cli.output import write_stderr
from node.cli.session import Session
from node.cli.stored_login import mark_dev_running, read_login
from node.cli.writes import accept_loss_option, dry_run_option, reason_option
from node.util.import_check import foreign_package
from node.util.lean_imports import import_requests, import_without
from node.util.shell import quote_word

if TYPE_CHECKING:
    from node.config.model import Config

_SHELLS = ("bash", "zsh", "fish")
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_KEPT_BYTES_MAX = 1024 * 1024
_node_option = click.option("--node", metavar="NAME", help="Name of this node (LOCAL_NODE, or by address).")


@click.command(cls=Command, example="qdns version")
@output_options
def version(session: Session) -> None:
    """Print the version."""
    import platform

    from node.util.version import version as own_version

    if session.out.is_for_people:
        session.out.line(f"quorumdns {own_version()}")
        return
    session.out.document({"version": own_version(), "python": platform.python_version()})


@click.command(cls=Command, example='eval "$(qdns completion bash)"')
@click.argument("shell", type=click.Choice(_SHELLS))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print a shell completion script.

    It completes commands, options, and names from the running cluster.
    """
    completion_class = get_completion_class(shell)
    assert completion_class is not None
    print(completion_class(ctx.find_root().command, {}, "qdns", "_QDNS_COMPLETE").source())


@click.command(cls=Command, example="qdns run -c /etc/quorumdns/cluster.toml --node ns1")
@_node_option
@daemon_options
def run(session: Session, node: str | None) -> int:
    """Run a node.

    It runs until SIGTERM or Ctrl-C. SIGHUP reloads the configuration. SIGUSR1 ends it for a restart: the UDP
    workers keep answering until the next process adopts them.

    If root starts the node of the systemd service by hand, it runs as the service's user.
    """
    require_own_packages()
    _prepare_process()
    try:
        config = load_config(session.settings.config, os.environ, node)
    except ConfigFailure as failure:
        if failure.may_pass:
            failure.code = ExitCode.TRY_AGAIN
        raise
    is_started_by_unit = os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid())  # a unit chooses its own user
    if not is_started_by_unit and (path := _find_service_config(config)):
        config = _load_as_service_user(path, node)
    from node.daemon import run as daemon

    return daemon.run(config)


def _find_service_config(config: "Config") -> Path | None:
    """Return the absolute path of the configuration if root starts the node of the systemd service."""
    from node.cli.machine.systemd import is_run_by_systemd

    if os.geteuid() == 0 and config.path and is_run_by_systemd(config.path.parent):
        return SEARCH[1].with_name(config.path.name)  # the given path may lead through root's home
    return None


def _load_as_service_user(path: Path, node: str | None) -> "Config":
    """Give up root's rights, because the service could not use the files that root writes."""
    from node.cli.machine.service_user import become_service_user

    become_service_user()
    return load_config(path, os.environ, node)  # reports files that the service cannot read


@click.command(
    cls=Command,
    example="qdns restore today.qdns --zone example.org\nqdns restore /var/backups/quorumdns/today.qdns",
)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@_node_option
@click.option("--cluster", metavar="NAME", help="Name of the cluster in the backup, if it differs.")
@click.option("--zone", metavar="ZONE", help="Restore only this zone into the running cluster.")
@dry_run_option
@accept_loss_option
@reason_option
@client_options
def restore(session: Session, file: Path, node: str | None, cluster: str | None, zone: str | None) -> int:
    """Restore a deleted zone, or a whole cluster.

    With --zone, the zone comes back into the running cluster, with its DNSSEC keys and services. The exit code is 10 if
    anything did not come back as it was.

    Without --zone, the command starts an empty cluster from the backup. First stop all nodes, and run qdns node
    set-aside on each; a node that has data is never overwritten. Run this on one voter. When its log says
    restore.waiting, start the other nodes as usual. Machines that were added with qdns join must join again.

    The node runs until you stop it; then start it as usual. If it is a systemd service, it runs as the service's user.
    To see what a restore would change, use qdns backup diff FILE.

    Afterwards, run qdns zone secondaries, and qdns push diff for each push target. Names that were created after the
    backup stay at a push target until you delete them there.
    """
    if zone is not None:
        from node.cli.commands.backup import restore_zone

        if node is not None:
            raise usage("--node has no effect with --zone", "choose a node with --api URL")
        return restore_zone(session, file, zone, cluster)
    for setting in (
        "dry_run",
        "accept_loss",
        "reason",
        "api",
        "token_file",
        "ca",
        "timeout",
        "output",
        "no_headers",
    ):
        if getattr(session.settings, setting):
            raise usage(f"--{setting.replace('_', '-')} has no effect without --zone")
    require_own_packages()
    _prepare_process()
    config = load_config(session.settings.config, os.environ, node)
    from node.daemon import run as daemon

    descriptor = None
    if path := _find_service_config(config):
        try:
            descriptor = os.open(file, os.O_RDONLY)  # usually only root can read a backup
        except OSError as error:
            raise Failure(f"cannot read {file}: {os_reason(error)}", ExitCode.CONFIG) from None
        config = _load_as_service_user(path, node)
    return daemon.run(config, restore=file, restore_cluster=cluster, restore_descriptor=descriptor)


@click.command(cls=Command, example="qdns dev --with-demo\ndig www.demo.test @127.0.0.1 -p 9000")
@click.option("--with-demo", is_flag=True, help="Add a demo service with three web servers.")
@click.option(
    "--data",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Data directory (in memory).",
)
@click.option("--dns-port", type=click.IntRange(0, 65_535), default=9000, help="DNS port (9000).")
@click.option("--api-port", type=click.IntRange(0, 65_535), default=7380, help="HTTP API port (7380).")
@daemon_options
def dev(session: Session, with_demo: bool, data: Path | None, dns_port: int, api_port: int) -> int:
    """Run a single node without a configuration.

    It listens on loopback only. It prints warnings and failovers; -v shows the whole log.
    """
    if session.settings.config is not None:
        raise usage("qdns dev does not read a configuration", "remove --config, or use qdns run")
    require_own_packages()
    login = read_login(session.environ)
    url = f"http://127.0.0.1:{api_port or 'PORT'}"
    _prepare_process()
    from node.cli import demo
    from node.daemon import run as daemon
    from node.daemon.settings import DevSettings

    def announce(info: daemon.RunInfo) -> None:
        for line in demo.dev_instructions(info.api, info.dns, data, with_demo=with_demo):
            print(f"  {line}".rstrip(), flush=True)
        if login is not None and url not in login.urls:
            write_stderr(
                f"warning: you are logged in to {login.urls[0]}, "
                "so qdns commands need an address while this node runs\n"
                f"To use this node, run: export QDNS_API={quote_word(url)}"
            )

    demo.require_dev_ports(dns_port, api_port)
    if with_demo:
        demo.require_web_ports()
    settings = DevSettings(data, dns_port, api_port, with_demo, is_verbose=session.settings.verbose)
    with mark_dev_running(session.environ, url):
        return daemon.run_dev(settings, ready=announce)


def _prepare_process() -> None:
    """Keep the start of a node short and its memory small; call it before the node is imported."""
    import ctypes

    gc.disable()  # until the node has started: see tune_interpreter()
    # Without fixed limits, glibc keeps freed blocks of up to 32 MiB for each thread, such as those of scrypt.
    with contextlib.suppress(AttributeError):
        for parameter in (_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD):
            ctypes.CDLL(None).mallopt(parameter, _KEPT_BYTES_MAX)
    # These are for a kind of tracebacks, for Windows and for a kind of threads that we do not use.
    import_without("structlog", ("rich", "colorama", "greenlet"))
    import_requests()


def require_own_packages() -> None:
    """Raise ``Failure`` if a package of another program hides one of ours."""
    place = foreign_package()
    if place:
        raise Failure(
            f"{place} hides a package of quorumdns",
            ExitCode.CONFIG,
            hint="install quorumdns in its own virtual environment (venv, pipx or uv tool install) "
            "and remove this path from PYTHONPATH",
        )
