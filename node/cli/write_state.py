"""What a command and its API client share about writes; see ``node.cli.writes``."""

from dataclasses import dataclass, field


@dataclass
class Writes:
    """How a command sends its writes, and what the nodes have said about undoing them."""

    reason: str = ""
    is_dry_run: bool = False
    allows_empty: bool = False
    undo_indexes: list[int] = field(default_factory=list)
    is_irreversible: bool = False
    """Whether ``qdns undo`` cannot reverse one of the writes."""
