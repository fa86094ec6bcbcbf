"""Changes of the State: the audit log and history, and plans and undo for changes to come."""
