"""The options ``--since`` and ``--until``."""

from datetime import datetime
from typing import NamedTuple

import click

from node.cli import times
from node.cli.errors import usage

since_option = click.option("--since", metavar="TIME", help="Start time: 10m, 2h or 2026-11-22T14:00:00Z.")
until_option = click.option("--until", metavar="TIME", help="End time.")


class Period(NamedTuple):
    """The times between which a list shows what happened."""

    since: datetime | None
    until: datetime | None

    @property
    def params(self) -> dict[str, str]:
        """The given times as parameters of the API."""
        return {key: moment.isoformat() for key, moment in self._asdict().items() if moment}


def read_period(
    since: str | None, until: str | None, command: str, examples: tuple[str, str] = ("10m", "2h")
) -> Period:
    """Read the two options of a command such as ``qdns event list``. Raises ``Failure`` with the ``examples``."""
    period = Period(_read_time(since, command, examples), _read_time(until, command, examples))
    if period.since and period.until and period.since > period.until:
        raise usage(f"--since {since} is later than --until {until}", f"{command} --since 7d --until 1d")
    return period


def _read_time(text: str | None, command: str, examples: tuple[str, str]) -> datetime | None:
    try:
        return times.since(text) if text else None
    except ValueError:
        message = f"{text!r} is not a time; write it like {', '.join(examples)} or 2026-11-22T14:00:00Z"
        raise usage(message, f"{command} --since {examples[0]}") from None
