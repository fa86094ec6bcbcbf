"""Stand-ins for the chat services, pagers and mail servers that receive alerts."""
