"""What one round of questions has found out."""

from dataclasses import dataclass, field


@dataclass(slots=True)
class ServerProgress:
    """The servers of one kind, by name. One that does not answer for the zones is in neither collection."""

    confirmed: set[str] = field(default_factory=set)
    unconfirmed: dict[str, str] = field(default_factory=dict)
    """The reason for each server."""
    can_improve: bool = False
    """Whether one of the unconfirmed servers may catch up without an operator."""
    outdated: set[str] = field(default_factory=set)
    """The unconfirmed servers that are known to answer DNS queries from old data."""

    def add_lagging(self, name: str, reason: str) -> None:
        """Add a server that may still catch up."""
        self.unconfirmed.setdefault(name, reason)
        self.can_improve = True

    def include(self, prefix: str, other: "ServerProgress") -> None:
        """Add the unconfirmed servers of another kind, with ``prefix`` before their names."""
        self.unconfirmed |= {prefix + name: reason for name, reason in other.unconfirmed.items()}
        self.outdated |= {prefix + name for name in other.outdated}
