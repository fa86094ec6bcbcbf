"""The health checks, with a module for each protocol."""
