"""The files in deploy/ that describe containers."""

from typing import Any

import pytest

from tests.support.repository import ROOT

yaml = pytest.importorskip("yaml", reason="PyYAML is missing")
DEPLOY = ROOT / "deploy"

COMPOSE: dict[str, Any] = yaml.safe_load((DEPLOY / "compose" / "compose.yaml").read_text())
KUBERNETES: list[dict[str, Any]] = list(yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text()))
