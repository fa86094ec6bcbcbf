"""Query statistics and dnstap. Nothing here enters the replicated log."""
