"""No visitor is sent to a dead server. ``QDNS_VISITORS_SEEDS=100-199`` runs other seeds, and ``=7`` only one."""

import os
from collections.abc import Sequence

import pytest

from tests.visitors.run import USUAL_SEEDS, run_seed

DRY_RUN_SEEDS = (312, 680)
"""Rare cases: an answer changes by weights, while the published endpoints stay."""


def _read_seeds() -> Sequence[int]:
    first, _, last = os.environ.get("QDNS_VISITORS_SEEDS", "").partition("-")
    return range(int(first), int(last or first) + 1) if first else (*USUAL_SEEDS, *DRY_RUN_SEEDS)


@pytest.mark.parametrize("seed", _read_seeds())
def test_promises_hold_after_every_step(seed: int) -> None:
    run_seed(seed)
