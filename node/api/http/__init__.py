"""What all handlers need: routes, requests and their parameters, errors, and limits on bodies and work."""
