"""A module for each cluster on which failures are tried. All clusters run at the same time.

A module has ``STEPS`` (see ``scenario.Steps``). It may have ``tables(folder)``, which returns more configuration, or
``start(folder)``, a context manager that yields a ``LoadedCluster`` of its own making.
"""
