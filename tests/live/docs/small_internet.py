"""What surrounds a domain that moves: its registry, its old provider, and the resolver of its visitors.

They run on the machines of the guides, without a route out. The nodes check neither reserved names nor the addresses
for documentation, so the domain is shop.zz, and the machines are in a retired range that counts as public.
"""

import json
import re
import shlex
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from tests.live.docs.guide_machines import GuideMachine, GuideNetwork
from tests.live.receivers import read_inbox
from tests.support.wait import wait_until

PROGRAMS = ("named", "dnssec-signzone", "unbound", "dig", "curl", "nft")
PREFIX = "192.88.99"
NS1 = f"{PREFIX}.1"
NS2 = f"{PREFIX}.2"
NS3 = f"{PREFIX}.3"
REGISTRY = f"{PREFIX}.4"
OLD_SERVER = f"{PREFIX}.5"
RESOLVER = f"{PREFIX}.100"

_UNBOUND_CONF = f"""
server:
  interface: {RESOLVER}
  access-control: {PREFIX}.0/24 allow
  chroot: ""
  username: ""
  do-ip6: no
  use-syslog: no
  val-log-level: 2
  trust-anchor-file: /etc/unbound/anchor
  local-zone: . static
  local-zone: zz transparent
stub-zone:
  name: zz
  stub-addr: {REGISTRY}
remote-control:
  control-enable: yes
  control-interface: /run/unbound.ctl
"""


def _write_file(machine: GuideMachine, path: str, *lines: str) -> None:
    machine.prepare(f"printf '%s\\n' {shlex.join(lines)} >{path}")


class BindPrimary:
    """BIND with one zone, which anybody may transfer."""

    def __init__(self, machine: GuideMachine, zone: str) -> None:
        self._machine = machine
        self._zone = zone
        self._serial = 0
        self._is_signed = False
        machine.prepare("sh $SOURCE/tests/live/docs/start_bind.sh")

    def create_key(self) -> str:
        """Sign all later versions of the zone with a new key, and return its DS record."""
        self._is_signed = True
        return self._machine.prepare(f"dnssec-dsfromkey $(dnssec-keygen -q -a 13 -f KSK {self._zone})").strip()

    def hand_out_key(self) -> None:
        """Copy the private key to $SHARED, which all machines see."""
        self._machine.prepare("cp K*.private $SHARED")

    def publish(self, *records: str) -> None:
        """Replace the records, and wait until BIND serves them. $SHARED gets an export without signatures."""
        self._serial += 1
        soa = f"@ SOA ns.provider.zz. host {self._serial} 3600 600 604800 60"
        export = f"$SHARED/{self._zone}.zone"
        _write_file(self._machine, export, f"$ORIGIN {self._zone}.", "$TTL 3600", soa, *records)

        # Each version has its own file, so that the reload does not depend on the time of a file.
        served = f"/var/lib/bind/{self._serial}.zone"
        if self._is_signed:
            self._machine.prepare(f"dnssec-signzone -S -z -o {self._zone} -f {served} {export}")
        else:
            self._machine.prepare(f"cp {export} {served}")
        options = f'type primary; file "{served}"; notify no; allow-transfer {{ any; }};'
        _write_file(self._machine, "/etc/bind/named.conf.local", f"zone {self._zone} {{ {options} }};")
        self._machine.prepare(f"chown bind {served}; rndc reload")
        wait_until(lambda: f" {self._serial} 3600 " in self._ask_soa(), f"BIND serves the new {self._zone}")

    def stop(self) -> None:
        self._machine.prepare("rndc halt")
        wait_until(lambda: "connection refused" in self._ask_soa(), "BIND has stopped")

    def _ask_soa(self) -> str:
        _, output = self._machine.run(f"dig +short +tcp {self._zone} SOA @127.0.0.1", [])
        return output


class ResolverAnswer(NamedTuple):
    state: str
    """``secure``, ``insecure``, or an rcode other than NOERROR."""
    addresses: set[str]


class VisitorResolver:
    """An Unbound that validates. All records outlast a test in its cache, until ``expire_cache``."""

    def __init__(self, machine: GuideMachine, anchor: str) -> None:
        self._machine = machine
        _write_file(machine, "/etc/unbound/anchor", anchor)
        _write_file(machine, "/etc/unbound/unbound.conf", _UNBOUND_CONF)
        machine.prepare("unbound -d >$SHARED/unbound.log 2>&1 &")
        wait_until(lambda: machine.run("unbound-control status", [])[0] == 0, "Unbound runs")

    def expire_cache(self) -> None:
        """Stand in for the two days that the guides wait."""
        self._machine.prepare("unbound-control flush_zone zz; unbound-control flush_infra all")

    def look_up(self, name: str) -> ResolverAnswer:
        output = self._machine.prepare(f"dig +noall +comments +answer +timeout=30 {name} A @{RESOLVER}")
        (rcode,) = re.findall(r"status: (\w+)", output)
        if rcode != "NOERROR":
            return ResolverAnswer(rcode, set())
        state = "secure" if " ad;" in output else "insecure"
        return ResolverAnswer(state, set(re.findall(r"\sIN\s+A\s+(\S+)", output)))


class BindResolver:
    """A resolver whose cache is never emptied. Unlike Unbound, BIND does not look for glue when a name is missing."""

    def __init__(self, machine: GuideMachine) -> None:
        self._machine = machine
        machine.prepare("sh $SOURCE/tests/live/docs/start_bind.sh")
        stub = f"zone zz {{ type static-stub; server-addresses {{ {REGISTRY}; }}; }};"
        _write_file(machine, "/etc/bind/named.conf.local", stub)
        machine.prepare(
            "sed -i 's/recursion no;/qname-minimization off;/' /etc/bind/named.conf; rndc reconfig; rndc flush"
        )

    def look_up(self, name: str) -> set[str]:
        return set(self._machine.prepare(f"dig +short +timeout=30 {name} A @127.0.0.1").split())


class NodeFindings(NamedTuple):
    delegation: str
    ds: str
    problems: list[str]
    """The warnings and the critical problems in its status."""


class SmallInternet:
    """``stack`` stops all machines. The operator types on ``ns1``, in the folder with the provider's export."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.network = GuideNetwork(folder, stack, PREFIX)
        self._inbox = folder / "alerts"
        self._registry = BindPrimary(self.network["ns4"], "zz")
        self._token = ""
        self.provider = BindPrimary(self.network["ns5"], "shop.zz")
        self.resolver = VisitorResolver(self.network["laptop"], self._registry.create_key())
        self.nodes: list[str] = []
        self.ns1 = self.network["ns1"]
        self.ns1.run("cd $SHARED", [])

    def tell_registrar(self, *records: str) -> None:
        """Replace the NS, glue and DS records of the domain in its parent zone."""
        self._registry.publish("@ NS nic", f"nic A {REGISTRY}", f"ns.provider A {OLD_SERVER}", *records)

    def start_cluster(self, size: int) -> None:
        """Start up to three nodes as the tutorial does, and give them a webhook."""
        output = self._start_node(f"qdns init --address {NS1}")
        for join in re.findall(r"qdns join \S+ \S+", output)[: size - 1]:
            self._start_node(join)
        self.ns1.prepare("qdns notify create ops webhook --url http://127.0.0.1:8080/")
        self._token = self.ns1.prepare("qdns token create observer --scope read 2>/dev/null").strip()

    def _start_node(self, command: str) -> str:
        number = len(self.nodes) + 1
        self.nodes.append(f"{PREFIX}.{number}")
        machine = self.network[f"ns{number}"]
        _write_file(machine, "/etc/resolv.conf", f"nameserver {RESOLVER}")
        machine.prepare(f"python $SOURCE/tests/live/docs/guide_receiver.py {self._inbox}")
        return machine.prepare(command)

    def break_web_server(self, address: str) -> None:
        self.network["web"].prepare(f"touch {address}.down")

    def ask_node(self, node: str, name: str) -> set[str]:
        """Return the addresses that a node gives for a name."""
        return set(self.ns1.prepare(f"dig +short +timeout=30 {name} A @{node}").split())

    def check_delegation(self, node: str) -> NodeFindings:
        """Make a node check the delegation now, as ``qdns doctor`` does, and return the result."""
        self._get(node, "zones?recheck=true")
        wait_until(lambda: not self._read_zone(node)["is_rechecking"], f"{node} has checked the delegation")
        delegation = self._read_zone(node)["delegation"]
        problems = self._get(node, "status")["problems"]
        texts = [problem["text"] for problem in problems if problem["severity"] != "note"]
        return NodeFindings(delegation["state"], delegation["ds"], texts)

    def read_alerts(self) -> set[str]:
        return set(self.list_alerts())

    def list_alerts(self) -> list[str]:
        """Return the event and the subject of all that the webhook has received, except the good news of a DS."""
        alerts = [alert for alert in read_inbox(self._inbox) if alert["event"] != "dnssec.ds_seen"]
        return [f"{alert['event']} {alert['subject']}" for alert in alerts]

    def _read_zone(self, node: str) -> Any:
        return next(row for row in self._get(node, "zones")["items"] if row["zone"] == "shop.zz")

    def _get(self, node: str, path: str) -> Any:
        """Use curl, because starting ``qdns`` for each node at each step would take most of the time."""
        header = f"Authorization: Bearer {self._token}"
        return json.loads(self.ns1.prepare(f"curl -fsSk -H '{header}' 'https://{node}:7380/v1/{path}'"))
