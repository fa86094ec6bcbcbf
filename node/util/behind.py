"""What the main process and the UDP workers must agree on about a node that is behind."""

BEHIND_S = 10.0
"""A node answers SERVFAIL once a majority has worked without it for this long.

A restart or an election takes less time than this.
"""
