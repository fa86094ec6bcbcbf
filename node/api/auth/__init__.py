"""Authentication and authorization: who the client is, and what it may read and change."""
