"""A budget of work, counted in steps.

No heartbeats are sent and no verdict changes while a log entry is applied. Limits on sizes cannot keep that short, as
they multiply: 10,000 changes of an RRset with 1,000 records. So code whose cost depends on a command or on the State
calls ``charge``, before the work if it can. Outside a ``Budget`` that does nothing.
The DNS server also uses budgets, for dynamic updates and for queries of zones that have used up their time.

Steps are prices, not measurements: making code faster does not change them. A price is set to about one step for each
microsecond when its code is new. ``python -m scripts.bench entries`` compares the prices with the processor time.

All nodes must count the same steps, or they would disagree about a refusal:

- Charge for work also if a cache saves it.
- Do not charge by what a snapshot does not keep, such as the blocks of ``SortedNames``.
- Do not charge inside a loop that goes through a set or a ``Map``: their order differs by node, and a refusal names the
  steps up to where it stopped.
- Do not charge by the length of a message, which another version words differently.
- A release that changes a charge or a limit changes what commands do. That needs a new format.
"""

from collections.abc import Callable, Iterable, Iterator, Sized
from contextvars import ContextVar
from itertools import islice
from math import inf
from typing import Self

LIMITED_STEPS_MAX = 200_000
"""Maximum steps for an entry of a client with limited rights."""
ADMIN_STEPS_MAX = 10_000_000
"""Maximum steps for an entry of a client that may write everything."""
CHECKPOINT_STEPS = 3_000
"""Steps between two calls of a budget's ``checkpoint``. They are enough for a new name in a signed zone."""
_SCANNED_PER_STEP = 4
_ITEMS_PER_PAUSE = 1_000


class OverBudget(Exception):
    """The work needs more steps than its budget has; the message has both numbers."""


class Budget:
    """Counts the steps of the code in a ``with`` block, in this thread or task.

    A budget that is not enforced never raises ``OverBudget``. It only tells optional work when to stop.

    ``checkpoint`` is called after each ``CHECKPOINT_STEPS``, also by the budgets within the block. It may
    pause, or raise to end the work.
    """

    __slots__ = ("_refused_above", "_token", "checked_above", "checkpoint", "limit", "steps")

    def __init__(
        self, limit: int, *, is_enforced: bool = True, checkpoint: Callable[[], None] | None = None
    ) -> None:
        self.limit = limit
        self.steps = 0
        self._refused_above = limit if is_enforced else inf
        self.checkpoint = checkpoint
        self.checked_above = min(CHECKPOINT_STEPS, self._refused_above)

    def check(self) -> None:
        """Run the checkpoint and enforce the limit.

        Call this when ``steps`` has passed ``checked_above``. Raises ``OverBudget``, as well as any exception
        that the checkpoint raises.
        """
        if self.checkpoint is not None:
            self.checkpoint()
        if self.steps > self._refused_above:
            raise OverBudget(describe_excess(self.steps, self.limit))
        self.checked_above = min(self.steps + CHECKPOINT_STEPS, self._refused_above)

    def __enter__(self) -> Self:
        outer = _current.get()
        if outer is not None and self.checkpoint is None:
            self.checkpoint = outer.checkpoint
        self._token = _current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _current.reset(self._token)


_current: ContextVar[Budget | None] = ContextVar("budget", default=None)


def steps_max(*, has_small_budget: bool) -> int:
    """Return the budget for an entry of a client."""
    return LIMITED_STEPS_MAX if has_small_budget else ADMIN_STEPS_MAX


def charge(steps: int) -> None:
    """Count steps. Raises ``OverBudget``."""
    budget = _current.get()
    if budget is not None:
        budget.steps += steps
        if budget.steps > budget.checked_above:
            budget.check()


def describe_excess(steps: int, limit: int) -> str:
    """Return why work is refused. Counting stops at the limit, so the full amount is unknown."""
    return f"this is too much work at once: it takes at least {steps:,} steps, and the limit is {limit:,}"


def can_afford(steps: int) -> bool:
    """Return whether the budget has these steps left, for work that can be left out or done later."""
    budget = _current.get()
    return budget is None or budget.steps + steps <= budget.limit


def try_charge(steps: int) -> bool:
    """Charge the steps and return True, or return False if the budget has too few left."""
    budget = _current.get()
    if budget is None:
        return True
    if budget.steps + steps > budget.limit:
        return False
    budget.steps += steps
    if budget.steps > budget.checked_above:
        budget.check()
    return True


def charge_for_loop[Items: Sized](items: Items, steps_each: int = 0) -> Items:
    """Charge for a loop over the items, and return them. Raises ``OverBudget``."""
    charge(len(items) * steps_each + len(items) // _SCANNED_PER_STEP)
    return items


def with_pauses[Item](items: Iterable[Item], pause: Callable[[], None]) -> Iterator[Item]:
    """Yield the items, and call ``pause`` after every thousand of them.

    This is for long work that has no budget, but must give other work a chance to run.
    """
    rest = iter(items)
    while part := list(islice(rest, _ITEMS_PER_PAUSE)):
        yield from part
        if len(part) == _ITEMS_PER_PAUSE:
            pause()
