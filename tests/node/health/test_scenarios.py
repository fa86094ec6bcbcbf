"""Plays the scenarios of ``scenarios/*.txt`` over the pure code; the words are those of ``Player``'s methods.

The first line of a scenario says the rule it shows. ``a`` to ``f`` are the endpoints 192.0.2.1 and on, ``u`` to ``z``
2001:db8::1 and on. ``p`` and ``q`` are host names in the zone of the service.
"""

import shlex
from pathlib import Path
from typing import Any

import pytest

from node.dns.explain import explain
from node.health.check import NO_CHECK, Check
from node.health.fail_open import read_fail_open
from node.health.flap_damping import FlapLimit, read_failback
from node.health.service import Endpoint, Service
from node.health.verdict import read_rule
from node.notify.muting import MutedEvents
from node.notify.settings import Receiver, Webhook
from node.state.endpoints import current_selection
from node.state.explanation_types import EndpointExplanation
from node.state.model.command import (
    CastVotes,
    ClearVotes,
    Command,
    HealthVote,
    Member,
    PutService,
    PutZone,
    Seed,
    ZoneSettings,
)
from node.state.model.command_types import (
    ApplySchedule,
    ClearOverrides,
    EndHolds,
    EndpointKey,
    SetMaintenance,
    SetOverrides,
    WithdrawnVote,
    WithdrawVotes,
)
from node.state.notification import event_name
from node.state.state import Refused, ServiceState
from node.util.field_types import typed_duration
from node.zone.name import Name, from_text, to_text
from node.zone.rrset import AAAA, A, type_from_text
from tests.support.documents import ROOT, blocks
from tests.support.notify.wanted import matching_events
from tests.support.state.hosts import pool, record, unvalidated
from tests.support.state.strategies import WWW, ZONE, TimedState, endpoint_keys

SCENARIOS = sorted((Path(__file__).parent / "scenarios").glob("*.txt"))
IPV4 = {letter: f"192.0.2.{number}" for number, letter in enumerate("abcdef", 1)}
IPV6 = {letter: f"2001:db8::{number}" for number, letter in enumerate("uvwxyz", 1)}
LETTERS = IPV4 | IPV6 | {letter: f"{letter}.example.org" for letter in "pq"}
RECEIVER = Receiver("ops", Webhook("https://hooks.example.net/"))
_NUMBERS = {
    "max_answers": "max_answers",
    "ttl": "ttl",
    "ttl_min": "ttl_min",
    "separate_families": "separate_families",
}


def read_endpoint(word: str) -> Endpoint:
    """Read ``a``, ``a@2`` with a priority, or ``a/fra`` with a site."""
    rest, _, site = word.partition("/")
    letter, _, priority = rest.partition("@")
    return Endpoint(unvalidated(LETTERS[letter]), priority=int(priority or 1), site=site)


def make_votes(fqdn: Name, letters: str, word: str) -> tuple[HealthVote, ...]:
    """Return votes. ``busy`` is down, but accepts connections. ``blind`` is down, from a node that reaches nothing."""
    assert word in ("up", "down", "busy", "blind")
    return tuple(
        HealthVote(
            fqdn, LETTERS[letter], word == "up", is_blind=word == "blind", accepts_connections=word == "busy"
        )
        for letter in letters
    )


class Player(TimedState):
    """One cluster; each method is a word of the scenarios."""

    def __init__(self) -> None:
        super().__init__()
        self._is_refused = False
        self._next_alert = 0

    @property
    def known(self) -> ServiceState:
        return self.state.services[WWW]

    def do(self, command: Command, *, allow_empty: bool = False) -> None:
        result = self.try_(command, allow_empty=allow_empty).result
        assert self._is_refused == isinstance(result, Refused), result
        if WWW in self.state.services:
            assert current_selection(self.known).published == self.known.published
            told = {each.address for each in self.explanations() if each.published}
            assert told == set(self.known.published) & {address for address, _ in self.known.endpoints}

    def explanations(self) -> list[EndpointExplanation]:
        return [each for type_ in (A, AAAA) for each in explain(self.state, WWW, type_).endpoints]

    def nodes(self, *words: str) -> None:
        """``nodes n1@fra n2``"""
        members = tuple(Member(name, site=site) for name, _, site in (word.partition("@") for word in words))
        self.do(Seed(members, (PutZone(ZONE, ZoneSettings((from_text("ns.example.org"),), WWW)),)))

    def service(self, *words: str) -> None:
        """``service a b@2 c/fra rule=any fail_open=0``: endpoints with priorities or sites, and settings"""
        endpoints = [read_endpoint(word) for word in words if "=" not in word and word != "allow-empty"]
        fields: dict[str, Any] = {}
        check = Check("tcp", 80)
        for key, _, value in (word.partition("=") for word in words if "=" in word):
            if key == "rule":
                fields[key] = read_rule(value)
            elif key == "check":
                check = {"push": Check("push", 0), "none": NO_CHECK}[value]
            elif key == "fail_open":
                fields[key] = read_fail_open(int(value) if value.isdigit() else value)
            elif key == "flaps":
                fields["flap_limit"] = FlapLimit(*(int(each) for each in value.split("/")))
            elif key == "failback":
                fields[key] = read_failback(typed_duration(value))
            elif key == "fallback":
                fields |= {"fallback": (unvalidated(value),), "when_down": "fallback"}
            else:
                number = bool(int(value)) if key == "separate_families" else value
                fields[_NUMBERS.get(key, key)] = int(value) if key in _NUMBERS and number == value else number
        self.do(
            PutService(Service(WWW, ZONE, check, tuple(endpoints), **fields)),
            allow_empty="allow-empty" in words,
        )

    def register(self, host: str, letters: str = "") -> None:
        """``register p abu``: the host name has these addresses from now on; without any, it is deleted"""
        for type_, family in (("A", IPV4), ("AAAA", IPV6)):
            addresses = [family[letter] for letter in letters if letter in family]
            if addresses or self.state.zones[ZONE].get(from_text(LETTERS[host]), type_from_text(type_)):
                self.do(record(LETTERS[host], type_, *addresses))

    def pool(self, host: str, letters: str, word: str) -> None:
        """``pool p ab down``: the host name is another service, on whose endpoints every node casts this vote"""
        self.do(pool(LETTERS[host], *(LETTERS[letter] for letter in letters)))
        for member in self.state.members:
            self.do(CastVotes(member.name, make_votes(from_text(LETTERS[host]), letters, word)))

    def vote(self, node: str, letters: str, word: str) -> None:
        """``vote n1 ab down``: in one entry; see ``make_votes``"""
        self.do(CastVotes(node, make_votes(WWW, letters, word)))

    def all(self, letters: str, word: str) -> None:
        """``all a down``: every node casts this vote"""
        for member in self.state.members:
            self.vote(member.name, letters, word)

    def drop(self, node: str) -> None:
        self.do(ClearVotes(node))

    def withdraw(self, node: str, letters: str) -> None:
        """``withdraw n1 a``: the node has had no result for too long"""
        why = "no result for more than 4 s: this node has no file descriptor left"
        self.do(WithdrawVotes(node, tuple(WithdrawnVote(WWW, LETTERS[letter], why) for letter in letters)))

    def _places(self, letters: str) -> tuple[EndpointKey, ...]:
        return endpoint_keys(*(LETTERS[letter] for letter in letters))

    def drain(self, letters: str, seconds: str = "0", *words: str) -> None:
        """``drain ab 30 automated``"""
        until_ms = self.now_ms + int(seconds) * 1000 if int(seconds) else 0
        automated = "automated" in words
        self.do(
            SetOverrides(self._places(letters), "drain", until_ms, automated),
            allow_empty="allow-empty" in words,
        )

    def force(self, letters: str, word: str) -> None:
        assert word in ("up", "down")
        self.do(SetOverrides(self._places(letters), "up" if word == "up" else "down"))

    def site(self, site: str, kind: str, letters: str, seconds: str = "0") -> None:
        """``site fra drain ab 30``: drain a whole site, or force it ``down``; the request found these endpoints"""
        assert kind in ("drain", "down")
        until_ms = self.now_ms + int(seconds) * 1000 if int(seconds) else 0
        self.do(
            SetOverrides(self._places(letters), "drain" if kind == "drain" else "down", until_ms, sites=(site,))
        )

    def release(self, letters: str) -> None:
        self.do(ClearOverrides(self._places(letters)))

    def failback(self, letters: str) -> None:
        self.do(EndHolds(self._places(letters)))

    def failover(self, letters: str) -> None:
        """``failover b``: all others are forced down in the same step"""
        known = {address: letter for letter, address in LETTERS.items()}
        others = "".join(known[address] for address, _ in self.known.endpoints if known[address] not in letters)
        self.do(SetOverrides(self._places(others), "down", cleared=self._places(letters)))

    def maintenance(self, word: str, after: str = "0", lasts: str = "0") -> None:
        """``maintenance on 60 30``: begins in 60 s, lasts 30 s"""
        from_ms = self.now_ms + int(after) * 1000 if int(after) else 0
        until_ms = (from_ms or self.now_ms) + int(lasts) * 1000 if int(lasts) else 0
        self.do(SetMaintenance(WWW, word == "on", from_ms, until_ms))

    def wait(self, seconds: str) -> None:
        """``wait 30``: advance the clock by 30 s, applying the schedule before and after"""
        self.do(ApplySchedule(self.now_ms))
        self.now_ms += int(seconds) * 1000
        self.do(ApplySchedule(self.now_ms))

    def clock(self, seconds: str) -> None:
        """``clock -86400``: set the clocks forward or back, without applying the schedule"""
        self.now_ms += int(seconds) * 1000

    def refused(self, *words: str) -> None:
        """``refused drain a``: the rest of the line is refused, and changes nothing but the index"""
        before = self.known
        self._is_refused = True
        self.play(list(words))
        self._is_refused = False
        assert self.known == before

    def dns(self, *words: str) -> None:
        """``dns ab``, ``dns 198.51.100.7``, ``dns nothing``: what is published"""
        letters = {LETTERS[letter] for word in words if set(word) <= set(LETTERS) for letter in word}
        others = {word for word in words if not set(word) <= set(LETTERS) and word != "nothing"}
        assert letters | others == set(self.known.published)

    def verdict(self, letters: str, word: str) -> None:
        assert [dict(self.known.endpoints)[LETTERS[letter]].verdict for letter in letters] == [word] * len(
            letters
        )

    def reason(self, letters: str, *words: str) -> None:
        """``reason a forced up``: check why an endpoint is published or withdrawn"""
        reasons = dict(current_selection(self.known).reasons)
        assert [reasons[LETTERS[letter]] for letter in letters] == [" ".join(words)] * len(letters)

    def explained(self, letter: str, text: str) -> None:
        """``explained a 'held until'``: the explanation of an endpoint says this"""
        explanations = {each.address: each for each in self.explanations()}
        text_ = "\n".join(line.text for line in explanations[LETTERS[letter]].lines)
        assert text in text_, text_

    def ttl(self, seconds: str) -> None:
        """``ttl 300``: check the TTL of every published record"""
        node = self.state.zones[ZONE].node(WWW)
        assert node is not None
        assert {rrset.ttl for rrset in node.rrsets} == {int(seconds)}

    def failopen(self, word: str) -> None:
        assert (word == "on") == self.known.fail_open

    def told(self, kind: str, count: str = "1") -> None:
        """``told service.down 1``: check the number of events of this kind since the last such check"""
        assert int(count) == self.kinds.count(kind)
        self.kinds = [each for each in self.kinds if each != kind]

    def event(self, kind: str, key: str, *words: str) -> None:
        """``event maintenance.ended down a b``: check a value of the newest event of this kind"""
        *_, newest = (event for _, event in sorted(self.state.events.items()) if event.kind == kind)
        assert newest.data.get(key, "").split() == [LETTERS.get(word, word) for word in words]

    def alerts(self, *words: str) -> None:
        """``alerts endpoint.down:a service.down``, ``alerts nothing``: what a receiver got since the last such check"""
        letters = {key: letter for letter, key in LETTERS.items()}
        sent = []
        for _, event in matching_events(self.state, RECEIVER, self._next_alert, MutedEvents()):
            if event.data.get("service") == to_text(WWW):
                endpoint = event.data.get("endpoint")
                sent.append(f"{event_name(event)}:{letters[endpoint]}" if endpoint else event_name(event))
        self._next_alert = self.state.events_next
        assert sorted(sent) == sorted(word for word in words if word != "nothing")

    def play(self, words: list[str]) -> None:
        getattr(self, words[0])(*words[1:])


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_scenario(path: Path) -> None:
    play_scenario(path.name, path.read_text("utf-8"))


def test_scenario_of_the_documentation() -> None:
    page = ROOT / "docs/development/simulations.md"
    (scenario,) = blocks(page, "text", heading="Scenarios of the health rules")
    play_scenario(page.name, scenario)


def play_scenario(name: str, text: str) -> None:
    first, *lines = text.splitlines()
    assert first.startswith("# ")
    player = Player()
    for number, line in enumerate(lines, 2):
        words = shlex.split(line, comments=True)
        if not words:
            continue
        try:
            player.play(words)
        except Exception as error:  # also a word that is misspelled or lacks an argument
            raise AssertionError(f"{name}:{number}: {line}: {error}") from error
    assert to_text(WWW) == to_text(player.known.service.fqdn)
