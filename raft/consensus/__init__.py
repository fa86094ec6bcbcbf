"""PySyncObj and its guards: elections, log replication and membership."""
