"""The node's side of the Raft log: proposing commands, and the work that the leader does on a schedule."""
