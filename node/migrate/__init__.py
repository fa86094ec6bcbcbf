"""Imports the zones of other DNS servers and compares their answers with ours. An outer package."""
