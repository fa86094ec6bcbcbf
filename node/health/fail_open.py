"""The setting ``fail_open``: how many endpoints must be up for the others to be withdrawn."""

from fractions import Fraction
from typing import Literal

import msgspec

from node.util.field_types import parse_percent


class FailOpen(msgspec.Struct, frozen=True, omit_defaults=True):
    """With fewer endpoints up than this share or number, failed ones stay in DNS too. 0 turns that off."""

    minimum: int
    unit: Literal["percent", "endpoints"] = "percent"

    @property
    def count(self) -> int:
        """The minimum if it is a number of endpoints; 0 for a share."""
        return self.minimum if self.unit == "endpoints" else 0

    def is_too_few(self, up: int | Fraction, total: int) -> bool:
        """Return whether ``up`` of ``total`` endpoints are below the minimum. Exactly half is not below 50 %."""
        if self.unit == "endpoints":
            return up < self.minimum
        return up * 100 < self.minimum * total


def read_fail_open(value: str | int) -> FailOpen:
    """Parse a share like ``"50%"``, or an integer, which is a number of endpoints. Raises ``ValueError``."""
    if isinstance(value, int):
        # Off has one stored form, so that a plan sees no difference between 0 and "0%".
        return FailOpen(value, "endpoints") if value else FailOpen(0)
    try:
        return FailOpen(parse_percent(value))
    except ValueError as error:
        raise ValueError(
            f"{error}, or a number of endpoints such as 2 (in TOML and JSON, without quotes)"
        ) from None


def write_fail_open(fail_open: FailOpen) -> str | int:
    """Write the setting as ``read_fail_open`` reads it: a share as text, a number of endpoints as an integer."""
    return fail_open.minimum if fail_open.unit == "endpoints" else f"{fail_open.minimum}%"
