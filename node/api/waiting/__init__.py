"""Waits until all servers have a change (``all_servers``), and until resolvers have forgotten the past (``caches``)."""
