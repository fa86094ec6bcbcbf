"""Shared code for tests of the command line."""
