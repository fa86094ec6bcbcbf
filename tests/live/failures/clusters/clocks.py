"""Clocks that jump by more than the life of certificates and signatures, and a refused update."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import dns.query
import dns.rcode
import dns.tsig
import dns.update
import requests

from node.certificates.authority import LIFETIME_DAYS
from node.certificates.issuing import create_ca, issue
from raft.identity import NodeIdentity
from tests.live.failures.incident import ADDRESS, Incident, wait_for
from tests.live.failures.scenario import Steps, scenario
from tests.support.netns import Lab
from tests.support.servers import TSIG_SECRET

JUMP_S = 100 * 86_400


def tables(folder: Path) -> str:
    """Create an online CA and the certificates of the nodes, and a TSIG key for updates."""
    ca = create_ca("lab")
    pairs = {
        name: issue(ca, NodeIdentity("lab", name, "voter"), days=LIFETIME_DAYS)
        for name in ("ns1", "ns2", "ns3")
    }
    for name, pair in (pairs | {"ca": ca}).items():
        (folder / f"{name}.pem").write_bytes(pair.certificate)
        (folder / f"{name}.key").touch(0o600)
        (folder / f"{name}.key").write_bytes(pair.key)
    return f"""
[cluster.tls]
ca     = "{folder}/ca.pem"
ca_key = "{folder}/ca.key"
cert   = "{folder}/{{node}}.pem"
key    = "file:{folder}/{{node}}.key"

[[tsig]]
name   = "updates"
secret = "file:{folder}/cluster/tsig-secret"
grant  = ["example.org NSEC3PARAM"]
"""


def _readiness(incident: Incident, node: int) -> str:
    with contextlib.suppress(requests.RequestException):
        response = incident.nodes.api("GET", node, "/readyz?noleader")
        return f"{response.status_code} {response.text}"
    return ""


@contextlib.contextmanager
def _cut_off(incident: Incident, node: int) -> Iterator[None]:
    """Cut a node off until its connections have ended: they would outlast a jump."""

    def is_alone() -> bool:
        with contextlib.suppress(requests.RequestException):
            rows = incident.nodes.api("GET", node, "/v1/status").json()["nodes"]
            return all(row.get("clock_offset_s") is None for row in rows if row["name"] != f"ns{node}")
        return False

    incident.nodes.lab.isolate(node)
    wait_for(is_alone, f"ns{node} has no connections")
    yield
    incident.nodes.lab.rejoin(node)


@scenario("all signatures of a node that is cut off have expired")
def signatures_expire(incident: Incident) -> None:
    """Move all clocks 100 days ahead while ns3 is cut off, so that its signatures expire.

    The certificate expires, too. This runs after ``update_refused``, which signs the zone.
    """
    incident.write("before-suspension")
    with _cut_off(incident, 3):
        assert "[-]signatures" not in _readiness(incident, 3)
        for node in incident.nodes.numbers:
            incident.cluster.move_clock(node, JUMP_S)
        incident.write("during-suspension", 1, 2)
        wait_for(lambda: "[-]signatures not ok" in _readiness(incident, 3), "ns3 is not ready")
        incident.confirm("example.org", by=3)
        wait_for(lambda: _readiness(incident, 1).startswith("200"), "ns1 is ready")
    incident.expect_answer("during-suspension", ADDRESS, 3)
    wait_for(lambda: _readiness(incident, 3).startswith("200"), "ns3 is ready")


@scenario("a clock jumps by months while its node is cut off")
def clock_jumps(incident: Incident) -> None:
    """Follows ``signatures_expire``, so ``JUMP_S`` is the right offset. The second jump is before the CA's start."""
    wrong = incident.nodes.leader()
    others = [node for node in incident.nodes.numbers if node != wrong]
    for label, offset_s in (("ahead", 2 * JUMP_S), ("behind", -JUMP_S)):
        with _cut_off(incident, wrong):
            incident.cluster.move_clock(wrong, offset_s)
            incident.write(label, *others)
        incident.expect_answer(label, ADDRESS, wrong)
    incident.confirm(f"ns{wrong}", by=others[0])
    incident.cluster.move_clock(wrong, JUMP_S)
    incident.write("corrected", wrong, *others)


@scenario("an update has too many NSEC3 iterations")
def update_refused(incident: Incident) -> None:
    def send() -> dns.rcode.Rcode:
        update = dns.update.UpdateMessage("example.org", keyring=dns.tsig.Key("updates", TSIG_SECRET))
        update.add("@", 0, "NSEC3PARAM", "1 0 500 -")
        return dns.query.tcp(update, Lab.address(1), 60).rcode()

    wait_for(lambda: send() == dns.rcode.REFUSED, "the update is refused")  # an election means SERVFAIL
    incident.put(1, "/v1/zones/example.org/dnssec", {"nsec3": True})
    wait_for(lambda: incident.nodes.answer(1, "example.org", "NSEC3PARAM") == {"1 0 0 -"}, "the zone has NSEC3")


STEPS: Steps = [[update_refused], [signatures_expire], [clock_jumps]]
