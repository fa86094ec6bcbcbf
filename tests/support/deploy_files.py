"""The files in deploy/ that describe containers."""

from typing import Any

import pytest

from tests.support.repository import ROOT

yaml = pytest.importorskip("yaml", reason="PyYAML is missing")
DEPLOY = ROOT / "deploy"

COMPOSE: dict[str, Any] = yaml.safe_load((DEPLOY / "compose" / "compose.yaml").read_text())
_KUSTOMIZATION = yaml.safe_load((DEPLOY / "kubernetes/kustomization.yaml").read_text())
KUBERNETES: list[dict[str, Any]] = [
    manifest
    for name in _KUSTOMIZATION["resources"]
    for manifest in yaml.safe_load_all((DEPLOY / "kubernetes" / name).read_text())
]
