"""Rewords for a page what the node writes for a terminal: times, paths of the manual, and advice with options.

The texts are shared with ``qdns`` and the API, and many come out of the log. A command stays only if no page can do the
same; tests/node/dashboard/test_page_wording.py lists those. Never pass the data of a user through this.
"""

import re

from node.health.terms import ALLOW_EMPTY_PARAMETER
from node.state.schedule import BLOCKED_TODAY
from node.util.shell import QUOTED_WORD

MANUAL_PAGES = {
    "docs/guides/move-signed-zone.md": "Move a DNSSEC-signed zone with its keys",
    "docs/guides/notifications.md": "Get alerts by Slack, email or webhook",
    "docs/guides/upgrade.md": "Upgrade to a new version",
    "docs/reference/zones.md": "Zones",
}
_TIME = re.compile(
    r'"(?:\\.|[^"\\])*"'
    r"|(?:^|(?<=[ (]))(?<!such as )(?<!write )(\d{4}-\d\d-\d\d)T(\d\d:\d\d:\d\d)(?:\.\d{3})?Z\b"
)
"""A time that the node tells. One in quotes or within a word is a user's data, and an example must stay valid input."""
_CONSENT_TO_PLAN = (
    'plan it on the page Schedule, and tick "Drain even if a name is left without a healthy endpoint"'
)
_PHRASES = {
    r"let the service replace it: qdns service create --replace": 'tick "Replace existing records"',
    r"let the new record replace the other one: qdns record set --replace": "edit or delete the other record",
    r"change it with qdns record set, or replace it: qdns .* --replace": 'edit it, or tick "Replace existing records"',
    r"let the service publish addresses: --answer addresses": "let the service publish addresses, in its settings",
    r"qdns service delete, without --keep-records": "delete the service without keeping its addresses",
    r"run qdns service delete \S+, with --keep-records to keep": "delete it in its settings, where you can keep",
    r"add it there: --zone (\S+)": r"add it in the zone \1",
    r"; to (?:do it on purpose|delete it too): qdns .* --accept-loss": "",
    r", or use:? qdns (?:catalog \w+ with --force|import FILE --accept-loss)": "",
    r",? or run: qdns settings set --nameservers-from ZONE": "",
    r" \(qdns token create NAME --scope admin\)": "",
    r" \(--(?:apex-ns|records all)\)": "",
    r"an administrator for: qdns user set \S+ --reset-totp": "an administrator to reset your second factor",
    r" Ask another node: --api \S+": " Open another node.",
    r": qdns record set NAME A \S+ --ttl 300": "",
    r"second addresses with --class-address": "second addresses, on the page of each endpoint",
    r"qdns service set (\S+) --pool": r'set "Nobody visits this name" in the advanced settings of \1',
    r"qdns stats --by client": "the page Traffic",
    r"qdns undo \S+ --dry-run": "",
}
_PLACES = {
    "zone set": "the zone's Settings tab",
    "zone create": "Add zone",
    "zone follow": "the zone's Settings tab",
    "record (?:set|delete|remove) (?=[^;]*--class)": "Settings → Client classes",
    "record (?:set|delete|remove) (?=[^;]*--zone (?P<zone>[^\\s;,]+))": r"the Records tab of \g<zone>",
    "service set": "the service's Settings tab",
    "service failover": "Fail over on the page of that endpoint",
    "endpoint set": "the page of the endpoint",
    "class create": "Settings → Client classes",
    "catalog delete": "Settings → Catalogs",
    "token create NAME": "Settings → Tokens",
    "(?:settings|oidc) set": "Settings → Cluster",
    "dnssec (?:roll|unsign)": "the zone's DNSSEC tab",
}
"""The pages that do the same as a command, by a pattern for its first words."""
_ARGUMENTS = rf"(?: ?(?!(?:and|or|then)\b){QUOTED_WORD}(?<!,))*"
_COMMANDS = {
    re.compile(rf"(?:(?P<with>with )|(?:run|use):? )?qdns {command}{_ARGUMENTS}"): place
    for command, place in _PLACES.items()
}


def word_for_page(text: str) -> str:
    """Return a message of the node as a page shows it."""
    text = _TIME.sub(lambda match: f"{match[1]} {match[2]} UTC" if match[1] else match[0], text)
    for path, title in MANUAL_PAGES.items():
        text = text.replace(path, f"the manual's page “{title}”")
    if text.startswith(BLOCKED_TODAY):
        text = text.replace(f"add {ALLOW_EMPTY_PARAMETER}", _CONSENT_TO_PLAN)
    if "--" not in text:
        return text
    for pattern, phrase in _PHRASES.items():
        text = re.sub(pattern, phrase, text)
    for command, place in _COMMANDS.items():
        text = _replace_command(text, command, place)
    return text


def _replace_command(text: str, command: re.Pattern[str], place: str) -> str:
    return command.sub(lambda match: (match["with"] or "use ") + match.expand(place), text)
