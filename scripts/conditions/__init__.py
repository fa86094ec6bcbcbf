"""Finds gaps in the tests by forcing one condition at a time; see docs/development/mutation-testing.md."""
