"""Set up and start the node of this machine, for ``qdns init`` and ``qdns join``."""

import contextlib
import ipaddress
import os
import pwd
import re
import socket
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

import click

from node.api_types.node_status import NodeStatus
from node.cli.api_address import SEARCH, SOCKET, unix_url
from node.cli.client import Client
from node.cli.errors import ConfigFailure, ExitCode, Failure, usage
from node.cli.machine import local_cluster
from node.cli.machine.atomic_files import PRIVATE, NewFile, create_folder, remove_files, unwritable, write_new
from node.cli.machine.init_attempt import INIT_ATTEMPT
from node.cli.machine.stored_data import empty_data_dir
from node.cli.machine.systemd import BACKUP_TIMER, SERVICE, is_run_by_systemd, systemctl
from node.cli.options import combine_options
from node.cli.output import Printer, write_stderr
from node.config.errors import ConfigError
from node.config.machine import LocalMachine
from node.config.model import Config
from node.config.nodes import RAFT_PORT
from node.config.parse import Source
from node.config.reader import load_source
from node.util.addresses import (
    API_PORT,
    host_of,
    is_any,
    is_assigned,
    is_host_name,
    is_loopback,
    join,
    parse_node_address,
    port_of,
    source_address,
)
from node.util.field_types import WORD
from node.util.paths import exists, is_dir
from node.util.shell import quote_word
from raft.storage.set_aside import data_names

CONFIG_NAME: Final = "cluster.toml"
ADMIN_TOKEN: Final = "admin-token"  # noqa: S105 - a file name
"""The file with the first token. It is outside ``secrets``, because every node gets that folder."""
HOME: Final = SEARCH[1].parent
DATA_HOME: Final = Path("/var/lib/quorumdns")
BACKUP_HOME: Final = Path("/var/backups/quorumdns")
START_TIMEOUT_S: Final = 120.0
LEADER_TIMEOUT_S: Final = 30.0
"""Seconds within which a running node must hear from the leader."""
CATCH_UP_TIMEOUT_S: Final = 3600.0
POLL_S: Final = 0.1
_SOCKET_PATH_BYTES_MAX = 107
_IPV6_PASSING = 0x01 | 0x20
"""The flags of temporary (RFC 8981) and deprecated addresses in /proc/net/if_inet6."""
_NO_LEADER = (
    "the node has no contact with the leader; "
    "check that the firewalls let the nodes reach each other's Raft port"
)
_PORT = click.IntRange(1, 65535)

machine_options = combine_options(
    click.option("--name", metavar="NAME", help="Name of this node (the short host name)."),
    click.option("--address", metavar="HOST[:PORT]", help="Address for the other nodes (detected; port 7300)."),
    click.option("--bind", metavar="IP", help="Address to listen on: behind NAT, or to keep DNS private."),
    click.option("--dns-port", type=_PORT, metavar="PORT", help="Port for DNS (53, or that of the cluster)."),
    click.option("--api-port", type=_PORT, metavar="PORT", help=f"Port of the API and dashboard ({API_PORT})."),
    click.option("--site", metavar="SITE", help="Site of the node."),
    click.option("--no-start", is_flag=True, help="Write the files, but do not start the node."),
)


@dataclass(frozen=True, slots=True)
class MachineOptions:
    """The values of ``machine_options``."""

    name: str | None = None
    address: str | None = None
    bind: str | None = None
    dns_port: int | None = None
    api_port: int | None = None
    site: str | None = None
    no_start: bool = False


def parse_name(text: str, where: str) -> str:
    """Check the name of a node or cluster; ``where`` is the option. Raises ``Failure``."""
    if not WORD.fullmatch(text):
        raise usage(f"{where}: {text!r} is not a valid name; use up to 63 letters, digits, dots and hyphens")
    return text


def _machine_addresses() -> list[str]:
    """Return the lasting IP addresses of this machine, as far as Linux lists them."""
    addresses = []
    with contextlib.suppress(OSError):
        addresses += re.findall(r"(\S+)\n\s+/32 host LOCAL", Path("/proc/net/fib_trie").read_text())
        for line in Path("/proc/net/if_inet6").read_text().splitlines():
            digits, _, _, _, flags, _ = line.split()
            if not int(flags, 16) & _IPV6_PASSING:
                addresses.append(str(ipaddress.IPv6Address(int(digits, 16))))
    return addresses


def more_dns_addresses(machine: LocalMachine, port: int) -> list[str]:
    """Return the other free addresses at which queries from the Internet may arrive, as ``ip:port``.

    A wildcard would be simpler, but systemd-resolved has port 53 on a loopback address of many machines.
    """
    own = machine.bind or machine.host
    # With a public address, --bind only says where NAT forwards to. With a private one, it is meant as a restriction.
    is_private = not is_host_name(machine.host) and not ipaddress.ip_address(machine.host).is_global
    if is_loopback(own) or (machine.bind and is_private):
        return []

    hosts = [host for host in _machine_addresses() if ipaddress.ip_address(host).is_global]
    hosts += filter(None, [source_address("192.0.2.1")])  # NAT forwards to the address of the default route
    # A family needs no more if the node has a wildcard or a public address in it. Other nodes may have the rest.
    if is_host_name(own) or is_any(own) or ipaddress.ip_address(own).is_global:
        hosts = [host for host in hosts if (":" in host) != (":" in own)]
    free = []
    for host in dict.fromkeys(hosts):
        address = join(host, port)
        is_taken = any(local_cluster.unavailable_addresses(machine.name, [("udp", address), ("tcp", address)]))
        if host != own and not is_loopback(host) and not is_taken:
            free.append(address)
    return free


def private_address_failure(address: str) -> Failure:
    """Return the failure for a detected address that may be behind NAT."""
    return usage(
        f"this machine has the private address {address}, which the other nodes may not reach",
        f"if they can reach it, use --address {address}; behind NAT, use --address PUBLIC-IP --bind {address}",
    )


def check_config(text: str, directory: Path) -> Config:
    """Check a configuration before it is written. Raises ``ConfigFailure``."""
    try:
        return load_source(Source(CONFIG_NAME, text, directory.absolute()), {}, None, needs_node=False)
    except ConfigError as error:
        raise ConfigFailure(error.render()) from None


def own_certificate_files(
    config: Config, raft: tuple[bytes, bytes], api: tuple[bytes, bytes]
) -> dict[Path, NewFile]:
    """Return the files for a node's two pairs of certificate and key, at the paths of its configuration."""
    files = {}
    for table, (certificate, key) in ((config.cluster.tls, raft), (config.api.tls, api)):
        assert table is not None
        files[table.cert] = NewFile(certificate)
        files[table.key.file()] = NewFile(key, PRIVATE)
    return files


def start_advice(config: Config) -> str:
    """Return the command that starts a stopped node in the way in which it was set up."""
    path = config.path and config.path.absolute()
    if path and is_run_by_systemd(path.parent):
        return f"systemctl start {SERVICE}"
    option = "" if path in (None, HOME / CONFIG_NAME) else f" -c {quote_word(path)}"
    if config.cluster.node is not None:  # the file of one machine, from qdns init or qdns join
        return f"qdns cluster up --detach{option}"
    return f"qdns run --node {config.node.name}{option}"


class Installation:
    """The files and the process of the node on this machine."""

    def __init__(self, out: Path | None, environ: Mapping[str, str]) -> None:
        directory = (out or HOME).absolute()
        self.is_system_wide = os.path.realpath(directory) == os.path.realpath(HOME)
        self.directory = HOME if self.is_system_wide else directory
        self.config_path = self.directory / CONFIG_NAME
        self.data_root = DATA_HOME if self.is_system_wide else self.directory / "data"
        self.uses_systemd = is_run_by_systemd(self.directory)
        self._environ = {name: value for name, value in environ.items() if name not in ("CONF", "LOCAL_NODE")}
        if self.is_system_wide and os.geteuid() != 0:
            raise usage(f"only root can set up a node in {HOME}", "use sudo, or another directory: --out DIR")

    @property
    def config_option(self) -> str:
        """The option that other commands need to find this node. It is empty or begins with a space."""
        return "" if self.is_system_wide else f" -c {quote_word(self.config_path)}"

    @property
    def start_command(self) -> str:
        """The command with which the operator starts the node."""
        if self.uses_systemd:
            return f"systemctl enable --now {SERVICE}"
        return f"qdns cluster up --detach{self.config_option}"

    @property
    def start_over_advice(self) -> str:
        """Advice on how to set up another node in place of this one.

        The old files are kept, because their secret is needed to decrypt the old data.
        """
        folder = quote_word(self.directory)
        return (
            f"stop the node, run `qdns node set-aside{self.config_option}`, "
            f"then `mv --backup=numbered -T {folder} {folder}.old`"
        )

    def show_dns_addresses(self, out: Printer) -> None:
        """Print all DNS addresses of the node, because the operator may not expect the public ones."""
        addresses = check_config(self.config_path.read_text(), self.directory).node.dns
        out.line(f"The node listens for DNS on {', '.join(addresses)}; see [dns] listen in {self.config_path}.")

    def show_control(self, out: Printer) -> None:
        """Print where the running node answers, and how it is stopped and started."""
        self.show_dns_addresses(out)
        if self.uses_systemd:
            out.line(f"It runs under systemd: systemctl status {SERVICE}")
            return
        out.line("It runs in the background, and does not start again after a reboot.")
        out.line(f"  stop:  qdns cluster down{self.config_option}")
        out.line(f"  start: {self.start_command}")

    def enable_backups(self, out: Printer, *, is_started: bool) -> None:
        """Enable the hourly backups of a voter if their timer and folder exist, and print the result.

        If the node is not started, this only prints the command, because each backup would fail.
        """
        has_timer = self.uses_systemd and is_dir(BACKUP_HOME) and systemctl("cat", BACKUP_TIMER).returncode == 0
        if not has_timer or check_config(self.config_path.read_text(), self.directory).node.role != "voter":
            return
        command = f"systemctl enable --now {BACKUP_TIMER}"
        if any(BACKUP_HOME.glob("*.qdns")):
            state = systemctl("is-enabled", BACKUP_TIMER).stdout.strip()
            out.line(
                f"The backup timer stays {state}, because {BACKUP_HOME} already has backups. "
                "They may be all that is left of a cluster, and the timer overwrites its files within a week."
            )
            out.line(f"Copy them to another machine, and then make sure that it runs: {command}")
            return
        if not is_started:
            out.line(f"When the node runs, turn on hourly backups: {command}")
        elif systemctl("enable", "--now", BACKUP_TIMER).returncode == 0:
            out.line(f"Hourly backups to {BACKUP_HOME} are turned on.")
        else:
            write_stderr(f"warning: hourly backups could not be turned on; to see why, run: {command}")
        out.line(f"Copy the backups and {HOME} to another machine regularly; a restore needs both.")

    def machine(self, options: MachineOptions, detect_address: Callable[[], str]) -> LocalMachine:
        """Return the node that the options describe. Raises ``Failure``."""
        name = options.name or socket.gethostname().partition(".")[0].lower()
        if not WORD.fullmatch(name) or "." in name:
            raise usage(
                f"{name!r} is not a valid node name", "use --name with up to 63 letters, digits and hyphens"
            )
        try:
            raft = parse_node_address(options.address or join(detect_address(), RAFT_PORT), RAFT_PORT)
        except ValueError as error:
            raise usage(f"--address: {error}") from None
        try:
            bind = None if options.bind is None else str(ipaddress.ip_address(options.bind))
        except ValueError:
            raise usage(f"--bind: {options.bind!r} is not an IP address") from None
        host = host_of(raft)
        if bind is None and not is_host_name(host) and not is_assigned(host):
            own = source_address(host) or "IP"
            raise usage(
                f"{host} is not an address of this machine", f"correct --address; behind NAT, add --bind {own}"
            )
        api_port = options.api_port or API_PORT
        return LocalMachine(name, raft, api_port, bind, options.site or "", self.data_root, self.uses_systemd)

    def require_unused(self, machine: LocalMachine) -> None:
        """Refuse to set up a node over the files or data of another one. Raises ``Failure``."""
        data_dir = self.data_root / machine.name
        if exists(self.config_path):
            raise Failure(
                f"this machine already has a node: {self.config_path} exists",
                ExitCode.CONFLICT,
                hint=f"to keep using it: {self.start_command}; to set up another node here: {self.start_over_advice}",
            )
        if data_names(data_dir):
            hint = f"qdns node set-aside --data {quote_word(data_dir)}"
            raise Failure(f"{data_dir} has the data of an earlier node", ExitCode.CONFLICT, hint=hint)
        if len(bytes(self._socket(machine.name))) > _SOCKET_PATH_BYTES_MAX:
            raise usage(
                f"the path {self._socket(machine.name)} is too long for a Unix socket", "use a shorter --out"
            )

    def require_free_ports(self, machine: LocalMachine, dns_port: int) -> None:
        """Refuse addresses on which the node could not listen. Raises ``Failure``.

        This matters most for the second node: if it got its vote and then ended, the first would have no majority.
        """
        host = machine.bind or machine.host
        if is_host_name(host):
            host = "127.0.0.1" if is_loopback(host) else "0.0.0.0"  # noqa: S104
        ports = (
            ("tcp", port_of(machine.raft)),
            ("tcp", machine.api_port),
            ("udp", dns_port),
            ("tcp", dns_port),
        )
        listens = [(protocol, join(host, port)) for protocol, port in ports]
        if unavailable := list(local_cluster.unavailable_addresses(machine.name, listens)):
            hint = (
                "stop the program that uses the port, "
                "or choose another with --address, --bind, --dns-port or --api-port"
            )
            if host in ("0.0.0.0", "::"):  # noqa: S104
                hint = (
                    "listen on one address with --bind IP:"
                    " a resolver such as systemd-resolved uses port 53 on another address"
                )
            raise Failure(
                "the node cannot listen on these addresses", ExitCode.CONFLICT, facts=unavailable, hint=hint
            )

    def write(self, files: Mapping[Path, NewFile]) -> None:
        """Create the node's files, all or none; the service's user owns them. Raises ``Failure``."""
        try:
            create_folder(self.directory)
            self.data_root.mkdir(0o700, parents=True, exist_ok=True)
            # The folders come first: ``write_new`` then fills them with the rights of their owner.
            for folder in {
                folder for path in files for folder in path.parents if folder.parent == self.directory
            }:
                create_folder(folder)
                self._give_to_service(folder)
        except OSError as error:
            raise unwritable(error) from None
        others = {path: file for path, file in files.items() if path != self.config_path}
        write_new(others, self.directory)
        try:
            for path in others:
                if path.parent == self.directory and path.name not in (ADMIN_TOKEN, INIT_ATTEMPT):  # root's
                    self._give_to_service(path)
            # The configuration comes last: a node that has one can start.
            write_new({self.config_path: files[self.config_path]})
        except Failure, KeyboardInterrupt:
            remove_files(reversed(others), self.directory)
            raise

    def _give_to_service(self, path: Path) -> None:
        if not self.is_system_wide:
            return
        try:
            user = pwd.getpwnam(SERVICE)
        except KeyError:
            return
        os.chown(path, user.pw_uid, user.pw_gid, follow_symlinks=False)

    def start(self) -> None:
        """Start the node unless it runs. Raises ``Failure``."""
        if self.uses_systemd:
            systemctl("reset-failed", SERVICE)
            started = systemctl("enable", "--now", SERVICE)
            if started.returncode != 0:
                raise self._start_failure("the node did not start")
            return
        if self.is_system_wide:
            # The node runs as root now. systemd gives all data to its user later, if this directory has another owner.
            os.chown(self.data_root, 0, 0)
        nodes = self._local_cluster
        with nodes.locked():
            if not nodes.running():
                nodes.start(nodes.members)

    def wait_ready(self, name: str) -> None:
        """Wait until the node has caught up, and votes unless it is a replica. Raises ``Failure``."""
        client = self.client(name)
        deadline_s = time.monotonic() + START_TIMEOUT_S
        reason = "the node did not start"
        has_answered = has_met_leader = False
        while time.monotonic() < deadline_s:
            if not self._is_running():
                raise self._start_failure("the node stopped right after starting")
            with contextlib.suppress(Failure):
                status = client.read(NodeStatus, "/v1/status", scope="local")
                if status.state == "ready" and status.member_role != "learner":
                    return
                if status.leader and not has_met_leader:
                    deadline_s = time.monotonic() + CATCH_UP_TIMEOUT_S
                    reason = "the node did not catch up"
                    has_met_leader = True
                elif not has_answered:
                    deadline_s = time.monotonic() + LEADER_TIMEOUT_S
                    reason = _NO_LEADER
                has_answered = True
            time.sleep(POLL_S)
        raise self._start_failure(reason)

    def remove(self, name: str, files: Collection[Path]) -> None:
        """Stop a node that was just set up, delete its files, and set its data aside."""
        if self.uses_systemd:
            systemctl("disable", "--now", SERVICE)
        elif self.config_path in files:
            self._local_cluster.stop()
        with contextlib.suppress(Failure):  # the next attempt names the data that is left
            empty_data_dir(self.data_root / name, "join-undone")
        # The configuration goes before the files that it needs, in case this command is killed.
        remove_files(reversed(list(files)), self.directory)

    def client(self, name: str) -> Client:
        """Return a client of the node's Unix socket."""
        return Client((unix_url(str(self._socket(name))),), token=None, timeout_s=30.0, environ=self._environ)

    def _socket(self, name: str) -> Path:
        return SOCKET if self.uses_systemd else self.data_root / f"{name}.sock"

    @cached_property
    def _local_cluster(self) -> local_cluster.LocalCluster:
        return local_cluster.load(self.config_path, self._environ, local_cluster.NODE_COMMAND)

    def _is_running(self) -> bool:
        if self.uses_systemd:
            return systemctl("is-active", SERVICE).returncode == 0
        local_cluster.reap()
        return bool(self._local_cluster.running())

    def _start_failure(self, message: str) -> Failure:
        if self.uses_systemd:
            return Failure(message, ExitCode.UNREACHABLE, facts=[f"its log: journalctl -u {SERVICE}"])
        return Failure(
            message, ExitCode.UNREACHABLE, facts=local_cluster.log_facts(self._local_cluster.members)
        )
