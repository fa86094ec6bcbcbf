"""The node's counters, and their output to StatsD."""
