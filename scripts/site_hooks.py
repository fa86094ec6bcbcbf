"""Hooks of mkdocs.yml: add the files that are outside docs/, and the list of commands."""

import html
import inspect
import re
import sys
from pathlib import Path

import click
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))  # describe this checkout, whatever is installed

from node.cli.main import SECTIONS, cli  # noqa: E402
from node.cli.options import CommonOption  # noqa: E402
from scripts.make_man import commands  # noqa: E402

ROOT_PAGES = {
    "CHANGELOG.md": "changelog.md",
    "CONTRIBUTING.md": "contributing.md",
    "SECURITY.md": "vulnerabilities.md",
}
"""Pages at the top of the repository, and their names on the site."""


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the pages at the top of the repository, and the dashboard's icon."""
    for name, site_name in ROOT_PAGES.items():
        text = (ROOT / name).read_text().replace("](docs/", "](")
        files.append(File.generated(config, site_name, content=text))
    icon = ROOT / "node" / "dashboard" / "static" / "icon.svg"
    files.append(File.generated(config, "icon.svg", abs_src_path=str(icon)))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Turn links that work in the repository into links that work on the site, and list the commands."""
    for name, site_name in ROOT_PAGES.items():
        markdown = markdown.replace(f"../{name}", site_name).replace(f"]({name}", f"]({site_name}")
    if page.file.src_uri == "commands.md":
        return f"{markdown}\n{command_reference()}"
    return markdown


def command_reference() -> str:
    """Return the help of every command, in the sections of ``qdns --help``."""
    leaves = commands(cli, click.Context(cli, info_name="qdns"))
    paragraphs = []
    common_options: dict[str, str] = {}
    for title, section in SECTIONS.items():
        paragraphs.append(f"## {title}")
        for name, command in leaves:
            if name.split()[1] in section:
                paragraphs += describe_command(name, command)
                common_options = options_of(command, common=True) | common_options
    paragraphs += ["## Common options", "Most commands also have these options.", options_table(common_options)]
    return "\n\n".join(paragraphs) + "\n"


def describe_command(name: str, command: click.Command) -> list[str]:
    """Return the paragraphs about one command: heading, usage, description, options and example."""
    arguments = " ".join(command.collect_usage_pieces(click.Context(command)))
    paragraphs = [f"### {name}", f"```\n{name} {arguments}\n```"]
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        if paragraph.startswith("\b\n"):  # click's mark for lines that must stay as they are
            paragraphs.append(f"```{paragraph[1:]}\n```")
        else:
            paragraphs.append(escape(paragraph))
    if options := options_of(command, common=False):
        paragraphs.append(options_table(options))
    if example := getattr(command, "example", ""):
        paragraphs += ["Example:", f"```\n{example}\n```"]
    return paragraphs


def options_of(command: click.Command, *, common: bool) -> dict[str, str]:
    """Return the help of a command's own options or of its common ones, by their spelling: ``-y, --yes``."""
    context = click.Context(command)
    options = [param for param in command.params if isinstance(param, click.Option) and not param.hidden]
    return dict(
        option.get_help_record(context) for option in options if isinstance(option, CommonOption) == common
    )


def options_table(options: dict[str, str]) -> str:
    """Return a Markdown table of options and their help."""
    rows = [f"| `{spelling}` | {escape(help_text)} |" for spelling, help_text in options.items()]
    return "\n".join(["| option | meaning |", "|---|---|", *rows])


def escape(text: str) -> str:
    """Return plain text as Markdown, so that ``*.example.com`` and ``<name>`` stay visible."""
    return re.sub(r"([\\*_|\[\]])", r"\\\1", html.escape(text, quote=False))
