"""Secrets that pass the checks of their strength."""

CLUSTER_SECRET = "5f1c8e72a94b06d3e8b7215ac0f49d6381e2b57c9a0d43f6127be8c5d9a3604f"
