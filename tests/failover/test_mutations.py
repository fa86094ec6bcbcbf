"""Remove each rule that keeps the times of failover, and expect the model to fail."""

import inspect
import textwrap
import warnings
from typing import NamedTuple

import pytest

from node.probe.endpoint_probe import EndpointProbe
from node.probe.isolation import IsolationDetector
from node.probe.prober import Prober
from node.probe.shares import ProbeShares
from tests.failover.cluster import BrokenPromise
from tests.failover.run import run_seed

SEARCHED_SEEDS = range(2_000)


class Mutation(NamedTuple):
    """Replaces a piece of the source of a method."""

    owner: type
    method: str
    old: str
    new: str
    seed: int
    """A seed that finds it. It only saves the search."""


MUTATIONS = {
    "an answer alone releases no vote": Mutation(
        IsolationDetector, "needs_failure", "return ", "return False and ", 4
    ),
    "a held vote is dropped when the endpoint passes": Mutation(
        Prober, "_handle_result", "probe.forget_results()", "pass", 36
    ),
    "others are probed beside the first recheck": Mutation(
        IsolationDetector, "is_first_to_fall_silent", "return ", "return False and ", 169
    ),
    "a held vote gets its further probe at once": Mutation(
        Prober, "_schedule_next", "self._isolation.needs_failure(probe)", "False", 727
    ),
    "an isolated node looks for the network": Mutation(
        Prober, "_review_isolation", "self._probe_now(probe, now_s)", "pass", 56
    ),
    "an undrained endpoint skips no turn": Mutation(
        Prober,
        "_refresh",
        "in changes.gained:",
        "in changes.gained:\n        probe.next_regular_s += probe.config.period_s",
        3,
    ),
    "a shorter interval expires no vote": Mutation(
        Prober, "_refresh", "probe.last_result_s = self._running_s(now_s)", "pass", 11
    ),
    "late probes keep earlier failures": Mutation(
        EndpointProbe, "expire_vote", "bad=self.streak.bad", "", 1384
    ),
    "one server leaves places to the others": Mutation(
        ProbeShares, "_find_next", "_OPEN_PER_FREE * zone_free", "1_000", 1384
    ),
    "a late answer leads to the further probe": Mutation(
        Prober, "_update_isolation", "self._probe_now(silent, now_s)", "pass", 55
    ),
    "a vote without proof is blind": Mutation(
        IsolationDetector, "is_blind", " or self.needs_failure(probe)", "", 4368
    ),
    "a blind vote stays blind while the endpoint recovers": Mutation(
        Prober, "_update_blind_votes", "is_recovering or ", "", 3139
    ),
    "another node's vote brings no recheck forward": Mutation(
        Prober, "_refresh", "not probe.needs_recheck", "True", 14
    ),
}


def apply_mutation(mutation: Mutation, monkeypatch: pytest.MonkeyPatch) -> None:
    original = getattr(mutation.owner, mutation.method)
    source = textwrap.dedent(inspect.getsource(original))
    assert source.count(mutation.old) == 1
    names: dict[str, object] = {}
    exec(source.replace(mutation.old, mutation.new), original.__globals__, names)
    monkeypatch.setattr(mutation.owner, mutation.method, names[mutation.method])


def breaks_a_promise(seed: int) -> bool:
    try:
        run_seed(seed)
    except BrokenPromise:
        return True
    return False


@pytest.mark.release
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("rule", MUTATIONS)
def test_model_fails_without_the_rule(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutation = MUTATIONS[rule]
    apply_mutation(mutation, monkeypatch)
    seed = next(filter(breaks_a_promise, (mutation.seed, *SEARCHED_SEEDS)), None)
    assert seed is not None
    if seed != mutation.seed:
        warnings.warn(f"the seed of {rule!r} is now {seed}; enter it to save the search", stacklevel=1)
