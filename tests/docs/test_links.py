"""Links in the documentation lead to files and headings that exist."""

import re
from pathlib import Path

import pytest

from tests.support.documents import PAGES, ROOT

_LINK = re.compile(r"\]\((?!https?:|mailto:)([^)#\s]*)(?:#([^)\s]+))?\)")


def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub makes of a page's headings."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize(
    "page",
    [*PAGES, *(ROOT / name for name in ("CONTRIBUTING.md", "SECURITY.md"))],
    ids=lambda page: str(page.name),
)
def test_links(page: Path) -> None:
    """Relative links name an existing file, and an existing heading in it."""
    broken = []
    for file, anchor in _LINK.findall(page.read_text()):
        target = page.parent / file if file else page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(f"{file}#{anchor}")
    assert broken == []


def test_index_links_to_every_page() -> None:
    """Readers without the built site have no other navigation."""
    docs = ROOT / "docs"
    index = docs / "index.md"
    linked = {docs / file for file, _ in _LINK.findall(index.read_text())}
    missing = set(docs.rglob("*.md")) - linked - {index}
    assert missing == set()
