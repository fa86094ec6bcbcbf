"""The pages of the site that are generated from the code: the commands, and the routes of the API."""

import html
import inspect
import re

import click

import node.api.handlers
import node.daemon.outer_routes  # noqa: F401 - importing these two modules registers the routes
from node.api.v1.openapi import describe
from node.cli.main import SECTIONS, cli
from node.cli.options import CommonOption
from node.dashboard.api_reference import operations_by_topic
from scripts.make_man import commands

COMMANDS_PAGE = "reference/commands.md"
RELATED_PAGES = {
    "apply": ("configuration-in-git", "api configuration"),
    "backup": ("backup", "storage"),
    "bugreport": ("troubleshooting", ""),
    "catalog": ("secondaries", "secondaries"),
    "cert": ("", "certificates"),
    "class": ("split-horizon geodns", "classes"),
    "cluster": ("", "installation"),
    "compare": ("switch-name-servers", "imports"),
    "completion": ("", "installation"),
    "config": ("configuration-in-git", "configuration"),
    "dev": ("", "installation"),
    "dnssec": ("sign-zone move-signed-zone replace-dnssec-key", "dnssec"),
    "doctor": ("troubleshooting", ""),
    "endpoint": ("patch-server move-server weights", "service-changes"),
    "event": ("undo", "events audit"),
    "explain": ("troubleshooting", "service-answers"),
    "export": ("configuration-in-git", "api configuration"),
    "find": ("records move-server", "records"),
    "import": ("from-bind from-route53 from-cloudflare", "imports"),
    "init": ("install", "installation certificates"),
    "join": ("add-node replace-node", "nodes"),
    "log": ("troubleshooting", "logs"),
    "login": ("api-tokens", "access"),
    "logout": ("api-tokens", "access"),
    "node": ("add-node replace-node lost-majority", "nodes"),
    "notify": ("notifications", "events"),
    "oidc": ("single-sign-on", "access"),
    "plan": ("configuration-in-git", "api configuration"),
    "push": ("push", "push"),
    "query": ("split-horizon", "dns"),
    "quota": ("customers", "limits"),
    "record": ("records mail alias", "records"),
    "restore": ("backup", "storage"),
    "run": ("install containers troubleshooting", "configuration"),
    "schedule": ("regions", "service-changes"),
    "service": ("failover health-checks standby regions", "health service-answers"),
    "settings": ("secondaries", "configuration"),
    "stats": ("statistics", "statistics"),
    "status": ("troubleshooting", ""),
    "token": ("api-tokens", "access"),
    "tsig": ("dynamic-updates secondaries", "dns"),
    "undo": ("undo", "audit"),
    "upgrade": ("upgrade", ""),
    "user": ("users", "access"),
    "version": ("upgrade", ""),
    "wait": ("patch-server move-server", "waiting"),
    "zone": ("add-domain secondary-zone", "zones"),
}
"""For each group of commands, the names of its pages in docs/guides and in docs/reference."""
_ROUTES_HEAD = """# API routes

This page lists all routes of the [HTTP API](api.md), \
with the scope that a [token](../guides/api-tokens.md) needs to call each.
Some requests need further scopes for the changes that they contain, for example those to `/v1/batch`.

To see the parameters and fields of a route, choose **API reference** in the account menu of the dashboard. \
Programs can read the same
description in the OpenAPI format from `/openapi.json` on any node.
"""


def routes_page() -> str:
    """Return a page with a list of routes for each topic."""
    lines = [_ROUTES_HEAD]
    for topic, operations in operations_by_topic(describe(version="")).items():
        lines += [f"## Routes: {topic}", ""]
        for operation in operations:
            scope = f" Scope: `{operation.scope}`." if operation.scope else ""
            lines.append(
                f"- **`{operation.method} {operation.path}`**<br> {operation.details['summary']}.{scope}"
            )
        lines.append("")
    return "\n".join(lines)


def command_pages(written: dict[str, str]) -> dict[str, str]:
    """Return a page for each group of commands, and ``COMMANDS_PAGE`` with a list of the groups at its end.

    Both ``written`` and the result have the Markdown of pages by their path below docs/.
    """
    groups: dict[str, dict[str, click.Command]] = {}
    common_options: dict[str, str] = {}
    for name, command in commands(cli, click.Context(cli, info_name="qdns")):
        groups.setdefault(name.split()[1], {})[name] = command
        common_options = options_of(command, common=True) | common_options
    pages = {}
    overview = []
    for title, section in SECTIONS.items():
        overview += [f"### {title}", "", "| command | purpose |", "|---|---|"]
        for group, (_, summary) in section.items():
            if group in groups:  # short forms such as "qdns zones" have no page
                overview.append(f"| [`qdns {group}`](commands/{group}.md) | {escape(summary)} |")
                pages[f"reference/commands/{group}.md"] = group_page(group, summary, groups[group], written)
        overview.append("")
    pages[COMMANDS_PAGE] = "\n\n".join(
        [
            written[COMMANDS_PAGE],
            "## Common options",
            "Most commands have these options in addition to their own.",
            options_table(common_options),
            "## All commands",
            "\n".join(overview),
        ]
    )
    return pages


def group_page(group: str, summary: str, members: dict[str, click.Command], written: dict[str, str]) -> str:
    """Return the page of a group such as ``zone``, or of a single command such as ``status``."""
    paragraphs = [f"# qdns {group}", escape(summary)]
    guide_names, reference_names = RELATED_PAGES[group]
    if guides := links_to("guides", guide_names, written):
        paragraphs.append(f"**Guides:** {' · '.join(guides)}")
    references = links_to("reference", reference_names, written)
    references.append("[Common options](../commands.md#common-options)")
    paragraphs.append(f"**Reference:** {' · '.join(references)}")
    for name, command in members.items():
        paragraphs += [
            "## Usage" if name == f"qdns {group}" else f"## {name}",
            *describe_command(name, command),
        ]
    return "\n\n".join(paragraphs) + "\n"


def links_to(folder: str, names: str, written: dict[str, str]) -> list[str]:
    """Return links from a command's page to the named pages of a folder, with their titles as the text."""
    paths = [f"{folder}/{name}.md" for name in names.split()]
    return [f"[{written[path].splitlines()[0].removeprefix('# ')}](../../{path})" for path in paths]


def describe_command(name: str, command: click.Command) -> list[str]:
    """Return the paragraphs about one command: usage, description, options and example."""
    arguments = " ".join(command.collect_usage_pieces(click.Context(command)))
    paragraphs = [f"```\n{name} {arguments}\n```"]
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
