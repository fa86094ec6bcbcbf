"""The upgrade test needs the git history, and says so if it is missing."""

import warnings

import pytest
import yaml

from tests.live.cluster import versions
from tests.support.repository import ROOT


def test_missing_release_is_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(versions, "list_tags", list)
    monkeypatch.setattr(versions, "CANDIDATE_COMMIT", "1" * 40)
    # Unlike pytest.warns, this keeps the project's filters, which must neither hide the warning nor raise it.
    with warnings.catch_warnings(record=True) as caught:
        assert versions.find_last_release() is None
    assert any("no upgrade from a real release" in str(warning.message) for warning in caught)


def test_workflow_fetches_the_history() -> None:
    steps = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]["test"]["steps"]
    (checkout,) = (step for step in steps if step.get("uses", "").startswith("actions/checkout@"))
    assert checkout["with"]["fetch-depth"] == 0
