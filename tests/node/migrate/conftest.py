"""These tests run ``qdns``, so they use the fixtures of its tests."""

from tests.node.cli.conftest import fixture_cluster, fixture_qdns, fixture_run_commands, fixture_still

__all__ = ["fixture_cluster", "fixture_qdns", "fixture_run_commands", "fixture_still"]
