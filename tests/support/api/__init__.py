"""Shared code for tests of the API and the dashboard."""
