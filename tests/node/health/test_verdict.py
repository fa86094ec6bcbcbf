"""Rules that turn health votes into a verdict, and votes of a node."""

import itertools

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.health.terms import HealthVerdict
from node.health.verdict import (
    RULES,
    STREAK_MAX,
    ProbeStreak,
    Rule,
    decide_by_majority,
    evaluate_votes,
    is_verdict_kept,
    quorum,
    rule_problem,
    update_streak,
    wants_recheck,
)

SITES = {"a": "fra", "b": "fra", "c": "ams", "d": "ams", "e": "lhr"}


def votes_of(text: str) -> dict[str, bool]:
    """Read ``+-.``: up, down, no vote, in the order of the nodes."""
    return {name: sign == "+" for name, sign in zip("abcde", text, strict=False) if sign != "."}


CASES = [
    (Rule(), "+++..", "up"),
    (Rule(), "++---", "down"),
    (Rule(), "++--.", "held"),
    (Rule(min_voters=1), "--...", "held"),
    (Rule(min_voters=4), "---..", "held"),
    (Rule("any"), "++++-", "down"),
    (Rule("any"), "+++..", "up"),
    (Rule("any"), "-....", "held"),
    (Rule("any", min_voters=1), "-....", "down"),
    (Rule("all"), "-----", "down"),
    (Rule("all"), "---..", "down"),
    (Rule("all"), "----+", "up"),
    (Rule("count", 2), "--+++", "down"),
    (Rule("count", 2), "-++++", "up"),
    (Rule("count", 2), "-++..", "up"),
    (Rule("count", 4), "---..", "held"),
    (Rule("fraction", 20), "-++++", "down"),
    (Rule("fraction", 40), "--+++", "down"),
    (Rule("fraction", 41), "--+++", "up"),
    (Rule("fraction", 30), "-++..", "up"),  # the share is of all voters, also of those without a vote
    (Rule("regions"), "----+", "down"),
    (Rule("regions"), "--+++", "up"),
    (Rule("regions"), "-+--+", "held"),
    (Rule("regions"), "--..-", "down"),
]


@pytest.mark.parametrize(("rule", "votes", "expected"), CASES)
def test_rules(rule: Rule, votes: str, expected: str) -> None:
    for last in ("up", "down", "undecided"):
        expected_ = last if expected == "held" else expected
        assert evaluate_votes(rule, votes_of(votes), SITES, last) == expected_  # type: ignore[arg-type]
        is_kept = expected == "held" and last != "undecided"
        assert is_verdict_kept(rule, votes_of(votes), SITES, last, is_push=False) == is_kept


@pytest.mark.parametrize(("percent", "expected"), [(66, "down"), (67, "up")])
def test_share_is_a_minimum(percent: int, expected: str) -> None:
    assert (
        evaluate_votes(Rule("fraction", percent), votes_of("--+"), dict.fromkeys("abc", ""), "undecided")
        == expected
    )


@pytest.mark.parametrize("unnamed", ["ab", "ace", "cde", "abcde"])
def test_node_without_a_site_is_a_site_of_its_own(unnamed: str) -> None:
    without_sites = SITES | dict.fromkeys(unnamed, "")
    with_own_sites = SITES | {name: f"only-{name}" for name in unnamed}
    for signs in itertools.product("+-.", repeat=len(SITES)):
        votes = votes_of("".join(signs))
        expected = evaluate_votes(Rule("regions"), votes, with_own_sites, "undecided")
        assert evaluate_votes(Rule("regions"), votes, without_sites, "undecided") == expected, signs


@given(
    st.sampled_from([rule for rule, _, _ in CASES]),
    st.dictionaries(st.sampled_from("abcde"), st.booleans()),
    st.sampled_from(["up", "down", "undecided"]),
    st.sampled_from("abcde"),
)
def test_up_vote_never_causes_down_verdict(
    rule: Rule, votes: dict[str, bool], last: HealthVerdict, name: str
) -> None:
    before = evaluate_votes(rule, votes | {name: False}, SITES, last)
    after = evaluate_votes(rule, votes | {name: True}, SITES, last)
    assert not (before == "up" and after == "down")


@pytest.mark.parametrize("last", ["up", "down", "undecided"])
@pytest.mark.parametrize("kind", RULES)
def test_no_votes_keep_verdict(kind: str, last: HealthVerdict) -> None:
    rule = Rule(kind, 2 if kind in ("count", "fraction") else 0)  # type: ignore[arg-type]
    assert evaluate_votes(rule, {}, SITES, last) == last
    assert evaluate_votes(rule, {"a": False}, {}, last) == last


@pytest.mark.parametrize(("votes", "expected"), [("----+", "up"), ("---..", "down"), (".....", "undecided")])
def test_one_heartbeat_is_enough(votes: str, expected: str) -> None:
    assert evaluate_votes(Rule(), votes_of(votes), SITES, "undecided", is_push=True) == expected


def test_invalid_rules() -> None:
    assert "needs a number" in (rule_problem(Rule("count")) or "")
    assert "takes no number" in (rule_problem(Rule("any", 3)) or "")
    assert "min_voters" in (rule_problem(Rule(min_voters=100)) or "")
    assert rule_problem(Rule("fraction", 100)) is None
    assert rule_problem(Rule("count", 1, min_voters=99)) is None


def test_quorum() -> None:
    assert [quorum(count) for count in (1, 2, 3, 4, 5)] == [1, 2, 2, 3, 3]


def test_majority_of_up_to_five_voters() -> None:
    for count in range(1, 6):
        voters = [f"n{number}" for number in range(count)]
        for votes_of in itertools.product((True, False, None), repeat=count):
            votes = {name: vote for name, vote in zip(voters, votes_of, strict=True) if vote is not None}
            for last in ("up", "down", "undecided"):
                up = votes_of.count(True)
                down = votes_of.count(False)
                expected = "up" if 2 * up > count else "down" if 2 * down > count else last
                assert decide_by_majority(votes, voters, last) == expected


def test_votes_of_non_voters_do_not_count() -> None:
    assert decide_by_majority({"x": False, "y": False, "n1": True}, ["n1"], "undecided") == "up"
    assert decide_by_majority({"x": False}, [], "up") == "up"


def count_failures(results: list[bool], rise: int) -> int:
    """Return the failures since the last two successes in a row, or since the last success if ``rise`` is 1."""
    letters = "".join("s" if up else "f" for up in results)
    return letters.split("s" if rise == 1 else "ss")[-1].count("f")


def vote_from_history(results: list[bool], rise: int, fall: int) -> bool | None:
    vote = None
    for end in range(1, len(results) + 1):
        history = results[:end]
        if len(history) >= rise and all(history[-rise:]):
            vote = True
        if count_failures(history, rise) >= fall:
            vote = False
    return vote


@given(st.lists(st.booleans(), max_size=30), st.integers(1, 5), st.integers(1, 5))
@example([False, True, True, False], 3, 2)
@example([False, True, False], 3, 2)
def test_votes_follow_streaks(results, rise, fall):
    streak = ProbeStreak()
    for up in results:
        streak = update_streak(streak, up, rise, fall)
    assert vote_from_history(results, rise, fall) == streak.vote


@given(st.lists(st.booleans(), min_size=1, max_size=30))
def test_recheck_after_contrary_result(results):
    streak = ProbeStreak()
    for up in results:
        streak = update_streak(streak, up, 2, 3)
    is_contrary = vote_from_history(results, 2, 3) != results[-1]
    is_first_success = results[-2:] == [False, True]
    assert wants_recheck(streak, results[-1]) == (is_contrary or is_first_success)


def test_streak_is_limited():
    streak = ProbeStreak(True, STREAK_MAX, 0)
    assert update_streak(streak, True, 2, 3) == streak
