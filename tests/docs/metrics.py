"""All metrics that a node can expose."""

import re
from dataclasses import replace

from node.dns.server.counters import Counters, dns_metrics
from node.dns.worker.stats import LINE_WORDS
from node.metrics.counters import NodeCounters, ProbeSummary
from node.monitoring.metrics import expose
from node.notify.settings import ReceiverStatus
from node.state.model.command_types import ReportPush, SignZone
from node.state.state import ReceiverProgress
from node.zone.name import from_text
from raft.status import CertificateStatus
from tests.support.api.fake_cluster import KEYRING, NOW_MS, SEED, ZONE, FakeCluster, Peer


def counted() -> Counters:
    found = Counters()
    found.queries["udp", "A"] += 1
    found.responses.update(("NOERROR", "SERVFAIL"))
    found.dropped["short"] += 1
    return found


def counters() -> NodeCounters:
    found = NodeCounters("ns1")
    found.probe_ended(from_text("www.example.com"), True, 0.01)
    found.push_ended("knot", False, 0.01)
    found.apply_times.add(0.001)
    found.transitions["up"] += 1
    found.backup_at_ms = NOW_MS
    return found


def everything() -> str:
    """Return the response of /metrics from a node that has every metric."""
    cluster = FakeCluster()
    cluster.do(SEED)
    cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), NOW_MS // 1000))
    cluster.vote("192.0.2.10", True)
    cluster.do(ReportPush("knot", "ns1", cluster.state.index, ok=True))
    cluster.replica = replace(
        cluster.replica,
        stale_s=0.5,
        peers=(Peer("ns2", match_index=1),),
        certificate=CertificateStatus(0, NOW_MS / 1000, ""),
    )
    context = cluster.context(
        dns__answer_counts=lambda: dns_metrics(counted(), {"udp": [0] * LINE_WORDS}, 0),
        prober__summary=lambda: ProbeSummary(endpoints=3, overdue=2),
        counters=counters(),
        findings__counts={("no_quorum", "critical"): 1, ("node_unreachable", "warning"): 2},
        notifier__status=lambda: (
            ReceiverStatus("ops", "webhook", "hooks.example.net", ReceiverProgress(7, 9)),
        ),
    )
    context.requests.count("GET", 200)
    return expose(context).decode()


def exposed() -> dict[str, set[str]]:
    """Return the labels of every metric."""
    text = everything()
    found: dict[str, set[str]] = {name: set() for name in re.findall(r"^# TYPE (\w+) ", text, re.MULTILINE)}
    for name, labels in re.findall(r"^(\w+)\{(.*)\} ", text, re.MULTILINE):
        family = name if name in found else name.removesuffix("_bucket")
        found[family] |= set(re.findall(r'(\w+)="', labels)) - {"le"}
    return found


def table() -> str:
    """Return the list of metrics in docs/reference/monitoring.md."""
    labels = exposed()
    rows = re.findall(r"^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)$", everything(), re.MULTILINE)
    lines = [
        f"| `{name}` | {', '.join(f'`{label}`' for label in sorted(labels[name]))} "
        f"| {text.rstrip('.')}{' (histogram)' if kind == 'histogram' else ''} |\n"
        for name, text, kind in rows
    ]
    return "| metric | labels | value |\n|---|---|---|\n" + "".join(lines)
