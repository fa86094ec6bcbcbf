"""Functions that build responses from the State, for the API, the status and the dashboard."""
