"""A scenario belongs to one row of the table: it causes the failure, checks DNS and reports, and follows the advice."""

from collections.abc import Callable
from pathlib import Path

from tests.live.failures.incident import Incident
from tests.live.receivers import script_receiver
from tests.support.nodes import encryption_table

Scenario = Callable[[Incident], None]
Steps = list[list[Scenario]]
"""The steps run one after the other, and the scenarios of one step together."""
SCENARIOS: dict[str, Scenario] = {}
"""By the text of the first column."""
VERSIONS_DISAGREE = "two versions apply a change differently"
"""The row that has no scenario here.

tests/live/cluster/test_upgrade.py checks it, because it has a cluster with two versions.
"""


def scenario(failure: str) -> Callable[[Scenario], Scenario]:
    """Register the scenario for a row."""
    return lambda function: SCENARIOS.setdefault(failure, function)


def common_tables(folder: Path) -> str:
    """Return the configuration that every cluster needs: the two receivers of the table."""
    pager = script_receiver(folder / "pager", 'severity = "critical"')
    return encryption_table(folder) + script_receiver(folder / "team") + pager
