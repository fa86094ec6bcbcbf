"""Build the documentation site in build/site: python -m scripts.build_site.

This script fills build/docs with docs/, the pages at the top of the repository and the generated pages, and
then runs MkDocs. It uses no hooks of MkDocs, so that Zensical can build the same folder (see mkdocs.yml).
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from scripts.site_pages import command_pages, routes_page

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
STAGE = ROOT / "build" / "docs"
ROOT_PAGES = {
    "CHANGELOG.md": "changelog.md",
    "CONTRIBUTING.md": "contributing.md",
    "SECURITY.md": "vulnerabilities.md",
}
"""Pages at the top of the repository, and their names on the site."""
SEARCH_BOOSTS = {"guides/": 1.4, "tutorial.md": 1.4, "concepts.md": 1.4, "reference/": 1, "": 0.5}
"""The weight of a page in the search, by the beginning of its path. People who search usually want a guide."""


def collect_pages() -> dict[str, str]:
    """Return the Markdown of all pages of the site, by their path."""
    pages = {str(page.relative_to(DOCS)): page.read_text() for page in sorted(DOCS.rglob("*.md"))}
    for name, site_name in ROOT_PAGES.items():
        pages[site_name] = (ROOT / name).read_text().replace("](docs/", "](")
    pages = {path: adapt_to_site(text) for path, text in pages.items()}
    return pages | command_pages(pages) | {"reference/api-routes.md": routes_page()}


def adapt_to_site(markdown: str) -> str:
    """Point the links to ``ROOT_PAGES`` at their new place, and remove the comments that control the tests."""
    for name, site_name in ROOT_PAGES.items():
        markdown = markdown.replace(f"../{name}", site_name).replace(f"]({name}", f"]({site_name}")
    return re.sub(r"^ *<!-- .*? -->$", "", markdown, flags=re.MULTILINE | re.DOTALL)


def main() -> None:
    """Build the site, and exit with 1 if anything is wrong."""
    pages = collect_pages()
    shutil.rmtree(STAGE, ignore_errors=True)
    shutil.copytree(DOCS, STAGE)
    shutil.copy(ROOT / "node/dashboard/static/icon.svg", STAGE)
    for path, text in pages.items():
        (STAGE / path).parent.mkdir(exist_ok=True)
        boost = next(boost for prefix, boost in SEARCH_BOOSTS.items() if path.startswith(prefix))
        (STAGE / path).write_text(f"---\nsearch:\n  boost: {boost}\n---\n{text}")
    sys.exit(subprocess.call([sys.executable, "-m", "mkdocs", "build"], cwd=ROOT))


if __name__ == "__main__":
    main()
