"""The answers that one client can get for a name, and how those of pools are combined.

Weights are integers, so all nodes get the same slots.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from math import lcm
from typing import NamedTuple

from node.dns.slots import VARIANTS_MAX, Choice, SignRRset, Weights, count_slots, fill_slots, in_use
from node.zone.rrset import RRset

Rdatas = tuple[bytes, ...]
"""The sorted records of one answer."""
_UNNAMED: Weights = (("", 1),)
"""The weights of an answer that never varies. An outer service calls it by the name of its pool."""


@dataclass(frozen=True, slots=True)
class Offers:
    """The answers among which a query chooses. The fields are those of ``Choice``."""

    variants: tuple[Rdatas, ...]
    answered: Weights = _UNNAMED
    configured: Weights = _UNNAMED
    is_sticky: bool = False
    given_slots: bytes = b""

    @property
    def slots(self) -> bytes:
        """The number of each slot's variant."""
        return self.given_slots or fill_slots(self.answered, self.configured)

    @property
    def rdatas(self) -> Rdatas:
        """All records that a query can get."""
        used = in_use(self.answered)
        return join(rdatas for key, rdatas in _by_key(self).items() if key in used)

    def count_variants(self) -> Counter[Rdatas]:
        """Return the number of slots of each answer."""
        counts: Counter[Rdatas] = Counter()
        variants = _by_key(self)
        for key, count in count_slots(self.answered).items():
            counts[variants[key]] += count
        return counts

    def make_choice(self, rrset: RRset, sign: SignRRset) -> Choice | None:
        """Return the variants of an RRset; None if there are less than two."""
        if len(self.variants) < 2:
            return None
        return Choice(
            rrset, self.variants, self.answered, self.configured, self.is_sticky, sign, self.given_slots
        )

    def translate(self, table: Mapping[bytes, bytes]) -> "Offers":
        """Return the same answers, with the values of ``table`` in place of its keys."""
        variants = ([table.get(rdata, rdata) for rdata in rdatas] for rdatas in self.variants)
        return replace(self, variants=tuple(join([rdatas]) for rdatas in variants))


class Branch(NamedTuple):
    """An endpoint of a service that chooses by weight, with the answers that it contributes."""

    key: str
    weight: int
    offers: Offers


def join(groups: Iterable[Iterable[bytes]]) -> Rdatas:
    """Return one answer with the records of all groups."""
    return tuple(sorted(set(chain.from_iterable(groups))))


def _by_key(offers: Offers) -> dict[str, Rdatas]:
    return {key: rdatas for (key, _), rdatas in zip(offers.answered, offers.variants, strict=True)}


def one_of(answered: Sequence[Branch], configured: Sequence[Branch], *, is_sticky: bool) -> Offers:
    """Return the answers of all branches. Weights multiply, and a server of two pools gets the sum."""
    by_branch = {branch.key: _by_key(branch.offers) for branch in answered}
    variants: dict[str, Rdatas] = {}
    weights: Counter[str] = Counter()
    for outer, inner, weight in _multiply(answered, [branch.offers.answered for branch in answered]):
        rdatas = by_branch[outer][inner]
        key = inner or outer
        # Two pools may answer with the same server, but each together with other addresses.
        while variants.setdefault(key, rdatas) != rdatas:
            key = f"{outer} {key}"
        weights[key] += weight

    all_weights: Counter[str] = Counter()
    for outer, inner, weight in _multiply(configured, [branch.offers.configured for branch in configured]):
        all_weights[inner or outer] += weight

    kept = _keep_largest(weights, VARIANTS_MAX)
    return Offers(
        tuple(variants[key] for key in kept),
        tuple(kept.items()),
        tuple(_keep_largest(all_weights, VARIANTS_MAX).items()),
        is_sticky or any(branch.offers.is_sticky for branch in answered),
    )


def _multiply(branches: Sequence[Branch], inner: Sequence[Weights]) -> list[tuple[str, str, int]]:
    """Divide the weight of each branch by its ``inner`` weights. Return the outer key, inner key and weight."""
    outer = tuple((branch.key, branch.weight) for branch in branches)
    weights = in_use(outer)
    slots = count_slots(outer)
    # Each answer gets at least one slot. So a pool of 200 with 1 % of the weight would get 20 % of the answers.
    parts = {
        branch.key: _keep_largest(in_use(inner_weights), slots[branch.key])
        for branch, inner_weights in zip(branches, inner, strict=True)
        if branch.key in slots
    }
    totals = {key: sum(part.values()) for key, part in parts.items()}
    scale = lcm(*totals.values())
    return [
        (key, inner_key, weights[key] * weight * scale // totals[key])
        for key, part in parts.items()
        for inner_key, weight in part.items()
    ]


def _keep_largest[K](weights: Mapping[K, int], count: int) -> Mapping[K, int]:
    if len(weights) <= count:
        return weights
    largest = set(sorted(weights, key=weights.__getitem__, reverse=True)[:count])
    return {key: weight for key, weight in weights.items() if key in largest}


def all_of(parts: Sequence[Offers]) -> Offers:
    """Return answers that each contain one answer of every part."""
    if len(parts) == 1:
        return parts[0]
    fixed = join(part.variants[0] for part in parts if len(part.variants) == 1)
    varying = [part for part in parts if len(part.variants) > 1]
    if not varying:
        return Offers((fixed,))

    offers = varying[0] if len(varying) == 1 else _combine_slots(varying)
    return replace(offers, variants=tuple(join((rdatas, fixed)) for rdatas in offers.variants))


def _combine_slots(parts: Sequence[Offers]) -> Offers:
    """Give each slot one variant of every part.

    A sticky client gets from each pool what that pool gives it, so a failure in one moves nobody in the others.
    That can take as many variants as there are combinations. Otherwise the shares are laid side by side, which takes
    only the sum: pools of 120 and 120 have under 240 variants, not 14,400.
    """
    is_sticky = any(part.is_sticky for part in parts)
    columns = [part.slots for part in parts]
    rows = list(zip(*columns, strict=True))
    keeps_slots = is_sticky and len(set(rows)) <= VARIANTS_MAX
    if not keeps_slots:
        rows = list(zip(*map(sorted, columns), strict=True))

    counts = _keep_largest(Counter(rows), VARIANTS_MAX)  # only pools that share many servers have more
    variants = []
    weights = []
    for row, count in counts.items():
        chosen = list(zip(parts, row, strict=True))
        variants.append(join(part.variants[number] for part, number in chosen))
        weights.append((" ".join(part.answered[number][0] for part, number in chosen), count))

    numbers = {row: number for number, row in enumerate(counts)}
    slots = bytes(map(numbers.__getitem__, rows)) if keeps_slots else b""
    return Offers(tuple(variants), tuple(weights), tuple(weights), is_sticky, slots)
