"""Keeps what is computed from an immutable object for as long as that object lives."""

from collections.abc import Callable


def cache_on_argument[T, *Ts, R](compute: Callable[[T, *Ts], R]) -> Callable[[T, *Ts], R]:
    """Keep the last result of a pure function in the ``__dict__`` of its first argument, which must be immutable.

    ``functools.cache`` would hash the whole object at each call, and keep it alive. Callers share the result, so they
    must not change it. Never use this while a log entry is applied: the work would count only on some nodes.
    """
    key = f"{compute.__module__}.{compute.__qualname__}"

    def cached(subject: T, /, *arguments: *Ts) -> R:
        kept: tuple[tuple[*Ts], R] | None = subject.__dict__.get(key)
        if kept is None or kept[0] != arguments:
            kept = arguments, compute(subject, *arguments)
            subject.__dict__[key] = kept
        return kept[1]

    return cached
