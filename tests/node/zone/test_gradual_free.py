"""Freeing large objects in steps."""

from node.zone.zone import STEP, free_gradually


def test_free_gradually() -> None:
    """With a pause after each step."""
    for container in (list(range(2 * STEP + 1)), dict.fromkeys(range(2 * STEP + 1)), [], {}):
        expected = -(-len(container) // STEP)
        pauses = []
        free_gradually(container, lambda found=pauses: found.append(1))  # type: ignore[misc]
        assert len(container) == 0
        assert len(pauses) == expected
