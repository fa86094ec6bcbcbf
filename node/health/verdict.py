"""Probe results become a node's vote, and votes become the cluster's verdict.

A node votes up after ``rise`` good probes in a row and down after ``fall`` bad ones; before that it has no vote.
Two good probes in a row clear the count of bad ones, or one if ``rise`` is 1.
A verdict changes only if one side has the votes that the rule demands. With too few votes the last verdict stays.

These functions depend only on their arguments, so any thread may call them.
"""

from collections.abc import Collection, Mapping
from typing import Literal, get_args

import msgspec

from node.health.terms import HealthVerdict
from node.util.text import is_whole_number, pluralize


def quorum(voters: int) -> int:
    """Return the smallest majority: 1 of 1, 2 of 2 or 3, 3 of 4 or 5."""
    return voters // 2 + 1


def decide_by_majority(
    votes: Mapping[str, bool], voters: Collection[str], last: HealthVerdict
) -> HealthVerdict:
    """Return the side with a majority of the voters, or ``last`` if there is none.

    ``votes`` maps names to up. Votes of others are ignored.
    """
    counted = [votes[voter] for voter in voters if voter in votes]
    # The majority is one of all voters, not of those that voted. Otherwise a single node with a broken network
    # could withdraw an endpoint before the others have probed it.
    needed = quorum(len(voters))
    up = sum(counted)
    if up >= needed:
        return "up"
    if len(counted) - up >= needed:
        return "down"
    return last


RuleKind = Literal["majority", "any", "all", "count", "fraction", "regions"]
RULES: tuple[RuleKind, ...] = get_args(RuleKind)
NUMBER_NEEDED: dict[str, tuple[int, int]] = {"count": (1, 99), "fraction": (1, 100)}


class Rule(msgspec.Struct, frozen=True, omit_defaults=True):
    """Who must say down for an endpoint to be down.

    ``majority`` of the voters (and a majority must say up for up), ``any`` one of them, ``all`` that vote, a
    ``count`` of them, a ``fraction`` of them in percent, or the majority of ``regions``, each by its majority.
    """

    kind: RuleKind = "majority"
    number: int = 0
    """Nodes for ``count``, percent for ``fraction``."""
    min_voters: int = 0
    """Minimum number of votes for a decision. 0: a majority of the voters."""

    def __str__(self) -> str:
        if self.kind == "count":
            return pluralize(self.number, "node")
        if self.kind == "fraction":
            return f"{self.number}% of the nodes"
        words = {
            "any": "any node",
            "all": "all nodes",
            "regions": "a majority of sites",
            "majority": "a majority",
        }
        return words[self.kind]


def read_rule(value: str | int, min_voters: int = 0) -> Rule:
    """Parse ``majority``, ``any``, ``all``, ``regions``, a number of nodes or a share like ``40%``.

    Raises ``ValueError`` with a sentence.
    """
    text = str(value).strip()
    digits = text.removesuffix("%").rstrip()
    if is_whole_number(digits, digits_max=3):
        rule = Rule("fraction" if text.endswith("%") else "count", int(digits), min_voters)
    else:
        kind = next((word for word in RULES if word == text and word not in NUMBER_NEEDED), None)
        if kind is None:
            raise ValueError(
                f'"{text}" is not a rule: majority, any, all, regions, a number of nodes, or a share like 40%'
            )
        rule = Rule(kind, 0, min_voters)
    problem = rule_problem(rule)
    if problem:
        raise ValueError(problem)
    return rule


def write_rule(rule: Rule) -> str:
    """Write a rule as ``read_rule`` reads it, without ``min_voters``."""
    if rule.kind == "count":
        return str(rule.number)
    return f"{rule.number}%" if rule.kind == "fraction" else rule.kind


def rule_problem(rule: Rule) -> str | None:
    """Return why the rule is invalid, or None."""
    if rule.kind in NUMBER_NEEDED:
        low, high = NUMBER_NEEDED[rule.kind]
        if not low <= rule.number <= high:
            return f"the rule {rule.kind} needs a number from {low} to {high}"
    elif rule.number:
        return f"the rule {rule.kind} takes no number"
    return None if 0 <= rule.min_voters <= 99 else "min_voters must be between 0 and 99"


def evaluate_votes(
    rule: Rule,
    votes: Mapping[str, bool],
    voters: Mapping[str, str],
    last: HealthVerdict,
    *,
    is_push: bool = False,
) -> HealthVerdict:
    """Return the verdict under the rule, or ``last`` if the votes decide nothing.

    ``votes`` maps the name of a node to whether it votes up, and ``voters`` maps the name of each voter to its
    site. Votes of other nodes do not count. A voter without a site counts as a site of its own.

    ``is_push`` says that the check is of the kind ``push``, which has nothing to do with push targets: the
    endpoint sends heartbeats to any one node, so one vote for up is enough.
    """
    counted = {name: votes[name] for name in voters if name in votes}
    if is_push and any(counted.values()):
        return "up"
    if len(counted) < (rule.min_voters or quorum(len(voters))):
        return last
    if rule.kind == "majority":
        return decide_by_majority(counted, voters, last)
    if rule.kind == "regions":
        return _decide_by_sites(counted, voters, last)
    needed = _needed_down(rule, len(voters), len(counted))
    down = sum(not up for up in counted.values())
    if down >= needed:
        return "down"
    # With fewer votes for down than the rule needs, one vote for up is enough. If all say down, the verdict stays.
    return "up" if down < len(counted) else last


def is_verdict_kept(
    rule: Rule, votes: Mapping[str, bool], voters: Mapping[str, str], verdict: str, *, is_push: bool
) -> bool:
    """Return whether a verdict stays only because the votes decide nothing.

    The arguments are those of ``evaluate_votes``, with ``verdict`` as the last verdict.
    """
    return (
        verdict != "undecided"
        and evaluate_votes(rule, votes, voters, "undecided", is_push=is_push) == "undecided"
    )


def _needed_down(rule: Rule, voters: int, counted: int) -> int:
    if rule.kind == "any":
        return 1
    if rule.kind == "all":
        return counted
    if rule.kind == "fraction":
        return max(1, -(-voters * rule.number // 100))  # rounded up: 40 % of 3 nodes are 2
    return rule.number


def _decide_by_sites(
    votes: Mapping[str, bool], voters: Mapping[str, str], last: HealthVerdict
) -> HealthVerdict:
    """Let each site vote as the majority of its nodes does, and return the majority of the sites."""
    regions: dict[str, list[str]] = {}
    for name, site in voters.items():
        regions.setdefault(f"site {site}" if site else f"node {name}", []).append(name)
    verdicts = {region: decide_by_majority(votes, names, "undecided") for region, names in regions.items()}
    decided = {region: verdict == "up" for region, verdict in verdicts.items() if verdict != "undecided"}
    return decide_by_majority(decided, regions, last)


STREAK_MAX = 1_000
"""The longest streak that is counted; ``rise`` and ``fall`` are always lower."""
_CLEARING_SUCCESSES = 2
"""Number of good probes in a row that clear the count of bad ones."""


class ProbeStreak(msgspec.Struct, frozen=True):
    """A node's vote on an endpoint, None without evidence, its latest good probes in a row, and its bad ones."""

    vote: bool | None = None
    good: int = 0
    bad: int = 0


def update_streak(streak: ProbeStreak, up: bool, rise: int, fall: int) -> ProbeStreak:
    """Return the streak after one more probe."""
    if not up:
        bad = min(streak.bad + 1, STREAK_MAX)
        return ProbeStreak(False if bad >= fall else streak.vote, 0, bad)

    good = min(streak.good + 1, STREAK_MAX)
    if good >= rise:
        return ProbeStreak(True, good, 0)
    # Behind a load balancer with one bad backend of two, each recheck meets the good one. One success proves little.
    return ProbeStreak(streak.vote, good, 0 if good >= _CLEARING_SUCCESSES else streak.bad)


def wants_recheck(streak: ProbeStreak, up: bool) -> bool:
    """Return whether to probe again soon: the latest result differs from the vote, or has not cleared a failure."""
    return streak.vote is not up or (up and streak.bad > 0)
