"""Hours of random faults in one real cluster: ``make soak``."""
