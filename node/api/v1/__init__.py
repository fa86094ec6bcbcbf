"""The handlers of /v1, with one module for each resource, and the types of their requests and responses."""
