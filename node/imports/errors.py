"""Why an import cannot be planned."""

from typing import Literal, Self

from node.util.decoded_data import InvalidData

ImportRefusalCode = Literal["invalid", "forbidden", "conflict", "precondition"]


class ImportRefused(Exception):
    """An import cannot be planned. The codes are those of refused commands, and ``hint`` says what to do."""

    def __init__(self, code: ImportRefusalCode, detail: str, hint: str = "") -> None:
        super().__init__(detail)
        self.code = code
        self.detail = detail
        self.hint = hint
        self.errors: list[tuple[str, str]] = []
        """The position and the message of each error, if they are known."""

    @classmethod
    def from_invalid(cls, invalid: InvalidData) -> Self:
        """Return a refusal that lists each error."""
        refusal = cls("invalid", str(invalid))
        refusal.errors = invalid.errors
        return refusal
