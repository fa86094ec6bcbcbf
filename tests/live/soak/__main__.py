"""Run the soak test; docs/development/specialized-tests.md describes it."""

import argparse
import contextlib
import itertools
import os
import random
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import dns.dnssec
import dns.exception
import dns.message
import dns.name
import dns.query
import requests

from scripts.build_native import build, compiler
from tests.live.cluster.faulty_endpoints import Endpoint
from tests.live.history import History
from tests.live.loaded_cluster import WRITERS, LoadedCluster, loaded_cluster
from tests.live.queries import Queries
from tests.live.soak.faults import FAULTS, PATIENCE_S, RESTARTING_FAULTS, WATCHED, kill_machine, others
from tests.live.soak.figures import MemorySample, Sample, compare_samples, folder_mb, read_machine
from tests.live.soak.filling import fill
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import DNS_PORT, encryption_table
from tests.support.wait import wait_until
from tests.support.write_log import ZONE, check, wait_agree
from tests.support.writers import Writers, threads

WRITE_PAUSE_S = 0.55
HISTORY_PAUSE_S = 3.0
QUERY_PAUSE_S = 1.0
QUIET_S = 20
FAULT_S = (2, 30)
NAMES_KEPT = 1_000
"""The newest names stay, so each write is checked again after the next few faults."""
DELETIONS_PER_BATCH = 50
FAILURES_IN_A_ROW_MAX = 3
DISK_BYTES = 128 * 2**20
SERVICE = f"soak.{ZONE}"
ENDPOINTS = [Lab.extra(number) for number in (2, 3, 4)]
SERVICE_TABLE = f"""
[[services]]
fqdn        = "{SERVICE}"
healthcheck = "http://{{}}:8080/"
endpoints   = {ENDPOINTS}
interval    = "4s"
timeout     = "3s"
"""


def report(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


def wait_for(condition: Callable[[], object], what: str) -> None:
    """Wait with few polls. A request that fails or times out is tried again."""

    def holds() -> object:
        try:
            return condition()
        except (requests.RequestException, dns.exception.Timeout, ConnectionError) as error:
            report(f"  waiting until {what}: {error!r}")
            return False

    wait_until(holds, what, PATIENCE_S, every_s=1)


class Soak:
    def __init__(self, cluster: LoadedCluster, seed: int) -> None:
        self._cluster = cluster
        self._nodes = cluster.nodes
        self._writes = cluster.writes
        self._chance = random.Random(seed)
        self._endpoints = [Endpoint(address, 8080) for address in ENDPOINTS]
        self._next_down = itertools.cycle(self._endpoints)
        self._filled = 0
        self.fill_samples: list[MemorySample] = []
        self.samples: list[Sample] = []
        self.passed = 0
        self.failures: list[str] = []

    def run(self, minutes: float, names: list[str]) -> None:
        """Fill the histories, then cause these faults until the time is over.

        A failed check ends the run only if the next ones fail, too.
        """
        for endpoint in self._endpoints:
            endpoint.start()
        wait_for(
            lambda: self._nodes.api("PUT", 1, f"/v1/zones/{ZONE}/dnssec", json={}).ok, "the zone is signed"
        )
        self._fill()
        end_s = time.monotonic() + 60 * minutes
        failures_in_a_row = 0
        for number, name in enumerate(self._shuffle_forever(names), 1):
            if time.monotonic() >= end_s or failures_in_a_row == FAILURES_IN_A_ROW_MAX:
                return
            try:
                self._run_round(number, name)
            except Exception:
                report(f"fault {number} FAILED: {name}\n{traceback.format_exc()}")
                self.failures.append(f"fault {number} ({name})")
                failures_in_a_row += 1
            else:
                self.passed += 1
                failures_in_a_row = 0

    def _fill(self) -> None:
        for writes in fill(self._nodes):
            self._filled = writes
            sample = MemorySample(writes, *self._read_memory_mb())
            self.fill_samples.append(sample)
            report(f"{writes} writes: main process {sample.main_mb:.1f} MB, others {sample.workers_mb:.1f} MB")
        wait_for(self._delete_old_names, "the names of failed deletions are gone")

    def _read_memory_mb(self) -> tuple[float, float]:
        """Return the memory of the watched node's main process, and that of its others."""
        usages = read_machine(self._nodes.lab.namespace(WATCHED))
        main = usages.pop(self._nodes.pid(WATCHED))
        return main.memory_mb, sum(usage.memory_mb for usage in usages.values())

    def _shuffle_forever(self, names: list[str]) -> Iterator[str]:
        while True:
            yield from self._chance.sample(names, len(names))

    def _run_round(self, number: int, name: str) -> None:
        cluster = self._cluster
        everyone = list(self._nodes.numbers)
        history = History(self._nodes, HISTORY_PAUSE_S, first_register=1_000 * number)
        cluster.queries = Queries(self._nodes, QUERY_PAUSE_S)
        clients = (history.use_names, history.use_keys, cluster.queries.ask)
        tasks = [partial(client, node) for client in clients for node in everyone]
        with Writers(self._nodes, self._writes, WRITERS, WRITE_PAUSE_S), threads(*tasks):
            self._measure()
            self._cause_fault(number, name)
            self._expect_service(everyone)
        wait_agree(self._nodes, timeout_s=PATIENCE_S)
        wait_for(lambda: check(self._nodes, self._writes), "the records are read")
        wait_for(self._delete_old_names, "old names are deleted")
        history.check()
        cluster.queries.check()
        report(f"fault {number} passed")

    def _cause_fault(self, number: int, name: str) -> None:
        cluster = self._cluster
        candidates = others(cluster, WATCHED) if name in RESTARTING_FAULTS else list(self._nodes.numbers)
        node = self._chance.choice(candidates)
        duration_s = self._chance.uniform(*FAULT_S)
        prefers_leader = self._chance.random() < 0.4
        leader = self._nodes.find_leader()
        if prefers_leader and leader in candidates:
            node = leader
        report(f"fault {number}: ns{node} {name}, for at least {duration_s:.0f} s; the leader is ns{leader}")
        with cluster.queries.behind(node), FAULTS[name](cluster, node):
            threading.Event().wait(duration_s)
            self._expect_service(others(cluster, node))

    def _expect_service(self, nodes: list[int]) -> None:
        """Let another endpoint fail. Wait until these nodes have confirmed writes and publish the rest."""
        down = next(self._next_down)
        for endpoint in self._endpoints:
            endpoint.mode = "error" if endpoint is down else "good"
        self._writes.wait_acknowledged(3, *nodes, timeout_s=PATIENCE_S)
        healthy = set(ENDPOINTS) - {down.address}
        wait_for(
            lambda: all(_signed_addresses(node) == healthy for node in nodes), f"{nodes} publish {healthy}"
        )

    def _delete_old_names(self) -> bool:
        """Delete the registers of the history and all but the newest names; return whether that is done."""
        writes = self._writes
        newest = sorted(writes.acknowledged, key=lambda name: int(name[1:]))[-NAMES_KEPT:]
        kept = set(newest)
        path = f"/v1/zones/{ZONE}/rrsets"
        # Until a deletion is certain, the name may or may not exist.
        writes.unknown |= writes.acknowledged - kept
        writes.acknowledged &= kept
        after = ""
        while after is not None:
            response = self._nodes.api(
                "GET", WATCHED, f"{path}?type=TXT&fields=name&consistency=leader&limit=1000{after}"
            )
            response.raise_for_status()
            page = response.json()
            deletions = [
                {"method": "DELETE", "path": f"{path}/{item['name']}/TXT"}
                for item in page["items"]
                if item["name"].partition(".")[0] not in kept
            ]
            for start in range(0, len(deletions), DELETIONS_PER_BATCH):
                body = {"operations": deletions[start : start + DELETIONS_PER_BATCH]}
                self._nodes.api("POST", WATCHED, "/v1/batch", json=body).raise_for_status()
            after = page["next"] and f"&after={page['next']}"
        # From now on, a deleted or refused name that appears counts as forged.
        writes.unknown.clear()
        writes.refused.clear()
        return True

    def _measure(self) -> None:
        """Record and print the figures of a quiet time."""
        nodes = self._nodes
        count_writes = self._writes.acknowledged_by.total
        before = {node: read_machine(nodes.lab.namespace(node)) for node in nodes.numbers}
        start_s = time.monotonic()
        writes_before = count_writes()
        threading.Event().wait(QUIET_S)
        elapsed_s = time.monotonic() - start_s
        writes = count_writes() - writes_before
        after = {node: read_machine(nodes.lab.namespace(node)) for node in nodes.numbers}
        cpu_s = sum(
            usage.cpu_s - before[node][pid].cpu_s
            for node in nodes.numbers
            for pid, usage in after[node].items()
            if pid in before[node]
        )
        watched = after[WATCHED].values()
        sample = Sample(
            self._filled + count_writes(),
            *self._read_memory_mb(),
            files=sum(usage.files for usage in watched),
            threads=sum(usage.threads for usage in watched),
            cpu_ms_per_write=1000 * cpu_s / max(writes, 1),
            achieved_share=writes / elapsed_s / (WRITERS / WRITE_PAUSE_S),
        )
        self.samples.append(sample)
        report(
            f"{sample.writes} writes, {writes / elapsed_s:.1f}/s, {sample.achieved_share:.0%} of those offered, "
            f"{sample.cpu_ms_per_write:.1f} ms of processor time each, {cpu_s / elapsed_s:.0%} of a core"
        )
        for node, usages in after.items():
            processes = ", ".join(
                f"{usage.memory_mb:.1f}/{usage.files}/{usage.threads}"
                for _, usage in sorted(usages.items(), key=lambda item: item[0] != nodes.pid(node))
            )
            report(
                f"  ns{node}: data {folder_mb(self._cluster.data(node)):.1f} MB; MB/files/threads {processes}"
            )

    def report_verdict(self, *, wants_faults: bool) -> bool:
        """Print the verdict; return whether the run has passed."""
        writes = self._filled + self._writes.acknowledged_by.total()
        report(f"{writes} confirmed writes, {self.passed} faults passed")
        results = [(is_flat, f"at full speed, {line}") for is_flat, line in compare_samples(self.fill_samples)]
        results += ((False, f"{failure} failed") for failure in self.failures)
        if wants_faults:
            results += compare_samples(self.samples)
        for _, line in results:
            report(line)
        has_passed = all(is_good for is_good, _ in results)
        report("verdict: PASSED" if has_passed else "verdict: NOT PASSED")
        return has_passed


def _signed_addresses(node: int) -> set[str]:
    """Return the addresses of the service on a node. Raises ``ValidationFailure`` for a bad signature."""
    addresses, keys = (
        dns.query.udp(
            dns.message.make_query(name, type_, want_dnssec=True), Lab.address(node), 5, DNS_PORT
        ).answer
        for name, type_ in ((SERVICE, "A"), (ZONE, "DNSKEY"))
    )
    if len(addresses) != 2 or not keys:
        return set()
    dns.dnssec.validate(addresses[0], addresses[1], {dns.name.from_text(ZONE): keys[0]})
    return {rdata.address for rdata in addresses[0]}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.live.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, required=True, help="of faults; with 0, only memory is tested")
    parser.add_argument("--seed", type=int, default=random.randrange(10_000))
    parser.add_argument("--fault", action="append", choices=FAULTS, help="only this fault; may be repeated")
    options = parser.parse_args()
    if reason := namespace_problem() or (
        not compiler() and "clocks are moved by a library that needs a C compiler"
    ):
        parser.error(reason)
    build(only_if_changed=True)
    folder = Path(tempfile.mkdtemp(prefix="qdns-soak-"))
    report(
        f"seed {options.seed}, process {os.getpid()}, logs in {folder}/cluster; ns{WATCHED} is never restarted"
    )
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    more = encryption_table(folder) + SERVICE_TABLE
    with loaded_cluster(
        folder, "snapshot_every = 1000", has_clocks=True, more=more, disk_bytes=DISK_BYTES
    ) as cluster:
        soak = Soak(cluster, options.seed)
        try:
            with contextlib.suppress(KeyboardInterrupt):
                soak.run(options.minutes, options.fault or list(FAULTS))
            return 0 if soak.report_verdict(wants_faults=options.minutes > 0) else 1
        finally:
            for node in cluster.nodes.numbers:
                kill_machine(cluster, node)


if __name__ == "__main__":
    sys.exit(main())
