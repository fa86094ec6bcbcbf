"""Shared code for tests of the tasks of a cluster."""
