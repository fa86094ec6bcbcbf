"""Waits until all nodes, secondaries and push targets have a change; ``all_servers`` is the entry point."""
