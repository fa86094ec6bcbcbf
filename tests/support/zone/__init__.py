"""Shared code for tests of zones."""
