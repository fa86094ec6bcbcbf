"""Shared code for tests of the DNS server."""
