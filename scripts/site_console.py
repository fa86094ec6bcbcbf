"""Render the ``console`` blocks of the site.

The copy button of such a block copies only the commands, without prompts and output.
"""

import re
from html import escape

from tests.docs.transcripts import read_commands


def render(source: str, *_arguments: object, **_options: object) -> str:
    """Return the HTML of one block. mkdocs.yml names this function; the CSS classes are those of Pygments."""
    commands = list(read_commands(f"```console\n{source}\n```"))
    prompts = re.findall(r"^\w*\$ ", source, re.MULTILINE)
    lines = []
    for prompt, command in zip(prompts, commands, strict=True):
        lines.append(f'<span class="gp">{prompt}</span>{escape(command.text)}')
        lines += [f'<span class="go">{escape(line)}</span>' for line in command.shown_lines or ()]
    copied = escape("\n".join(command.text for command in commands))
    shown = "\n".join(lines)
    return f'<div class="highlight" data-copy="{copied}"><pre><code>{shown}</code></pre></div>'
