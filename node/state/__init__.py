"""The state machine. It is pure: commands go in, and states and results come out."""
