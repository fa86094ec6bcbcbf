"""The command line tool, qdns.

Its commands are in ``commands``, and ``machine`` sets up this host. The commands share the other modules.
"""
