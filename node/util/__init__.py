"""Helpers that know nothing of zones, the State or the components of a node.

A module belongs here if several packages use it, and if it imports nothing from ``node`` outside this package.
"""
