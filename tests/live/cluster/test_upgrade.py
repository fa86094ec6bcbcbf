"""Upgrade three nodes one by one and roll them back, as docs/guides/upgrade.md says.

Clients query and write meanwhile.
"""

import contextlib
import math
import os
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any

import dns.dnssec
import dns.exception
import dns.message
import dns.name
import dns.query
import dns.rrset
import dns.zone
import pytest
import requests

from node.cluster.replay_guard import read_checkpoint
from node.dns.worker.expiry import MAIN_SILENT_S
from node.util.behind import BEHIND_S
from raft.formats import FORMAT
from scripts.build_native import is_supported
from tests.live.cluster import versions
from tests.live.cluster.versions import FIXED_TTL, NEXT_FORMAT, NEXT_VERSION, RULE_TEXT
from tests.live.disks import SmallDisks
from tests.live.dnssec import validators
from tests.live.failures.incident import Incident
from tests.live.failures.scenario import VERSIONS_DISAGREE, common_tables
from tests.live.failures.table import read_failures
from tests.live.loaded_cluster import LoadedCluster
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_PORT, API_TOKEN, ENDPOINT, Nodes, encryption_table, three_nodes
from tests.support.repository import ROOT
from tests.support.wait import wait_until
from tests.support.write_log import ZONE, WriteLog, check
from tests.support.writers import Writers, threads

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(bool(validators.missing()), reason=f"not installed: {validators.missing()}"),
]

WRITE_PAUSE_S = 1.0
"""Each restart replays all writes. With more of them, a busy machine would fall further and further behind."""
QUERY_PAUSE_S = 0.1
QUERY_TIMEOUT_S = 10.0
"""Far longer than an answer takes. No query is sent again."""
REPLAY_S = 240.0
"""Limit for a start, which replays the journal up to three times."""
EXIT_REFUSED = 3
SNAPSHOT_EVERY = 100
EXIT_UNCONFIRMED = 13
PATIENCE_S = 300.0
PROBED = f"probed.{ZONE}"
BEATING = f"beating.{ZONE}"
FALLBACK = "192.0.2.9"
WEB_PORT = 8081


class SignedQueries:
    """UDP queries that must all get an answer with a valid signature, also from a node that is being replaced.

    Only a node that takes so long to restart that it is behind may give none.
    """

    def __init__(self, nodes: Nodes, stopped_at_s: dict[int, float]) -> None:
        self._nodes = nodes
        self._stopped_at_s = stopped_at_s
        self._keys = {dns.name.from_text(ZONE): self._ask(1, "DNSKEY")[0]}
        self.answered = Counter[int]()
        self.failures: list[str] = []

    def _ask(self, number: int, type_: str) -> list[dns.rrset.RRset]:
        query = dns.message.make_query(ZONE, type_, want_dnssec=True)
        return dns.query.udp(query, self._nodes.lab.address(number), QUERY_TIMEOUT_S).answer

    def run(self, number: int, stopped: threading.Event) -> None:
        """Ask one node for the SOA record, which every write changes and signs again."""
        while not stopped.wait(QUERY_PAUSE_S):
            stopped_at_s = self._stopped_at_s.get(number, math.inf)
            try:
                answer = self._ask(number, "SOA")
                if not answer and time.monotonic() - stopped_at_s > BEHIND_S - MAIN_SILENT_S:
                    continue
                soa, signatures = answer
                dns.dnssec.validate(soa, signatures, self._keys)
            except (OSError, ValueError, dns.exception.DNSException) as error:
                self.failures.append(f"ns{number} at {time.strftime('%T')}: {error!r}")
            else:
                self.answered[number] += 1


class UpgradableCluster:
    """Three nodes whose versions can be changed."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.stopped_at_s: dict[int, float] = {}
        """When the restart of a node began, until it answers again."""
        self.writes = WriteLog()
        self.repaired: set[int] = set()

    def qdns(self, code: Path, *words: str, exit_code: int = 0, number: int = 1) -> str:
        """Run the command of a version on the machine of a node; return its output."""
        done = self.run(code, *words, number=number)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def run(self, code: Path, *words: str, number: int) -> subprocess.CompletedProcess[str]:
        api = f"http://{self.nodes.lab.address(number)}:{API_PORT}"
        return subprocess.run(
            self.nodes.lab.command(number, sys.executable, "-m", "node", *words),
            check=False,
            capture_output=True,
            text=True,
            cwd=self.nodes.folder,
            env=os.environ
            | {"PYTHONPATH": str(code), "QDNS_API": api, "QDNS_TOKEN": API_TOKEN, "LOCAL_NODE": f"ns{number}"},
            timeout=REPLAY_S,
        )

    def pass_check(self, number: int, code: Path) -> None:
        """Run the upgrade check; again if a slow node has not noted its latest changes in time."""
        words = ("upgrade", "check", "-c", str(self.nodes.folder / "cluster.toml"))

        def has_passed() -> bool:
            done = self.run(code, *words, number=number)
            if done.returncode == EXIT_UNCONFIRMED and "has left no result" in done.stderr:
                return False
            assert done.returncode == 0, done.stderr
            assert "it agrees with version" in done.stdout, done.stderr
            return True

        wait_until(has_passed, f"ns{number} passes the check", PATIENCE_S)

    def finish_upgrade(self, code: Path) -> str:
        """Return the output of the command; run it again if an election or a slow node makes it advise waiting."""
        output = ""

        def is_finished() -> bool:
            nonlocal output
            done = self.run(code, "upgrade", "finish", "--yes", number=1)
            output = done.stdout + done.stderr
            assert done.returncode == 0 or "do not finish the upgrade yet" in output, output
            return done.returncode == 0

        wait_until(is_finished, "the upgrade is finished")
        return output

    def next_node(self, step: str) -> int:
        """Wait until the cluster says that a node may be restarted; return its number."""
        status: dict[str, str] = {}

        def is_safe() -> bool:
            status.update(self.nodes.api("GET", 1, "/v1/upgrade").json())
            return status["step"] == step and "safe to restart" in status["text"]

        wait_until(is_safe, f"the next step is {step}", every_s=0.2)
        return int(status["next_node"].removeprefix("ns"))

    def replace(self, number: int, code: Path) -> None:
        """Let a node run another version, and wait until all of its processes do and it takes writes."""
        self.restart(number, code)
        self.wait_for_code(number, code)
        self._wait_for_answers(number)
        self.writes.wait_acknowledged(1, *self.nodes.numbers)

    def restart(self, number: int, code: Path) -> None:
        """Restart a node with a version, and wait until it is ready."""
        self._stop_for_restart(number)
        self.nodes.start(number, code=code)
        self.nodes.wait_ready(number, timeout_s=REPLAY_S)

    def _stop_for_restart(self, number: int) -> None:
        self.stopped_at_s[number] = time.monotonic()
        self.nodes.signal(number, signal.SIGUSR1)  # as "systemctl restart" does
        assert self.nodes.wait_ended(number) == 0

    def _wait_for_answers(self, number: int) -> None:
        wait_until(partial(self.nodes.answer, number, ZONE, "SOA"), f"ns{number} answers")
        del self.stopped_at_s[number]

    def wait_for_code(self, number: int, code: Path) -> None:
        """Wait until the workers of a node have only the Python code and the compiled reader of this folder.

        The main process starts them from the folder of its own modules, so this also holds for it.
        """
        expected = {str(code), *([str(code / "node/dns/worker/libnative.so")] if is_supported() else [])}
        wait_until(lambda: self._code_of_workers(number) == expected, f"ns{number} runs {code}", every_s=0.1)

    def _code_of_workers(self, number: int) -> set[str]:
        words = ["ip", "netns", "pids", self.nodes.lab.namespace(number)]
        paths = set()
        for pid in subprocess.run(words, check=True, capture_output=True, text=True).stdout.split():
            with contextlib.suppress(OSError):  # the process has ended
                arguments = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
                if "-c" in arguments and "import main" in arguments[arguments.index("-c") + 1]:
                    paths.add(arguments[arguments.index("-c") + 2])
                mapped = Path(f"/proc/{pid}/maps").read_text().split()
                paths |= {path for path in mapped if path.endswith("/libnative.so")}
        return paths

    def refuse(self, number: int, code: Path, *command: str) -> str:
        """Run a command of a version that must refuse the data of a node; return its message."""
        config = str(self.nodes.folder / "cluster.toml")
        output = self.qdns(code, *command, "-c", config, number=number, exit_code=EXIT_REFUSED)
        assert "Traceback" not in output
        return output

    def refuse_both_ways(self, number: int, code: Path, message: str, *, running: Path) -> None:
        """Check that both the upgrade check and a start refuse a version. The node then runs as before."""
        pid = self.nodes.pid(number)
        assert message in self.refuse(number, code, "upgrade", "check")
        self.writes.wait_acknowledged(1, number)
        assert self.nodes.pid(number) == pid

        self._stop_for_restart(number)
        files = self._read_files(number)
        assert message in self.refuse(number, code, "run")
        assert self._read_files(number) == files
        self.nodes.start(number, code=running)
        self.nodes.wait_ready(number, timeout_s=REPLAY_S)
        self.writes.wait_acknowledged(1, number)
        self._wait_for_answers(number)

    def _read_files(self, number: int) -> dict[str, bytes]:
        paths = (self.nodes.folder / "data" / f"ns{number}").iterdir()
        return {path.name: path.read_bytes() for path in paths if path.is_file()}

    def applied_index(self, number: int) -> int:
        return self.nodes.api("GET", number, "/v1/status?scope=local", timeout_s=60).json()["applied_index"]

    def snapshot_index(self, number: int) -> int:
        indexes = re.findall(r"snapshot\.written.*?\bindex\W+(\d+)", self.nodes.log(number))
        return max(map(int, indexes), default=0)

    def put_short_ttl(self, number: int, name: str) -> requests.Response:
        """Write a record that the changed rule refuses, and that the fix stores with another TTL."""
        path = f"/v1/zones/{ZONE}/rrsets/{name}.{ZONE}./A"
        return self.nodes.api("PUT", number, path, json={"ttl": 5, "rdatas": ["192.0.2.5"]}, timeout_s=30)

    def write_short_ttl(self, number: int, name: str) -> None:
        """Write such a record, again if an election is in the way."""

        def is_written() -> bool:
            response = self.put_short_ttl(number, name)
            assert response.ok or response.status_code >= 500, response.text
            return response.ok

        wait_until(is_written, f"{name} is written", every_s=0.2)

    def wait_for_record(self, name: str) -> None:
        wait_until(
            lambda: self.nodes.everywhere({"192.0.2.5"}, name=f"{name}.{ZONE}"), f"all nodes have {name}"
        )

    def check_zones(self) -> None:
        """Check all signatures of each node's zone, and that it has every acknowledged write."""
        for number in self.nodes.numbers:
            zone = dns.zone.from_xfr(dns.query.xfr(self.nodes.lab.address(number), ZONE, lifetime=60))
            assert self.writes.acknowledged <= {str(name) for name in zone.nodes}
            file = self.nodes.folder / f"ns{number}.zone"
            validators.write_zone(file, zone)
            assert validators.zone_problems(file, ZONE) == []


@contextlib.contextmanager
def cluster_under_load(folder: Path, code: Path) -> Iterator[UpgradableCluster]:
    """Start a cluster of one version. After the block, no query may be lost, and all nodes must have all writes."""
    transfers = 'allow_transfer = ["10.99.0.0/16"]'
    with three_nodes(folder, dns=transfers, more=common_tables(folder), code=code) as nodes:
        cluster = UpgradableCluster(nodes)
        cluster.qdns(code, "dnssec", "sign", ZONE, "--yes")
        for number in nodes.numbers:
            wait_until(partial(nodes.answer, number, ZONE, "DNSKEY"), f"ns{number} has the signed zone")
            cluster.wait_for_code(number, code)
        queries = SignedQueries(nodes, cluster.stopped_at_s)
        clients = [partial(queries.run, number) for number in nodes.numbers]
        with Writers(nodes, cluster.writes, len(nodes.numbers), WRITE_PAUSE_S), threads(*clients):
            cluster.writes.wait_acknowledged(1, *nodes.numbers)
            yield cluster
        print(f"{queries.answered.total()} queries answered, {cluster.writes}")
        assert queries.failures == []
        assert set(nodes.numbers) == set(queries.answered)
        check(nodes, cluster.writes)
        cluster.check_zones()
        for number in set(nodes.numbers) - cluster.repaired:  # a repair would have hidden a difference
            assert (
                nodes.api("GET", number, "/v1/status?scope=local").json()["consistency"]["repaired_s"] is None
            )


def read_section(title: str) -> str:
    """Return a section of the guide to upgrades."""
    page = (ROOT / "docs/guides/upgrade.md").read_text()
    return page.split(f"\n## {title}\n")[1].split("\n## ")[0]


def wait_for(condition: Callable[[], object], what: str) -> None:
    wait_until(condition, what, PATIENCE_S, every_s=0.5)


def make_old_and_new(folder: Path) -> tuple[Path, Path]:
    """Return the last release and the working tree. Without the git history, the tree stands in for the release."""
    if tag := versions.find_last_release():
        return versions.extract_release(tag, folder / "release"), ROOT
    return ROOT, versions.make_patch_version(folder / "patch")


def test_upgrade_from_the_last_release_and_back(tmp_path: Path) -> None:
    old, new = make_old_and_new(tmp_path)
    with cluster_under_load(tmp_path, old) as cluster:
        leader = cluster.nodes.leader()
        first, second = (number for number in cluster.nodes.numbers if number != leader)
        cluster.qdns(old, "backup", "create", "before-upgrade.qdns")
        cluster.pass_check(first, new)
        cluster.replace(first, new)
        cluster.replace(second, new)
        cluster.replace(leader, new)
        cluster.qdns(new, "backup", "verify", "before-upgrade.qdns")

        # This time the leader goes first.
        leader = cluster.nodes.leader()
        cluster.replace(leader, old)
        for number in cluster.nodes.numbers:
            if number != leader:
                cluster.replace(number, old)


def test_data_and_rules_of_the_last_release_are_kept(tmp_path: Path) -> None:
    """Load its snapshots, lose a node while the versions are mixed, finish the upgrade, and restore its backup."""
    old, new = make_old_and_new(tmp_path)
    raft = f"snapshot_every = {SNAPSHOT_EVERY}"
    with three_nodes(tmp_path, raft, more=encryption_table(tmp_path), code=old) as nodes, web_server_for_ns3():
        cluster = UpgradableCluster(nodes)
        old_format = nodes.running_status(1)["format"]
        cluster.qdns(old, "dnssec", "sign", ZONE, "--yes")
        for name, url in ((PROBED, f"http://{{}}:{WEB_PORT}/"), (BEATING, "push://15s")):
            options = ("--check", url, "--rule", "all", "--fallback", FALLBACK)
            assert "created" in cluster.run(old, "service", "create", name, ENDPOINT, *options, number=1).stdout
        with Writers(nodes, cluster.writes, 1, 0.02):
            wait_for(lambda: all(map(cluster.snapshot_index, nodes.numbers)), "all nodes have a snapshot")
        cluster.qdns(old, "backup", "create", "old.qdns")
        keys = nodes.answer(1, ZONE, "DNSKEY")
        assert keys

        cluster.restart(1, new)
        lose_the_only_up_votes(nodes)
        wait_for(lambda: have_same_state(nodes, 1, 2), "the versions agree")
        published = ENDPOINT if old_format == 1 else FALLBACK
        wait_for(lambda: nodes.everywhere({published}, 1, 2, name=PROBED), "both versions follow the old rule")

        nodes.start(3, code=new)
        nodes.wait_ready(3, timeout_s=REPLAY_S)
        cluster.restart(2, new)
        wait_for(lambda: have_same_state(nodes, 1, 2, 3), "the upgraded nodes agree")
        wait_for(lambda: nodes.api("GET", 1, "/v1/upgrade").json()["step"] != "wait", "all are upgraded")
        assert f"has format {FORMAT}" in cluster.finish_upgrade(new)
        check(nodes, cluster.writes)
        lose_the_only_up_votes(nodes)
        wait_for(lambda: nodes.everywhere({FALLBACK}, 1, 2, name=PROBED), "the remaining votes decide")
        wait_for(lambda: nodes.everywhere({FALLBACK}, 1, 2, name=BEATING), "the last heartbeat has expired")
        assert not any("repair.finished" in nodes.log(number) for number in nodes.numbers)

        restore_backup(cluster, new, "old.qdns")
        assert nodes.running_status(1)["format"] == FORMAT
        check(nodes, cluster.writes)
        wait_for(lambda: nodes.answer(2, ZONE, "DNSKEY") == keys, "the zone has its keys")


@contextlib.contextmanager
def web_server_for_ns3() -> Iterator[None]:
    """Run a web server that refuses the probes of the other nodes."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200 if self.client_address[0] == Lab.address(3) else 500)
            self.end_headers()

    with ThreadingTCPServer((ENDPOINT, WEB_PORT), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def lose_the_only_up_votes(nodes: Nodes) -> None:
    """Wait until ns3 votes up and the others down on both services. Kill ns3, and wait until its votes are cleared."""

    def send_heartbeat(number: int) -> None:
        path = f"/v1/services/{BEATING}/endpoints/{ENDPOINT}/heartbeat"
        nodes.api("POST", number, path, timeout_s=60)

    def read_votes(name: str) -> dict[str, bool]:
        (endpoint,) = nodes.api("GET", 1, f"/v1/services/{name}", timeout_s=60).json()["endpoints"]
        return {vote["node"]: vote["up"] for vote in endpoint["votes"]}

    def is_split() -> bool:
        # ns1 and ns2 vote down when their own heartbeat has expired, and until the next one reaches ns3.
        votes = read_votes(BEATING)
        if len(votes) < len(nodes.numbers) or not votes["ns3"]:
            for number in nodes.numbers:
                send_heartbeat(number)
        elif all(votes.values()):
            send_heartbeat(3)
        return all(read_votes(name) == {"ns1": False, "ns2": False, "ns3": True} for name in (PROBED, BEATING))

    wait_for(is_split, "only ns3 votes up")
    nodes.kill(3)
    wait_for(lambda: "ns3" not in read_votes(PROBED), "the votes of ns3 are cleared")


def have_same_state(nodes: Nodes, *numbers: int) -> bool:
    return len({nodes.running_status(number)["state_digest"] for number in numbers}) == 1


def restore_backup(cluster: UpgradableCluster, code: Path, file: str) -> None:
    """Replace the data of all nodes, as docs/guides/backup.md says."""
    nodes = cluster.nodes
    nodes.stop()
    for number in nodes.numbers:
        cluster.qdns(code, "node", "set-aside", "-c", str(nodes.folder / "cluster.toml"), number=number)
    nodes.start(1, code=code, command=("restore", file))
    wait_for(lambda: "restore.waiting" in nodes.log(1), "ns1 has read the backup")
    nodes.start(2, 3, code=code)
    wait_for(lambda: "restore.finished" in nodes.log(1), "the backup is restored")
    nodes.wait_ready()


def test_new_command_and_rule_wait_for_the_end_of_the_upgrade(tmp_path: Path) -> None:
    new = versions.make_next_version(tmp_path / "next")
    with cluster_under_load(tmp_path, ROOT) as cluster:
        nodes = cluster.nodes

        def check_old_rules(number: int, name: str) -> None:
            cluster.write_short_ttl(number, name)
            assert "finish the upgrade first" in nodes.api("POST", number, "/v1/greet").text

        cluster.write_short_ttl(1, "before")
        first = cluster.next_node("none")
        cluster.replace(first, new)
        assert nodes.api("GET", first, "/v1/status?scope=local").json()["version"] == NEXT_VERSION
        check_old_rules(first, "mixed")
        assert "cannot be finished" in cluster.qdns(new, "upgrade", "finish", "--yes", exit_code=7)
        cluster.replace(cluster.next_node("upgrade"), new)
        cluster.replace(cluster.next_node("upgrade"), new)
        check_old_rules(nodes.leader(), "upgraded")

        # The old version reads what a cluster of new nodes has written.
        cluster.replace(first, ROOT)
        assert cluster.next_node("upgrade") == first
        cluster.replace(first, new)

        wait_until(lambda: nodes.api("GET", 1, "/v1/upgrade").json()["step"] == "finish", "all are upgraded")
        assert f"has format {NEXT_FORMAT}" in cluster.finish_upgrade(new)
        assert RULE_TEXT in cluster.put_short_ttl(1, "after").text
        nodes.api("POST", 1, "/v1/greet").raise_for_status()
        for number in nodes.numbers:
            wait_until(partial(nodes.answer, number, f"greeting.{ZONE}", "TXT"), f"ns{number} has the greeting")

        too_new = f"reads formats up to {FORMAT}: "
        cluster.refuse_both_ways(first, ROOT, too_new, running=new)
        for name in ("before", "mixed", "upgraded"):
            cluster.wait_for_record(name)
        assert nodes.answer(first, f"after.{ZONE}") == set()


def test_careless_and_skipped_versions_lose_no_write(tmp_path: Path) -> None:
    careless = versions.make_careless_version(tmp_path / "careless")
    after_next = versions.make_version_after_next(tmp_path / "after-next")
    with cluster_under_load(tmp_path, ROOT) as cluster:
        cluster.write_short_ttl(1, "confirmed")
        cluster.wait_for_record("confirmed")
        # ns2 and ns3 get this setting with their next start.
        path = cluster.nodes.folder / "cluster.toml"
        path.write_text(path.read_text().replace("[raft]\n", f"[raft]\nsnapshot_every = {SNAPSHOT_EVERY}\n"))
        cluster.refuse_both_ways(3, careless, "so confirmed changes could be lost", running=ROOT)
        skipped = f"first run a version with formats {FORMAT} and {NEXT_FORMAT}, and `qdns upgrade finish`"
        cluster.refuse_both_ways(2, after_next, skipped, running=ROOT)
        cluster.wait_for_record("confirmed")
        follow_versions_that_disagree(cluster, careless)


def follow_versions_that_disagree(cluster: UpgradableCluster, careless: Path) -> None:
    """Upgrade a majority behind a snapshot, and go back with the commands of the page."""
    nodes = cluster.nodes
    section = read_section("Versions that disagree")
    for number in (1, 2):
        api = f"http://{nodes.lab.address(number)}:{API_PORT}"
        section = section.replace(f"https://ns{number}.example.net:7380", api)
    *backups, repair, diff_old, diff_new = map(shlex.split, re.findall(r"^ +qdns (.*)", section, re.MULTILINE))
    assert repair[:2] == ["node", "repair"]
    config = ("-c", str(nodes.folder / "cluster.toml"))
    incident = Incident(LoadedCluster(nodes, SmallDisks([], 0), None), read_failures()[VERSIONS_DISAGREE])

    def write_until_snapshots() -> None:
        """Return when the snapshots of ns2 and ns3 have all that ns1 has now."""
        index = cluster.applied_index(1)
        with Writers(nodes, cluster.writes, 1, 0.02):
            wait_for(
                lambda: min(cluster.snapshot_index(2), cluster.snapshot_index(3)) >= index, "new snapshots"
            )

    def problems() -> str:
        return nodes.api("GET", 1, "/v1/status", timeout_s=60).text

    write_until_snapshots()
    checked = cluster.qdns(careless, "upgrade", "check", *config, number=2, exit_code=EXIT_UNCONFIRMED)
    assert "cannot tell" in checked
    for number in (2, 3):
        cluster.replace(number, careless)
    cluster.write_short_ttl(1, "disputed")
    write_until_snapshots()
    wait_for(lambda: "versions_disagree" in problems(), "the versions disagree")
    assert [nodes.answer(number, f"disputed.{ZONE}") for number in (1, 2)] == [{"192.0.2.5"}, set()]

    for words in backups:
        cluster.qdns(ROOT, *words)
    incident.confirm("ns1", by=1)
    assert incident.unconfirmed == []
    for number in (2, 3):
        cluster.qdns(careless, *repair, *config, number=number)
        cluster.qdns(ROOT, "upgrade", "check", *config, number=number)
        cluster.replace(number, ROOT)
        wait_for(lambda n=number: "repair.finished" in nodes.log(n), f"ns{number} is repaired")
        assert list((nodes.folder / "data" / f"ns{number}").glob("set-aside/*-repair/snapshot"))
    wait_for(lambda: "versions_disagree" not in problems(), "the versions agree")
    cluster.wait_for_record("disputed")
    # The other clients have written since the backups.
    assert "disputed" not in cluster.qdns(ROOT, *diff_old, "--lines", "9999", exit_code=12)
    assert "disputed" in cluster.qdns(ROOT, *diff_new, "--lines", "9999", exit_code=12)
    cluster.repaired = {2, 3}


def test_steps_for_a_patch_release_that_corrects_a_rule(tmp_path: Path) -> None:
    """Both procedures of the page share one cluster, which has no other clients."""
    fixed = versions.make_version_with_fix(tmp_path / "fixed")
    section = read_section("Patch releases that correct a rule")
    with three_nodes(tmp_path) as nodes:
        cluster = UpgradableCluster(nodes)
        follow_check_that_refuses(cluster, fixed, section)
        follow_repair_from_upgraded_node(cluster, fixed, section)


def read_ttls(nodes: Nodes, name: str) -> list[int | None]:
    """Return the TTL with which each node answers; None for a node without the record."""
    query = dns.message.make_query(f"{name}.{ZONE}", "A")
    answers = [dns.query.udp(query, nodes.lab.address(number), 60).answer for number in nodes.numbers]
    return [answer[0].ttl if answer else None for answer in answers]


def follow_check_that_refuses(cluster: UpgradableCluster, fixed: Path, section: str) -> None:
    """Upgrade ns1, whose journal has an entry that the fix applies differently."""
    nodes = cluster.nodes
    config = cluster.nodes.folder / "cluster.toml"
    cluster.write_short_ttl(1, "before")
    cluster.wait_for_record("before")
    affected_index = cluster.applied_index(1)

    def has_noted_result() -> bool:
        checkpoint = read_checkpoint(nodes.folder / "data/ns1")
        return checkpoint is not None and checkpoint.index >= affected_index

    wait_for(has_noted_result, "ns1 has noted the result of the old version")
    assert "differently" in cluster.refuse(1, fixed, "upgrade", "check")

    (setting,) = re.findall(r"^ +(snapshot_every = .*)", section, re.MULTILINE)
    usual_config = config.read_text()
    config.write_text(usual_config.replace("[raft]\n", f"[raft]\n{setting}\n"))
    cluster.restart(1, ROOT)
    with Writers(nodes, cluster.writes, 1):
        wait_until(lambda: cluster.snapshot_index(1) >= affected_index, "ns1 has a snapshot", PATIENCE_S)
    config.write_text(usual_config)

    checked = cluster.qdns(fixed, "upgrade", "check", "-c", str(config), exit_code=EXIT_UNCONFIRMED)
    assert "cannot tell" in checked
    cluster.restart(1, fixed)
    wait_for(lambda: read_ttls(nodes, "before") == [5, 5, 5], "the entry keeps its old effect")


def follow_repair_from_upgraded_node(cluster: UpgradableCluster, fixed: Path, section: str) -> None:
    """Let the upgraded ns1 disagree with the majority, and give its data to the others."""
    nodes = cluster.nodes
    config = ("-c", str(cluster.nodes.folder / "cluster.toml"))
    (options,) = map(shlex.split, re.findall(r"^ +qdns node repair (.*)", section, re.MULTILINE))

    def read_status() -> dict[str, Any]:
        return nodes.api("GET", 1, "/v1/status?scope=all", timeout_s=60).json()

    def do_versions_disagree(status: dict[str, Any]) -> bool:
        return any(problem["code"] == "versions_disagree" for problem in status["problems"])

    def do_all_agree() -> bool:
        status = read_status()
        ready = [row for row in status["nodes"] if row["state"] == "ready" and row["version"] == NEXT_VERSION]
        has_one_digest = len({row["state_digest"] for row in ready}) == 1
        return len(ready) == len(nodes.numbers) and has_one_digest and not do_versions_disagree(status)

    cluster.write_short_ttl(2, "disputed")
    wait_for(lambda: do_versions_disagree(read_status()), "the versions disagree")
    wait_for(lambda: read_ttls(nodes, "disputed") == [FIXED_TTL, 5, 5], "the answers differ")

    for number in (2, 3):
        cluster.qdns(ROOT, "node", "repair", *options, *config, number=number)
        assert "is not compared" in cluster.qdns(fixed, "upgrade", "check", *config, number=number)
        cluster.restart(number, fixed)
        wait_for(lambda n=number: "repair.finished" in nodes.log(n), f"ns{number} is repaired")

    wait_for(do_all_agree, "the nodes agree")
    wait_for(lambda: read_ttls(nodes, "disputed") == [FIXED_TTL] * 3, "all nodes have the corrected record")
    # Only a copy of the data of ns1 has this TTL. A replay of the journal would have corrected it, too.
    assert read_ttls(nodes, "before") == [5, 5, 5]
    assert "repair.finished" not in nodes.log(1)
    check(nodes, cluster.writes)
