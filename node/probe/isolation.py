"""Detects that this node has lost its network, so that it stops voting.

Without a network, a node would vote all endpoints down. *Silence* shows the difference: a refused connection, a
reset or an HTTP 503 proves that the network works; a timeout or a missing route does not. The rules:

1. Detection needs remote endpoints of at least two services at two addresses, or reference targets. With less, an
   outage looks like a lost uplink, and down votes are cast at once. Local addresses do not count.
2. A down vote on a silent endpoint waits until another remote endpoint has answered. That answer may only mark the
   return of the network, so the silent endpoint must also fail a probe that began with an answered one, or after it.
   Others are probed beside its first recheck, so this costs one round trip if the network works. With a ``fall`` of 1,
   the answer is enough: a single lost probe decides, as in rrdnsd, and so can a short blackout.
3. The node is *isolated* if a vote waits and all remote endpoints and references are silent, or if all references are
   down. Then its votes are withdrawn, which does not count as down.
4. Isolation ends when an endpoint (with references: a reference) answers. One is probed each second, whatever the
   interval. Results from before do not count; the node votes after ``rise`` or ``fall`` new ones.
5. Without references, isolation also ends after ``hold_s`` if no other node votes up on any of the endpoints. So a real
   outage of all endpoints is voted down, even in a cluster of one node.
6. Such a down vote may still be the fault of the node, so it is marked as *blind*. It withdraws the endpoint,
   but starts no hold. This needs only two remote addresses that answered lately; see ``is_blind``.
7. When an endpoint with a blind vote passes again, the others of its service are probed at once, and up votes wait for
   their results. Otherwise a standby that happens to be probed first would be published until the primary is up too.

For example, the route is lost for 1.5 s. A probe of A times out, and so does its recheck. The probe of B that began
with that recheck times out too. B's recheck is answered, but that does not release the vote on A (rule 2): A is
probed again and passes, so the vote is dropped. Had A lost power, B would have answered the first time.
"""

from collections.abc import Callable, Iterable
from itertools import islice

from node.probe.endpoint_probe import EndpointProbe
from node.zone.name import Name

RECOVERY_S = 60.0
"""Seconds after a blackout in which endpoints may still be unreachable, because routes return one after the other."""
_WITNESS_S = 60.0
"""An address that fell silent this many seconds before the last answer is dead, and says nothing about the network."""
_RETRANSMISSION_S = 1.0
"""A probe that took longer may have lost its first packet, so it does not show that the network worked at its start."""
_OTHERS_MAX = 16
"""Maximum number of endpoints that are probed at once to learn whether the network works."""
_CANDIDATES_MAX = 64
"""They are chosen among this many, so that the choice is cheap with thousands of endpoints."""


class IsolationDetector:
    """Derives ``is_isolated`` from the results of all probes."""

    def __init__(self, hold_s: float) -> None:
        self.is_isolated = False
        self._hold_s = hold_s
        self._since_s = 0.0
        self._trusts_silence = False
        """Whether rule 5 has ended an isolation, and nothing has answered since."""
        self._last_answer_s = float("-inf")
        self._answered_start_s = float("-inf")
        """The latest start of a probe that was answered."""
        self._endpoints: dict[EndpointProbe, None] = {}
        self._references: dict[EndpointProbe, None] = {}
        self._awaiting_answer: dict[EndpointProbe, float] = {}
        """Silent endpoints, each with the start of its first silent probe. No later probe was answered yet (rule 2)."""
        self._awaiting_failure: dict[EndpointProbe, float] = {}
        """Silent endpoints, each with the start of that answered probe. They have failed no probe since (rule 2)."""
        self._responsive: dict[EndpointProbe, None] = {}
        """The endpoints and references that are not silent, the one with the oldest result first."""
        self._applies: bool | None = None
        """The cached result of ``applies``; None after the endpoints have changed."""
        self._can_compare: bool | None = None
        """The cached result of ``_has_witness``; None after an answer, and after the endpoints have changed."""
        self._blackout_from_s = self._blackout_until_s = float("-inf")
        """Start of the latest blackout, a period in which no endpoint answered.

        A blackout lasts from the last answered probe before the silence until ``RECOVERY_S`` after the next answer.
        """
        self._blackout_seen_s = float("-inf")
        """When all endpoints last fell silent."""
        self._retries: dict[Name, dict[EndpointProbe, float]] = {}
        """By service: the probes for which up votes wait (rule 7), each with the time from which a failure counts."""

    def watch(self, probe: EndpointProbe, *, is_reference: bool = False) -> None:
        """Count a probe as evidence about the network, unless its address is local."""
        if probe.is_remote or is_reference:
            watched = self._references if is_reference else self._endpoints
            watched[probe] = None
            self._update_responsive(probe)
            self._applies = self._can_compare = None

    def forget(self, probe: EndpointProbe) -> None:
        self._end_retry(probe)
        if probe in self._endpoints or probe in self._references:
            self._endpoints.pop(probe, None)
            self._references.pop(probe, None)
            self._end_silence(probe)
            self._responsive.pop(probe, None)
            self._applies = self._can_compare = None

    def applies(self) -> bool:
        """Return whether there are enough endpoints (rule 1)."""
        if self._applies is None:
            services = {probe.fqdn for probe in self._endpoints}
            addresses = {probe.addresses for probe in self._endpoints}
            self._applies = bool(self._references) or (len(services) > 1 and len(addresses) > 1)
        return self._applies

    def observe(self, probe: EndpointProbe, is_known_outage: bool, now_s: float) -> bool:
        """Process a new result; return whether isolation has just begun or ended.

        ``is_known_outage`` is what ``EndpointProbe.is_known_outage`` said before the result.
        """
        if probe not in self._endpoints and probe not in self._references:
            return False
        self._update_responsive(probe)
        if probe.is_answering:
            return self._note_answer(probe, now_s)
        self._note_silence(probe, is_known_outage)
        is_cut_off = not self.is_isolated and not self._trusts_silence and self._is_cut_off(probe)
        if is_cut_off:
            self.is_isolated = True
            self._since_s = now_s
        if is_cut_off or self._is_all_silent():
            self._note_blackout(now_s)
        return is_cut_off

    def is_blind(self, probe: EndpointProbe, now_s: float) -> bool:
        """Return whether the failure of an endpoint may be a fault of this node's network (rule 6).

        That is so if it fell silent when a blackout began, or if the proof of rule 2 is missing.
        """
        if probe.silent_since_s is None:
            return False
        # A blackout shows in an endpoint's next probe, or at the end of its lease. A later failure has another cause.
        check = probe.config.check
        latest_s = self._blackout_seen_s + probe.config.vote_s + (check.lease_s if check.kind == "push" else 0)
        if self._blackout_from_s <= probe.silent_since_s <= latest_s and now_s < self._blackout_until_s:
            return True
        has_no_answer = probe in self._awaiting_answer or self._last_answer_s <= probe.silent_since_s
        return probe in self._endpoints and (has_no_answer or self.needs_failure(probe)) and self._has_witness()

    def holds_back(self, probe: EndpointProbe) -> bool:
        """Return whether a down vote has to wait (rule 2)."""
        if probe not in self._endpoints or not probe.is_silent or not self.applies() or self._trusts_silence:
            return False
        return self.needs_answer(probe) or self.needs_failure(probe)

    def needs_answer(self, probe: EndpointProbe) -> bool:
        """Return whether the proof for a down vote still lacks another endpoint's response."""
        return probe in self._awaiting_answer or self._last_answer_s <= probe.down_since_s

    def needs_failure(self, probe: EndpointProbe) -> bool:
        """Return whether the proof for a down vote still lacks a failed probe of its own endpoint."""
        return probe in self._awaiting_failure and probe.streak.vote is False and probe.config.fall > 1

    def awaiting_answer(self) -> list[EndpointProbe]:
        """Return the silent endpoints that the next response of another one may concern."""
        return list(self._awaiting_answer)

    def is_first_to_fall_silent(self, probe: EndpointProbe) -> bool:
        """Return whether others should be probed beside the recheck of an endpoint that has just fallen silent."""
        return self._awaiting_answer.keys() == {probe} and probe.has_failed and probe.streak.vote is not False

    def begin_retries(self, probes: Iterable[EndpointProbe], now_s: float) -> None:
        """Let the up votes of a service wait for these of its probes (rule 7)."""
        for probe in probes:
            self._retries.setdefault(probe.fqdn, {}).setdefault(probe, now_s)

    def is_retrying(self, fqdn: Name) -> bool:
        """Return whether the up votes of a service have to wait (rule 7)."""
        return fqdn in self._retries

    def review_retry(self, probe: EndpointProbe, started_s: float, *, has_passed: bool) -> bool:
        """End the wait for a probe if its result decides; return whether it has failed too early to count."""
        from_s = self._retries.get(probe.fqdn, {}).get(probe)
        if from_s is None:
            return False
        if not has_passed and started_s < from_s:
            return True
        if not has_passed or probe.streak.vote is True:
            self._end_retry(probe)
        return False

    def _end_retry(self, probe: EndpointProbe) -> None:
        retries = self._retries.get(probe.fqdn, {})
        retries.pop(probe, None)
        if not retries:
            self._retries.pop(probe.fqdn, None)

    def end_after_hold(self, now_s: float, others_see_more: Callable[[], bool]) -> bool:
        """End the isolation after the hold time (rule 5); return whether it has just ended."""
        if not self.is_isolated or self._references or now_s - self._since_s < self._hold_s:
            return False
        if others_see_more():
            return False
        self.is_isolated = False
        self._trusts_silence = True
        return True

    def choose_others(self, silent: EndpointProbe) -> list[EndpointProbe]:
        """Return the targets to probe now, to learn whether the network is to blame for a silent endpoint.

        They are few, and they take turns, so that a flaky endpoint burdens no other server. Their number grows while
        they fall silent too.
        """
        # An early recheck would let a restart of half a second fail two probes.
        idle = (
            probe
            for probe in self._responsive
            if probe.task is None and not (probe.has_failed and probe.needs_recheck)
        )
        candidates = list(islice(idle, _CANDIDATES_MAX))
        # The silent server may have other services, and one that has failed may hang.
        candidates.sort(key=lambda probe: (probe.addresses == silent.addresses, probe.has_failed))
        # As in rrdnsd, one probe decides, so the vote must not wait for the timeouts of other dead servers.
        if silent.config.fall == 1:
            return candidates[:_OTHERS_MAX]
        return candidates[: min(2 + 2 * len(self._awaiting_answer), _OTHERS_MAX)]

    def least_recently_probed(self) -> EndpointProbe | None:
        """Return a target whose response would end the isolation (rule 4)."""
        return min(self._references or self._endpoints, key=lambda probe: probe.started_s, default=None)

    def _update_responsive(self, probe: EndpointProbe) -> None:
        self._responsive.pop(probe, None)
        if not probe.is_silent:
            self._responsive[probe] = None

    def _note_silence(self, probe: EndpointProbe, is_known_outage: bool) -> None:
        """Begin or end the waits of rule 2."""
        if is_known_outage:
            if self._awaiting_failure.get(probe, float("inf")) <= probe.started_s:
                del self._awaiting_failure[probe]
        elif self._answered_start_s > probe.started_s:
            self._awaiting_failure[probe] = self._answered_start_s
        else:
            self._awaiting_answer[probe] = probe.started_s

    def _end_silence(self, probe: EndpointProbe) -> None:
        self._awaiting_answer.pop(probe, None)
        self._awaiting_failure.pop(probe, None)

    def _note_answer(self, probe: EndpointProbe, now_s: float) -> bool:
        # The start counts, not the end: a server that hangs accepts the connection, and is given up 5 s later.
        self._answered_start_s = max(self._answered_start_s, probe.started_s)
        self._end_silence(probe)
        for silent, silent_start_s in list(self._awaiting_answer.items()):
            if probe.started_s > silent_start_s:
                del self._awaiting_answer[silent]
                self._awaiting_failure[silent] = max(probe.started_s, now_s - _RETRANSMISSION_S)

        self._last_answer_s = now_s
        self._can_compare = None
        self._trusts_silence = False
        if self.is_isolated and self._references and probe not in self._references:
            return False
        self._blackout_until_s = min(self._blackout_until_s, now_s + RECOVERY_S)
        was_isolated = self.is_isolated
        self.is_isolated = False
        return was_isolated

    def _note_blackout(self, now_s: float) -> None:
        """Begin a blackout, or resume the last one if the network has returned only for a moment."""
        if now_s >= self._blackout_until_s:
            if not self._has_witness():
                return
            self._blackout_from_s = self._answered_start_s
        if self._blackout_until_s != float("inf"):
            self._blackout_seen_s, self._blackout_until_s = now_s, float("inf")

    def _has_witness(self) -> bool:
        """Return whether another address can show that the network works while one is silent."""
        if self._can_compare is None:
            dead_s = self._last_answer_s - _WITNESS_S
            alive = (
                probe.addresses
                for probe in self._endpoints
                if probe.is_answering or probe.silent_since_s is None or probe.silent_since_s >= dead_s
            )
            first = next(alive, None)
            self._can_compare = bool(self._references) or any(addresses != first for addresses in alive)
        return self._can_compare

    def _is_all_silent(self) -> bool:
        return not self._responsive

    def _is_cut_off(self, probe: EndpointProbe) -> bool:
        """Return whether rule 3 applies after a silent result of this probe."""
        if self._references and all(reference.streak.vote is False for reference in self._references):
            return all(reference.is_silent for reference in self._references)
        has_held_vote = probe.has_failed and probe.streak.vote is False and self.holds_back(probe)
        return has_held_vote and self._is_all_silent()
