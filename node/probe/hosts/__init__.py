"""Looks up the host names of endpoints and ALIAS records, and reports their addresses."""
