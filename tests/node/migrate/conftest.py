"""These tests run ``qdns``, so they use the fixtures of its tests."""

from pathlib import Path

import pytest

from tests.support.cli.fixtures import (
    fixture_cluster,
    fixture_fixed_environment,
    fixture_qdns,
    fixture_run_commands,
)

__all__ = ["fixture_cluster", "fixture_fixed_environment", "fixture_qdns", "fixture_run_commands"]


@pytest.fixture(autouse=True)
def _hide_installed_servers(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The readers look into the default folders of Knot and NSD, which this machine may have."""
    monkeypatch.setattr("node.migrate.sources.knot._STORAGE", str(tmp_path / "var/lib/knot"))
    monkeypatch.setattr("node.migrate.sources.nsd._ZONE_LISTS", (str(tmp_path / "var/lib/nsd/zone.list"),))


@pytest.fixture(autouse=True)
def _use_fixed_environment(fixed_environment: None) -> None:
    """The output of a command must not depend on when or where its test runs."""
