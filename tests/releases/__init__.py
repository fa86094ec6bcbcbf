"""Journals, snapshots and backups of releases, which all later versions must read and apply alike."""
