"""The generated parts of the documentation. ``make docs`` checks the links and the navigation."""

from scripts import build_site, make_limits, site_console
from scripts.site_pages import COMMANDS_PAGE


def test_limits_are_up_to_date() -> None:
    """After you change a limit, run: python -m scripts.make_limits."""
    assert make_limits.page() == make_limits.PAGE.read_text()


def test_group_of_commands_has_a_page_that_links_to_its_guides() -> None:
    pages = build_site.collect_pages()
    assert "(commands/zone.md)" in pages[COMMANDS_PAGE]
    assert "## qdns zone create" in pages["reference/commands/zone.md"]
    assert "(../../guides/add-domain.md)" in pages["reference/commands/zone.md"]
    assert "## qdns zone create" not in pages["reference/commands/record.md"]


def test_copy_button_leaves_out_prompts_and_output() -> None:
    html = site_console.render('$ echo \\\n  "a"\na\nns2$ cat <<EOF\nb\nEOF\nb')
    assert 'data-copy="echo \\\n  &quot;a&quot;\ncat &lt;&lt;EOF\nb\nEOF"' in html
    assert '<span class="gp">ns2$ </span>cat' in html
