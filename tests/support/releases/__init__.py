"""The data that releases wrote, and the histories from which it is made."""
