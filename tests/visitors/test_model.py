"""No visitor is sent to a dead server. ``QDNS_VISITORS_SEEDS=100-199`` runs other seeds, and ``=7`` only one."""

import pytest

from tests.support.seeds import read_seeds
from tests.visitors.run import UPGRADE_SEEDS, USUAL_SEEDS, run_seed

DRY_RUN_SEEDS = (312, 680)
"""Rare cases: an answer changes by weights, while the published endpoints stay."""
KEPT_ADDRESS_SEEDS = (1022, 1026)
"""Rare cases: a host name keeps its addresses after its dead pool is deleted, or after it has lost a family."""
FALLBACK_SEEDS = (2043, 2050, 2099)
"""Rare cases: a pool gives its fallback, because all of its addresses are withdrawn, or new and dead."""


@pytest.mark.parametrize(
    "seed",
    read_seeds("QDNS_VISITORS_SEEDS", (*USUAL_SEEDS, *DRY_RUN_SEEDS, *KEPT_ADDRESS_SEEDS, *FALLBACK_SEEDS)),
)
def test_promises_hold_after_every_step(seed: int) -> None:
    run_seed(seed)


@pytest.mark.parametrize("seed", read_seeds("QDNS_VISITORS_SEEDS", USUAL_SEEDS))
def test_promises_hold_in_every_scene(seed: int) -> None:
    run_seed(seed, "scenes")


@pytest.mark.parametrize("seed", read_seeds("QDNS_VISITORS_SEEDS", UPGRADE_SEEDS))
def test_promises_hold_from_the_end_of_an_upgrade(seed: int) -> None:
    run_seed(seed, "upgrade")
