"""The refusal of a command that came with a newer format than that of the cluster."""


def unsupported_reason(needed: int, present: int) -> str:
    """Return why a command of a newer format is refused."""
    return f"this change needs format {needed}, but the cluster has format {present}: finish the upgrade first"
