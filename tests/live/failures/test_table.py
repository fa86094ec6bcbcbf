"""Every row of the table of failures in docs/operations.md is true for real nodes.

Most of the time goes into waiting for notifications. So three clusters run at the same time, and failures that do not
disturb each other happen together.
"""

from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from tests.live.failures import scenarios
from tests.live.failures.incident import Incident
from tests.live.failures.scenarios import SCENARIOS, Scenario
from tests.live.failures.table import read_failures
from tests.live.loaded_cluster import LoadedCluster, loaded_cluster
from tests.support.netns import why_not

FAILURES = read_failures()
Steps = list[list[Scenario]]
"""The steps run one after the other, and the scenarios of one step together."""
CLUSTERS: dict[str, Steps] = {
    "services": [
        [
            scenarios.endpoint_down,
            scenarios.most_endpoints_down,
            scenarios.all_endpoints_down,
            scenarios.endpoint_unchecked,
            scenarios.clock_wrong,
            scenarios.signatures_end,
            scenarios.push_target_down,
            scenarios.worker_stopped,
        ],
        [scenarios.main_process_stopped],
        [scenarios.data_damaged],
        [scenarios.data_lost],
    ],
    "disks": [
        [scenarios.node_cut_off],
        [scenarios.older_disk],
        [scenarios.data_differs],
        [scenarios.disk_full],
    ],
    "quorum": [
        [scenarios.disks_slow],
        [scenarios.node_down],
        [scenarios.two_nodes_down],
        [scenarios.power_cut],
        [scenarios.data_expires],
    ],
}
Outcomes = dict[Scenario, Future[None]]


def run_scenario(cluster: LoadedCluster, scenario: Scenario) -> None:
    (failure,) = (failure for failure, registered in SCENARIOS.items() if registered is scenario)
    incident = Incident(cluster, FAILURES[failure])
    scenario(incident)
    assert [] == incident.unconfirmed


def run_cluster(folder: Path, name: str) -> Outcomes:
    """Run the steps of a cluster, up to the first that fails."""
    tables = scenarios.common_tables(folder) + (scenarios.service_tables(folder) if name == "services" else "")
    outcomes: Outcomes = {}
    # The pool's threads inherit the network namespace of the cluster from this one.
    with loaded_cluster(folder, has_clocks=True, more=tables) as cluster, ThreadPoolExecutor(16) as pool:
        for step in CLUSTERS[name]:
            outcomes |= {scenario: pool.submit(run_scenario, cluster, scenario) for scenario in step}
            wait(outcomes.values())
            if any(outcome.exception() for outcome in outcomes.values()):
                break
    return outcomes


@pytest.fixture(name="outcomes", scope="module")
def _outcomes(tmp_path_factory: pytest.TempPathFactory) -> Outcomes:
    with ThreadPoolExecutor(len(CLUSTERS)) as pool:
        runs = [pool.submit(run_cluster, tmp_path_factory.mktemp(name), name) for name in CLUSTERS]
    return {scenario: outcome for run in runs for scenario, outcome in run.result().items()}


def test_every_row_has_a_scenario_that_runs() -> None:
    assert sorted(FAILURES) == sorted(SCENARIOS)
    planned = {scenario for steps in CLUSTERS.values() for step in steps for scenario in step}
    assert set(SCENARIOS.values()) == planned


@pytest.mark.live
@pytest.mark.timeout(900)
@pytest.mark.xdist_group("failures")
@pytest.mark.skipif(why_not() is not None, reason=f"{why_not()}")
@pytest.mark.parametrize("failure", FAILURES)
def test_dns_status_and_notification(outcomes: Outcomes, failure: str) -> None:
    assert failure in SCENARIOS, "the row has no scenario"
    assert SCENARIOS[failure] in outcomes, "not tried, because an earlier scenario of its cluster has failed"
    outcomes[SCENARIOS[failure]].result()
