"""How the nodes agree on the addresses and the TTL of a host name; see docs/guides/host-name-endpoints.md."""

import pytest

from node.health.hosts import Basis, HostReport, HostState, agree, limit_by_host, wait_end_ms
from node.zone.name import from_text

NOW_MS = 1_000_000
ADDRESSES = {letter: f"192.0.2.{number}" for number, letter in enumerate("abcd", 1)} | {
    letter: f"2001:db8::{number}" for number, letter in enumerate("xyz", 1)
}


def addresses_of(letters: str) -> tuple[str, ...]:
    return tuple(ADDRESSES[letter] for letter in letters)


@pytest.mark.parametrize(
    ("basis", "present", "results", "expected", "wait_s"),
    [
        ("majority", "a", ["a", "b", "c"], "a", 360),
        ("majority", "a", ["b", "a", None], "a", None),
        ("majority", "a", ["b", "c", None], "b", None),
        ("majority", "unresolved", ["", "b", None], "", 360),
        ("first", "a", ["b", "c", None], "a", 30),
        ("first", "", ["", "b", None], "", 30),
        ("first", "a", ["b", "a", "c"], "b", None),
        ("differing", "a", ["b", "a", None], "b", None),
        ("differing", "a", ["bx", "by", "bz"], "bx", None),
        ("differing", "a", ["a", "b", "cx", "dy", "dz"], "dx", None),
    ],
)
def test_nodes_that_disagree(
    basis: Basis, present: str, results: list[str | None], expected: str, wait_s: int | None
) -> None:
    """Each letter is an address, and None is a node without a report."""
    voters = [f"n{number}" for number in range(len(results))]
    reports = tuple(
        (voter, HostReport(addresses_of(letters), NOW_MS))
        for voter, letters in zip(voters, results, strict=True)
        if letters is not None
    )
    if present == "unresolved":
        host = HostState((), basis, reports=reports, unresolved_ms=1)
    else:
        host = HostState(addresses_of(present), basis, reports=reports)

    agreed = agree(host, voters, NOW_MS)
    assert agreed.addresses == addresses_of(expected)
    assert wait_end_ms(agreed) == (None if wait_s is None else NOW_MS + 1000 * wait_s)


@pytest.mark.parametrize(
    ("present", "estimates", "served"),
    [(60, [5, 30, 60], 30), (60, [5, 60, None], 60), (None, [30, None, None], 30), (None, [None] * 3, 3600)],
)
def test_one_node_cannot_change_the_ttl(present: int | None, estimates: list[int | None], served: int) -> None:
    reports = {
        f"n{number}": HostReport(addresses_of("a"), NOW_MS, ttl=ttl) for number, ttl in enumerate(estimates)
    }
    host = HostState(reports=tuple(reports.items()), lookup_ttl=present)
    assert limit_by_host(3600, agree(host, reports, NOW_MS)) == served


def test_service_that_answers_for_a_name_is_among_its_sources() -> None:
    """Whoever may change a wildcard service decides where the probes of this name go."""
    name = from_text("lb.example.org")
    wildcard = from_text("*.example.org")
    assert HostState(names=(name,), publisher=wildcard).sources == (name, wildcard)
