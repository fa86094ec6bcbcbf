"""Sets up this host: its files, certificates and node processes."""
