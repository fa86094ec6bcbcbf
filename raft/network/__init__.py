"""Connections between nodes, and their TLS."""
