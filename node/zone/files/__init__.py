"""Reads and writes zone files (RFC 1035 section 5)."""
