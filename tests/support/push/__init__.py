"""Shared code for tests of push targets."""
