"""The journal and snapshots on disk."""
