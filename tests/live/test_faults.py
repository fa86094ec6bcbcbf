"""Faults in a real cluster under load: ``make faults``."""

from pathlib import Path

import pytest

from scripts.build_native import compiler
from tests.live.faults import FAULTS
from tests.live.loaded_cluster import loaded_cluster
from tests.support.netns import namespace_problem

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]


@pytest.mark.parametrize("name", FAULTS)
def test_cluster_is_correct_during_a_fault(name: str, tmp_path: Path) -> None:
    """Acknowledged writes are kept, reads are linearizable, and running nodes answer DNS queries."""
    fault = FAULTS[name]
    if fault.has_clocks and not compiler():
        pytest.skip("clocks are moved by a library that needs a C compiler")
    with loaded_cluster(tmp_path, fault.raft, has_clocks=fault.has_clocks) as cluster, cluster.load():
        fault.act(cluster)
