"""The command line tool, qdns. Its commands are in ``commands``; the other modules are shared by them."""
