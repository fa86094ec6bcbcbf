"""Health decisions, without I/O: services, votes, verdicts, and which addresses are published."""
