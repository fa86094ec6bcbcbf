"""Imported zones are compared with the servers that had them, query by query."""
