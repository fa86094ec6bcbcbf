"""Readers for the zones of other DNS servers, used by ``qdns import``."""
