"""One is one."""

import pytest

from node.state.machine import apply_entry
from node.state.model.command import Entry, Member, PutZone, Seed
from node.state.state import State
from node.state.texts.events import event_text, verdict_details, verdict_evidence
from node.util.text import pluralize
from tests.support.api.fake_cluster import SETTINGS, ZONE, service


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ((1, "node"), "1 node"),
        ((0, "node"), "0 nodes"),
        ((2, "entry", "entries"), "2 entries"),
        ((1, "entry", "entries"), "1 entry"),
    ],
)
def test_counted(words: tuple[int, str], text: str) -> None:
    """The word has an s, or its own plural, wherever there is not one."""
    assert pluralize(*words) == text


def test_the_events_of_a_cluster_of_one() -> None:
    """A single node with one endpoint is told of as such."""
    seed = Seed((Member("dev"),), (PutZone(ZONE, SETTINGS),), (service("192.0.2.1"),))
    state = apply_entry(State(), 1, Entry(seed, 7)).state
    texts = {event.kind: event_text(event) for event in state.events.values()}
    assert texts["cluster.seeded"] == "1 node: dev"
    assert texts["service.created"] == "1 endpoint"


def test_verdict_of_a_single_node() -> None:
    values = {"votes": "1", "voters": "1"}
    assert verdict_evidence(values) == "1 of 1 node"
    assert verdict_details(values) == "Decided by 1 of 1 node"
