"""Every row of the table of failures in docs/guides/troubleshooting.md is true for real nodes.

Most of the time goes into waiting for notifications. So several clusters run at the same time, and failures that do not
disturb each other happen together. ``-k 'disk and full'`` runs only the cluster of that row, up to its step.
"""

import importlib
import pkgutil
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from types import ModuleType

import pytest

from tests.live.failures import clusters
from tests.live.failures.incident import Incident
from tests.live.failures.scenario import SCENARIOS, VERSIONS_DISAGREE, Scenario, Steps, common_tables
from tests.live.failures.table import read_failures
from tests.live.loaded_cluster import LoadedCluster, loaded_cluster
from tests.support.netns import namespace_problem

FAILURES = read_failures()
del FAILURES[VERSIONS_DISAGREE]
CLUSTERS = {
    name: importlib.import_module(f"{clusters.__name__}.{name}")
    for _, name, _ in pkgutil.iter_modules(clusters.__path__)
}
CLUSTERS_AT_ONCE = 6
REPEATABLE_ROWS = {
    "an endpoint is down",
    "too few endpoints are up for `fail_open`",
    "all endpoints are down, with a fallback",
    "too few nodes can check an endpoint",
    "a node restarts while it sends a notification",
}
"""All other rows test safety: they check DNSSEC, or that nodes have a confirmed write, as ``Incident.write`` does."""


@dataclass
class Outcomes:
    """The results of the scenarios and of their clusters.

    They are kept apart, so that a cluster that fails to start or stop does not hide the failure of a scenario.
    """

    of_scenario: dict[Scenario, Future[None]] = field(default_factory=dict)
    of_its_cluster: dict[Scenario, Future[None]] = field(default_factory=dict)


def run_scenario(cluster: LoadedCluster, scenario: Scenario) -> None:
    (failure,) = (failure for failure, registered in SCENARIOS.items() if registered is scenario)
    incident = Incident(cluster, FAILURES[failure])
    try:
        scenario(incident)
    except Exception as error:
        error.add_note(incident.describe_nodes())
        raise
    assert incident.unconfirmed == []


def start_cluster(folder: Path, module: ModuleType) -> AbstractContextManager[LoadedCluster]:
    if hasattr(module, "start"):
        return module.start(folder)
    tables = common_tables(folder) + (module.tables(folder) if hasattr(module, "tables") else "")
    return loaded_cluster(folder, has_clocks=True, more=tables)


def run_cluster(folder: Path, module: ModuleType, selected: set[Scenario], outcomes: Outcomes) -> None:
    """Run the steps of a cluster, up to the first that fails or the last that has a selected scenario."""
    steps: Steps = list(module.STEPS)
    while steps and selected.isdisjoint(steps[-1]):
        steps.pop()
    if not steps:
        return
    # The pool's threads inherit the network namespace of the cluster from this one.
    with start_cluster(folder, module) as cluster, ThreadPoolExecutor(16) as pool:
        for step in steps:
            runs = {scenario: pool.submit(run_scenario, cluster, scenario) for scenario in step}
            outcomes.of_scenario.update(runs)
            wait(runs.values())
            if any(run.exception() for run in runs.values()):
                break


@pytest.fixture(name="outcomes", scope="module")
def _outcomes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Outcomes:
    selected = {
        SCENARIOS[item.callspec.params["failure"]]
        for item in request.session.items
        if getattr(item, "function", None) is test_dns_status_and_notification
    }
    longest_first = sorted(CLUSTERS.items(), key=lambda item: len(item[1].STEPS), reverse=True)
    outcomes = Outcomes()
    with ThreadPoolExecutor(CLUSTERS_AT_ONCE) as pool:
        for name, module in longest_first:
            run = pool.submit(run_cluster, tmp_path_factory.mktemp(name), module, selected, outcomes)
            outcomes.of_its_cluster.update({scenario: run for step in module.STEPS for scenario in step})
    return outcomes


def test_every_row_has_a_scenario_that_runs() -> None:
    assert sorted(FAILURES) == sorted(SCENARIOS)
    planned = {scenario for module in CLUSTERS.values() for step in module.STEPS for scenario in step}
    assert set(SCENARIOS.values()) == planned


@pytest.mark.live
@pytest.mark.timeout(1500)
@pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}")
@pytest.mark.parametrize("failure", FAILURES)
def test_dns_status_and_notification(outcomes: Outcomes, failure: str, request: pytest.FixtureRequest) -> None:
    scenario = SCENARIOS[failure]
    was_tried = scenario in outcomes.of_scenario
    if was_tried:
        # The marker is set only here, because a row that was not tried must not prevent a second run.
        if failure not in REPEATABLE_ROWS:
            request.applymarker(pytest.mark.safety)
        outcomes.of_scenario[scenario].result()
    outcomes.of_its_cluster[scenario].result()
    assert was_tried, "an earlier scenario of its cluster has failed"
