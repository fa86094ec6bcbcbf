"""Changes of the State: the audit log and history, and plans, simulations and undo for changes to come."""
