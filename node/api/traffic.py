"""Asks all nodes for their traffic, and adds it up."""

import asyncio
from collections import Counter
from dataclasses import dataclass
from functools import partial
from urllib.parse import quote

import msgspec

from node.api.context import ApiContext
from node.api.http.problem_details import Problem
from node.api_types.stats import MissingNode
from node.state.state import State, ZoneView
from node.state.zone_lifetimes import zone_lifetime
from node.stats.reader import Report, TrafficQuestion, read_report
from node.stats.samples import DAY_S
from node.zone.name import Name, format_name

NODE_PATH = "/v1/stats/node"
RANGES_S = {"1h": 3_600, "24h": DAY_S, "7d": 7 * DAY_S, "30d": 30 * DAY_S}


@dataclass(frozen=True, slots=True)
class Traffic:
    """The reports of all nodes on one question."""

    question: TrafficQuestion
    reports: list[Report]
    missing: list[MissingNode]

    def by_rcode(self) -> Counter[str]:
        totals = Counter[str]()
        for report in self.reports:
            totals.update({rcode: sum(steps.values()) for rcode, steps in report.counts.items()})
        return totals

    def by_node(self) -> Counter[str]:
        totals = Counter[str]()
        for report in self.reports:
            totals[report.name] = sum(sum(steps.values()) for steps in report.counts.values())
        return totals

    def top(self, position: int) -> Counter[str]:
        """Return the sums for one of ``question.tops``."""
        totals = Counter[str]()
        for report in self.reports:
            if position < len(report.tops):
                totals.update(report.tops[position])
        return totals

    def rates(self, rcode: str = "") -> list[float | None]:
        """Return the queries per second in each step; None where no node has counted."""
        rates: list[float | None] = []
        for start_s in self.question.starts_s:
            seconds = max((report.seconds.get(start_s, 0) for report in self.reports), default=0)
            queries = 0
            for report in self.reports:
                queries += sum(
                    steps.get(start_s, 0) for key, steps in report.counts.items() if rcode in ("", key)
                )
            rates.append(round(queries / seconds, 4) if seconds else None)
        return rates

    def latest_rate(self) -> float | None:
        """Return the queries per second in the last two steps: the last one may have only just begun."""
        starts_s = self.question.starts_s[-2:]
        seconds = queries = 0.0
        for report in self.reports:
            seconds = max(seconds, sum(report.seconds.get(start_s, 0) for start_s in starts_s))
            for steps in report.counts.values():
                queries += sum(steps.get(start_s, 0) for start_s in starts_s)
        return queries / seconds if seconds else None


def visible_zones(state: State, zone: Name | None = None) -> tuple[str, ...] | None:
    """Return ``TrafficQuestion.zones`` for a zone of the State, or for all that the client may see."""
    if zone is not None:
        return (format_name(zone),)
    return tuple(sorted(map(format_name, state.zones))) if isinstance(state, ZoneView) else None


async def read_own_report(context: ApiContext, question: TrafficQuestion) -> Report:
    """Return the traffic of this node; a report with an error if too many reads are waiting."""
    read = partial(
        read_report,
        context.dns.stats_directory,
        context.node,
        question,
        is_paused=context.dns.is_collector_paused,
    )
    try:
        return await context.statistics_reads.run(read, context.holder)
    except Problem:
        return Report(context.node, error="it is busy with other requests for statistics")


def _find_new_zones(state: State, question: TrafficQuestion) -> dict[str, int]:
    """Return the creation times of new zones, for ``TrafficQuestion.created_s``.

    Only limited clients need them, because an earlier zone of the same name may have belonged to another client.
    """
    if not isinstance(state, ZoneView):
        return {}
    created_s = {format_name(zone): zone_lifetime(state, zone).created_ms // 1000 for zone in state.zones}
    # Samples have no period: on a quiet node they can be of any age.
    first_s = question.starts_s.start - DAY_S if question.after is None else 0
    return {zone: created_s[zone] for zone in question.zones or () if created_s.get(zone, 0) > first_s}


async def ask_nodes(context: ApiContext, question: TrafficQuestion, *, asks_replicas: bool = True) -> Traffic:
    """Return the traffic of the cluster. The caller limits the question to the client's zones."""
    state = context.state()
    replicas = context.cluster.status().replica_names
    question = msgspec.structs.replace(question, created_s=_find_new_zones(state, question))
    path = f"{NODE_PATH}?question={quote(msgspec.json.encode(question), safe=',:')}"
    own, answers = await asyncio.gather(
        read_own_report(context, question), context.peers.ask(path, replicas if asks_replicas else ())
    )
    reports = [own]
    errors = dict.fromkeys((*state.voter_names, *replicas), "it was not asked")
    errors[context.node] = own.error
    for name, answer in answers.items():
        try:
            if answer.row is not None:
                reports.append(msgspec.convert(answer.row, Report, str_keys=True))
            errors[name] = answer.error or reports[-1].error
        except msgspec.ValidationError:
            errors[name] = "it runs another version"
    # The reasons name internal addresses.
    missing = [
        MissingNode(name, "it did not report" if context.has_zone_view else error)
        for name, error in sorted(errors.items())
        if error
    ]
    return Traffic(question, reports, missing)
