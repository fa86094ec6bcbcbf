"""These tests run ``qdns``, so they use the fixtures of its tests."""

from pathlib import Path

import pytest

from tests.node.cli.conftest import fixture_cluster, fixture_qdns, fixture_run_commands, fixture_still

__all__ = ["fixture_cluster", "fixture_qdns", "fixture_run_commands", "fixture_still"]


@pytest.fixture(autouse=True)
def _hide_installed_servers(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The readers look into the default folders of Knot and NSD, which this machine may have."""
    monkeypatch.setattr("node.migrate.sources.knot._STORAGE", str(tmp_path / "var/lib/knot"))
    monkeypatch.setattr("node.migrate.sources.nsd._ZONE_LISTS", (str(tmp_path / "var/lib/nsd/zone.list"),))
