"""Shared code for tests of health checks."""
