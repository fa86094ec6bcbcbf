"""The version in the names of release files."""

import pytest

from node.util.version import version
from scripts.build_deb import debian_version
from tests.support.repository import ROOT


@pytest.mark.parametrize(
    ("own", "debian"), [("1.0.0rc1", "1.0.0~rc1"), ("1.2.0b3", "1.2.0~b3"), ("1.0.0", "1.0.0")]
)
def test_candidate_sorts_before_its_release_in_debian(own: str, debian: str) -> None:
    assert debian_version(own) == debian


@pytest.mark.parametrize("page", ["README.md", "docs/guides/install.md", "docs/tutorial.md"])
def test_pages_install_this_version(page: str) -> None:
    assert f"quorumdns_{debian_version(version())}_amd64.deb" in (ROOT / page).read_text()
