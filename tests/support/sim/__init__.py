"""Shared code for tests of simulated clusters."""
