"""Shared code for tests of Raft."""
