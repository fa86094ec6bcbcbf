"""Waits until all servers have a change (``all_servers``), and until old answers expire from caches (``caches``)."""
