"""Shared code for tests of the state machine."""
